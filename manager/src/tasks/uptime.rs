//! Whether a task has served for some time. Its last status may be older than a power cut, so the clock alone does not tell.

use std::time::Duration;

use hoist_proto::{
    clock::Timestamp,
    spec::{NodeState, Task, TaskState, TaskStatus},
};
use hoist_store::Tables;

use super::saturating_add_time;

/// How long a node that has connected is given to correct the status of its tasks.
const REPORT_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Uptime {
    Reached,
    /// It is reached at this time, unless the node reports otherwise.
    Due(Timestamp),
    /// The node is silent.
    Unknown,
}

/// Returns whether a task that has been serving `since` has done so for a `period`.
pub(crate) fn uptime(tables: &Tables, task: &Task, since: Timestamp, period: Duration, now: Timestamp) -> Uptime {
    let node = task.node.as_ref().and_then(|id| tables.nodes().get(id));
    let Some(node) = node.filter(|node| node.status.state == NodeState::Ready && !node.status.late) else {
        return Uptime::Unknown;
    };

    // A beginning in the future was written by a clock that was ahead, and counts as long past.
    let waits = [(since, period), (node.status.since, period.min(REPORT_TIME))];
    let begun = waits.into_iter().filter(|(beginning, _)| *beginning <= now);
    let end = begun.map(|(beginning, length)| saturating_add_time(beginning, length)).max();

    end.filter(|end| now < *end).map_or(Uptime::Reached, Uptime::Due)
}

/// Returns whether a task that has ended is known to have served for more than a `period`.
pub(crate) fn has_outlasted(status: &TaskStatus, period: Duration) -> bool {
    // When a machine went down is not known.
    let is_end_known = !status.interrupted && status.state != TaskState::Orphaned;
    is_end_known && status.running_since.is_some_and(|since| status.at > saturating_add_time(since, period))
}
