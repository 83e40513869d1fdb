"""A life cycle, and its form as a shell script."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

MAIN_FILE = "compose.yaml"
SECOND_FILE = "second.yaml"

# While its gate is closed, a patient check stays at "starting" and a strict one reports "unhealthy".
Health = Literal["patient", "strict"]
HEALTH_CHECKS: dict[Health, dict[str, object]] = {
    "patient": {"interval": "5s", "retries": 999, "start_period": "1h", "start_interval": "400ms"},
    "strict": {"interval": "1s", "retries": 1},
}


@dataclass(frozen=True)
class Dependency:
    condition: str = "service_started"
    restart: bool = False
    required: bool = True


@dataclass(frozen=True)
class Service:
    file: str = MAIN_FILE
    job: bool = False
    health: Health | None = None
    named_volume: str | None = None
    anonymous_volume: bool = False
    depends_on: Mapping[str, Dependency] = field(default_factory=dict)
    # Further keys of the compose file; those of `deploy` are written as "deploy.replicas".
    keys: Mapping[str, object] = field(default_factory=dict)


Project = Mapping[str, Service]


@dataclass(frozen=True)
class Step:
    """A command, with the project as it has been edited until then, so that any step can be left out."""

    project: Project
    # A function of steps.sh, with the arguments that precede the verb.
    program: str
    verb: str = ""
    flags: tuple[str, ...] = ()
    targets: tuple[str, ...] = ()
    file: str = MAIN_FILE

    @property
    def is_compose(self) -> bool:
        return bool(self.verb)

    @property
    def command(self) -> str:
        file = "" if self.file == MAIN_FILE else f"-f {self.file}"
        profiles = [flag for flag in self.flags if flag.startswith("--profile")]
        flags = [flag for flag in self.flags if flag not in profiles]
        job = "app job once" if self.verb == "run" and "-d" not in flags else ""

        return " ".join(filter(None, [self.program, file, *profiles, self.verb, *flags, *self.targets, job]))


LifeCycle = tuple[Step, ...]


def dependencies(project: Project, name: str) -> set[str]:
    """Returns the direct and indirect dependencies of a service."""
    direct = set(project[name].depends_on) if name in project else set()
    return direct.union(*(dependencies(project, other) for other in direct))


def scripts(cycle: LifeCycle) -> list[str]:
    """Returns the shell code of each step: the files that have changed, then the command."""
    written: dict[str, str] = {}
    result = []

    for step in cycle:
        text = compose_file(step.project, step.file)
        script = step.command
        if step.is_compose and written.get(step.file) != text:
            written[step.file] = text
            script = f"cat >{step.file} <<'END'\n{text}\nEND\n{script}"
        result.append(script)

    return result


def standalone_script(cycle: LifeCycle) -> str:
    header = '. tests/lifecycles/steps.sh; import_images; enter_project "$(mktemp -d)"'
    return "\n".join([header, *scripts(cycle), 'echo "exit code $?"; containers'])


def compose_file(project: Project, file: str) -> str:
    services = {name: service for name, service in project.items() if service.file == file}
    lines = ["services:"]
    lines += [f"  {name}: {flow_style(definition(name, service))}" for name, service in services.items()]

    if volumes := sorted({service.named_volume for service in services.values() if service.named_volume}):
        lines.append(f"volumes: {flow_style({volume: {} for volume in volumes})}")

    for kind in ("secret", "config"):
        if any(f"{kind}s" in service.keys for service in services.values()):
            lines.append(f"{kind}s: {flow_style({kind: {'file': f'{kind}.txt'}})}")

    return "\n".join(lines)


def definition(name: str, service: Service) -> dict[str, object]:
    result: dict[str, object] = {"image": "lifecycle:1"}
    deploy: dict[str, object] = {}
    for key, value in service.keys.items():
        section = deploy if key.startswith("deploy.") else result
        section[key.removeprefix("deploy.")] = value

    if service.job:
        result["command"] = f"app job {name}"
    if service.health:
        result["healthcheck"] = {"test": f"test ! -e /gates/{name}", **HEALTH_CHECKS[service.health]}

    volumes = []
    if service.job or service.health:
        volumes.append("./gates:/gates:ro")
    if service.named_volume:
        volumes.append(f"{service.named_volume}:/named")
    if service.anonymous_volume:
        volumes.append("/anonymous")

    depends_on = {other: dependency_definition(dependency) for other, dependency in service.depends_on.items()}
    result.update(volumes=volumes, depends_on=depends_on, deploy=deploy)
    return {key: value for key, value in result.items() if value}


def dependency_definition(dependency: Dependency) -> dict[str, object]:
    result: dict[str, object] = {"condition": dependency.condition}
    if dependency.restart:
        result["restart"] = True
    if not dependency.required:
        result["required"] = False
    return result


def flow_style(value: object) -> str:
    return re.sub(r'"([A-Za-z][\w-]*)"', r"\1", json.dumps(value))
