"""Runs life cycles on a daemon, and caches what Docker did."""

import hashlib
import json
import shutil
from collections.abc import Generator
from contextlib import closing, suppress
from dataclasses import asdict
from itertools import count
from pathlib import Path
from threading import Event, Lock

from daemons import HERE, ROOT, Daemon, DaemonError
from model import LifeCycle, scripts
from observe import Observation, Observer

Trace = list[Observation]

# Set to make all life cycles clean up and end.
cancelled = Event()

project_numbers = count()
# Life cycles that run side by side publish different ports, all below the ephemeral range.
port_prefixes = list(range(100, 320))


def execute(daemon: Daemon, cycle: LifeCycle) -> Generator[Observation, None, None]:
    directory = ROOT / f"p{next(project_numbers):05}"
    variables = {"PROJECT": directory.name, "PORT_PREFIX": str(port_prefixes.pop(0))}

    with closing(Observer(daemon, directory)) as observer:
        try:
            code, output = daemon.shell("enter_project .", ROOT, **variables)
            if code != 0:
                raise DaemonError(f"cannot set up the project: {output}")

            for script in scripts(cycle):
                if cancelled.is_set():
                    raise KeyboardInterrupt
                yield observer.observe(*daemon.shell(script, directory, **variables))
        finally:
            remove_project(daemon, directory.name, observer.volumes)
            shutil.rmtree(directory)
            port_prefixes.append(int(variables["PORT_PREFIX"]))


def remove_project(daemon: Daemon, project: str, volumes: set[str]) -> None:
    daemon.shell(f"compose -p {project} down -v -t 0 --remove-orphans", ROOT)

    containers = daemon.get("/containers/json", all="1", filters=json.dumps({"name": [project]}))
    paths = [f"/containers/{container['Id']}" for container in containers]
    paths += [f"/volumes/{volume}" for volume in volumes]
    for path in [*paths, f"/networks/{project}_default", f"/images/{project}"]:
        with suppress(DaemonError):
            daemon.request("DELETE", path, force="1")


class Reference:
    """Docker's traces. Each is also stored for every beginning of its life cycle, which shrinking asks for."""

    def __init__(self, daemon: Daemon, cache: Path) -> None:
        versions = daemon.shell("dockerd --version; compose version", ROOT)[1]
        sources = [(HERE / name).read_text() for name in ("app.sh", "steps.sh", "observe.py")]

        self.daemon = daemon
        self.lock = Lock()
        self.directory = cache / digest([versions, *sources])
        self.directory.mkdir(parents=True, exist_ok=True)

    def trace(self, cycle: LifeCycle, attempt: int = 0) -> Trace:
        with self.lock, suppress(FileNotFoundError, IndexError):
            line = self.file(cycle).read_text().splitlines()[attempt]
            return [Observation(**fields) for fields in json.loads(line)]

        trace = list(execute(self.daemon, cycle))
        fields = [asdict(observation) for observation in trace]
        for length in range(1, len(cycle) + 1):
            with self.lock, self.file(cycle[:length]).open("a") as file:
                file.write(json.dumps(fields[:length]) + "\n")
        return trace

    def file(self, cycle: LifeCycle) -> Path:
        return self.directory / digest(scripts(cycle))


def digest(texts: list[str]) -> str:
    return hashlib.sha256("\0".join(texts).encode()).hexdigest()[:20]
