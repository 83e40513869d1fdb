"""Finds where the events of a step break the order that dependencies and shared data require."""

from collections.abc import Iterator
from functools import reduce

from edits import without_service
from model import Project, Step, dependencies
from observe import Event

READY_ACTIONS = {
    "service_started": "start",
    "service_healthy": "health_status: healthy",
    "service_completed_successfully": "die",
}


def violations(step: Step, events: list[Event]) -> Iterator[tuple[str, str]]:
    """Yields services, each with what it did too early."""

    def times(service: str, *actions: str) -> list[int]:
        """Returns when each of the service's containers first did one of the actions."""
        first: dict[str, int] = {}
        for time, (subject, container, action) in enumerate(events):
            if subject == service and action in actions:
                first.setdefault(container, time)
        return list(first.values())

    def stopped(service: str) -> list[int]:
        # Docker can report "die" after it has answered the request to stop.
        return times(service, "die", "stop") if times(service, "kill") else []

    starting = step.verb in ("up", "start", "run", "scale")
    project = selected_project(step)
    for name, service in project.items():
        starts = times(name, "start") + times(f"{name} (run)", "start")

        for other, dependency in service.depends_on.items():
            waits = starting or (step.verb == "restart" and dependency.restart)
            if waits and dependency.required and precedes(starts, times(other, READY_ACTIONS[dependency.condition])):
                yield name, f"started before {other} was ready"
            if starting and dependency.restart and precedes(times(other, "kill"), stopped(name)):
                yield other, f"stopped before {name}"

        for other in dependencies(project, name):
            if starting and precedes(starts, times(other, "start")):
                yield name, f"started before {other}"
            if step.verb in ("stop", "down", "rm") and precedes(times(other, "kill"), stopped(name)):
                yield other, f"stopped before {name}"

        for other in {subject for subject, _, _ in events}:
            if starting and conflicts(step, name, other) and precedes(starts, stopped(other)):
                yield name, f"started while the old {other} ran"


def selected_project(step: Step) -> Project:
    """No order is required through a service whose profile is inactive."""
    optional = [name for name, service in step.project.items() if "profiles" in service.keys]
    if "--profile extra" in step.flags or any(name in step.targets for name in optional):
        return step.project
    return reduce(without_service, optional, step.project)


def conflicts(step: Step, name: str, other: str) -> bool:
    """Whether a new container of one service must not meet an old container of the other."""
    volume = step.project[name].named_volume
    if other == name or other not in step.project:
        return True
    if volume and volume == step.project[other].named_volume:
        return True
    return other in dependencies(step.project, name) or name in dependencies(step.project, other)


def precedes(these: list[int], those: list[int]) -> bool:
    return bool(these and those) and min(these) < max(those)
