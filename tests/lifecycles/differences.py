"""What differs between Docker and Hoist after one step."""

from collections.abc import Iterator
from dataclasses import dataclass

from model import LifeCycle, Service, Step
from observe import Observation
from order import violations

# The most telling aspects come first, as the first difference names a find.
ASPECTS = [
    "exit",
    "state",
    "container",
    "release",
    "setting",
    "port",
    "named data",
    "anonymous data",
    "secret",
    "config",
    "health",
    "name",
    "volumes",
    "anonymous volumes",
    "networks",
]
# These describe the step itself; the others describe the state from which the next step starts.
TRANSIENT_ASPECTS = {"exit", "container", "named data", "anonymous data", "order"}
# A difference in one of these lasts, but has no effect on the other aspects.
ISOLATED_ASPECTS = {"name", "volumes", "anonymous volumes", "networks"}


@dataclass(frozen=True)
class Outcome:
    """The result of the last step of `history` on both engines."""

    history: LifeCycle
    # Hoist's results of the earlier steps.
    earlier: list[Observation]
    docker: Observation
    hoist: Observation

    @property
    def step(self) -> Step:
        return self.history[-1]

    @property
    def before(self) -> Observation:
        return self.earlier[-1] if self.earlier else Observation({}, [], "")


@dataclass(frozen=True)
class Difference:
    outcome: Outcome
    subject: str
    aspect: str
    docker: list[str]
    hoist: list[str]

    @property
    def step(self) -> Step:
        return self.outcome.step

    @property
    def service(self) -> Service:
        return self.step.project.get(self.subject, Service())

    @property
    def kind(self) -> str:
        """What stays the same while the life cycle is shrunk."""
        kind = f"{self.step.verb or self.step.program}: {self.aspect}"
        if self.aspect == "order":
            return f"{kind}: {' '.join(self.hoist[0].split()[:2])}"
        if self.aspect not in ("exit", "state", "container"):
            return kind
        return f"{kind}: {listed(sorted(set(self.hoist)))} instead of {listed(sorted(set(self.docker)))}"

    def __str__(self) -> str:
        return f"{self.subject}, {self.aspect}: Docker {listed(self.docker)}; Hoist {listed(self.hoist)}"


def differences(outcome: Outcome) -> Iterator[Difference]:
    for aspect in ASPECTS:
        for subject in sorted({*outcome.docker.facts, *outcome.hoist.facts}):
            docker = outcome.docker.values(subject, aspect)
            hoist = outcome.hoist.values(subject, aspect)

            # A missing container is reported once, not in each of its aspects.
            same_count = len(outcome.docker.values(subject, "state")) == len(outcome.hoist.values(subject, "state"))
            if docker != hoist and (same_count or aspect == "state"):
                yield Difference(outcome, subject, aspect, docker, hoist)

    # Hoist may keep more order than Docker does.
    allowed = set(violations(outcome.step, outcome.docker.events))
    for subject, violation in sorted(set(violations(outcome.step, outcome.hoist.events)) - allowed):
        yield Difference(outcome, subject, "order", ["in order"], [violation])


def listed(values: list[str]) -> str:
    return ", ".join(values) or "none"
