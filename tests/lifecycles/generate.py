"""Derives a life cycle from a seed."""

from collections.abc import Callable
from dataclasses import replace
from itertools import count
from random import Random

from edits import with_key, with_renamed_service, without_service
from model import MAIN_FILE, SECOND_FILE, Dependency, Health, LifeCycle, Project, Service, Step

STEPS = 10

# For each key, its probability and its values. The image "${PROJECT}" is the tag that moves.
KEYS: dict[str, tuple[float, list[object]]] = {
    "image": (0.5, ["${PROJECT}", "${PROJECT}", "lifecycle:2"]),
    "secrets": (0.2, [["secret"]]),
    "configs": (0.2, [["config"]]),
    "deploy.placement": (0.06, [{"constraints": ["node.role == worker"]}, {"max_replicas_per_node": 1}]),
    "deploy.resources": (0.06, [{"reservations": {"cpus": "1.5"}}, {"reservations": {"memory": "64M"}}]),
}
SERVER_KEYS: dict[str, tuple[float, list[object]]] = {
    **KEYS,
    "restart": (0.4, ["always", "unless-stopped", "on-failure"]),
    "deploy.replicas": (0.15, [2, 2, 2, 0]),
    "deploy.restart_policy": (0.12, [{"condition": "any"}, {"condition": "on-failure", "max_attempts": 3}]),
    "deploy.update_config": (0.12, [{"order": "start-first"}, {"parallelism": 1}, {"failure_action": "rollback"}]),
}

# For each verb, its weight and the probabilities of its flags.
VERBS: dict[str, tuple[int, dict[str, float]]] = {
    "up": (
        6,
        {
            "-d": 1,
            "--remove-orphans": 0.25,
            "--force-recreate": 0.12,
            "--no-recreate": 0.1,
            "--always-recreate-deps": 0.05,
            "--no-deps": 0.12,
            "--no-start": 0.04,
            "--wait": 0.12,
            "-V": 0.06,
        },
    ),
    "create": (1, {"--force-recreate": 0.2, "--no-recreate": 0.2, "--remove-orphans": 0.2}),
    "start": (3, {}),
    "stop": (3, {}),
    "restart": (3, {"--no-deps": 0.2}),
    "kill": (1, {"--remove-orphans": 0.2}),
    "pause": (1, {}),
    "rm": (2, {"-f": 1, "-s": 0.5, "-v": 0.3}),
    "run": (2, {"--rm": 0.6, "-d": 0.25, "--no-deps": 0.25}),
    "scale": (2, {"--no-deps": 0.2}),
    "down": (3, {"-v": 0.4, "--remove-orphans": 0.3}),
}


class Generator:
    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.project: Project = {}
        self.steps: list[Step] = []
        self.numbers = count(10)
        self.takes_turns = self.chance(0.2)

    def life_cycle(self) -> LifeCycle:
        for name in ["db", "api", "web", "proxy"][: self.random.choice([2, 3, 3, 4])]:
            self.add_service(name)
        if self.chance(0.8):
            self.compose("up", ("-d",))

        episodes: dict[Callable[[], None], float] = {
            self.random_command: 10,
            self.edit_and_apply: 8,
            self.change_outside: 3,
            self.use_second_file: 0.7,
            self.fail_on_port: 0.6,
            self.fail_on_dependency: 1.5,
            self.interrupt: 2,
        }
        while len(self.steps) < STEPS:
            self.random.choices(list(episodes), list(episodes.values()))[0]()

        return tuple(self.steps)

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def names(self) -> list[str]:
        return [name for name, service in self.project.items() if service.file == MAIN_FILE]

    def add_service(self, name: str) -> None:
        job = bool(self.project) and self.chance(0.25)
        checks: list[Health | None] = [None, None, None, "patient", "patient", "strict"]
        choices = KEYS if job else SERVER_KEYS

        keys = {key: self.random.choice(values) for key, (odds, values) in choices.items() if self.chance(odds)}
        if self.project and self.chance(0.15):
            keys["profiles"] = ["extra"]
        if not job and "deploy.replicas" not in keys and self.chance(0.2):
            keys["ports"] = ports(next(self.numbers))

        service = Service(
            job=job,
            health=None if job else self.random.choice(checks),
            named_volume=self.random.choice([None, None, name, "shared"]),
            anonymous_volume=self.chance(0.25),
            depends_on={other: self.dependency_on(other) for other in self.names() if self.chance(0.55)},
            keys=keys,
        )
        self.project = {**self.project, name: service}

    def dependency_on(self, name: str) -> Dependency:
        service = self.project[name]
        condition = "service_started"
        if service.job and self.chance(0.9):
            condition = "service_completed_successfully"
        if service.health and self.chance(0.85):
            condition = "service_healthy"

        required = "profiles" not in service.keys and self.chance(0.85)
        return Dependency(condition, restart=self.chance(0.3), required=required)

    def call(self, function: str, argument: object) -> None:
        self.steps.append(Step(self.project, function, targets=(str(argument),)))

    def compose(self, verb: str, flags: tuple[str, ...] = (), targets: tuple[str, ...] = ()) -> None:
        program = "docker_compose" if self.takes_turns and self.chance(0.4) else "compose"
        if any("profiles" in service.keys for service in self.project.values()) and self.chance(0.4):
            flags = ("--profile extra", *flags)
        self.steps.append(Step(self.project, program, verb, flags, targets))

    def random_command(self) -> None:
        weights = [weight for weight, _ in VERBS.values()]
        self.command(self.random.choices(list(VERBS), weights)[0])

    def command(self, verb: str) -> None:
        flags = tuple(flag for flag, odds in VERBS[verb][1].items() if self.chance(odds))
        name = self.random.choice(self.names())
        targets = (name,) if verb == "run" or self.chance(0.4) else ()

        # Which of several replicas gets a port is a matter of chance.
        most_replicas = 1 if "ports" in self.project[name].keys else 3
        scale = f"{name}={self.random.randint(0, most_replicas)}"
        if verb == "scale":
            targets = (scale,)
        if verb == "up" and self.chance(0.12):
            flags = (*flags, f"--scale {scale}")

        # An attached `up` ends by itself only with a job.
        if verb == "up" and flags == ("-d",) and targets and self.project[name].job:
            flags = ()

        self.compose(verb, flags, targets)
        if verb == "pause" and self.chance(0.7):
            self.compose("unpause", (), targets)

    def edit_and_apply(self) -> None:
        for _ in range(self.random.randint(1, 2)):
            self.edit(self.random.choice(self.names()))

        if self.chance(0.75):
            self.command("up")
        else:
            self.random_command()

    def edit(self, name: str) -> None:
        service = self.project[name]
        kinds = ["setting", "setting", "key", "key", "tag", "files", "volumes", "depends", "rename", "remove", "add"]

        match self.random.choice(kinds):
            case "key":
                key = self.random.choice(list(KEYS if service.job or "ports" in service.keys else SERVER_KEYS))
                values = [value for value in [None, *SERVER_KEYS[key][1]] if value != service.keys.get(key)]
                self.project = with_key(self.project, name, key, self.random.choice(values))
            case "tag":
                self.call("move_tag", self.random.randint(2, 3))
            case "files":
                self.call("write_files", next(self.numbers))
            case "volumes":
                volume = self.random.choice([None, name, "shared"])
                service = replace(service, named_volume=volume, anonymous_volume=self.chance(0.5))
                self.project = {**self.project, name: service}
            case "depends":
                earlier = self.names()[: self.names().index(name)]
                depends_on = {other: self.dependency_on(other) for other in earlier if self.chance(0.5)}
                self.project = {**self.project, name: replace(service, depends_on=depends_on)}
            case "rename":
                self.project = with_renamed_service(self.project, name, f"{name}{next(self.numbers)}")
            case "remove" if len(self.names()) > 2:
                self.project = without_service(self.project, name)
            case "add":
                self.add_service(f"worker{next(self.numbers)}")
            case _:
                self.change_setting(name)

    def change_setting(self, name: str) -> None:
        self.project = with_key(self.project, name, "environment", {"SETTING": next(self.numbers)})

    def change_outside(self) -> None:
        action = self.random.choice(["stop", "start", "restart", "rm", "rename", "recreate", "recreate", "crash"])
        self.call(f"outside {action}", self.random.choice(self.names()))
        self.random_command()

    def use_second_file(self) -> None:
        self.project = {**self.project, "monitor": Service(file=SECOND_FILE, named_volume="monitor")}
        self.steps.append(Step(self.project, "compose", "up", ("-d",), file=SECOND_FILE))

        if self.chance(0.7):
            verb = self.random.choice(["stop", "start", "restart", "kill", "down", "down"])
            flags = tuple(flag for flag, odds in VERBS[verb][1].items() if self.chance(odds))
            self.steps.append(Step(self.project, "compose", verb, flags, file=SECOND_FILE))

    def fail_on_port(self) -> None:
        name = self.random.choice(self.names())
        if self.project[name].job or "deploy.replicas" in self.project[name].keys:
            return

        port = next(self.numbers)
        self.call("take_port", port)
        self.project = with_key(self.project, name, "ports", ports(port))
        self.compose("up", ("-d",))
        self.call("free_port", port)

    def fail_on_dependency(self) -> None:
        if name := self.change_awaited(lambda service: service.job or service.health == "strict"):
            self.call("close_gate", name)
            self.compose("up", ("-d",))
            self.call("open_gate", name)

    def interrupt(self) -> None:
        if name := self.change_awaited(lambda service: service.health == "patient"):
            signal = self.random.choice(["INT", "INT", "TERM", "KILL"])
            self.steps.append(Step(self.project, f"interrupt {signal} {name}", "up", ("-d",)))

    def change_awaited(self, suits: Callable[[Service], bool]) -> str | None:
        """Edits a service that another waits for, so that the next `up` has to wait again, and returns its name."""
        pairs = [
            (name, other)
            for name, service in self.project.items()
            for other, dependency in service.depends_on.items()
            if dependency.condition != "service_started" and suits(self.project[other])
        ]
        if not pairs:
            return None

        dependent, awaited = self.random.choice(pairs)
        self.change_setting(awaited)
        if self.chance(0.7):
            self.change_setting(dependent)
        return awaited


def ports(number: int) -> list[str]:
    return [f"${{PORT_PREFIX}}{number}:80"]
