//! Tells an image that is gone from one that is only out of reach.

use hoist_proto::spec::{Node, NodeState, Task};
use hoist_store::Tables;

/// The pauses before this many new attempts add up to the time in which a silent node is marked as down.
pub(crate) const MIN_RETRIES: u32 = 4;

/// Returns whether a task was rejected for an image or files that a node may have which could not be asked.
pub(crate) fn may_be_on_absent_node(tables: &Tables, task: &Task) -> bool {
    let was_away = |node: &Node| node.status.state != NodeState::Ready || node.status.since > task.meta.created;
    task.status.lacks_image && tables.nodes().iter().any(|node| was_away(node))
}
