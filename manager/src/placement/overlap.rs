//! Finds out whether a task can start beside the one that it replaces.

use hoist_proto::spec::{Task, TaskState};
use hoist_scheduler::SchedulerSnapshot;
use hoist_store::Tables;

use crate::tasks::{is_lost, may_be_running};

/// Whether a task was refused a node or an address, and would get it if the task `old` stopped.
pub(crate) fn is_blocked_by(tables: &Tables, task: &Task, old: &Task) -> bool {
    let is_running = |task: &Task| may_be_running(tables, task) && !is_lost(tables, task);
    if task.status.error.is_none() || task.slot != old.slot || !is_running(old) {
        return false;
    }
    if task.status.state == TaskState::New {
        return task.spec.networks.iter().all(|network| old.spec.networks.contains(network));
    }
    let Some(node) = old.node.as_ref().and_then(|id| tables.nodes().get(id)) else { return false };
    let fits = |with_old: bool| {
        let mut snapshot = SchedulerSnapshot::of_nodes([(**node).clone()]);
        for other in tables.tasks_on(&node.id).filter(|other| with_old || other.id != old.id) {
            snapshot.apply_task_change(&other.id, Some(other));
        }
        snapshot.place(task).is_ok()
    };
    !fits(true) && fits(false)
}
