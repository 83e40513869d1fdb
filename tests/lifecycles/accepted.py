"""The differences that stay. Each is as narrow as possible and says what users gain; a bug does not belong here."""

import re
from collections.abc import Callable

from differences import Difference
from model import Step


def only_docker_refused(found: Difference, message: str) -> bool:
    docker, hoist = found.outcome.docker, found.outcome.hoist
    exits = docker.values("project", "exit") + hoist.values("project", "exit")
    return exits == ["failure", "success"] and re.search(message, docker.output) is not None


def waited_for_job(found: Difference) -> bool:
    return "--wait" in found.step.flags and found.aspect == "exit" and only_docker_refused(found, r"exited \(0\)")


def started_removed_container(found: Difference) -> bool:
    if found.step.verb != "start":
        return False
    if only_docker_refused(found, "no container to start|is missing dependency"):
        return found.aspect != "order"

    # Docker's Compose passes over a service without containers, unless another waits for it.
    removed = any(step.verb == "rm" or step.program == "outside rm" for step in found.outcome.history)
    created = {name for name in found.step.project if "new" in found.outcome.hoist.values(name, "container")}
    return removed and bool(created) and (found.subject in created or found.aspect == "anonymous volumes")


def met_paused_container(found: Difference) -> bool:
    return found.aspect != "order" and only_docker_refused(found, "cannot start a paused container")


def scaled_unselected_service(found: Difference) -> bool:
    scales = any(flag.startswith("--scale") for flag in found.step.flags)
    return scales and found.aspect != "order" and only_docker_refused(found, "no such service: .*disabled")


def awaited_service_without_replicas(found: Difference) -> bool:
    names = [name for name, service in found.step.project.items() if service.keys.get("deploy.replicas") == 0]
    return found.aspect != "order" and any(only_docker_refused(found, f"missing dependency {name}$") for name in names)


def updated_as_configured(found: Difference) -> bool:
    overlapped = found.hoist == [f"started while the old {found.subject} ran"]
    only_writer = found.service.named_volume and len(found.outcome.before.values(found.subject, "state")) == 1
    return overlapped and "deploy.update_config" in found.service.keys and not only_writer


def reused_replica_number(found: Difference) -> bool:
    numbers = [f"{found.subject}-{number + 1}" for number in range(len(found.docker))]
    return found.aspect == "name" and found.hoist == numbers and all(name[-1].isdigit() for name in found.docker)


def returned_replica_volume(found: Difference) -> bool:
    def returned(name: str) -> int:
        docker, hoist, before = found.outcome.docker, found.outcome.hoist, found.outcome.before
        added = len(hoist.values(name, "state")) - len(before.values(name, "state"))
        empty = [engine.values(name, "anonymous data").count("empty") for engine in (docker, hoist)]
        return empty[0] - empty[1] if 0 < empty[0] - empty[1] <= added else 0

    if not any("scale" in step.command or has_replicas(step) for step in found.outcome.history[:-1]):
        return False
    if found.aspect == "anonymous volumes":
        return int(found.docker[0]) - int(found.hoist[0]) == sum(map(returned, found.step.project))
    return found.aspect == "anonymous data" and returned(found.subject) > 0


def has_replicas(step: Step) -> bool:
    return any("deploy.replicas" in service.keys for service in step.project.values())


def refused_second_writer(found: Difference) -> bool:
    orphan = re.search(r'would write to the data of service "(\w+)"', found.outcome.hoist.output)
    if not orphan or orphan[1] in found.step.project or "--remove-orphans" in found.step.flags:
        return False
    return bool({"running", "paused"} & set(found.outcome.before.values(orphan[1], "state")))


def removed_inherited_volume(found: Difference) -> bool:
    if found.aspect != "anonymous volumes" or "-v" not in found.step.flags:
        return False
    return int(found.hoist[0]) < int(found.docker[0])


def kept_network_of_stopped_containers(found: Difference) -> bool:
    remaining = set(found.outcome.docker.facts) - {"project"}
    return found.step.verb == "down" and found.aspect == "networks" and not found.docker and bool(remaining)


ACCEPTED: dict[str, Callable[[Difference], bool]] = {
    "`up --wait` accepts a service that exits with 0, so a project with a migration can be awaited": waited_for_job,
    "`start` creates a removed container again, so the project is complete": started_removed_container,
    "a paused container does not make a command fail halfway": met_paused_container,
    "`--scale` may name a service that is not selected, so one script serves all profiles": scaled_unselected_service,
    "a dependency with `replicas: 0` is never awaited, so it can be switched off": awaited_service_without_replicas,
    "`update_config` applies, so a service is updated without downtime": updated_as_configured,
    "replicas are numbered from 1 without gaps, so their names stay predictable": reused_replica_number,
    "a replica that was scaled away returns with its anonymous volume, so its data is kept": returned_replica_volume,
    "a renamed service is refused while its orphan runs, so the data has one writer": refused_second_writer,
    "`-v` also removes the anonymous volumes of a recreated container, which Docker leaks": removed_inherited_volume,
    "`down` keeps the network of remaining containers, so they can start again": kept_network_of_stopped_containers,
}


def reason_for(difference: Difference) -> str | None:
    return next((reason for reason, applies in ACCEPTED.items() if applies(difference)), None)
