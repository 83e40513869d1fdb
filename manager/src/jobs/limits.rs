//! Limits the number and the size of jobs: a request that is too large is refused before anything is created for it.

use hoist_proto::spec::{ArrayRequest, MAX_ARRAY_JOBS};
use hoist_store::Tables;

use super::JobRequestError;

/// The maximum number of tasks in one job; they all start together.
pub const MAX_TASKS_PER_JOB: u32 = 20_000;
/// The maximum number of pending and running jobs.
const MAX_ACTIVE_JOBS: usize = 200_000;

/// Refuses jobs that are larger than the queue's rules allow, and more jobs than the queue can hold.
///
/// # Errors
/// The error names the limit and where it comes from.
pub(super) fn check(tables: &Tables, tasks: u32, array: Option<&ArrayRequest>) -> Result<(), JobRequestError> {
    let rules = tables.queue().map(|queue| &queue.spec);
    let bound = |rule: Option<u32>, most: u32| match rule.filter(|rule| *rule < most) {
        Some(rule) => (rule, "the queue's rules allow"),
        None => (most, "a cluster can have"),
    };
    let (most, who) = bound(rules.and_then(|rules| rules.max_tasks), MAX_TASKS_PER_JOB);
    if tasks > most {
        return Err(JobRequestError::invalid(format!("the job has {tasks} tasks: {who} at most {most} in one job")));
    }
    let jobs = array.map_or(1, |array| array.indices.len());
    let (most, who) = bound(rules.and_then(|rules| rules.max_array), MAX_ARRAY_JOBS);
    if jobs == 0 {
        return Err(JobRequestError::invalid("the array has no jobs"));
    }
    if jobs > most as usize {
        return Err(JobRequestError::invalid(format!("the array has {jobs} jobs: {who} at most {most} in one array")));
    }
    let counts = tables.job_index().counts().iter();
    let open: usize = counts.filter(|(state, _)| !state.is_final()).map(|(_, count)| count).sum();
    if open + jobs > MAX_ACTIVE_JOBS {
        return Err(JobRequestError::invalid(format!(
            "{open} jobs are already waiting or running: {jobs} more would exceed the queue's maximum of {MAX_ACTIVE_JOBS}"
        )));
    }
    Ok(())
}
