//! Limits the number and the size of jobs: a request that is too large is refused before anything is created for it.

use hoist_proto::spec::{ArrayRequest, MOST_IN_ARRAY};
use hoist_store::Tables;

use super::Refusal;

/// The most tasks of one job, which start together.
pub const MOST_IN_JOB: u32 = 20_000;
/// The most jobs that can wait and run at once.
const MOST_JOBS: usize = 200_000;

/// Refuses jobs that are larger than the queue's rules allow, and more jobs than the queue can hold.
///
/// # Errors
/// Names the limit, and who set it.
pub(super) fn check(tables: &Tables, tasks: u32, array: Option<&ArrayRequest>) -> Result<(), Refusal> {
    let rules = tables.queue().map(|queue| &queue.spec);
    let bound = |rule: Option<u32>, most: u32| match rule.filter(|rule| *rule < most) {
        Some(rule) => (rule, "the queue's rules allow"),
        None => (most, "a cluster can have"),
    };
    let (most, who) = bound(rules.and_then(|rules| rules.max_tasks), MOST_IN_JOB);
    if tasks > most {
        return Err(Refusal::invalid(format!("the job has {tasks} tasks: {who} at most {most} in one job")));
    }
    let jobs = array.map_or(1, |array| array.indices.len());
    let (most, who) = bound(rules.and_then(|rules| rules.max_array), MOST_IN_ARRAY);
    if jobs == 0 {
        return Err(Refusal::invalid("the array has no jobs"));
    }
    if jobs > most as usize {
        return Err(Refusal::invalid(format!("the array has {jobs} jobs: {who} at most {most} in one array")));
    }
    let open = tables.jobs().iter().filter(|job| !job.status.state.is_final()).count();
    if open + jobs > MOST_JOBS {
        return Err(Refusal::invalid(format!(
            "{open} jobs are already waiting or running: {jobs} more would exceed the queue's maximum of {MOST_JOBS}"
        )));
    }
    Ok(())
}
