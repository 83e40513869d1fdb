//! The pause before the next attempt of a job that could not be started.

use std::time::Duration;

use hoist_proto::{
    clock::{Timestamp, is_pausing},
    spec::{FailedStarts, Job},
};

use crate::tasks::saturating_add_time;

/// The first attempt is repeated at once; then the pause doubles from two seconds up to this.
const MAX_PAUSE: Duration = Duration::from_mins(5);
/// The pause before a replica that the scheduler has refused gets another allocation.
const REPLICA_PAUSE: Duration = Duration::from_secs(2);

fn length(job: &Job, failures: u32) -> Duration {
    match failures {
        _ if job.spec.replica.is_some() => REPLICA_PAUSE,
        0 | 1 => Duration::ZERO,
        _ => Duration::from_secs(2_u64.saturating_pow(failures - 1)).min(MAX_PAUSE),
    }
}

/// Returns a job's failed starts with one more, which has happened now.
pub(crate) fn after_failure(job: &Job, now: Timestamp) -> FailedStarts {
    let count = job.status.failed_starts.map_or(1, |failed| failed.count.saturating_add(1));
    FailedStarts { count, retry_at: saturating_add_time(now, length(job, count)) }
}

/// Returns a job's failed starts, as long as the pause after the last one lasts.
pub(crate) fn current(job: &Job, now: Timestamp) -> Option<FailedStarts> {
    job.status.failed_starts.filter(|failed| is_pausing(failed.retry_at, length(job, failed.count), now))
}
