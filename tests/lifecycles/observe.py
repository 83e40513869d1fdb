"""Reads a project's containers, data and events from a daemon, in terms that do not vary between runs."""

import json
import re
import socket
import time
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from http.client import HTTPException, HTTPResponse
from pathlib import Path
from threading import Thread
from typing import Any
from urllib.parse import urlencode

from daemons import Daemon, DaemonError

QUIET_PERIOD = 0.4
SETTLE_TIMEOUT = 40
ACTIONS = {"create", "start", "kill", "die", "stop", "destroy", "health_status: healthy"}

# The API's description of a container.
Container = dict[str, Any]
# For each service, and for "project", the values of each aspect: one for each container, sorted.
Facts = dict[str, dict[str, list[str]]]
# Service, container and action.
Event = tuple[str, str, str]


@dataclass(frozen=True)
class Observation:
    facts: Facts
    events: list[Event]
    output: str

    def values(self, subject: str, aspect: str) -> list[str]:
        return self.facts.get(subject, {}).get(aspect, [])


class Observer:
    def __init__(self, daemon: Daemon, directory: Path) -> None:
        self.daemon = daemon
        self.directory = directory
        self.project = directory.name
        self.filters = json.dumps({"label": [f"com.docker.compose.project={self.project}"]})
        self.releases = {daemon.get(f"/images/lifecycle:{release}/json")["Id"]: release for release in "123"}

        self.start_times: dict[str, str] = {}
        self.marks: set[str] = set()
        self.last_marks: dict[str, set[str]] = {}
        self.volumes: set[str] = set()
        self.events: list[tuple[int, Event]] = []

        self.stream = daemon.connect()
        self.stream.request("GET", f"/events?{urlencode({'filters': self.filters})}")
        response = self.stream.getresponse()
        self.stream.sock.settimeout(None)
        self.reader = Thread(target=self.read_events, args=[response], daemon=True)
        self.reader.start()

    def close(self) -> None:
        self.stream.sock.shutdown(socket.SHUT_RDWR)
        self.reader.join()
        self.stream.close()

    def read_events(self, response: HTTPResponse) -> None:
        with suppress(HTTPException):
            for event in map(json.loads, response):
                if event["Type"] == "container" and event["Action"] in ACTIONS:
                    actor = event["Actor"]
                    entry = (subject_of(actor["Attributes"]), actor["ID"][:12], event["Action"])
                    self.events.append((event["timeNano"], entry))

    def observe(self, code: int | None, output: str) -> Observation:
        containers = self.settled_containers()
        events, self.events = self.events, []

        facts: Facts = defaultdict(lambda: defaultdict(list))
        marks: dict[str, set[str]] = defaultdict(set)
        for container in containers:
            subject = subject_of(container["Config"]["Labels"])
            aspects = self.describe(container)
            for volume, mark in re.findall(r"(named|anonymous)=(\S*)", container["Log"]):
                marks[subject].add(mark)
                aspects[f"{volume} data"] = self.age_of(mark, subject)
            for aspect, value in aspects.items():
                facts[subject][aspect].append(value)

            self.start_times[container["Id"]] = container["State"]["StartedAt"]
            self.volumes.update(mount["Name"] for mount in container["Mounts"] if mount["Type"] == "volume")

        self.last_marks.update(marks)
        self.marks.update(*marks.values())

        facts["project"] = self.resources()
        facts["project"]["exit"] = [{0: "success", None: "timeout"}.get(code, "failure")]
        facts = {subject: {key: sorted(values) for key, values in found.items()} for subject, found in facts.items()}
        return Observation(facts, [event for _, event in sorted(events)], output[-400:])

    def settled_containers(self) -> list[Container]:
        """Waits until nothing is in progress. What still is at the deadline shows up as a difference."""
        deadline = time.monotonic() + SETTLE_TIMEOUT
        while True:
            seen = len(self.events)
            time.sleep(QUIET_PERIOD)
            late = time.monotonic() > deadline

            try:
                listed = self.daemon.get("/containers/json", all="1", filters=self.filters)
                containers = [self.inspect(container["Id"]) for container in listed]
            except DaemonError:
                # A container is being removed.
                if late:
                    raise
                continue

            if late or (seen == len(self.events) and all(map(self.is_settled, containers))):
                return containers

    def inspect(self, identifier: str) -> Container:
        container: Container = self.daemon.get(f"/containers/{identifier}/json")
        container["Log"] = ""
        if container["State"]["Status"] != "created":
            log = self.daemon.request("GET", f"/containers/{identifier}/logs", stdout="1", tail="1")
            container["Log"] = log.decode(errors="replace")
        return container

    def is_settled(self, container: Container) -> bool:
        state = container["State"]
        if state["Status"] != "running":
            return state["Status"] not in ("restarting", "removing")
        if "job" in container["Args"] or "started" not in container["Log"]:
            return False
        if not state.get("Health"):
            return True

        gate = self.directory / "gates" / container["Config"]["Labels"]["com.docker.compose.service"]
        return bool(state["Health"]["Status"] == ("unhealthy" if gate.exists() else "healthy"))

    def describe(self, container: Container) -> dict[str, str]:
        state = container["State"]
        name = container["Name"].removeprefix(f"/{self.project}-").replace(self.project, "PROJECT")
        environment = dict(variable.split("=", 1) for variable in container["Config"]["Env"])
        bindings = (container["HostConfig"].get("PortBindings") or {}).get("80/tcp", [])
        changes = {None: "new", state["StartedAt"]: "kept"}

        aspects = {
            "name": re.sub("[0-9a-f]{12}", "ID", name),
            "state": f"exited({state['ExitCode']})" if state["Status"] == "exited" else state["Status"],
            "container": changes.get(self.start_times.get(container["Id"]), "started again"),
            "release": self.releases[container["Image"]],
            "setting": environment.get("SETTING", "unset"),
            "port": " ".join(binding["HostPort"][-2:] for binding in bindings) or "none",
        }
        if state["Status"] != "running":
            return aspects

        if state.get("Health"):
            aspects["health"] = state["Health"]["Status"]
        for aspect, path in (("secret", "run/secrets/secret"), ("config", "config")):
            with suppress(FileNotFoundError):
                aspects[aspect] = Path(f"/proc/{state['Pid']}/root/{path}").read_text().strip()
        return aspects

    def age_of(self, mark: str, subject: str) -> str:
        if mark in self.last_marks.get(subject, ()):
            return "same"
        return "existing" if mark in self.marks else "empty"

    def resources(self) -> dict[str, list[str]]:
        prefix = f"{self.project}_"
        volumes = {volume["Name"] for volume in self.daemon.get("/volumes")["Volumes"]}
        named = {name for name in volumes if name.startswith(prefix)}
        networks = self.daemon.get("/networks", filters=self.filters)
        self.volumes |= named

        return {
            "volumes": [name.removeprefix(prefix) for name in named],
            "anonymous volumes": [str(len(volumes & (self.volumes - named)))],
            "networks": [network["Name"].removeprefix(prefix) for network in networks],
        }


def subject_of(labels: Mapping[str, str]) -> str:
    service = labels["com.docker.compose.service"]
    return f"{service} (run)" if labels.get("com.docker.compose.oneoff") == "True" else service
