//! Keeps a short list of each job's earlier attempts.

use hoist_proto::{
    id::JobId,
    protocol::Protocol,
    spec::{EarlierAttempt, Job, JobState},
};
use hoist_store::{StoreError, Tx};

use crate::tasks::node_name;

/// A job may be requeued without end, and every list of jobs contains these records.
const MAX_EARLIER_ATTEMPTS: usize = 20;

/// Records the latest attempt of a job that is about to go back into the queue.
pub(crate) fn record(tx: &mut Tx<'_>, id: &JobId, state: JobState, exit_code: Option<i32>) -> Result<(), StoreError> {
    let Some(job) = tx.jobs().get(id).filter(|_| tx.protocol() >= Protocol::SHARED_LAB) else { return Ok(()) };
    let status = &job.status;
    let Some(started) = status.started else { return Ok(()) };

    let mut nodes: Vec<String> = status.nodes.iter().map(|node| node_name(tx, node)).collect();
    nodes.sort();
    nodes.dedup();

    let attempt = EarlierAttempt {
        number: status.attempts,
        state,
        end_cause: status.end_cause,
        exit_code,
        out_of_memory: status.report.as_ref().is_some_and(|report| report.out_of_memory),
        started,
        ended: status.ended.unwrap_or(tx.now()),
        suspended: job.suspended_time(tx.now()),
        nodes,
    };

    tx.modify::<Job>(id, |job| {
        let earlier = &mut job.status.earlier;
        earlier.push(attempt);
        earlier.drain(..earlier.len().saturating_sub(MAX_EARLIER_ATTEMPTS));

        job.status.suspension = None;
    })
}
