//! Passes a slot from a task to its successor.
//!
//! A task with a route stays as long as it can: until the new release has served for a while, or else, if the two must not
//! run together, until nothing but its start is left to go wrong.

use hoist_proto::spec::{Availability, Service, ServiceLifecycle, ServiceMode, Task, TaskState, UpdateConfig};
use hoist_store::Tables;

use super::{
    ReconcileStep,
    decide::{ReconcileContext, displaced},
    failover,
    slot::ServiceSlot,
    successor::{create, successor},
};
use crate::{
    hash::spec_hash,
    networks::is_cluster,
    placement,
    tasks::{
        self, Uptime,
        release::{self, PROBATION, has_failed, is_routed, is_updating},
    },
};

/// Whether old tasks may go once their successors serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Probation {
    Passed,
    /// No task of a routed release has served for long enough.
    Pending,
}

pub(super) fn probation(context: &mut ReconcileContext<'_>, service: &Service, config: &UpdateConfig) -> Probation {
    if !is_routed(service) || !is_updating(service) || config.monitor.is_zero() {
        return Probation::Passed;
    }

    let tables = context.tables;
    let new = tables.tasks_of(&service.id).filter(|task| task.spec_hash == service.spec_hash);
    for task in new.filter(|task| task.desired == TaskState::Running && task.status.is_serving()) {
        let since = task.status.running_since.unwrap_or(task.status.at);
        match tasks::uptime(tables, task, since, config.monitor.min(PROBATION), context.now) {
            Uptime::Reached => return Probation::Passed,
            Uptime::Due(at) => context.decision.wake_at(at),
            Uptime::Unknown => {}
        }
    }
    Probation::Pending
}

/// Whether a global service keeps serving on a node that its release no longer wants, until that has passed its probation.
pub(super) fn stands_by(tables: &Tables, service: &Service, slot: &ServiceSlot, has_wanted_slot: bool) -> bool {
    let is_global = service.spec.mode == ServiceMode::Global;
    let mut old =
        slot.live(tables, service).filter(|task| task.spec_hash != service.spec_hash && task.status.is_serving());

    is_global
        && release::may_be_rolled_back(service)
        && old.any(|task| !has_wanted_slot || tasks::can_overlap(tables, service, task))
}

/// Wakes one replica of the release with which a service fell asleep, so that requests do not depend on the new one.
/// Returns whether the update waits for the next pass.
pub(super) fn wake_earlier_release(
    context: &mut ReconcileContext<'_>,
    service: &Service,
    slots: &[ServiceSlot],
) -> bool {
    let tables = context.tables;
    let Some(previous) = service.previous.as_ref().filter(|spec| spec.is_asleep() && is_updating(service)) else {
        return false;
    };
    let Some(slot) = slots.iter().find(|slot| slot.wanted) else { return false };

    let mut earlier = tasks::rolled_back(service, (**previous).clone(), context.now, String::new());
    let can_serve = slot.tasks.last().is_some_and(|last| {
        let has_served = last.status.running_since.is_some() && !has_failed(last);
        has_served && last.spec_hash == earlier.spec_hash && tasks::can_overlap(tables, service, last)
    });
    if !can_serve
        || previous.lifecycle != ServiceLifecycle::Running
        || slot.live(tables, service).next().is_some()
        || tasks::missing_record(tables, &previous.task).is_some()
    {
        return false;
    }
    if slot.leaving(tables).is_some() {
        return true;
    }

    earlier.spec.wake();
    let task = Box::new(Task { desired: TaskState::Running, ..successor(context, &earlier, slot) });
    let service = Box::new(Service { previous: Some(Box::new(earlier.spec)), ..service.clone() });
    let cause = "the earlier release serves during the update".to_owned();
    context.decision.steps.push(ReconcileStep::Create { task, cause: cause.clone() });
    context.decision.steps.push(ReconcileStep::Service { service, cause });
    true
}

/// Whether a task was woken for the update, and is about to serve.
pub(super) fn is_waking(service: &Service, task: &Task) -> bool {
    let status = &task.status;
    let is_starting = status.state < TaskState::Running || status.is_awaiting_healthcheck();
    let is_earlier_release = || {
        let previous = service.previous.as_ref().filter(|spec| spec.sleep_after.is_some());
        previous.is_some_and(|spec| spec_hash(spec) == *task.spec_hash)
    };

    is_starting
        && task.desired == TaskState::Running
        && status.error.is_none()
        && status.restart_count == 0
        && !tasks::is_queued(task)
        && service.update.as_ref().is_some_and(|update| task.meta.created >= update.started)
        && is_earlier_release()
}

/// Whether running tasks stay because their successors could not start yet.
pub(super) fn is_too_early(context: &mut ReconcileContext<'_>, service: &Service) -> bool {
    let tables = context.tables;
    if !release::outlasts_dependencies(service) || release::may_resume(tables, service) {
        return false;
    }

    let first = tasks::starts_after_others(tables, service);
    context.decision.awaits.extend(first.map(|other| other.id.clone()));
    first.is_some() || release::awaits_dependencies(tables, service)
}

/// Stops the tasks that only stand by for an unfinished update, if they keep a network from being recreated. Nothing else
/// would stop them before a successor serves. Returns whether there were any.
pub(super) fn leave_replaced_network(
    context: &mut ReconcileContext<'_>,
    service: &Service,
    slot: &ServiceSlot,
) -> bool {
    let tables = context.tables;
    if slot.live(tables, service).count() < 2 {
        return false;
    }

    let mut has_stopped_any = false;
    for task in slot.live(tables, service).filter(|task| release::is_on_replaced_network(tables, task)) {
        context.decision.set_desired_state(task, replaced(service, task), "its network is recreated");
        has_stopped_any = true;
    }
    has_stopped_any
}

/// Begins to replace a task of an older definition.
pub(super) fn begin(context: &mut ReconcileContext<'_>, service: &Service, slot: &ServiceSlot, task: &Task) {
    let cause = "the definition changed";
    if failover::starts_first(context, service, task) || is_prepared_first(context.tables, service, task) {
        create(context, service, slot, cause);
    } else {
        context.decision.set_desired_state(task, replaced(service, task), cause);
        if task.node.is_none() {
            create(context, service, slot, cause);
        }
    }
}

/// Whether a task that stops first does so only when its successor has a node, and that node has the image. A single
/// machine has its images before an update begins.
fn is_prepared_first(tables: &Tables, service: &Service, task: &Task) -> bool {
    let needs_end_of_task = || {
        tasks::is_exclusive(tables, task)
            || service.is_in_queue()
            || tasks::undoes_data(service)
            || service.spec.task.renew_anon_volumes
            || release::has_unclaimed_data(tables, service, task)
            || release::is_on_replaced_network(tables, task)
            || release::is_named_by_others(tables, service)
    };

    is_cluster(tables)
        && is_routed(service)
        && service.spec.lifecycle == ServiceLifecycle::Running
        && task.status.is_serving()
        && !needs_end_of_task()
}

/// Whether a task was prepared beside one that has to stop first.
pub(super) fn awaits_predecessor(tables: &Tables, service: &Service, task: &Task) -> bool {
    is_routed(service)
        && tables.tasks_of(&service.id).any(|other| {
            other.slot_key() == task.slot_key()
                && other.spec_hash != task.spec_hash
                && tasks::may_be_running(tables, other)
                && !tasks::is_lost(tables, other)
                && !tasks::can_overlap(tables, service, other)
        })
}

/// Ends the other tasks of a slot when their time has come. After a rollback, those are the failed successors.
///
/// If the new task can only get a node or an address once the old task is gone, the old task is stopped first and this
/// returns true.
pub(super) fn settle(
    context: &mut ReconcileContext<'_>,
    service: &Service,
    slot: &ServiceSlot,
    current: &Task,
    probation: Probation,
) -> bool {
    let tables = context.tables;
    for other in slot.live(tables, service).filter(|task| task.id != current.id) {
        let ended = replaced(service, other);
        if (other.meta.created, &other.id) > (current.meta.created, &current.id) {
            context.decision.set_desired_state(other, ended, "the service was rolled back");
        } else if current.status.is_serving() {
            if probation == Probation::Passed && !(has_failed(current) && is_updating(service)) {
                context.decision.set_desired_state(other, ended, "its successor serves");
            }
        } else if current.status.state == TaskState::Ready {
            if is_routed(service) && !tasks::can_overlap(tables, service, other) {
                context.decision.set_desired_state(other, ended, "its successor is prepared");
            }
        } else if current.status.state < TaskState::Assigned {
            context.decision.awaits_placement = true;
            let has_to_go = current.status.error.is_some() && has_to_leave_node(tables, service, other);
            if has_to_go || placement::is_blocked_by(tables, current, other) {
                context.decision.set_desired_state(other, ended, "its successor cannot start beside it");
                context.decision.set_desired_state(current, TaskState::Remove, "its predecessor has to stop first");
                return true;
            }
        }
    }

    let is_alone = || slot.live(tables, service).count() == 1 && slot.leaving(tables).is_none();
    if current.has_interim_name && awaits_name(current) && is_alone() {
        let name = tasks::container_name(service, slot.number);
        context.decision.steps.push(ReconcileStep::Rename { task: current.id.clone(), name });
    }
    false
}

/// Whether a running container has yet to get the name of its slot.
pub(super) fn awaits_name(task: &Task) -> bool {
    task.status.has_interim_name && task.status.is_serving()
}

/// A routed task does not give way to a release whose constraints no node meets.
fn has_to_leave_node(tables: &Tables, service: &Service, task: &Task) -> bool {
    if is_routed(service) && task.spec_hash != service.spec_hash {
        let node = task.node.as_ref().and_then(|id| tables.nodes().get(id));
        return node.is_some_and(|node| node.spec.availability == Availability::Drain);
    }
    displaced(tables, service, task).is_some()
}

/// Removes the containers of failed releases when the next one begins. No successor takes their names.
pub(super) fn remove_abandoned(context: &mut ReconcileContext<'_>, service: &Service, slot: &ServiceSlot) {
    let Some(update) = service.update.as_ref().filter(|_| is_updating(service)) else { return };
    let has_passed_container_on = |task: &Task| {
        slot.tasks.iter().any(|other| other.id != task.id && other.status.container_id == task.status.container_id)
    };

    for task in slot.tasks.iter().filter(|task| release::is_abandoned(task) && task.desired == TaskState::Shutdown) {
        if task.meta.created < update.started && !has_passed_container_on(task) {
            context.decision.set_desired_state(task, TaskState::Remove, "another release has begun");
        }
    }
}

/// Returns the desired state of a task that was replaced. A compose service's container is removed, which passes its name
/// and its anonymous volumes on; any other service's stays as part of its history. So does one that failed, for diagnosis.
fn replaced(service: &Service, task: &Task) -> TaskState {
    if service.spec.compose.is_some() && !is_broken(service, task) { TaskState::Remove } else { TaskState::Shutdown }
}

/// Whether an outdated task has failed. After a rollback, that includes one that runs again between two crashes.
pub(super) fn is_broken(service: &Service, task: &Task) -> bool {
    has_failed(task) || task.status.restart_count > 0 && release::is_rolled_back(service)
}
