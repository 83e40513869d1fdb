//! Which nodes meet the constraints of a job or of a partition.

use std::sync::Arc;

use hoist_proto::spec::{Constraint, Node, Task};
use hoist_store::Tables;

/// Separates the alternatives of a constraint, of which a node must meet one.
pub(crate) const CONSTRAINT_ALTERNATIVE: &str = "||";

/// Returns for each node whether it meets all constraints. Malformed constraints are refused when they are written.
pub(crate) fn members(nodes: &[Arc<Node>], constraints: &[String]) -> Vec<bool> {
    let alternatives = |text: &String| text.split(CONSTRAINT_ALTERNATIVE).filter_map(|one| one.parse().ok()).collect();
    let constraints: Vec<Vec<Constraint>> = constraints.iter().map(alternatives).collect();
    let meets = |node: &Node| constraints.iter().all(|any| any.iter().any(|one| one.met_by(node)));
    nodes.iter().map(|node| meets(node)).collect()
}

/// Returns whether a node is in the partition of a task, if that is subject to the queue.
pub(crate) fn is_in_partition(tables: &Tables, task: &Task, node: &Arc<Node>) -> bool {
    let Some(settings) = &task.spec.queue else { return true };
    let partition = tables.queue().and_then(|queue| queue.spec.partition(settings.partition.as_deref()));
    partition.is_none_or(|partition| members(std::slice::from_ref(node), &partition.constraints)[0])
}
