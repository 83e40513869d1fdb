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
    marked_by_hoist = False

    for index, observation in enumerate(hoist):
        found = list(differences(Outcome(cycle[: index + 1], hoist[:index], docker[index], observation)))

        # A container that only Hoist has run has marked its volume, which Docker's container finds empty later.
        if marked_by_hoist:
            found = [each for each in found if each.aspect != "named data" or "empty" not in each.docker]
        marked_by_hoist |= empty_volumes(observation) > empty_volumes(docker[index])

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


def empty_volumes(observation: Observation) -> int:
    return sum("empty" in observation.values(subject, "named data") for subject in observation.facts)


def reason_for(difference: Difference) -> str | None:
    return next((reason for reason, applies in ACCEPTED.items() if applies(difference)), None)
