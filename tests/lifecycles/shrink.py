"""Removes from a life cycle whatever its difference does not need."""

import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial

from differences import Difference
from edits import without_service
from model import Dependency, LifeCycle, Service, Step, scripts
from verdict import Engines

Reduction = Callable[[LifeCycle], Iterator[LifeCycle]]


def shrink(engines: Engines, found: list[Difference], seconds: float) -> list[Difference]:
    deadline = time.monotonic() + seconds
    tried = {tuple(scripts(found[0].outcome.history))}
    best = found

    def reduce(reduction: Reduction) -> None:
        nonlocal best
        position = 0
        while time.monotonic() < deadline:
            candidates = list(reduction(best[0].outcome.history))
            if position >= len(candidates):
                return

            script = tuple(scripts(candidates[position]))
            result = [] if script in tried else engines.compare(candidates[position], attempts=1).unexplained
            tried.add(script)
            if result and result[0].kind == found[0].kind:
                best = result
            else:
                position += 1

    previous = None
    while best is not previous:
        previous = best
        for reduction in (last_steps, fewer_services, fewer_steps, simpler_services, simpler_commands):
            reduce(reduction)

    # Docker ran each candidate only once, so the result could be one of its races.
    return found if engines.compare(best[0].outcome.history).docker_varied else best


def last_steps(cycle: LifeCycle) -> Iterator[LifeCycle]:
    """Most differences need only the first `up` and the last few steps."""
    for length in range(1, min(4, len(cycle) - 1)):
        yield cycle[:1] + cycle[-length:]


def fewer_steps(cycle: LifeCycle) -> Iterator[LifeCycle]:
    for index in reversed(range(len(cycle) - 1)):
        yield cycle[:index] + cycle[index + 1 :]


def fewer_services(cycle: LifeCycle) -> Iterator[LifeCycle]:
    for name in sorted({name for step in cycle for name in step.project}):
        steps = tuple(replace(step, project=without_service(step.project, name)) for step in cycle)
        if all(step.project for step in steps) and name not in cycle[-1].targets:
            yield tuple(step for step in steps if name not in step.targets)


def simpler_services(cycle: LifeCycle) -> Iterator[LifeCycle]:
    keys = sorted({key for step in cycle for service in step.project.values() for key in service.keys})
    changes: list[Callable[[Service], Service]] = [
        lambda service: Service(file=service.file),
        lambda service: replace(service, keys={}),
        lambda service: replace(service, depends_on={}),
        lambda service: replace(service, depends_on=dict.fromkeys(service.depends_on, Dependency())),
        lambda service: replace(without_condition("service_healthy", service), health=None),
        lambda service: replace(without_condition("service_completed_successfully", service), job=False),
        lambda service: replace(service, named_volume=None),
        lambda service: replace(service, anonymous_volume=False),
        *(partial(without_key, key) for key in keys),
    ]

    for change in changes:
        yield tuple(
            replace(step, project={name: change(step.project[name]) for name in step.project}) for step in cycle
        )


def without_key(removed: str, service: Service) -> Service:
    return replace(service, keys={key: value for key, value in service.keys.items() if key != removed})


def without_condition(condition: str, service: Service) -> Service:
    depends_on = {
        name: replace(dependency, condition="service_started") if dependency.condition == condition else dependency
        for name, dependency in service.depends_on.items()
    }
    return replace(service, depends_on=depends_on)


def simpler_commands(cycle: LifeCycle) -> Iterator[LifeCycle]:
    for index, step in enumerate(cycle):
        for simpler in simpler_steps(step):
            yield (*cycle[:index], simpler, *cycle[index + 1 :])


def simpler_steps(step: Step) -> Iterator[Step]:
    if step.program == "docker_compose":
        yield replace(step, program="compose")

    for flag in step.flags:
        # Without these, the command would wait for a user.
        if flag not in ("-d", "-f"):
            yield replace(step, flags=tuple(other for other in step.flags if other != flag))
