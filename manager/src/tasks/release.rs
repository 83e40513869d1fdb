//! What serves stays until its successor has served: the questions about a release that the orchestrator and the commands
//! must answer alike.

use std::{collections::HashSet, time::Duration};

use hoist_convert::pre_start;
use hoist_proto::spec::{
    ClaimScope, ContainerSpec, DependencyCondition, ExclusiveTasks, FailureAction, HealthState, NamespaceMode,
    NetworkMode, Service, ServiceDependency, ServiceLifecycle, ServiceSpec, Task, TaskState, UpdateConfig, UpdateState,
};
use hoist_store::{RecordIndex, Tables};

use super::{
    DependencyState, container_name, dependency_state, is_on_one_machine, is_unreachable, may_start, update_config,
    waited_for, with_rollback,
};
use crate::claims;

/// How long the first task of a routed release serves before any other goes.
pub(crate) const PROBATION: Duration = Duration::from_secs(5);

pub(crate) fn is_routed(service: &Service) -> bool {
    service.spec.task.route_port.is_some()
}

pub(crate) fn is_updating(service: &Service) -> bool {
    service.update.as_ref().is_some_and(|update| update.state == UpdateState::Updating)
}

pub(crate) fn may_be_rolled_back(service: &Service) -> bool {
    service.previous.is_some()
        && is_updating(service)
        && update_config(service).failure_action == FailureAction::Rollback
}

/// Whether a rollback may yet replace this task, or has begun and is about to.
pub(crate) fn awaits_rollback(service: &Service, task: &Task) -> bool {
    let has_begun = service.update.as_ref().is_some_and(|update| update.state == UpdateState::RollbackStarted);
    may_be_rolled_back(service) || has_begun && task.spec_hash != service.spec_hash
}

pub(crate) fn is_rolled_back(service: &Service) -> bool {
    let state = service.update.as_ref().map(|update| update.state);
    matches!(state, Some(UpdateState::RollbackStarted | UpdateState::RollbackCompleted))
}

/// Whether this is a `pre_start` step of a service that was rolled back. It has the command of the release that failed.
pub(crate) fn is_step_of_rolled_back(tables: &Tables, step: &Service) -> bool {
    let Some((origin, owner)) = step.spec.compose.as_ref().zip(pre_start::owner(step)) else { return false };
    let is_owner = |other: &Service| other.spec.compose.as_ref().is_some_and(|other| other.service == *owner);

    let mut project = tables.services().by(RecordIndex::Project, &origin.project);
    project.any(|other| is_owner(other) && is_rolled_back(other))
}

/// Whether a routed release has not taken over yet, so that the next one must not be rolled back to it.
pub(crate) fn is_unproven(tables: &Tables, service: &Service) -> bool {
    let mut wanted = tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running);
    is_routed(service)
        && is_updating(service)
        && wanted.any(|task| task.spec_hash != service.spec_hash || !task.status.is_serving())
}

/// Returns what a service keeps as its previous definition when `definition`, its present one, is replaced.
///
/// A rollback does not wait for dependencies, so it must not return to a first release that they have kept from starting:
/// that would run without its migration.
pub(crate) fn rollback_target(tables: &Tables, service: &Service, definition: ServiceSpec) -> Option<Box<ServiceSpec>> {
    let state = service.update.as_ref().map(|update| update.state);
    let is_first =
        service.previous.is_none() && matches!(state, None | Some(UpdateState::Updating | UpdateState::Paused));
    let has_started = tables.tasks_of(&service.id).any(|task| has_run(task));

    let is_held_back = is_first && !has_started && !may_start(tables, service);
    (!is_held_back).then(|| Box::new(definition))
}

pub(crate) fn has_run(task: &Task) -> bool {
    task.status.running_since.is_some() || task.status.state == TaskState::Complete
}

/// Whether a task fails to do its work. One with a route does so too if it exits with 0, or its hook has failed.
pub(crate) fn has_failed(task: &Task) -> bool {
    let status = &task.status;
    matches!(status.state, TaskState::Failed | TaskState::Rejected)
        || status.health == HealthState::Unhealthy
        || status.is_restarting()
        || task.spec.route_port.is_some() && (status.state == TaskState::Complete || status.hook_error.is_some())
}

/// Whether a task was stopped before it had taken over its slot. Its container only stays to be looked at.
pub(crate) fn is_abandoned(task: &Task) -> bool {
    task.status.has_interim_name && task.has_interim_name && task.desired > TaskState::Running
}

/// Whether other services join or link to this one's first container, which must then always have the slot's name.
pub(crate) fn is_named_by_others(tables: &Tables, service: &Service) -> bool {
    let name = container_name(service, 1);
    let link = format!("{name}:");

    tables.dependents_of(&service.spec.name).any(|other| {
        let container = &other.spec.task.container;
        let mut links = container.networks.iter().flat_map(|network| &network.links);

        other.spec.task.bound_to.contains(&service.spec_hash)
            || companion_names(container).any(|companion| companion == name)
            || links.any(|text| text.starts_with(&link))
    })
}

/// Returns the containers that a container links or shares namespaces or mounts with.
pub(crate) fn companion_names(container: &ContainerSpec) -> impl Iterator<Item = &str> {
    let namespaces = &container.namespaces;
    let shared = [&namespaces.pid, &namespaces.ipc, &namespaces.uts].into_iter().filter_map(|mode| match mode {
        NamespaceMode::Container(name) => Some(name.as_str()),
        _ => None,
    });
    let network = match &container.network_mode {
        NetworkMode::Container(name) => Some(name.as_str()),
        _ => None,
    };
    let named = container.volumes_from.iter().chain(&container.links);
    let named = named.map(|text| text.split(':').next().unwrap_or(text));
    shared.chain(network).chain(named)
}

/// Whether a task holds a network that is being recreated. No container can start on the new one before it has stopped.
pub(crate) fn is_on_replaced_network(tables: &Tables, task: &Task) -> bool {
    task.spec.networks.iter().any(|id| tables.networks().get(id).is_none())
}

/// Whether a task writes to something that its service may leave behind, as a stack may its bind mounts.
pub(crate) fn has_unclaimed_data(tables: &Tables, service: &Service, task: &Task) -> bool {
    let scope = ClaimScope::of_service(&service.spec);
    claims::of_task(tables, task).is_some_and(|record| record.claim.data.iter().any(|data| !scope.covers(data)))
}

/// Returns what keeps a routed task from running beside its successor, apart from its claims and its published ports.
pub(super) fn why_runs_alone(tables: &Tables, service: &Service, task: &Task) -> Option<&'static str> {
    if !is_routed(service) {
        return None;
    }

    let container = &task.spec.container;
    if is_named_by_others(tables, service) {
        return Some("other services refer to its container");
    }
    if container
        .networks
        .iter()
        .any(|network| network.ipv4.is_some() || network.ipv6.is_some() || network.mac.is_some())
    {
        return Some("only one container can have its address");
    }

    // The rest can work, which only users know. The API and followed images store the default as if they had asked.
    let defaults = [UpdateConfig::for_routes(), with_rollback(UpdateConfig::for_routes())];
    let is_requested = service.spec.update.as_ref().is_some_and(|config| !defaults.contains(config));
    if is_requested || ExclusiveTasks::of_labels(&service.spec.labels) == Ok(Some(ExclusiveTasks(false))) {
        None
    } else if container.network_mode == NetworkMode::Host {
        Some("only one container can listen on the machine's port")
    } else if !container.resources.devices.is_empty() || !container.resources.all_requests().is_empty() {
        Some("two containers would use its devices")
    } else {
        has_unclaimed_data(tables, service, task).then_some("two containers would write to its files")
    }
}

fn is_migration(dependency: &ServiceDependency) -> bool {
    dependency.condition == DependencyCondition::ServiceCompletedSuccessfully
}

/// Whether another service waits for this one to complete, as for a migration or a `pre_start` step.
pub(crate) fn must_complete(tables: &Tables, service: &Service) -> bool {
    let name = &service.spec.name;
    let mut dependencies = tables.dependents_of(name).flat_map(|dependent| &dependent.spec.depends_on);
    dependencies.any(|on| on.service == *name && is_migration(on))
}

/// Whether a service's old containers stay until the dependencies of the new ones are ready. With Compose, they go first.
pub(crate) fn outlasts_dependencies(service: &Service) -> bool {
    let guards_migration =
        || waited_for(service).any(is_migration) && update_config(service).failure_action == FailureAction::Rollback;
    service.spec.lifecycle == ServiceLifecycle::Running && (is_routed(service) || guards_migration())
}

/// Whether nothing of a service may be stopped for its update yet.
pub(crate) fn awaits_dependencies(tables: &Tables, service: &Service) -> bool {
    outlasts_dependencies(service) && !may_start(tables, service) && !may_resume(tables, service)
}

/// Returns the dependencies that are not ready, and those for which they wait in turn.
pub(crate) fn unmet_dependencies<'a>(
    tables: &'a Tables,
    service: &'a Service,
) -> Vec<(&'a ServiceDependency, DependencyState)> {
    let has_started = |other: &Service| {
        tables.tasks_of(&other.id).any(|task| task.spec_hash == other.spec_hash && task.desired == TaskState::Running)
    };

    let mut unmet = Vec::new();
    let mut pending = vec![service];
    let mut seen = HashSet::from([&service.id]);
    while let Some(next) = pending.pop() {
        for dependency in waited_for(next) {
            let state = dependency_state(tables, dependency);
            if state == DependencyState::Met {
                continue;
            }

            let other = tables.services().named(&dependency.service).map(|other| &**other);
            pending.extend(other.filter(|other| !has_started(other) && seen.insert(&other.id)));
            unmet.push((dependency, state));
        }
    }
    unmet
}

/// Returns why an update that keeps its old containers will never get to replace them.
pub(crate) fn failed_dependency(tables: &Tables, service: &Service) -> Option<String> {
    let is_due = |task: &Task| {
        task.desired < TaskState::Running || task.desired == TaskState::Running && task.spec_hash != service.spec_hash
    };
    if !is_updating(service)
        || !outlasts_dependencies(service)
        || !tables.tasks_of(&service.id).any(|task| is_due(task))
    {
        return None;
    }

    unmet_dependencies(tables, service).into_iter().find_map(|(_, state)| match state {
        DependencyState::Failed(why) => Some(format!("dependency failed to start: {why}")),
        DependencyState::Met | DependencyState::Waiting(_) => None,
    })
}

/// Whether a migration that began before the service was rolled back may still be running.
fn has_outlived_rollback(tables: &Tables, service: &Service, dependency: &ServiceDependency) -> bool {
    let Some(rollback) = service.update.as_ref().filter(|_| is_rolled_back(service)) else { return false };
    let Some(migration) = tables.services().named(&dependency.service) else { return false };

    let mut earlier = tables.tasks_of(&migration.id).filter(|task| task.meta.created < rollback.started);
    is_migration(dependency)
        && earlier.any(|task| task.status.state == TaskState::Running || is_unreachable(tables, task))
}

/// Whether a service that can sleep has a dependency that is still starting, such as its database after a reboot.
fn wakes_with_dependency(tables: &Tables, service: &Service) -> bool {
    let is_starting = |dependency: &ServiceDependency| {
        let other = tables.services().named(&dependency.service);
        other.is_some_and(|other| other.spec.lifecycle == ServiceLifecycle::Running)
            && matches!(dependency_state(tables, dependency), DependencyState::Waiting(_))
    };

    service.spec.sleep_after.is_some() && waited_for(service).filter(|other| !is_migration(other)).any(is_starting)
}

/// Whether a release that has served starts tasks although a later one's dependency has failed, or its migration has
/// not ended: it must still be able to wake up, to grow, and to leave a node that is lost.
pub(crate) fn may_resume(tables: &Tables, service: &Service) -> bool {
    if is_updating(service) || !outlasts_dependencies(service) || wakes_with_dependency(tables, service) {
        return false;
    }

    // On one machine, a service that a user has stopped waits for its migration as with Compose.
    let starts_by_itself = service.spec.sleep_after.is_some() || !is_on_one_machine(tables, &service.spec);
    let mut own = tables.tasks_of(&service.id).filter(|task| task.spec_hash == service.spec_hash);
    let has_served =
        own.any(|task| task.status.is_serving() || starts_by_itself && task.status.running_since.is_some());

    unmet_dependencies(tables, service).into_iter().any(|(dependency, state)| match state {
        DependencyState::Failed(_) => is_rolled_back(service) || has_served && is_migration(dependency),
        DependencyState::Waiting(_) => has_outlived_rollback(tables, service, dependency),
        DependencyState::Met => false,
    })
}
