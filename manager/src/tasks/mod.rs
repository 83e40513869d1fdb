//! Questions about a task that several parts of the control plane ask, answered from the tables.
//!
//! The orchestrator, the queue, the scheduler and the control plane's API do not know each other. What they have to
//! agree on is here: which tasks are lost, what tasks and containers are called, what a new task looks like, whether an
//! ended one gets a successor, and how far a dependency has got.

mod dependency;
mod new;
mod restart;

use hoist_proto::{
    id::{NodeId, TaskId},
    spec::{NodeState, Service, Task, TaskState},
};
use hoist_store::{StoreError, Tables, Tx};

use crate::marks::MOVED;

pub(crate) use dependency::{
    Condition, dependency_state, may_start, started_with, stops_after_others, updated_dependency, waited_for,
};
pub(crate) use new::{container_name, is_new, new_task, skip_allocator};
pub(crate) use restart::{Verdict, later, restarts, verdict};

/// Whether the task's node is gone, so that nothing more will be heard of the task.
pub(crate) fn is_lost(tables: &Tables, task: &Task) -> bool {
    task.node.as_ref().is_some_and(|id| tables.nodes().get(id).is_none_or(|node| node.status.state == NodeState::Down))
}

/// Whether the task is, or was, to be replaced by one on another node.
pub(crate) fn is_moved(task: &Task) -> bool {
    *task.spec_hash == *MOVED
}

/// Marks a node's unfinished tasks as orphaned: nobody will report what became of them, so others take their places and
/// addresses.
pub(crate) fn give_up(tx: &mut Tx<'_>, node: &NodeId, why: &str) -> Result<(), StoreError> {
    let now = tx.now();
    let left: Vec<TaskId> =
        tx.tasks_on(node).filter(|task| !task.status.state.is_final()).map(|task| task.id.clone()).collect();
    for task in left {
        tx.modify::<Task>(&task, |task| {
            task.status.state = TaskState::Orphaned;
            task.status.at = now;
            task.status.message = why.into();
        })?;
    }
    Ok(())
}

/// Whether a task still holds its addresses: it does until its state is final, no matter who reported that state.
pub(crate) fn holds_addresses(task: &Task) -> bool {
    !task.addresses.is_empty() && !task.status.state.is_final()
}

/// Returns the service's name in its compose file.
pub(crate) fn short_name(service: &Service) -> &str {
    service.spec.compose.as_ref().map_or(&service.spec.name, |origin| &origin.service)
}

/// Returns a node's name, or its short id if the node was removed.
pub(crate) fn node_name(tables: &Tables, node: &NodeId) -> String {
    tables.nodes().get(node).map_or_else(|| node.short(), |node| node.called()).to_owned()
}
