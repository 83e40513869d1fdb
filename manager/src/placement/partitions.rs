//! Which nodes meet the constraints of a job or of a partition.

use std::sync::Arc;

use hoist_proto::spec::{Constraint, Node, PartitionSpec, Task};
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
    partition_of(tables, task).is_none_or(|partition| members(std::slice::from_ref(node), &partition.constraints)[0])
}

/// Returns the partition of a task, if it is subject to the queue and that has partitions.
pub(super) fn partition_of<'a>(tables: &'a Tables, task: &Task) -> Option<&'a PartitionSpec> {
    let settings = task.spec.queue.as_ref()?;
    tables.queue()?.spec.partition(settings.partition.as_deref())
}
