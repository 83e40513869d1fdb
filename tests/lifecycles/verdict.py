"""Compares a whole life cycle on both engines."""

from collections import Counter
from contextlib import closing
from dataclasses import dataclass, field

from accepted import ACCEPTED
from daemons import Daemon
from differences import ISOLATED_ASPECTS, TRANSIENT_ASPECTS, Difference, Outcome, differences
from execute import Reference, Trace, execute
from model import LifeCycle
from observe import Observation

DOCKER_ATTEMPTS = 3


@dataclass
class Verdict:
    compared_steps: int = 0
    # The number of steps to which each accepted difference applied.
    reasons: Counter[str] = field(default_factory=Counter)
    # The differences of the first step that has any without a reason.
    unexplained: list[Difference] = field(default_factory=list)
    # Whether Hoist differed from one of Docker's runs, but not from another.
    docker_varied: bool = False


@dataclass(frozen=True)
class Engines:
    docker: Reference
    hoist: Daemon

    def compare(self, cycle: LifeCycle, attempts: int = DOCKER_ATTEMPTS) -> Verdict:
        """Docker has races of its own, so it gets several attempts to agree. Hoist runs once."""
        docker = self.docker.trace(cycle)
        hoist: Trace = []
        verdict = Verdict()

        with closing(execute(self.hoist, cycle)) as observations:
            for observation in observations:
                hoist.append(observation)
                verdict = judge(cycle, docker, hoist)
                if verdict.unexplained:
                    break

        for attempt in range(1, attempts if verdict.unexplained else 0):
            other = judge(cycle, self.docker.trace(cycle[: len(hoist)], attempt), hoist)
            if not other.unexplained and other.compared_steps >= verdict.compared_steps:
                other.docker_varied = True
                return other

        return verdict


def judge(cycle: LifeCycle, docker: Trace, hoist: Trace) -> Verdict:
    verdict = Verdict()
    lasting: set[tuple[str, str]] = set()
    # The named volumes on which a container has run, and which are no longer empty, on one of the engines only.
    used_by_one: set[str | None] = set()

    for index, observation in enumerate(hoist):
        found = list(differences(Outcome(cycle[: index + 1], hoist[:index], docker[index], observation)))

        first_used = newly_used(cycle[: index + 1], observation) ^ newly_used(cycle[: index + 1], docker[index])
        caught_up = first_used & used_by_one
        used_by_one ^= first_used
        found = [each for each in found if not is_first_use(each, caught_up)]

        # After an accepted difference, steps are only compared once the engines are in the same state again.
        if all(aspect in ISOLATED_ASPECTS for _, aspect in lasting):
            new = [difference for difference in found if (difference.subject, difference.aspect) not in lasting]
            reasons = [reason_for(difference) for difference in new]
            verdict.compared_steps += 1
            verdict.reasons.update({reason for reason in reasons if reason})
            verdict.unexplained = [difference for difference, reason in zip(new, reasons) if not reason]
            if verdict.unexplained:
                break

        lasting = {(each.subject, each.aspect) for each in found if each.aspect not in TRANSIENT_ASPECTS}

    return verdict


def is_first_use(found: Difference, caught_up: set[str | None]) -> bool:
    """Whether a service only sees other data because it has run earlier on one engine than on the other."""
    if found.aspect != "named data":
        return False

    has_run = any(earlier.values(found.subject, "named data") for earlier in found.outcome.earlier)
    is_new_reader = not has_run and (set(found.docker), set(found.hoist)) == ({"same"}, {"existing"})
    return is_new_reader or volume_of(found.outcome.history, found.subject) in caught_up


def newly_used(history: LifeCycle, observation: Observation) -> set[str | None]:
    """Returns the named volumes that a container has found empty."""
    subjects = [subject for subject in observation.facts if "empty" in observation.values(subject, "named data")]
    return {volume_of(history, subject) for subject in subjects}


def volume_of(history: LifeCycle, subject: str) -> str | None:
    """A container that has not been recreated may still have the volume of an earlier definition."""
    name = subject.removesuffix(" (run)")
    volumes = [step.project[name].named_volume for step in reversed(history) if name in step.project]
    return next(filter(None, volumes), None)


def reason_for(difference: Difference) -> str | None:
    return next((reason for reason, applies in ACCEPTED.items() if applies(difference)), None)
