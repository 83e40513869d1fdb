//! Decides when a request has ended.

use std::collections::{BTreeSet, HashSet};

use hoist_proto::{
    clock::Timestamp,
    id::ServiceId,
    spec::{
        DependencyCondition, HealthState, NodeState, Service, ServiceDependency, ServiceLifecycle, ServiceMode, Task,
        TaskState, UpdateState,
    },
};
use hoist_store::Tables;

use super::verdict::rolled_back;
use crate::placement::{checkpoints, is_blocked_by, is_bound_to_nodes};
use crate::tasks::{
    self, DependencyState, MAX_STARTUP_EXITS, RestartVerdict, dependency_state, is_exclusive, is_lost, is_unreachable,
    release::{self, has_failed, may_be_rolled_back},
    unreachable_hint, verdict,
};

/// The progress of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OperationProgress {
    /// The request is still pending, for this reason.
    Pending(String),
    Done,
    Failed(String),
}

/// Checks whether all services run as they should; with `healthy`, also whether they are healthy.
///
/// Fails if a service was rolled back after `since`.
pub(crate) fn all_up(tables: &Tables, services: &[ServiceId], healthy: bool, since: Timestamp) -> OperationProgress {
    let waited_for = waited_for(tables, services);
    let mut pending = None;
    for id in services {
        let Some(service) = tables.services().get(id) else {
            return OperationProgress::Failed("a service was removed in the meantime".into());
        };
        match service_up(tables, service, healthy || waited_for.contains(service.spec.name.as_str()), healthy, since) {
            OperationProgress::Done => {}
            failed @ OperationProgress::Failed(_) => return failed,
            waiting @ OperationProgress::Pending(_) => pending = pending.or(Some(waiting)),
        }
    }
    pending.unwrap_or(OperationProgress::Done)
}

/// Checks one service. `must_be_healthy` is also set if only another service waits for this one's health.
fn service_up(
    tables: &Tables,
    service: &Service,
    must_be_healthy: bool,
    healthy: bool,
    since: Timestamp,
) -> OperationProgress {
    let name = service.spec.compose.as_ref().map_or(&service.spec.name, |origin| &origin.service);
    if let Some(why) = stuck_with_data(tables, service) {
        return OperationProgress::Failed(why);
    }
    if service.spec.lifecycle == ServiceLifecycle::Removed || service.spec.lifecycle == ServiceLifecycle::Stopped {
        let undone =
            rolled_back(tables, service, since).filter(|_| service.spec.lifecycle == ServiceLifecycle::Stopped);
        if let Some(why) = undone.as_ref().and(checkpoints::why_held(tables, &service.id)) {
            return OperationProgress::Pending(format!("service {name:?} is {why}"));
        }

        return OperationProgress::Failed(match undone {
            Some(why) => {
                format!("{why}; it is stopped as before, and \"hoist compose start {name}\" starts that release")
            }
            None => format!("service {name:?} was stopped in the meantime"),
        });
    }
    if let Some(update) = &service.update
        && matches!(update.state, UpdateState::Paused | UpdateState::RollbackPaused)
        && (update.started >= since || !has_recovered(tables, service))
    {
        return OperationProgress::Failed(format!("the update of service {name:?} is paused: {}", update.message));
    }
    if let Some(message) = rolled_back(tables, service, since) {
        return OperationProgress::Failed(message);
    }
    if let Some(why) = release::failed_dependency(tables, service) {
        return if may_be_rolled_back(service) {
            OperationProgress::Pending(why)
        } else {
            OperationProgress::Failed(why)
        };
    }

    let is_current = |task: &Task| {
        (task.spec_hash == service.spec_hash || tasks::is_held_by_pause(tables, task))
            && !tasks::is_surplus(service, task)
    };
    let live: Vec<&Task> = tables
        .tasks_of(&service.id)
        .filter(|task| task.desired <= TaskState::Running && is_current(task) && !is_unreachable(tables, task))
        .map(|task| &**task)
        .collect();
    // Unless all tasks have the current definition, some are still being replaced.
    let leaving = tables.tasks_of(&service.id).filter(|task| !is_unreachable(tables, task)).any(|task| {
        task.desired <= TaskState::Running && !is_current(task)
            || task.desired == TaskState::Remove && task.status.state != TaskState::Remove
    });
    let mut pending = leaving.then(|| format!("{name} is being recreated"));
    for task in &live {
        // A later request finds the container running, and has nothing to do.
        if let Some(why) = task.status.hook_error.as_ref().filter(|_| task.status.at >= since) {
            return OperationProgress::Failed(format!("container {}: {why}", task.name));
        }
        match task_up(tables, service, task, healthy, must_be_healthy) {
            OperationProgress::Done => {}
            OperationProgress::Failed(why) if is_rolled_back(service, task) => pending = pending.or(Some(why)),
            failed @ OperationProgress::Failed(_) => return failed,
            OperationProgress::Pending(what) => pending = pending.or(Some(what)),
        }
    }
    // A container that keeps running does not wait for a migration that runs again, but the request does.
    for dependency in
        tasks::waited_for(service).filter(|dependency| runs_to_completion_since(tables, dependency, since))
    {
        match dependency_state(tables, dependency) {
            DependencyState::Met => {}
            DependencyState::Waiting(what) => pending = pending.or(Some(what)),
            DependencyState::Failed(why) => {
                return OperationProgress::Failed(format!("dependency failed to start: {why}"));
            }
        }
    }
    if let Some(task) = tasks::waited_for(service).find_map(|dependency| starting_optional(tables, dependency, since)) {
        pending = pending.or(Some(format!("container {} is not healthy yet", task.name)));
    }
    let wanted = match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas as usize,
        // The orchestrator decides how many nodes are suitable and creates all tasks in one pass, so seeing one task is
        // enough.
        ServiceMode::Global | ServiceMode::GlobalJob => 1,
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            let at_once = if max_concurrent == 0 { total_completions } else { max_concurrent.min(total_completions) };
            at_once as usize
        }
    };
    if live.len() < wanted {
        // A job's task on a node that is down is not replaced.
        let mut held = tables
            .tasks_of(&service.id)
            .filter(|task| service.spec.mode.is_job() && task.desired <= TaskState::Running);
        if let Some(why) = held.find_map(|task| out_of_reach(tables, task)) {
            return OperationProgress::Failed(why);
        }
        return OperationProgress::Pending(format!("{name} is being created"));
    }
    let running = live.iter().filter(|task| !task.status.state.is_final()).count();
    if matches!(service.spec.mode, ServiceMode::Replicated { .. }) && running > wanted {
        return OperationProgress::Pending(format!("{name} has more containers than requested"));
    }
    if tasks::is_changing_image(service) && wanted > 0 && service.spec.lifecycle == ServiceLifecycle::Running {
        pending = pending.or(Some(format!("the update of {name} may yet be undone")));
    }
    pending.map_or(OperationProgress::Done, OperationProgress::Pending)
}

/// Whether nothing remains of what has paused an update on one machine: no container is outdated, and none fails.
fn has_recovered(tables: &Tables, service: &Service) -> bool {
    let mut wanted = tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running);
    tasks::is_on_one_machine(tables, &service.spec)
        && wanted.all(|task| task.spec_hash == service.spec_hash && !has_failed(task))
}

/// Returns a new task of an optional dependency whose first health checks have no result yet.
fn starting_optional<'a>(tables: &'a Tables, dependency: &ServiceDependency, since: Timestamp) -> Option<&'a Task> {
    if dependency.required || dependency.condition != DependencyCondition::ServiceHealthy {
        return None;
    }

    let service = tables.services().named(&dependency.service)?;
    tables.tasks_of(&service.id).map(AsRef::as_ref).find(|task: &&Task| {
        let is_first_run =
            task.status.state == TaskState::Running && task.status.restart_count == 0 && task.restarts == 0;
        task.meta.created >= since && is_first_run && task.status.health == HealthState::Starting
    })
}

/// Returns whether a dependency that must complete was started after `since`.
fn runs_to_completion_since(tables: &Tables, dependency: &ServiceDependency, since: Timestamp) -> bool {
    let service = tables.services().named(&dependency.service);
    let running = service.filter(|service| service.spec.lifecycle == ServiceLifecycle::Running);
    dependency.condition == DependencyCondition::ServiceCompletedSuccessfully
        && running.is_some_and(|service| tables.tasks_of(&service.id).any(|task| task.meta.created >= since))
}

/// Returns whether a task's failure counts towards the update in progress: the orchestrator decides whether to roll
/// back, and that is reported then.
fn is_rolled_back(service: &Service, task: &Task) -> bool {
    has_failed(task) && may_be_rolled_back(service)
}

/// Returns the names of the services whose health another one of these services waits for.
pub(super) fn waited_for<'a>(tables: &'a Tables, services: &[ServiceId]) -> HashSet<&'a str> {
    let services = services.iter().filter_map(|id| tables.services().get(id));
    let dependencies = services.flat_map(|service| &service.spec.depends_on);
    dependencies
        .filter(|dependency| dependency.required && dependency.condition == DependencyCondition::ServiceHealthy)
        .map(|dependency| dependency.service.as_str())
        .collect()
}

fn task_up(tables: &Tables, service: &Service, task: &Task, healthy: bool, must_be_healthy: bool) -> OperationProgress {
    let (status, name) = (&task.status, &task.name);
    let cause = || status.error.clone().unwrap_or_else(|| status.message.to_string());
    match status.state {
        // The restart policy cannot start the container.
        TaskState::Running if status.is_restarting() && status.error.is_some() => {
            OperationProgress::Failed(format!("container {name}: {}", cause()))
        }
        TaskState::Running if status.is_restarting() && must_be_healthy && status.health != HealthState::None => {
            match status.restart_count {
                ..MAX_STARTUP_EXITS => OperationProgress::Pending(format!("container {name} is not healthy yet")),
                count => OperationProgress::Failed(format!(
                    "container {name} has exited {count} times before it became healthy"
                )),
            }
        }
        TaskState::Running if tasks::restarts_for(tables, service, task).is_some() && !service.spec.mode.is_job() => {
            OperationProgress::Pending(format!("container {name} is being restarted"))
        }
        TaskState::Running if awaits_ports(task) => publishing(task),
        TaskState::Running if status.has_interim_name && status.is_serving() => {
            OperationProgress::Pending(format!("container {name} is taking over"))
        }
        TaskState::Running if status.is_awaiting_healthcheck() && is_routed_release(service) => {
            OperationProgress::Pending(format!("container {name} is not ready yet"))
        }
        TaskState::Running => match status.health {
            HealthState::Unhealthy if must_be_healthy => {
                OperationProgress::Failed(format!("container {name}: {}", cause()))
            }
            HealthState::Starting | HealthState::Unhealthy if must_be_healthy => {
                OperationProgress::Pending(format!("container {name} is not healthy yet"))
            }
            _ => OperationProgress::Done,
        },
        TaskState::Complete => OperationProgress::Done,
        TaskState::Failed if status.health == HealthState::Unhealthy => {
            if must_be_healthy {
                OperationProgress::Failed(format!("container {name}: {}", cause()))
            } else {
                OperationProgress::Pending(format!("container {name} is unhealthy and being replaced"))
            }
        }
        TaskState::Failed if status.exit_code.is_some() && !healthy => OperationProgress::Done,
        TaskState::Failed => match status.exit_code {
            Some(code) => OperationProgress::Failed(format!("container {name} exited ({code})")),
            None => OperationProgress::Failed(format!("container {name}: {}", cause())),
        },
        TaskState::Rejected | TaskState::Orphaned => {
            OperationProgress::Failed(format!("container {name}: {}", cause()))
        }
        TaskState::Shutdown => match verdict(service, task) {
            // The container was stopped manually.
            RestartVerdict::Leave => OperationProgress::Done,
            RestartVerdict::Restart { .. } => {
                OperationProgress::Pending(format!("container {name} is being restarted"))
            }
        },
        // That may take hours, so only those wait who need the service.
        TaskState::Pending if tasks::is_queued(task) && !must_be_healthy => OperationProgress::Done,
        TaskState::Ready if service.spec.lifecycle == ServiceLifecycle::Created => OperationProgress::Done,
        state => {
            if state < TaskState::Assigned
                && let Some(error) = &status.error
                && tables.nodes().iter().any(|node| node.status.state == NodeState::Ready)
                // In that case the orchestrator stops the old task first.
                && !tables.tasks_of(&service.id).any(|old| is_blocked_by(tables, task, old))
            {
                return OperationProgress::Failed(unplaced(tables, task, error));
            }
            if task.desired < TaskState::Running && service.spec.lifecycle == ServiceLifecycle::Running {
                return waits(tables, service, name);
            }
            OperationProgress::Pending(format!("container {name} is {state}"))
        }
    }
}

/// Explains why a task has no node, and names the one that its replica was on if that is down.
fn unplaced(tables: &Tables, task: &Task, error: &str) -> String {
    let lost = tables.tasks_of(&task.service).find(|old| old.slot == task.slot && is_unreachable(tables, old));
    let node = lost.and_then(|old| old.node.as_ref()).map(|node| format!("node {}", tasks::node_name(tables, node)));

    match node.filter(|node| !error.contains(node.as_str())) {
        Some(node) => format!("container {}: {error}; it was on {node}, which is down", task.name),
        None => format!("container {}: {error}", task.name),
    }
}

/// Whether a request has to wait until the service's new containers serve, to know its outcome.
pub(super) fn is_routed_release(service: &Service) -> bool {
    release::is_routed(service) && release::is_updating(service)
}

fn waits(tables: &Tables, service: &Service, name: &str) -> OperationProgress {
    for dependency in tasks::waited_for(service) {
        match dependency_state(tables, dependency) {
            DependencyState::Met => {}
            DependencyState::Waiting(what) => return OperationProgress::Pending(what),
            DependencyState::Failed(why) => {
                return OperationProgress::Failed(format!("dependency failed to start: {why}"));
            }
        }
    }
    OperationProgress::Pending(format!("container {name} is about to start"))
}

fn awaits_ports(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.status.withholds_ports && !task.is_on_trial
}

fn publishing(task: &Task) -> OperationProgress {
    match &task.status.error {
        Some(error) => OperationProgress::Failed(format!("container {}: {error}", task.name)),
        None => OperationProgress::Pending(format!("the ports of container {} are being published", task.name)),
    }
}

/// Checks whether the ports that were withheld from the services' containers are open.
pub(crate) fn all_published(tables: &Tables, services: &[ServiceId]) -> OperationProgress {
    let mut tasks = services.iter().flat_map(|id| tables.tasks_of(id));
    let waiting = tasks.find(|task| awaits_ports(task) && !is_lost(tables, task));
    waiting.map_or(OperationProgress::Done, |task| publishing(task))
}

/// Checks whether all tasks of the services have stopped.
pub(crate) fn all_stopped(tables: &Tables, services: &BTreeSet<ServiceId>) -> OperationProgress {
    let tasks = || services.iter().flat_map(|id| tables.tasks_of(id));
    let running = tasks().find(|task| {
        !task.status.state.is_final()
            && !is_lost(tables, task)
            && (task.node.is_some() || task.desired <= TaskState::Running)
    });
    match running {
        Some(task) => match failing(task) {
            Some(why) => OperationProgress::Failed(why),
            None => OperationProgress::Pending(format!("container {} is being stopped", task.name)),
        },
        None => tasks()
            .find_map(|task| out_of_reach(tables, task))
            .map_or(OperationProgress::Done, OperationProgress::Failed),
    }
}

fn stuck_with_data(tables: &Tables, service: &Service) -> Option<String> {
    let why = checkpoints::why_stuck(tables, &service.id)?;
    Some(format!("service {:?} is {why}; Hoist goes on trying", tasks::short_name(service)))
}

/// Checks whether `undo_data` has restored the volumes of the services that were rolled back.
pub(crate) fn all_restored(tables: &Tables, services: &BTreeSet<ServiceId>) -> OperationProgress {
    if let Some(why) = services.iter().find_map(|id| stuck_with_data(tables, tables.services().get(id)?)) {
        return OperationProgress::Failed(why);
    }

    let mut nodes = services.iter().flat_map(|id| checkpoints::nodes_to_restore(tables, id));
    let Some(id) = nodes.find(|id| tables.nodes().get(id).is_some()) else { return OperationProgress::Done };

    if tables.nodes().get(id).is_some_and(|node| node.status.state == NodeState::Down) {
        OperationProgress::Failed(format!("undo_data has yet to restore volumes on {}", unreachable_hint(tables, id)))
    } else {
        OperationProgress::Pending("volumes are being restored".to_owned())
    }
}

/// Explains that a container with data, or one that must not run twice, cannot be stopped now. Stateless ones on a node that
/// is down have been replaced, and are stopped when it returns.
fn out_of_reach(tables: &Tables, task: &Task) -> Option<String> {
    may_still_run(tables, task).filter(|_| is_exclusive(tables, task) || is_bound_to_nodes(tables, task))
}

/// Like [`out_of_reach`], before a removal: a stateless replica counts too, as long as no other has taken its place.
pub(crate) fn left_running(tables: &Tables, task: &Task) -> Option<String> {
    let is_current = task.slot != 0 && task.desired <= TaskState::Running;
    if is_current { may_still_run(tables, task) } else { out_of_reach(tables, task) }
}

fn may_still_run(tables: &Tables, task: &Task) -> Option<String> {
    let node = task.node.as_ref().filter(|_| is_unreachable(tables, task))?;
    Some(format!("container {} may still be running on {}", task.name, unreachable_hint(tables, node)))
}

/// Checks whether the services have been removed.
pub(crate) fn all_gone(tables: &Tables, services: &BTreeSet<ServiceId>) -> OperationProgress {
    let mut tasks = services.iter().flat_map(|id| tables.tasks_of(id));
    if let Some(why) = tasks
        .find_map(|task| failing(task).or_else(|| out_of_reach(tables, task).filter(|_| is_exclusive(tables, task))))
    {
        return OperationProgress::Failed(why);
    }
    match services.iter().find_map(|id| tables.services().get(id)) {
        Some(service) => OperationProgress::Pending(format!("service {} is being removed", service.spec.name)),
        None => OperationProgress::Done,
    }
}

/// Checks whether the containers of services that are being removed are gone. Their records go two commits later.
pub(crate) fn all_containers_gone(tables: &Tables, services: &BTreeSet<ServiceId>) -> OperationProgress {
    let mut remaining = services.iter().filter_map(|id| tables.services().get(id));
    let is_empty = remaining.all(|service| {
        service.spec.lifecycle == ServiceLifecycle::Removed
            && tables.tasks_of(&service.id).all(|task| task.status.state == TaskState::Remove)
    });
    if is_empty { OperationProgress::Done } else { all_gone(tables, services) }
}

/// Explains why a container cannot be stopped or removed.
fn failing(task: &Task) -> Option<String> {
    let error = task.status.error.as_ref()?;
    is_stuck(task).then(|| format!("container {}: {}: {error}", task.name, task.status.message))
}

/// Returns whether the agent has reported that it cannot stop or remove the container. It keeps trying.
pub(crate) fn is_stuck(task: &Task) -> bool {
    task.desired > TaskState::Running && matches!(&*task.status.message, "cannot be stopped" | "cannot be removed")
}
