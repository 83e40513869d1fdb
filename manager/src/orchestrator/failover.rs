//! Moves a slot away from a node that is down or drained.
//!
//! A task on a node that is down gets a successor at once, but is only told to stop when that successor has a node. So a task
//! that cannot run elsewhere, for whatever reason, is still wanted when its node comes back.

use hoist_proto::spec::{Service, Task, TaskState};

use super::{
    decide::{ReconcileContext, displaced, is_done},
    slot::ServiceSlot,
    successor,
};
use crate::{
    placement,
    tasks::{PredecessorState, can_overlap, is_lost, may_be_running, predecessor},
};

/// Stops lost tasks that were replaced, and withdraws successors that are no longer needed. Returns whether it did the
/// latter, in which case the next pass decides about the slot.
pub(super) fn settle(context: &mut ReconcileContext<'_>, service: &Service, slot: &ServiceSlot) -> bool {
    let tables = context.tables;
    let is_replaced = || slot.live(tables, service).any(|task| task.status.state >= TaskState::Assigned);
    let wanted = slot.tasks.iter().filter(|task| task.desired <= TaskState::Running);
    for lost in wanted.filter(|task| is_lost(tables, task) && !is_done(service, task)) {
        if is_replaced() || !may_be_running(tables, lost) {
            context.decision.set_desired_state(lost, TaskState::Shutdown, "its node is down");
        } else {
            context.decision.awaits_placement = true;
        }
    }
    let mut waiting = slot.live(tables, service).filter(|task| task.status.state < TaskState::Assigned);
    let Some(needless) = waiting.find(|task| matches!(predecessor(tables, task), PredecessorState::Returned)) else {
        return false;
    };
    context.decision.set_desired_state(needless, TaskState::Remove, "its predecessor's node is back");
    true
}

/// Whether a task's successor starts while the task still runs.
pub(super) fn starts_first(context: &ReconcileContext<'_>, service: &Service, task: &Task) -> bool {
    task.status.state == TaskState::Running && can_overlap(context.tables, service, task)
}

/// Replaces a task that cannot stay on its node; returns whether it did.
pub(super) fn evacuate(context: &mut ReconcileContext<'_>, service: &Service, slot: &ServiceSlot, task: &Task) -> bool {
    let tables = context.tables;
    // A global service's task names its node before it is placed. Its successor would name the same one, without end.
    let may_leave = task.status.state >= TaskState::Assigned && !is_done(service, task);
    let Some(cause) = displaced(tables, service, task).filter(|_| may_leave) else { return false };

    let can_overlap = slot.node.is_none() && task.status.is_serving() && !placement::is_bound_to_nodes(tables, task);
    if !(can_overlap && starts_first(context, service, task)) {
        context.decision.set_desired_state(task, TaskState::Shutdown, cause);
    }
    successor::create(context, service, slot, cause);
    true
}
