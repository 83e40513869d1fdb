//! Adds jobs to the queue, for users and for schedules.

use std::sync::Arc;

use hoist_proto::{
    id::{ClusterId, JobId},
    protocol::Protocol,
    spec::{
        ArrayBounds, ArrayIndex, ArrayRequest, Job, JobRequest, JobSpec, JobStatus, Queue, QueueCaller, QueueSpec,
        RecordMeta, SubmittedJob,
    },
};
use hoist_store::{StoreError, Tables, Tx};

use super::{JobRequestError, check, check_priority, limits, sessions};

/// Adds a job, or an array of jobs, to the queue.
///
/// # Errors
/// A job that can never run is refused; the error names the closest request that could.
pub(crate) fn submit(
    tx: &mut Tx<'_>,
    caller: &QueueCaller,
    request: &JobRequest,
) -> Result<SubmittedJob, JobRequestError> {
    let (user, mut spec) = accept(tx, caller, request)?;
    let array = request.array.clone().map(in_order);
    let array = array.as_ref();
    if let (Some(batch), Some(array)) = (&mut spec.batch, array) {
        batch.array = Some(ArrayBounds::of(&array.indices));
    }
    let spec = Arc::new(spec);
    let (number, first) = next_numbers(tx, array.map_or(0, |array| array.indices.len()))?;
    let indices: Vec<_> = match array {
        Some(array) => {
            let job = |(offset, index): (u64, &u32)| {
                Some(ArrayIndex { index: *index, at_once: array.at_once, number: first.map(|first| first + offset) })
            };
            (0..).zip(&array.indices).map(job).collect()
        }
        None => vec![None],
    };
    let mut jobs = Vec::with_capacity(indices.len());
    for array in indices {
        let id = JobId::random();
        jobs.push(id.clone());
        let status = JobStatus { held: request.hold, ..JobStatus::default() };
        let (user, uid) = (user.clone(), caller.uid);
        tx.put(Job { id, meta: RecordMeta::default(), number, array, user, uid, spec: spec.clone(), status })?;
    }
    Ok(SubmittedJob { number, jobs })
}

/// Sorts the indices, so that the jobs' unique numbers follow them, and keeps each only once.
fn in_order(mut array: ArrayRequest) -> ArrayRequest {
    array.indices.sort_unstable();
    array.indices.dedup();
    array
}

/// Checks a request, and returns the job's user and its spec with all defaults.
pub(crate) fn accept(
    tx: &Tx<'_>,
    caller: &QueueCaller,
    request: &JobRequest,
) -> Result<(String, JobSpec), JobRequestError> {
    let user = owner(tx, caller, request.user.as_deref())?;
    limits::check(tx, request.spec.tasks, request.array.as_ref())?;
    let mut spec = request.spec.clone();
    super::attendance::limit_to_protocol(tx, &mut spec);
    check(tx, &mut spec, &user)?;
    check_priority(tx, caller, &spec)?;
    sessions::admit(tx, caller, request)?;
    Ok((user, spec))
}

/// Returns the user whom the job belongs to. Only an admin can submit jobs for others.
pub(crate) fn owner(tables: &Tables, caller: &QueueCaller, wanted: Option<&str>) -> Result<String, JobRequestError> {
    match wanted {
        Some(user) if user != caller.user && !is_admin(tables, caller) => {
            Err(JobRequestError::Forbidden(format!("{} cannot submit jobs for {user}", caller.user)))
        }
        Some(user) => Ok(user.to_owned()),
        None => Ok(caller.user.clone()),
    }
}

/// Returns whether the caller is an admin. The programs in an admin's job are not.
pub(crate) fn is_admin(tables: &Tables, caller: &QueueCaller) -> bool {
    caller.job.is_none() && (caller.uid == Some(0) || super::owners::is_listed_admin(tables, caller))
}

/// Returns whether the caller may see a user's jobs: non-root users see only their own.
pub(crate) fn can_see(tables: &Tables, caller: &QueueCaller, owner: &str) -> bool {
    caller.run_as.is_none() || caller.user == owner || is_admin(tables, caller)
}

/// Returns the queue's record, and creates it with the first job.
pub(crate) fn queue(tx: &mut Tx<'_>) -> Result<Queue, StoreError> {
    if let Some(queue) = tx.queue() {
        return Ok((**queue).clone());
    }
    let id = tx.cluster().map(|cluster| cluster.id.clone()).unwrap_or_else(ClusterId::random);
    let queue = Queue {
        id,
        meta: RecordMeta::default(),
        spec: QueueSpec::default(),
        last: 0,
        array_jobs: 0,
        host_key_secret: None,
        used: Vec::new(),
        fading: Vec::new(),
        crons: Default::default(),
        owners: Default::default(),
    };
    tx.put(queue.clone())?;
    Ok(queue)
}

/// Returns the number of the next submission, and the first of the unique numbers for the jobs of its array.
pub(super) fn next_numbers(tx: &mut Tx<'_>, array_jobs: usize) -> Result<(u64, Option<u64>), StoreError> {
    let queue = queue(tx)?;
    // An older manager would drop the counter, and the numbers would repeat.
    let first = (tx.protocol() >= Protocol::LAB_RULES).then_some(ArrayIndex::FIRST_NUMBER + queue.array_jobs);
    tx.modify::<Queue>(&queue.id, |queue| {
        queue.last += 1;
        queue.array_jobs += first.map_or(0, |_| array_jobs as u64);
    })?;
    Ok((queue.last + 1, first))
}
