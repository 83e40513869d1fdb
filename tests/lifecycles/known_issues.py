"""Bugs that many seeds meet. They still fail the run, but are counted instead of printed, so that new ones stand out."""

from collections.abc import Callable

from accepted import follows_from_recreation
from differences import Difference, Outcome


def recreated_by_other_client(outcome: Outcome, name: str) -> bool:
    creators: set[bool] = set()
    for step, observation in zip(outcome.history, outcome.earlier):
        changes = set(observation.values(name, "container"))
        if step.is_compose and changes == {"new"}:
            creators.clear()
        if step.is_compose and "new" in changes:
            creators.add(step.program == "docker_compose")

    return bool(creators - {outcome.step.program == "docker_compose"})


def changed_client(found: Difference) -> bool:
    return follows_from_recreation(found, recreated_by_other_client)


def left_out_unused_resource(found: Difference) -> bool:
    if found.aspect not in ("volumes", "networks") or found.step.verb not in ("up", "create", "run", "scale"):
        return False
    return set(found.outcome.before.values("project", found.aspect)) <= set(found.hoist) < set(found.docker)


KNOWN_ISSUES: dict[str, Callable[[Difference], bool]] = {
    "Hoist and Docker's Compose 2 recreate each other's unchanged containers": changed_client,
    "a volume or network is not created until a container uses it": left_out_unused_resource,
}
