//! Decides whether an update has failed, and pauses it or rolls it back.

use std::time::Duration;

use hoist_proto::{
    clock::{Timestamp, is_within},
    id::NetworkId,
    spec::{FailureAction, HealthState, Service, Task, TaskState, TaskStatus, UpdateConfig, UpdateState},
};

use super::{ReconcileStep, decide::ReconcileContext, handover, rejection, slot::ServiceSlot, update::note_progress};
use crate::{
    placement::{
        self,
        checkpoints::{self, TrialWithoutReplicas},
    },
    tasks::{self, release, saturating_add_time},
};

/// How long the successor of a routed task has if it is refused a node, or if nothing serves in its place.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns why the service's update or rollback has failed, if it has.
pub(super) fn find(
    context: &mut ReconcileContext<'_>,
    service: &Service,
    slots: &[ServiceSlot],
    config: &UpdateConfig,
) -> Option<String> {
    let of_tasks = failed_tasks(context, service, slots, config);
    // An update that cannot begin needs no pause, and goes on once the obstacle is gone.
    if of_tasks.is_some() || !release::may_be_rolled_back(service) {
        return of_tasks;
    }

    if checkpoints::trial_without_replicas(context.tables, service) == Some(TrialWithoutReplicas::Abandoned) {
        return Some("it was scaled to zero before it was ready".to_owned());
    }
    let mut all = slots.iter().flat_map(|slot| &slot.tasks);
    if let Some(task) = all.find(|task| checkpoints::has_ended_unready(context.tables, task)) {
        return Some(format!("container {} was stopped before it was ready", task.name));
    }

    if slots.iter().all(|slot| !slot.wanted)
        && release::is_routed(service)
        && slots.iter().any(|slot| handover::stands_by(context.tables, service, slot, false))
    {
        return Some("no node is suitable for it".to_owned());
    }

    release::failed_dependency(context.tables, service)
        .or_else(|| slots.iter().find_map(|slot| unplaced_successor(context, service, slot)))
        .or_else(|| lost_predecessor(context, service))
        .or_else(|| unplaced_trial(context, service))
        .or_else(|| lacks_address(context, service))
}

/// All containers of a network have stopped for its replacement, so none serves while a task waits for an address on it.
fn lacks_address(context: &mut ReconcileContext<'_>, service: &Service) -> Option<String> {
    let tables = context.tables;
    let started = service.update.as_ref()?.started;
    let is_replacement = |id: &NetworkId| {
        tables.networks().get(id).is_some_and(|network| network.replaced.is_some() && network.meta.created == started)
    };

    let unmet = release::unmet_dependencies(tables, service).into_iter();
    let dependencies = unmet.filter_map(|(dependency, _)| tables.services().named(&dependency.service));
    let tasks = dependencies.map(|other| &other.id).chain([&service.id]).flat_map(|id| tables.tasks_of(id));

    let waiting = tasks.filter(|task| {
        task.desired <= TaskState::Running
            && task.status.state == TaskState::New
            && task.spec.networks.iter().any(is_replacement)
    });

    let mut overdue = waiting.filter(|task| is_overdue(context, task));
    overdue.find_map(|task| Some(format!("container {}: {}", task.name, task.status.error.as_ref()?)))
}

fn unplaced_trial(context: &mut ReconcileContext<'_>, service: &Service) -> Option<String> {
    let stranded = checkpoints::stranded(context.tables, service).filter(|stranded| !stranded.has_been_ready)?;
    let node = stranded.node.display_name();

    is_overdue(context, stranded.task).then(|| format!("it cannot start on node {node}, which has its data"))
}

/// A lost task gets no successor of its own release, so the service would be down for as long as the new one may take.
fn lost_predecessor(context: &mut ReconcileContext<'_>, service: &Service) -> Option<String> {
    let tables = context.tables;
    let all = || tables.tasks_of(&service.id);
    let wanted = || all().filter(|task| task.desired <= TaskState::Running && !tasks::is_lost(tables, task));
    if !release::is_routed(service) || !release::is_updating(service) || wanted().any(|task| task.status.is_serving()) {
        return None;
    }

    // While a migration runs, the new task is only created by the loss, so the update's start is what counts.
    let started = service.update.as_ref()?.started;
    let new = wanted().find(|task| task.spec_hash == service.spec_hash)?;
    let lost = all().filter(|task| task.spec_hash != service.spec_hash && tasks::is_unreachable(tables, task));
    let mut nodes = lost.filter_map(|task| tables.nodes().get(task.node.as_ref()?));
    let node = nodes.find(|node| node.status.since > started)?;

    is_overdue(context, new)
        .then(|| format!("it was not ready when node {} was lost with the earlier release", node.display_name()))
}

fn is_overdue(context: &mut ReconcileContext<'_>, task: &Task) -> bool {
    let has_time = is_within(task.meta.created, SUCCESSOR_TIMEOUT, context.now);
    if has_time {
        context.decision.wake_at(saturating_add_time(task.meta.created, SUCCESSOR_TIMEOUT));
    }
    !has_time
}

fn unplaced_successor(context: &mut ReconcileContext<'_>, service: &Service, slot: &ServiceSlot) -> Option<String> {
    if !release::is_routed(service) || !release::is_updating(service) {
        return None;
    }

    let tables = context.tables;
    let mut live = slot.live(tables, service);
    let old = live.next().filter(|task| task.spec_hash != service.spec_hash)?;
    let new = live
        .next_back()
        .filter(|task| task.spec_hash == service.spec_hash && task.status.state < TaskState::Assigned)?;
    let why = new.status.error.as_ref().filter(|_| !placement::is_blocked_by(tables, new, old))?;

    is_overdue(context, new).then(|| why.clone())
}

/// Returns the first failure if more updated tasks have failed than the configuration tolerates.
fn failed_tasks(
    context: &ReconcileContext<'_>,
    service: &Service,
    slots: &[ServiceSlot],
    config: &UpdateConfig,
) -> Option<String> {
    let update = service.update.as_ref()?;
    if !matches!(update.state, UpdateState::Updating | UpdateState::RollbackStarted) {
        return None;
    }
    let wanted = slots.iter().filter(|slot| slot.wanted).count().max(1);
    let failed: Vec<_> = slots
        .iter()
        .flat_map(|slot| &slot.tasks)
        .filter(|task| task.spec_hash == service.spec_hash && task.meta.created >= update.started)
        .filter(|task| has_failed_early(task, config.monitor, context.now))
        .filter(|task| !rejection::is_excused(context.tables, service, task))
        .collect();
    let ratio = failed.len() as f32 / wanted as f32;
    (ratio > config.max_failure_ratio).then(|| {
        let why = failed.first().and_then(|task| describe(&task.status)).unwrap_or_else(|| "it failed".into());
        format!("{} of {wanted} updated tasks failed: {why}", failed.len())
    })
}

fn describe(status: &TaskStatus) -> Option<String> {
    let exit = match (status.exit_code, status.restart_count) {
        (Some(code), 0) => Some(format!("exited ({code})")),
        (Some(code), _) => Some(format!("exited ({code}) and was restarted")),
        (None, 0) => None,
        (None, _) => Some("exited and was restarted".to_owned()),
    };
    status.error.clone().or_else(|| status.hook_error.as_deref().map(str::to_owned)).or(exit)
}

/// Whether a task failed before it had served for `monitor`; without that limit, whether it failed at all.
fn has_failed_early(task: &Task, monitor: Duration, now: Timestamp) -> bool {
    let status = &task.status;
    let is_routed = task.spec.route_port.is_some();
    if is_routed && status.hook_error.is_some() {
        return true;
    }

    let is_early =
        monitor.is_zero() || status.running_since.is_none_or(|since| now <= saturating_add_time(since, monitor));
    if status.restart_count > 0 {
        // Older agents do not report how long the task had served.
        return monitor.is_zero() || status.served_before_restart.is_none_or(|served| served <= monitor);
    }

    let has_ended_early = monitor.is_zero() || !tasks::has_outlasted(status, monitor);
    match status.state {
        TaskState::Failed | TaskState::Rejected => has_ended_early,
        TaskState::Complete | TaskState::Shutdown => is_routed && task.desired == TaskState::Running && has_ended_early,
        TaskState::Running => status.health == HealthState::Unhealthy && is_early,
        _ => false,
    }
}

pub(super) fn react(context: &mut ReconcileContext<'_>, service: &Service, config: &UpdateConfig, mut failure: String) {
    // Without `update_config` and routes, `up` reports the failure itself, and nothing is held back.
    if !tasks::has_own_update(service) || config.failure_action == FailureAction::Continue {
        note_progress(context, service, false);
        return;
    }
    let mut changed = service.clone();
    let rolling_back = service.update.as_ref().is_some_and(|update| update.state == UpdateState::RollbackStarted);
    let mut previous = service.previous.clone();
    if config.failure_action == FailureAction::Rollback
        && let Some(missing) = previous.as_ref().and_then(|spec| tasks::missing_record(context.tables, &spec.task))
    {
        failure = format!("{failure}; it cannot be rolled back, because {missing} no longer exists");
        previous = None;
    }
    match (config.failure_action, previous, rolling_back) {
        (FailureAction::Rollback, Some(mut previous), false) => {
            if checkpoints::trial_without_replicas(context.tables, service).is_some() {
                previous.mode = service.spec.mode;
            }
            changed = tasks::rolled_back(service, *previous, context.now, failure.clone());
        }
        _ => {
            if let Some(update) = &mut changed.update {
                update.state = if rolling_back { UpdateState::RollbackPaused } else { UpdateState::Paused };
                update.message.clone_from(&failure);
            }
        }
    }

    let state = changed.update.as_ref().map(|update| update.state);
    tracing::info!(service = service.spec.name, ?state, "an update has failed");
    context.decision.steps.push(ReconcileStep::Service { service: Box::new(changed), cause: failure });
}
