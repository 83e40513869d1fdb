"""The differences that stay. Each is as narrow as possible and says what users gain; a bug does not belong here."""

import re
from collections.abc import Callable
from dataclasses import replace

from differences import Difference, Outcome
from model import Service, Step, dependencies
from order import selected_project


def only_docker_refused(found: Difference, message: str) -> bool:
    docker, hoist = found.outcome.docker, found.outcome.hoist
    exits = docker.values("project", "exit") + hoist.values("project", "exit")
    return exits == ["failure", "success"] and re.search(message, docker.output) is not None


def versions_of(outcome: Outcome, name: str) -> list[Service]:
    return [step.project[name] for step in outcome.history if name in step.project]


def waited_for_job(found: Difference) -> bool:
    return "--wait" in found.step.flags and found.aspect == "exit" and only_docker_refused(found, r"exited \(0\)")


def started_removed_container(found: Difference) -> bool:
    if found.step.verb != "start":
        return False
    if only_docker_refused(found, "no container to start|is missing dependency"):
        return found.aspect != "order"

    # Docker's Compose passes over a service without containers, unless another waits for it.
    removed = any(
        step.verb == "rm" or step.program == "outside rm" or (step.program, step.verb) == ("docker_compose", "down")
        for step in found.outcome.history
    )
    created = {name for name in found.step.project if "new" in found.outcome.hoist.values(name, "container")}
    return removed and bool(created) and (found.subject in created or found.aspect == "anonymous volumes")


def had_nothing_to_start(found: Difference) -> bool:
    is_empty = set(found.outcome.docker.facts) == {"project"}
    return found.step.verb == "start" and is_empty and "no such project" in found.outcome.hoist.output


def restarted_without_dependency(found: Difference) -> bool:
    return found.step.verb == "restart" and only_docker_refused(found, "is missing dependency")


def restarted_unselected_dependent(found: Difference) -> bool:
    if found.subject not in selected_project(found.step):
        return False

    # Docker's Compose restarts only the selected services, and only for a dependency that had a container.
    is_unselected = found.step.verb == "run" or (bool(found.step.targets) and found.subject not in found.step.targets)
    # One that is not selected keeps the dependencies of its last `up`.
    versions = versions_of(found.outcome, found.subject) if is_unselected else [found.service]
    followed = [name for service in versions for name, dependency in service.depends_on.items() if dependency.restart]
    overlooked = [name for name in followed if is_unselected or not found.outcome.before.values(name, "state")]
    replaced = any("new" in found.outcome.hoist.values(name, "container") for name in overlooked)

    # The restart is put off for as long as a dependency is stopped or only created.
    for step, earlier in reversed(list(zip(found.outcome.history, found.outcome.earlier))):
        if step.verb != "restart" and set(earlier.values(found.subject, "container")) != {"kept"}:
            break
        replaced |= any("new" in earlier.values(name, "container") for name in followed)

    was_running = set(found.outcome.before.values(found.subject, "state")) == {"running"}
    return replaced and was_running and (set(found.docker), set(found.hoist)) == ({"kept"}, {"started again"})


def kept_dependent_running(found: Difference) -> bool:
    if found.step.verb != "create" and "--no-start" not in found.step.flags:
        return False

    followed = [name for name, dependency in found.service.depends_on.items() if dependency.restart]
    replaced = any("new" in found.outcome.docker.values(name, "container") for name in followed)
    kept = found.outcome.docker.values(found.subject, "container") == found.outcome.hoist.values(
        found.subject, "container"
    )
    return replaced and kept and "running" in found.outcome.hoist.values(found.subject, "state")


def refused_port_of_orphan(found: Difference) -> bool:
    docker, hoist = found.outcome.docker, found.outcome.hoist
    refused = "is already published by service" in hoist.output and not hoist.events
    return refused and "port is already allocated" in docker.output


def removed_killed_orphan(found: Difference) -> bool:
    step = found.step
    if step.verb != "kill" or "--remove-orphans" not in step.flags or step.targets:
        return False
    if found.subject in step.project and found.subject not in selected_project(step):
        return found.hoist == found.outcome.before.values(found.subject, found.aspect)

    orphan = found.subject not in step.project or found.service.file != step.file
    return orphan and found.aspect == "state" and not found.hoist


def scaled_without_recreation(found: Difference) -> bool:
    def recreated_by_docker(name: str) -> bool:
        new = [engine.values(name, "container").count("new") for engine in (found.outcome.docker, found.outcome.hoist)]
        return new[1] < new[0]

    # Docker's `scale` also gives the recreated containers empty anonymous volumes.
    followed = [name for name, dependency in found.service.depends_on.items() if dependency.restart]
    names = list(found.step.project) if found.aspect == "anonymous volumes" else [found.subject, *followed]
    is_consequence = found.aspect not in ("state", "order") or set(found.hoist) == {"paused"}
    return found.step.verb == "scale" and any(map(recreated_by_docker, names)) and is_consequence


def is_scaled_down(found: Difference) -> bool:
    return found.aspect == "name" and len(found.hoist) < len(found.outcome.before.values(found.subject, "name"))


def removed_outdated_replica(found: Difference) -> bool:
    """Hoist's `scale` has left an outdated container, which goes first. Docker's has recreated it."""
    first = versions_of(found.outcome, found.subject)[:1]
    has_changed = False
    for step in found.outcome.history:
        is_edited = found.subject in step.project and [step.project[found.subject]] != first
        has_changed |= is_edited or step.program in ("write_files", "move_tag")
        if has_changed and step.verb == "scale" and step.targets[0].startswith(f"{found.subject}="):
            return is_scaled_down(found)
    return False


def removed_replica_by_age(found: Difference) -> bool:
    """Docker's Compose goes by the order of creation if all replicas are outdated."""
    renewed = set(found.outcome.docker.values(found.subject, "container")) == {"new"}
    return found.step.program == "docker_compose" and is_scaled_down(found) and renewed


def started_former_dependency(found: Difference) -> bool:
    if found.step.verb != "start" or found.subject in found.step.project or found.aspect == "order":
        return False
    earlier = [service for name in found.step.project for service in versions_of(found.outcome, name)]
    return any(found.subject in service.depends_on for service in earlier)


def kept_finished_run(found: Difference) -> bool:
    if found.step.verb not in ("up", "create") or "--remove-orphans" not in found.step.flags:
        return False
    unchanged = found.hoist == found.outcome.before.values(found.subject, "state")
    return found.subject.endswith("(run)") and found.aspect == "state" and unchanged


def met_paused_container(found: Difference) -> bool:
    return found.aspect != "order" and only_docker_refused(found, "cannot start a paused container|is not paused")


def scaled_unselected_service(found: Difference) -> bool:
    def names_unselected(step: Step) -> bool:
        return any(f"--scale {name}=" in step.command for name in set(step.project) - set(selected_project(step)))

    # Only Hoist has gone on to give the service a new volume.
    if found.aspect.endswith(" data") and not found.docker:
        for step, observation in zip(found.outcome.history, found.outcome.earlier):
            if names_unselected(step) and "new" in observation.values(found.subject, "container"):
                return True

    scales = any(flag.startswith("--scale") for flag in found.step.flags)
    return scales and found.aspect != "order" and only_docker_refused(found, "no such service: .*disabled")


def awaited_service_without_replicas(found: Difference) -> bool:
    names = [name for name, service in found.step.project.items() if service.keys.get("deploy.replicas") == 0]
    return found.aspect != "order" and any(only_docker_refused(found, f"missing dependency {name}$") for name in names)


def awaited_for_service_without_replicas(found: Difference) -> bool:
    if (found.aspect, found.hoist) != ("exit", ["failure"]) or not (gated := gated_service(found.outcome)):
        return False
    dependents = [service for service in found.step.project.values() if gated in service.depends_on]
    return any(service.keys.get("deploy.replicas") == 0 for service in dependents)


def gated_service(outcome: Outcome) -> str | None:
    """Returns the service that cannot become ready in this step."""
    if outcome.step.program.startswith("interrupt"):
        return outcome.step.program.split()[-1]
    return next((step.targets[0] for step in outcome.history[-2:] if step.program == "close_gate"), None)


def updated_as_configured(found: Difference) -> bool:
    # During an overlap, the new container needs another name, and the old one outlasts other services' starts.
    for name, service in found.step.project.items():
        before = found.outcome.before.values(name, "state")
        volumes = {earlier.named_volume for earlier in versions_of(found.outcome, name)}
        after = found.outcome.hoist.values(name, "state")
        is_only_writer = service.named_volume and len(volumes) == len(before) == len(after) == 1
        if "deploy.update_config" not in service.keys or is_only_writer:
            continue

        starts_first = service.keys["deploy.update_config"] == {"order": "start-first"}
        if found.hoist == [f"started while the old {name} ran"]:
            return starts_first or len(before) > 1 or name == found.subject
        if found.step.verb == "up" and found.hoist == [f"stopped before {name}"]:
            return starts_first or len(before) > 1
        is_completed = found.step.program.startswith("interrupt") and "running" in before
        if starts_first and is_completed and found.subject == name and found.aspect not in ("order", "name"):
            return set(found.outcome.docker.values(name, "state")) == {"created"}
        has_failed = re.search(rf"-{name}-\S+: port", found.outcome.hoist.output)
        if starts_first and has_failed and found.subject == name and found.aspect != "order":
            return "running" in before and "running" in after
        if starts_first and (found.subject, found.aspect) == (name, "name") and before:
            names = [re.sub("-[0-9a-z]{8}$", "", each) for each in found.hoist]
            return names == found.docker or reused_replica_number(replace(found, hoist=names))

    return False


def awaited_whole_update(found: Difference) -> bool:
    """After an interruption, the dependents of a rolling update stay as they are."""
    if not found.step.program.startswith("interrupt") or not (gated := gated_service(found.outcome)):
        return False

    is_rolling = found.step.project.get(gated, Service()).keys.get("deploy.update_config") == {"parallelism": 1}
    is_rolling &= len(found.outcome.before.values(gated, "state")) > 1
    is_waiting = "running" not in found.outcome.hoist.values(found.subject, "state")
    return is_rolling and is_waiting and gated in dependencies(found.step.project, found.subject)


def awaited_possible_rollback(found: Difference) -> bool:
    if not found.step.program.startswith("interrupt") or (found.aspect, found.hoist) != ("exit", ["failure"]):
        return False
    gated = found.step.project.get(found.step.program.split()[-1], Service())
    return gated.keys.get("deploy.update_config") == {"failure_action": "rollback"}


def rolled_back(found: Difference) -> bool:
    names = (
        [found.subject, *dependencies(found.step.project, found.subject)] if found.subject in found.step.project else []
    )
    restored = any(f'"{name}" was rolled' in found.outcome.hoist.output for name in names)
    return restored and found.outcome.docker.values("project", "exit") == ["failure"]


def replaced_unhealthy_container(found: Difference) -> bool:
    is_unhealthy = found.step.program == "close_gate" and gated_service(found.outcome) == found.subject
    was_healthy = "healthy" in found.outcome.before.values(found.subject, "health")
    return is_unhealthy and was_healthy and "deploy.restart_policy" in found.service.keys


def scaled_by_file(found: Difference) -> bool:
    return follows_from_recreation(found, changed_only_replicas, by_hoist=False)


def changed_only_replicas(outcome: Outcome, name: str) -> bool:
    """Docker's digest counts a section `deploy` even if that has nothing but `replicas`."""
    versions = versions_of(outcome, name)
    sections = {tuple(key for key in service.keys if key.startswith("deploy.")) for service in versions}
    is_forced = bool({"--force-recreate", "-V"} & set(outcome.step.flags)) and name in (outcome.step.targets or [name])
    return {(), ("deploy.replicas",)} <= sections and not is_forced


def started_without_optional_dependency(found: Difference) -> bool:
    optional = [name for name, dependency in found.service.depends_on.items() if not dependency.required]
    has_failed = any(re.search(rf"-{name}-\d+: port", found.outcome.hoist.output) for name in optional)
    return has_failed and found.aspect != "order"


def kept_volumes_of_kept_containers(found: Difference) -> bool:
    return found.aspect != "order" and only_docker_refused(found, "--no-recreate and --renew-anon-volumes are incomp")


def left_out_volume_of_dependency(found: Difference) -> bool:
    if found.aspect != "volumes" or "--no-deps" not in found.step.flags or not found.step.targets:
        return False
    return set(found.outcome.before.values("project", "volumes")) <= set(found.hoist) < set(found.docker)


def reused_replica_number(found: Difference) -> bool:
    numbers = [f"{found.subject}-{number + 1}" for number in range(len(found.docker))]
    return found.aspect == "name" and found.hoist == numbers and all(name[-1].isdigit() for name in found.docker)


def returned_replica_volume(found: Difference) -> bool:
    def left_before_start(name: str) -> bool:
        states = [earlier.values(name, "state") for earlier in found.outcome.earlier]
        return not states[-1] and [each for each in states if each][-1:] == [["created"]]

    def returned(name: str) -> int:
        docker, hoist, before = (found.outcome.docker, found.outcome.hoist, found.outcome.before)
        added = len(hoist.values(name, "state")) - len(before.values(name, "state"))
        empty = [engine.values(name, "anonymous data").count("empty") for engine in (docker, hoist)]
        if "created" in hoist.values(name, "state") and found.step.project.get(name, Service()).anonymous_volume:
            # Its data shows only when it starts.
            most = max((len(earlier.values(name, "state")) for earlier in found.outcome.earlier), default=0)
            return max(0, min(added, most - len(before.values(name, "state"))))
        if added > 0 and found.step.project.get(name, Service()).anonymous_volume and left_before_start(name):
            # Its volume is as empty as a new one.
            return 1
        added += before.values(name, "state").count("created")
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


def applied_changed_file(found: Difference) -> bool:
    return follows_from_recreation(found, has_outdated_file, by_hoist=True)


def follows_from_recreation(found: Difference, has_cause: Callable[[Outcome, str], bool], by_hoist: bool) -> bool:
    """Whether only one engine has recreated the service, or one that it restarts with, and for the given cause."""

    def recreated(name: str) -> bool:
        new = [engine.values(name, "container").count("new") for engine in (found.outcome.docker, found.outcome.hoist)]
        is_one_sided = new[0] < new[1] if by_hoist else new[1] < new[0]
        return is_one_sided and "--no-recreate" not in found.step.flags and has_cause(found.outcome, name)

    followed = [name for name, dependency in found.service.depends_on.items() if dependency.restart]
    if not any(map(recreated, [found.subject, *followed])):
        return False

    # After `create` or a failure, the new container does not run yet.
    states = [engine.values(found.subject, "state") for engine in (found.outcome.docker, found.outcome.hoist)]
    starts = found.step.verb != "create" and "--no-start" not in found.step.flags
    succeeded = found.outcome.docker.values("project", "exit") == ["success"]
    return found.aspect in ("container", "name") or (states[0] != states[1] and not (starts and succeeded))


def has_outdated_file(outcome: Outcome, name: str) -> bool:
    keys = outcome.step.project.get(name, Service()).keys
    if not {"secrets", "configs"} & set(keys):
        return False

    outdated = False
    for step, observation in zip(outcome.history, outcome.earlier):
        renewed = step.is_compose and set(observation.values(name, "container")) == {"new"}
        outdated = step.program == "write_files" or (outdated and not renewed)
    return outdated


def copied_inherited_volume(found: Difference) -> bool:
    """On both engines, a copy has the anonymous volume that its original has inherited. Only Hoist has recreated that."""
    if found.step.program != "outside recreate" or not found.aspect.startswith("anonymous"):
        return False

    name = found.step.targets[0]
    was_changed = any(step.program == "write_files" for step in found.outcome.history)
    has_files = bool({"secrets", "configs"} & set(found.step.project[name].keys))
    return was_changed and has_files and "empty" not in found.outcome.hoist.values(name, "anonymous data")


def kept_data_of_recreated_dependency(found: Difference) -> bool:
    if found.step.verb != "run" or not found.aspect.startswith("anonymous"):
        return False

    def is_emptied_by_docker(name: str) -> bool:
        docker, hoist = (
            engine.values(name, "anonymous data") for engine in (found.outcome.docker, found.outcome.hoist)
        )
        return "empty" in docker and set(hoist) == {"same"}

    needed = dependencies(found.step.project, found.step.targets[0])
    names = needed if found.subject == "project" else needed & {found.subject}
    return any(map(is_emptied_by_docker, names))


def removed_inherited_volume(found: Difference) -> bool:
    if found.aspect != "anonymous volumes" or "-v" not in found.step.flags:
        return False
    return int(found.hoist[0]) < int(found.docker[0])


def kept_network_of_stopped_containers(found: Difference) -> bool:
    if only_docker_refused(found, r"network \S+ not found"):
        return found.aspect != "order"

    remaining = set(found.outcome.docker.facts) - {"project"}
    for step in found.outcome.history:
        orphans = {name: service for name, service in step.project.items() if name not in found.step.project}
        remaining |= {name for name, service in orphans.items() if service.keys.get("deploy.replicas") == 0}
        remaining |= {name for name in orphans if f" {name}=0" in step.command}

    return (
        found.step.verb == "down"
        and found.aspect == "networks"
        and not found.docker
        and bool(remaining or found.step.targets)
    )


def kept_for_inactive_service(found: Difference) -> bool:
    if found.aspect == "named data" and "empty" in found.docker and "empty" not in found.hoist:
        downs = [step for step in found.outcome.history if step.verb == "down" and "-v" in step.flags]
        return any(service.named_volume == found.service.named_volume for step in downs for service in spared_by(step))
    if found.step.verb != "down" or found.aspect not in ("volumes", "networks"):
        return False

    needed = {service.named_volume if found.aspect == "volumes" else "default" for service in spared_by(found.step)}
    return set(found.hoist) ^ set(found.docker) <= needed & set(found.hoist)


def kept_volume_of_dependency(found: Difference) -> bool:
    def spared(step: Step) -> set[str | None]:
        if step.verb != "down" or "-v" not in step.flags or not step.targets:
            return set()
        return {step.project[name].named_volume for name in dependencies(step.project, step.targets[0])}

    if found.aspect == "named data" and "empty" in found.docker and "empty" not in found.hoist:
        return any(found.service.named_volume in spared(step) for step in found.outcome.history)
    return found.aspect == "volumes" and set(found.hoist) ^ set(found.docker) <= spared(found.step) & set(found.hoist)


def spared_by(down: Step) -> list[Service]:
    inactive = [service for name, service in down.project.items() if name not in selected_project(down)]
    return [service for service in inactive if service.keys.get("deploy.replicas") == 0]


ACCEPTED: dict[str, Callable[[Difference], bool]] = {
    "`up --wait` accepts a service that exits with 0, so a project with a migration can be awaited": waited_for_job,
    "`start` creates a removed container again, so the project is complete": started_removed_container,
    "`start` starts an orphan on which a container depends, so that works as before": started_former_dependency,
    "`start` fails for a project that is down, so a script notices that nothing runs": had_nothing_to_start,
    "`restart` restarts the containers that exist, also if a dependency has none": restarted_without_dependency,
    "`up` restarts all running dependents with `restart: true`, so they reconnect": restarted_unselected_dependent,
    "`create` stops no dependent before its new dependency starts, so it serves on": kept_dependent_running,
    "`up` fails before it changes anything if an orphan has the port": refused_port_of_orphan,
    "`kill --remove-orphans` removes the orphans and spares inactive profiles, as the flag says": removed_killed_orphan,
    "`scale` recreates no container, so scaling causes no downtime": scaled_without_recreation,
    "scaling down removes a replica that `scale` has left outdated, so the new one stays": removed_outdated_replica,
    "replicas are created side by side, so `up` is quicker": removed_replica_by_age,
    "`up --remove-orphans` keeps the containers of `run`, so their logs survive": kept_finished_run,
    "whether a container is paused does not make a command fail halfway": met_paused_container,
    "`--scale` may name a service that is not selected, so one script serves all profiles": scaled_unselected_service,
    "a dependency with `replicas: 0` is never awaited, so it can be switched off": awaited_service_without_replicas,
    "`up` awaits what a service without replicas needs, so that is ready": awaited_for_service_without_replicas,
    "`update_config` applies, so a service is updated without downtime": updated_as_configured,
    "dependents start after the whole of a rolling update, so they meet one release": awaited_whole_update,
    "`up -d` waits for an update that may roll back, so its exit code gives the result": awaited_possible_rollback,
    "`failure_action: rollback` applies, so the old release runs after a failed update": rolled_back,
    "replicas are numbered from 1 without gaps, so their names stay predictable": reused_replica_number,
    "a replica that was scaled away returns with its anonymous volume, so its data is kept": returned_replica_volume,
    "a renamed service is refused while its orphan runs, so the data has one writer": refused_second_writer,
    "`up` recreates a container whose secret or config has changed, so the change applies": applied_changed_file,
    "such a container passes its anonymous volumes on to an updater's copy": copied_inherited_volume,
    "`run` recreates a dependency with its anonymous volumes, so its data is kept": kept_data_of_recreated_dependency,
    "`-v` also removes the anonymous volumes of a recreated container, which Docker leaks": removed_inherited_volume,
    "`down -v` spares an inactive service also without replicas, so its data is kept": kept_for_inactive_service,
    "`down -v SERVICE` spares the volumes of its dependencies, so their data is kept": kept_volume_of_dependency,
    "a partial `down` keeps the network, so other containers can still use it": kept_network_of_stopped_containers,
    "`restart_policy` replaces a container that is no longer healthy, so it recovers": replaced_unhealthy_container,
    "adding or deleting `replicas` recreates no container, so scaling causes no downtime": scaled_by_file,
    "a service starts although an optional dependency cannot, as the file asks": started_without_optional_dependency,
    "`--no-recreate` wins over `-V`, so a script with both loses no data": kept_volumes_of_kept_containers,
    "`--no-deps` creates no volume of a dependency, so none is in the way of `undelete`": left_out_volume_of_dependency,
}
