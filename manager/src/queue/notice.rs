//! Running jobs that have to give way: the end of their notice, and drained nodes.

use std::sync::Arc;

use hoist_proto::{
    clock::Timestamp,
    spec::{Availability, Job, JobState},
};
use hoist_store::{StoreError, Tx};

use crate::jobs::{give_way, stop_containers};

/// Stops a job whose notice is over; otherwise returns when it will be.
pub(super) fn stop_when_due(tx: &mut Tx<'_>, job: &Job, now: Timestamp) -> Result<Option<Timestamp>, StoreError> {
    let Some((stops_at, into)) = job.status.stops_at.zip(job.status.leaving) else { return Ok(None) };

    // The other containers of a script only run its steps.
    let has_script_ended = job.spec.batch.as_ref().is_some_and(|batch| batch.tasks > 0) && {
        let mut tasks = job.status.service.iter().flat_map(|service| tx.tasks_of(service));
        tasks.any(|task| task.slot == 1 && task.status.state.is_final())
    };
    if stops_at > now && !has_script_ended {
        return Ok(Some(stops_at));
    }

    stop_containers(tx, job, into)?;
    Ok(None)
}

/// Gives notice to a job on a drained node, and returns whether it is one. The orchestrator stops those that need none.
pub(super) fn leave_drained_node(tx: &mut Tx<'_>, job: &Arc<Job>) -> Result<bool, StoreError> {
    let tasks = job.status.service.iter().flat_map(|service| tx.tasks_of(service));
    let reason = tasks.filter(|task| give_way::gets_notice(tx, task)).find_map(|task| {
        let node = tx.nodes().get(task.node.as_ref()?)?;
        (node.spec.availability == Availability::Drain).then(|| format!("node {} is drained", node.display_name()))
    });
    let Some(reason) = reason else { return Ok(false) };

    give_way::with_notice(tx, job, JobState::Pending, None, reason)?;
    Ok(true)
}
