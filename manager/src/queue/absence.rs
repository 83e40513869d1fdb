//! Running jobs whose node is down.

use std::time::Duration;

use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    spec::{Job, WaitCause},
};
use hoist_store::{StoreError, Tables, Tx};

use crate::tasks::{is_unreachable, saturating_add_time, unreachable_hint};

const DEFAULT_NODE_DOWN_GRACE: Duration = Duration::from_secs(300);

/// The node of a job that has been down for the longest time.
pub(super) struct NodeOutage {
    node: NodeId,
    /// The end of the grace period.
    pub(super) deadline: Timestamp,
    pub(super) is_too_long: bool,
}

impl NodeOutage {
    pub(super) fn of(tables: &Tables, job: &Job, now: Timestamp) -> Option<Self> {
        let tasks = tables.tasks_of(job.status.service.as_ref()?).filter(|task| is_unreachable(tables, task));
        let nodes = tasks.filter_map(|task| tables.nodes().get(task.node.as_ref()?));
        let node = nodes.min_by_key(|node| node.status.since)?;
        let seconds = tables.queue().and_then(|queue| queue.spec.node_grace_seconds);
        let grace = seconds.map_or(DEFAULT_NODE_DOWN_GRACE, |seconds| Duration::from_secs(seconds.into()));
        let deadline = saturating_add_time(node.status.since, grace);
        Some(Self { node: node.id.clone(), deadline, is_too_long: deadline <= now })
    }
}

/// Shows in a running job's reason that its node is down, and removes that when the node is back.
pub(super) fn explain(tx: &mut Tx<'_>, job: &Job, absence: Option<&NodeOutage>) -> Result<(), StoreError> {
    let reason =
        absence.map(|absence| format!("waiting for {}", unreachable_hint(tx, &absence.node))).unwrap_or_default();
    let is_own = absence.is_some() || job.status.wait_cause == Some(WaitCause::NodeDown);
    if job.status.leaving.is_some() || !is_own || job.status.reason == reason {
        return Ok(());
    }
    tx.modify::<Job>(&job.id, |job| {
        job.status.reason = reason;
        job.status.wait_cause = absence.map(|_| WaitCause::NodeDown);
    })
}
