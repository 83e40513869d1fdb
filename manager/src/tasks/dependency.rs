//! Checks whether a service's dependency conditions are met.

use std::collections::{BTreeMap, HashSet};

use hoist_proto::spec::{
    DependencyCondition, HealthState, Service, ServiceDependency, ServiceLifecycle, ServiceMode, Task, TaskState,
};
use hoist_store::{StoreError, Tables, Tx};

use super::{RestartVerdict, is_held_by_pause, is_unreachable, release, short_name, verdict};

/// A container that has exited this many times is considered to have failed to start.
pub(crate) const MAX_STARTUP_EXITS: u32 = 3;

/// The state of a dependency.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DependencyState {
    Met,
    /// The condition is not met yet; contains what is missing.
    Waiting(String),
    /// The condition will never be met without intervention; contains the reason.
    Failed(String),
}

/// Returns the newest task of each slot. One that is on its way out does not count: how it ended says nothing about its
/// successor, which may not exist yet.
fn current<'a>(tables: &'a Tables, service: &Service) -> Vec<&'a Task> {
    let mut newest: BTreeMap<(u32, Option<&str>), &Task> = BTreeMap::new();
    let wanted =
        tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running && !is_surplus(service, task));
    // A global service does not count on nodes that are down.
    for task in wanted.filter(|task| task.slot != 0 || !is_unreachable(tables, task)) {
        let key = (task.slot, (task.slot == 0).then(|| task.node.as_ref().map_or("", |n| n.as_str())));
        let slot = newest.entry(key).or_insert(task);
        if (task.meta.created, task.meta.version) > (slot.meta.created, slot.meta.version) {
            *slot = task;
        }
    }
    newest.into_values().collect()
}

/// Returns whether the service was scaled to fewer replicas than the task's slot.
pub(crate) fn is_surplus(service: &Service, task: &Task) -> bool {
    matches!(service.spec.mode, ServiceMode::Replicated { replicas } if !service.spec.has_slot(task.slot, replicas))
}

fn wanted(mode: ServiceMode) -> usize {
    match mode {
        ServiceMode::Replicated { replicas } => replicas as usize,
        ServiceMode::ReplicatedJob { total_completions, .. } => total_completions as usize,
        ServiceMode::Global | ServiceMode::GlobalJob => 1,
    }
}

/// Returns the state of a dependency, as it matters to a service that has it.
pub(crate) fn dependency_state(tables: &Tables, dependency: &ServiceDependency) -> DependencyState {
    let condition = required_state(tables, dependency);
    match condition {
        // An optional dependency is waited for only as long as it can still be met.
        DependencyState::Failed(_) if !dependency.required => DependencyState::Met,
        DependencyState::Waiting(_) if !dependency.required && keeps_exiting(tables, dependency) => {
            DependencyState::Met
        }
        other => other,
    }
}

fn keeps_exiting(tables: &Tables, dependency: &ServiceDependency) -> bool {
    let tasks =
        tables.services().named(&dependency.service).map(|service| current(tables, service)).unwrap_or_default();
    tasks.iter().any(|task| task.status.is_restarting() && task.status.restart_count >= MAX_STARTUP_EXITS)
}

fn required_state(tables: &Tables, dependency: &ServiceDependency) -> DependencyState {
    let Some(service) = tables.services().named(&dependency.service) else {
        return DependencyState::Failed(format!("dependency {} does not exist", dependency.service));
    };
    let name = short_name(service);
    if service.spec.lifecycle != ServiceLifecycle::Running {
        return DependencyState::Waiting(format!("{name} is not set to run"));
    }
    if service.spec.is_asleep() {
        return DependencyState::Waiting(format!("{name} is being woken"));
    }
    let tasks = current(tables, service);
    if tasks.len() < wanted(service.spec.mode) {
        return DependencyState::Waiting(format!("{name} is being created"));
    }
    for task in tasks {
        // A task of an older definition is about to be replaced.
        if task.spec_hash != service.spec_hash && !is_held_by_pause(tables, task) {
            return DependencyState::Waiting(format!("{name} is being recreated"));
        }
        let one = task_state(service, task, dependency.condition, name);
        if one != DependencyState::Met {
            return one;
        }
    }
    DependencyState::Met
}

fn task_state(service: &Service, task: &Task, condition: DependencyCondition, name: &str) -> DependencyState {
    let status = &task.status;
    let container = &task.name;
    let fails_for_good = status.state.is_final() && verdict(service, task) == RestartVerdict::Leave;
    let cause = || status.error.clone().unwrap_or_else(|| status.message.to_string());
    match condition {
        DependencyCondition::ServiceStarted => match status.state {
            TaskState::Running | TaskState::Complete => DependencyState::Met,
            TaskState::Rejected if fails_for_good => {
                DependencyState::Failed(format!("container {container} could not be started: {}", cause()))
            }
            // The container was started, which is all that this condition requires.
            TaskState::Failed if status.exit_code.is_some() => DependencyState::Met,
            TaskState::Failed if fails_for_good => {
                DependencyState::Failed(format!("container {container}: {}", cause()))
            }
            _ => DependencyState::Waiting(format!("{name} is not started yet")),
        },
        DependencyCondition::ServiceHealthy => match (status.state, status.health) {
            (TaskState::Running, HealthState::Healthy) if status.is_serving() => DependencyState::Met,
            (TaskState::Running, HealthState::Unhealthy) if !status.is_restarting() => {
                DependencyState::Failed(format!("container {container} is unhealthy"))
            }
            (TaskState::Running, HealthState::None) => {
                DependencyState::Failed(format!("container {container} has no healthcheck configured"))
            }
            (TaskState::Failed, HealthState::Unhealthy) => {
                DependencyState::Waiting(format!("{name} is unhealthy and being replaced"))
            }
            _ if fails_for_good => match status.exit_code {
                Some(code) => DependencyState::Failed(format!("container {container} exited ({code})")),
                None => DependencyState::Failed(format!("container {container}: {}", cause())),
            },
            _ => DependencyState::Waiting(format!("{name} is not healthy yet")),
        },
        DependencyCondition::ServiceCompletedSuccessfully => match status.state {
            TaskState::Complete => DependencyState::Met,
            _ if fails_for_good => DependencyState::Failed(match status.exit_code {
                Some(code) => {
                    format!("service {name:?} did not complete successfully: exit {code}")
                }
                None => format!("container {container}: {}", cause()),
            }),
            _ => DependencyState::Waiting(format!("{name} has not completed yet")),
        },
    }
}

/// Whether all of the service's dependencies are ready.
pub(crate) fn may_start(tables: &Tables, service: &Service) -> bool {
    waited_for(service).all(|dependency| dependency_state(tables, dependency) == DependencyState::Met)
}

/// Whether the service only waits for containers that are in their first run to become healthy or to complete.
pub(crate) fn awaits_first_runs(tables: &Tables, service: &Service) -> bool {
    let is_first_run = |task: &&Task| {
        let status = &task.status;
        let has_failed = status.restart_count > 0 || task.restarts > 0 || status.hook_error.is_some();
        status.state == TaskState::Complete || status.state == TaskState::Running && !has_failed
    };
    let is_running = |dependency: &ServiceDependency| {
        let tasks = tables.services().named(&dependency.service).map(|other| current(tables, other));
        tasks.is_some_and(|tasks| !tasks.is_empty() && tasks.iter().all(is_first_run))
    };

    !may_start(tables, service)
        && waited_for(service).all(|dependency| match dependency_state(tables, dependency) {
            DependencyState::Met => true,
            DependencyState::Waiting(_) => is_running(dependency),
            DependencyState::Failed(_) => false,
        })
}

/// Whether the service could only start after a user has started one of its dependencies.
fn has_stopped_dependency(tables: &Tables, service: &Service) -> bool {
    waited_for(service).any(|dependency| match tables.services().named(&dependency.service) {
        None => dependency.required,
        Some(other) => {
            let is_stopped =
                |task: &&Task| task.status.state == TaskState::Shutdown && task.spec_hash == other.spec_hash;
            other.spec.lifecycle != ServiceLifecycle::Running || current(tables, other).iter().any(is_stopped)
        }
    })
}

/// Returns what the service waits for: everything that it depends on, or only its own preparation when it starts alone.
pub(crate) fn waited_for(service: &Service) -> impl Iterator<Item = &ServiceDependency> {
    service.spec.depends_on.iter().filter(|dependency| dependency.own || !service.spec.start_alone)
}

/// Returns the digests of dependencies with `restart: true`, as they are when a task is started now.
pub(crate) fn started_with(tables: &Tables, service: &Service) -> BTreeMap<String, String> {
    service
        .spec
        .depends_on
        .iter()
        .filter(|dependency| dependency.restart)
        .filter_map(|dependency| tables.services().named(&dependency.service))
        .map(|other| (other.spec.name.clone(), other.spec_hash.clone()))
        .collect()
}

/// Makes running tasks follow the dependencies with `restart: true` that their services are about to gain.
pub(crate) fn follow_new_dependencies(tx: &mut Tx<'_>, changed: &[Service]) -> Result<(), StoreError> {
    for service in changed {
        let Some(before) = tx.services().get(&service.id).cloned() else { continue };
        let is_new = |name: &String| !before.spec.depends_on.iter().any(|old| old.restart && old.service == *name);

        for dependency in service.spec.depends_on.iter().filter(|new| new.restart && is_new(&new.service)) {
            let name = &dependency.service;
            let stored = tx.services().named(name).map(AsRef::as_ref);
            let Some(other) = stored.or_else(|| changed.iter().find(|other| other.spec.name == *name)) else {
                continue;
            };
            let hash = other.spec_hash.clone();

            let started = tx.tasks_of(&service.id).filter(|task| task.desired == TaskState::Running);
            for id in started.map(|task| task.id.clone()).collect::<Vec<_>>() {
                tx.modify::<Task>(&id, |task| drop(task.started_with.insert(name.clone(), hash.clone())))?;
            }
        }
    }
    Ok(())
}

/// Returns a dependency with `restart: true` that has been updated since the task was started.
fn updated_dependency<'a>(tables: &'a Tables, service: &Service, task: &Task) -> Option<&'a Service> {
    if task.started_with.is_empty() {
        return None;
    }
    service.spec.depends_on.iter().filter(|dependency| dependency.restart).find_map(|dependency| {
        let other = tables.services().named(&dependency.service)?;
        let then = task.started_with.get(&other.spec.name)?;
        // Without replicas, it has no new container to reconnect to.
        let is_switched_off = wanted(other.spec.mode) == 0 && !other.spec.is_asleep();
        (*then != other.spec_hash && !is_switched_off).then_some(&**other)
    })
}

/// Returns the dependency for whose update a task is to be restarted now.
pub(crate) fn restarts_for<'a>(tables: &'a Tables, service: &Service, task: &Task) -> Option<&'a Service> {
    let dependency = updated_dependency(tables, service, task)?;

    // What a user has stopped stays stopped, and what could not start again keeps running.
    let may_restart = service.spec.lifecycle == ServiceLifecycle::Running
        && task.desired == TaskState::Running
        && task.status.state != TaskState::Shutdown
        && !has_stopped_dependency(tables, service)
        && (!release::outlasts_dependencies(service) || may_start(tables, service));
    may_restart.then_some(dependency)
}

/// Returns whether all dependencies of a service exist, and none of them waits for the service itself.
pub(crate) fn can_await_dependencies(tables: &Tables, service: &Service) -> bool {
    service.spec.depends_on.iter().all(|dependency| tables.services().named(&dependency.service).is_some())
        && !depends_on(tables, service, &service.spec.name)
}

/// Returns whether a service depends on the one with this name, directly or not.
pub(crate) fn depends_on(tables: &Tables, service: &Service, name: &str) -> bool {
    let (mut pending, mut seen) = (vec![service], HashSet::new());
    while let Some(service) = pending.pop() {
        let new = service.spec.depends_on.iter().filter(|dependency| seen.insert(dependency.service.as_str()));
        pending.extend(new.filter_map(|dependency| tables.services().named(&dependency.service)).map(AsRef::as_ref));
    }
    seen.contains(name)
}
