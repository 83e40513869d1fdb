//! Lets a task that Hoist has stopped for a while return to its data, also on a node that takes no new tasks.

use hoist_proto::{id::NodeId, spec::Task};
use hoist_scheduler::{NoSuitableNode, ReturnTo, SchedulerSnapshot, TaskPlacement};
use hoist_store::Tables;

use super::moves;

/// Places a task on a node that has its data. On a drained node, it may run for as long as its volume waits for a target.
pub(crate) fn place_with_data(
    tables: &Tables,
    snapshot: &mut SchedulerSnapshot,
    task: &Task,
    node: &NodeId,
) -> Result<TaskPlacement, NoSuitableNode> {
    let there = Task { node: Some(node.clone()), ..task.clone() };
    if !has_run_on(tables, task, node) {
        return snapshot.place(&there);
    }

    let awaits_move = moves::moved_with(tables, &there).is_some();
    snapshot.place_again(task, node, if awaits_move { ReturnTo::PausedOrDrained } else { ReturnTo::Paused })
}

/// Returns whether the task's slot has run on a node with the same definition, as before a backup or its sleep.
fn has_run_on(tables: &Tables, task: &Task, node: &NodeId) -> bool {
    tables.tasks_of(&task.service).any(|earlier| {
        earlier.slot == task.slot
            && earlier.spec_hash == task.spec_hash
            && earlier.node.as_ref() == Some(node)
            && earlier.status.container_id.is_some()
    })
}
