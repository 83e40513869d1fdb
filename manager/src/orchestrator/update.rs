//! Fills slots that lack a task, and replaces tasks of an older definition: as many at once and in the order that the
//! service asks for, while watching for failures.

use hoist_proto::{
    clock::{Timestamp, is_within},
    spec::{Service, ServiceLifecycle, Task, TaskState, UpdateConfig, UpdateState, UpdateStatus},
};

use super::{
    ReconcileDecision, ReconcileStep,
    decide::{ReconcileContext, displaced},
    failover, failure,
    handover::{self, Probation},
    rejection,
    slot::ServiceSlot,
    successor::{self, create},
};
use crate::{
    marks::MANUAL_ROLLBACK_MESSAGE,
    placement::checkpoints,
    tasks::{
        self, Uptime,
        release::{self, has_failed},
        saturating_add_time, update_config,
    },
};

/// A slot's newest task, compared with the service's definition.
enum NewestSlotTask<'a> {
    Nothing,
    UpToDate(&'a Task),
    Outdated(&'a Task),
}

/// Reconciles all slots of a service that is running or being created.
pub(crate) fn run(context: &mut ReconcileContext<'_>, service: &Service, slots: Vec<ServiceSlot>) {
    if handover::wake_earlier_release(context, service, &slots) {
        return;
    }

    let tables = context.tables;
    let mut outdated = Vec::new();
    let mut busy = 0_u32;
    let mut without_node = 0_u32;
    let mut monitored = false;
    let config = update_config(service);
    let probation = handover::probation(context, service, &config);
    let has_wanted_slot = slots.iter().any(|slot| slot.wanted);
    let shrinks_later = slots.iter().any(|slot| !slot.wanted) && context.replaces_later(service);

    for slot in &slots {
        if handover::leave_replaced_network(context, service, slot) {
            busy += 1;
            continue;
        }
        if !slot.wanted {
            if probation == Probation::Pending && handover::stands_by(tables, service, slot, has_wanted_slot) {
                monitored = true;
            } else if !shrinks_later {
                vacate(context, service, slot);
            }
            continue;
        }
        if slot.is_on_lost_node(tables) {
            continue;
        }
        if failover::settle(context, service, slot) || is_paused(service) && withdraw_failed(context, service, slot) {
            busy += 1;
            continue;
        }

        handover::remove_abandoned(context, service, slot);
        match newest(context, service, slot) {
            NewestSlotTask::Nothing => {
                if slot.leaving(tables).is_none() && !successor::remove_leftover(context, service, slot) {
                    create(context, service, slot, cause_of_emptiness(slot));
                }
                // The slot serves nothing until the new task runs, so the next slot waits.
                busy += 1;
            }
            NewestSlotTask::UpToDate(task) => {
                monitored |= is_monitored(context, service, &config, task) || handover::awaits_name(task);
                let is_on_probation = probation == Probation::Pending && task.status.is_serving();
                if maintain(context, service, slot, task, probation)
                    || rejection::is_excused(tables, service, task)
                    || is_on_probation
                {
                    busy += 1;
                } else if is_settling(&config, task, context.now) {
                    busy += 1;
                    without_node += u32::from(task.status.state < TaskState::Assigned && task.status.error.is_some());
                    wake_when_settled(&mut context.decision, &config, task);
                }
            }
            // A pause only stops the replacement by the new release.
            NewestSlotTask::Outdated(task) if is_paused(service) || tasks::is_held_by_pause(tables, task) => {
                busy += u32::from(maintain(context, service, slot, task, probation))
            }
            NewestSlotTask::Outdated(task) => outdated.push((slot, task.clone())),
        }
    }
    if let Some(failure) = failure::find(context, service, &slots, &config) {
        failure::react(context, service, &config, failure);
        return;
    }
    if is_paused(service) {
        return;
    }
    // Replacing an exited task does not reduce availability, so those tasks come first.
    outdated.sort_by_key(|(_, task)| !task.status.state.is_final());
    let room =
        |busy: u32| if config.parallelism == 0 { usize::MAX } else { config.parallelism.saturating_sub(busy) as usize };
    if !outdated.is_empty() && !context.replaces_later(service) {
        let is_too_early = handover::is_too_early(context, service);
        let stays =
            |task: &Task| is_too_early && task.status.state == TaskState::Running || handover::is_waking(service, task);

        // Each of these keeps the new network from being created, so they cannot take turns.
        let (blocking, others): (Vec<_>, Vec<_>) =
            outdated.iter().partition(|(_, task)| release::is_on_replaced_network(tables, task));
        let mut next: Vec<_> = others.into_iter().filter(|(_, task)| !stays(task)).collect();

        // A replica may wait for a node for days. That protects the tasks that work, but must not keep a broken one in place.
        if room(busy) == 0 {
            next.retain(|(_, task)| handover::is_broken(service, task));
            next.truncate(room(busy - without_node));
        } else {
            next.truncate(room(busy));
        }

        for (slot, task) in blocking.into_iter().chain(next) {
            handover::begin(context, service, slot, task);
        }
    }

    // A sleeping service is woken for its update, so that the new release is watched like any other.
    let is_untried = service.spec.is_asleep() || checkpoints::awaits_readiness(tables, service);
    let is_accepted = checkpoints::stranded(tables, service).is_some_and(|stranded| stranded.has_been_ready);
    let is_starting = busy > 0 && !is_accepted;

    note_progress(context, service, !outdated.is_empty() || is_starting || monitored || is_untried);
}

/// Empties a slot that is not wanted. A sleeping service keeps its containers, with their logs.
fn vacate(context: &mut ReconcileContext<'_>, service: &Service, slot: &ServiceSlot) {
    let (desired, cause) = if service.spec.is_asleep() {
        (TaskState::Shutdown, "the service is asleep")
    } else {
        (TaskState::Remove, "the service was scaled down")
    };
    for task in slot.tasks.iter().filter(|task| task.desired < desired) {
        context.decision.set_desired_state(task, desired, cause);
    }
}

pub(super) fn is_paused(service: &Service) -> bool {
    service
        .update
        .as_ref()
        .is_some_and(|update| matches!(update.state, UpdateState::Paused | UpdateState::RollbackPaused))
}

/// Keeps a slot's newest task running; returns whether it is being moved.
fn maintain(
    context: &mut ReconcileContext<'_>,
    service: &Service,
    slot: &ServiceSlot,
    task: &Task,
    probation: Probation,
) -> bool {
    if handover::settle(context, service, slot, task, probation) || failover::evacuate(context, service, slot, task) {
        return true;
    }
    ended(context, service, slot, task);
    false
}

/// Stops a failed task of the new release that was to start beside one of the earlier release, which keeps the slot. Returns
/// whether there was one.
fn withdraw_failed(context: &mut ReconcileContext<'_>, service: &Service, slot: &ServiceSlot) -> bool {
    let (new, earlier): (Vec<_>, Vec<_>) =
        slot.live(context.tables, service).partition(|task| task.spec_hash == service.spec_hash);
    let Some(failed) = new.into_iter().find(|task| has_failed(task) && !earlier.is_empty()) else { return false };
    context.decision.set_desired_state(failed, TaskState::Shutdown, "the update is paused");
    true
}

fn newest<'a>(context: &ReconcileContext<'_>, service: &Service, slot: &'a ServiceSlot) -> NewestSlotTask<'a> {
    let tables = context.tables;
    let live: Vec<&Task> = slot.live(tables, service).map(|task| &**task).collect();
    let is_current = |task: &&&Task| task.spec_hash == service.spec_hash;
    // After a rollback, the service again asks for the task that ran before its successor failed.
    let may_stay = |task: &Task| live.len() == 1 || displaced(tables, service, task).is_none();
    let serving = live.iter().rev().filter(|task| !task.status.state.is_final() && may_stay(task)).find(is_current);
    match serving.or(live.last()) {
        None => NewestSlotTask::Nothing,
        Some(task) if task.spec_hash == service.spec_hash => NewestSlotTask::UpToDate(task),
        Some(task) => NewestSlotTask::Outdated(task),
    }
}

fn cause_of_emptiness(slot: &ServiceSlot) -> &'static str {
    match slot.tasks.last() {
        None => "the slot has no task",
        Some(task) if task.desired == TaskState::Remove => "its predecessor was removed",
        Some(_) => "its predecessor was stopped",
    }
}

/// Handles a task that has exited: either it stays as it is, or the slot gets a new task.
fn ended(context: &mut ReconcileContext<'_>, service: &Service, slot: &ServiceSlot, task: &Task) {
    if let Some(dependency) = tasks::restarts_for(context.tables, service, task) {
        if context.replaces_later(service)
            || release::is_routed(service) && is_other_replica_restarting(context, service, task)
        {
            return;
        }

        // The successor is created once this task has stopped, and takes over its container.
        let cause = format!("{} was updated", tasks::short_name(dependency));
        context.decision.set_desired_state(task, TaskState::Shutdown, cause);
        return;
    }
    if task.status.state.is_final() && service.spec.lifecycle == ServiceLifecycle::Running {
        successor::restart(context, service, slot, task);
    }
}

fn is_other_replica_restarting(context: &ReconcileContext<'_>, service: &Service, task: &Task) -> bool {
    let tables = context.tables;
    let others = || tables.tasks_of(&service.id).filter(|other| other.id != task.id && !tasks::is_lost(tables, other));

    let is_on_its_way = |other: &Task| match other.desired {
        TaskState::Running if tasks::restarts_for(tables, service, other).is_some() => false,
        TaskState::Running => {
            let status = &other.status;
            status.error.is_none() && (status.state < TaskState::Running || status.is_awaiting_healthcheck())
        }
        _ => !other.status.state.is_final(),
    };
    // Slots take their turns in order, so this pass has already dealt with the one before.
    !context.decision.steps.is_empty() || others().any(|other| is_on_its_way(other))
}

/// Whether an updated task still counts against the parallelism.
fn is_settling(config: &UpdateConfig, task: &Task, now: Timestamp) -> bool {
    if task.status.state.is_final() {
        return false;
    }

    // Its machine went down. That is no failure of the release, and no proof that it works.
    let is_resuming = task.status.is_restarting() && task.status.restart_count == 0;
    task.status.state < TaskState::Running
        || is_resuming
        || task.status.is_awaiting_healthcheck()
        || is_within(serving_since(task), config.delay, now)
}

fn serving_since(task: &Task) -> Timestamp {
    task.status.running_since.unwrap_or(task.status.at)
}

fn wake_when_settled(decision: &mut ReconcileDecision, config: &UpdateConfig, task: &Task) {
    if task.status.state == TaskState::Running && !config.delay.is_zero() {
        decision.wake_at(saturating_add_time(serving_since(task), config.delay));
    }
}

/// Whether an updated task has not run long enough for the update to be called complete.
fn is_monitored(context: &mut ReconcileContext<'_>, service: &Service, config: &UpdateConfig, task: &Task) -> bool {
    let updating = |update: &UpdateStatus| {
        matches!(update.state, UpdateState::Updating | UpdateState::RollbackStarted)
            && task.meta.created >= update.started
    };
    if config.monitor.is_zero() || !service.update.as_ref().is_some_and(updating) {
        return false;
    }
    let Some(since) = task.status.running_since.filter(|_| task.status.state == TaskState::Running) else {
        return false;
    };

    let uptime = tasks::uptime(context.tables, task, since, config.monitor, context.now);
    if let Uptime::Due(at) = uptime {
        context.decision.wake_at(at);
    }
    uptime != Uptime::Reached
}

/// Completes the service's update or rollback, unless there is work left.
pub(super) fn note_progress(context: &mut ReconcileContext<'_>, service: &Service, has_work_left: bool) {
    let Some(update) = &service.update else { return };
    let done = match update.state {
        UpdateState::Updating => UpdateState::Completed,
        UpdateState::RollbackStarted => UpdateState::RollbackCompleted,
        _ => return,
    };
    let creating = context.decision.steps.iter().any(|step| matches!(step, ReconcileStep::Create { .. }));
    if has_work_left || creating {
        return;
    }
    let mut changed = service.clone();
    // Only this update was meant to give up the data.
    changed.spec.task.renew_anon_volumes = false;
    changed.update = Some(UpdateStatus {
        state: done,
        started: update.started,
        completed: Some(context.now),
        message: match done {
            UpdateState::RollbackCompleted => match update.message.as_str() {
                MANUAL_ROLLBACK_MESSAGE => UpdateStatus::rollback_message(None),
                why => UpdateStatus::rollback_message(Some(why)),
            },
            _ => "update completed".into(),
        },
    });
    context
        .decision
        .steps
        .push(ReconcileStep::Service { service: Box::new(changed), cause: "the update is complete".into() });
}
