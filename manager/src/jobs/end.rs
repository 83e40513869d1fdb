//! Ends jobs, and puts them back into the queue.

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    clock::Timestamp,
    id::ServiceId,
    protocol::Protocol,
    spec::{
        ClusterNetwork, DeviceUsageTotals, EndCause, Job, JobState, JobStatus, Queue, Service, ServiceLifecycle,
        StopCause, Task,
    },
};
use hoist_store::{StoreError, Tables, Tx};

use super::{JOB, JobRequestError, account, archive, checkpoint, owners};

/// The longest grace period of a job on loan. It gets that twice, as its notice and to stop.
const MAX_GRACE_ON_LOAN: Duration = Duration::from_secs(150);

/// The longest grace period that counts if the queue's rules restrict its owner. It would otherwise outlast any time limit,
/// budget, reservation or preemption.
pub(crate) const MAX_RESTRICTED_GRACE: Duration = Duration::from_mins(15);

/// Stops a job's containers; once they have stopped, the job's state becomes `into`. A job that is not running changes
/// at once.
pub(crate) fn end(tx: &mut Tx<'_>, job: &Arc<Job>, into: JobState, reason: String) -> Result<(), StoreError> {
    let now = tx.now();
    if job.status.state != JobState::Running {
        tx.modify::<Job>(&job.id, |job| job.status.end_cause = None)?;
        return close(tx, job, into, reason, None, now);
    }

    mark_leaving(tx, job, into, None, reason)?;
    stop_containers(tx, job, into)
}

/// Records why a running job's attempt is about to end, for the queue and for the job's output.
pub(crate) fn mark_leaving(
    tx: &mut Tx<'_>,
    job: &Job,
    into: JobState,
    cause: Option<EndCause>,
    reason: String,
) -> Result<(), StoreError> {
    super::suspension::resume(tx, job)?;

    let stop_cause = match (cause, into) {
        (Some(EndCause::Preempted), _) => StopCause::Preemption,
        (Some(EndCause::NodeFailure), _) => StopCause::NodeFailure,
        (_, JobState::Pending) => StopCause::Requeue,
        (_, JobState::TimedOut) => StopCause::TimeLimit,
        _ => StopCause::Other,
    };
    for task in live_tasks(tx, job).iter().filter(|task| task.spec.job.as_ref().is_some_and(|job| job.is_script)) {
        tx.modify::<Task>(&task.id, |task| task.job_orders.stop_cause = Some(stop_cause))?;
    }

    let cause = cause.filter(|_| tx.protocol() >= Protocol::SHARED_LAB);
    tx.modify::<Job>(&job.id, |job| {
        job.status.leaving = Some(into);
        job.status.end_cause = cause;
        job.status.reason = reason;
        job.status.wait_cause = None;
    })
}

/// Stops the containers of a job that is leaving.
pub(crate) fn stop_containers(tx: &mut Tx<'_>, job: &Job, into: JobState) -> Result<(), StoreError> {
    if let Some(service) = job.status.service.clone().filter(|id| tx.services().get(id).is_some()) {
        let grace = grace(tx, job);
        tx.modify::<Service>(&service, |service| {
            service.spec.lifecycle = ServiceLifecycle::Stopped;
            service.spec.stop_timeout = grace;
        })?;
    }

    if into == JobState::Pending && job.spec.checkpoint.is_some() {
        checkpoint::request_checkpoint(tx, job)?;
    }
    tx.modify::<Job>(&job.id, |job| job.status.stops_at = None)
}

/// Returns the time that a job's containers have to stop; `None` leaves it to them.
pub(super) fn grace(tables: &Tables, job: &Job) -> Option<Duration> {
    let is_admin = tables.queue().is_some_and(|queue| owners::is_named(tables, &queue.spec.admins, &job.user));
    let is_unprivileged = job.spec.container.run_as.is_some() && !is_admin;

    let most = match job.status.standing.is_regular() {
        false => MAX_GRACE_ON_LOAN,
        true if is_unprivileged || super::quotas::has_budget(tables, job) => MAX_RESTRICTED_GRACE,
        true => return job.spec.grace,
    };

    job.spec.grace.or(job.spec.container.stop_grace_period).map(|grace| grace.min(most))
}

pub(super) fn live_tasks(tables: &Tables, job: &Job) -> Vec<Arc<Task>> {
    let tasks = job.status.service.iter().flat_map(|service| tables.tasks_of(service));
    tasks.filter(|task| !task.status.state.is_final()).cloned().collect()
}

/// The result of an attempt.
pub(crate) struct AttemptOutcome {
    pub(crate) into: JobState,
    pub(crate) code: Option<i32>,
    pub(crate) reason: String,
    pub(crate) used: DeviceUsageTotals,
}

/// Ends a job that is not running.
pub(crate) fn close(
    tx: &mut Tx<'_>,
    job: &Arc<Job>,
    state: JobState,
    reason: String,
    code: Option<i32>,
    now: Timestamp,
) -> Result<(), StoreError> {
    close_with_usage(tx, job, AttemptOutcome { into: state, code, reason, used: DeviceUsageTotals::default() }, now)
}

/// Ends a job, and records what its last attempt used.
pub(crate) fn close_with_usage(
    tx: &mut Tx<'_>,
    job: &Arc<Job>,
    ended: AttemptOutcome,
    now: Timestamp,
) -> Result<(), StoreError> {
    let AttemptOutcome { into: state, code, reason, used } = ended;
    if job.status.started.is_some() {
        count(tx, job, now, used, true)?;
    }
    drop_network(tx, job)?;
    // Keep the containers for their logs.
    if let Some(service) = job.status.service.clone().filter(|id| tx.services().get(id).is_some()) {
        tx.modify::<Service>(&service, |service| service.spec.lifecycle = ServiceLifecycle::Stopped)?;
    }
    tx.modify::<Job>(&job.id, |job| {
        job.status.state = state;
        job.status.reason = reason;
        job.status.wait_cause = None;
        job.status.exit_code = code;
        job.status.ended = Some(now);
        job.status.expected = None;
        job.status.leaving = None;
        job.status.stops_at = None;
        job.status.allocation = None;
    })
}

/// Adds an attempt that has ended to its account.
pub(crate) fn count(
    tx: &mut Tx<'_>,
    job: &Job,
    now: Timestamp,
    used: DeviceUsageTotals,
    last: bool,
) -> Result<(), StoreError> {
    let Some(queue) = tx.queue().map(|queue| queue.id.clone()) else { return Ok(()) };
    let model = account::device_model(tx, job);
    let exempt = account::exempt_millis(tx, job, now);
    tx.modify::<Queue>(&queue, |queue| account::record_attempt(queue, job, model, exempt, now, used, last))
}

/// Removes the containers and the network of a job's last attempt. A container with a session's files is only stopped.
pub(crate) fn drop_service(tx: &mut Tx<'_>, job: &Job) -> Result<(), StoreError> {
    drop_network(tx, job)?;
    let Some(service) = &job.status.service else { return Ok(()) };

    let has_files = job.status.files.as_ref().is_some_and(|files| files.service == *service);
    if has_files && tx.services().get(service).is_some() {
        return tx.modify::<Service>(service, |service| service.spec.lifecycle = ServiceLifecycle::Stopped);
    }
    remove_service(tx, service)
}

/// Removes the service of an attempt, if it still exists.
pub(crate) fn remove_service(tx: &mut Tx<'_>, service: &ServiceId) -> Result<(), StoreError> {
    archive::restore(tx, service)?;
    if tx.services().get(service).is_none() {
        return Ok(());
    }
    tx.modify::<Service>(service, |service| {
        service.spec.lifecycle = ServiceLifecycle::Removed;
        service.spec.remove_volumes = true;
    })
}

/// Removes a job that has ended, with its containers, logs and files.
pub(crate) fn remove(tx: &mut Tx<'_>, job: &Job) -> Result<(), StoreError> {
    drop_service(tx, job)?;
    if let Some(files) = &job.status.files {
        remove_service(tx, &files.service)?;
    }
    tx.remove::<Job>(&job.id)
}

/// Puts a job that has ended back into the queue. A replica gets a new job from its service instead.
pub(crate) fn requeue_ended(tx: &mut Tx<'_>, job: &Job) -> Result<(), JobRequestError> {
    if job.spec.replica.is_some() {
        return Err(JobRequestError::Precondition(why_service_decides(job)));
    }

    super::history::record(tx, &job.id, job.status.state, job.status.exit_code)?;
    drop_service(tx, job)?;
    let now = tx.now();
    tx.modify::<Job>(&job.id, |job| {
        let (attempts, files) = (job.status.attempts, job.status.files.take());
        let held_by_admin = job.status.held_by_admin;
        let earlier = std::mem::take(&mut job.status.earlier);
        job.status = JobStatus {
            earlier,
            attempts,
            files,
            held: held_by_admin,
            held_by_admin,
            reason: "requeued".into(),
            ..JobStatus::default()
        };
        if job.spec.batch.as_ref().is_some_and(|batch| batch.attended) {
            // Its `srun` has exited, so it now runs like a script.
            let spec = Arc::make_mut(&mut job.spec);
            spec.container.open_stdin &= spec.container.tty;
            spec.batch.iter_mut().for_each(|batch| batch.attended = false);
        }
        if job.spec.session.is_some() {
            // The time in which it was stopped does not count as waiting.
            Arc::make_mut(&mut job.spec).begin = Some(now);
        }
    })?;
    Ok(())
}

/// Says why the job of a replica cannot be changed by itself.
pub(crate) fn why_service_decides(job: &Job) -> String {
    format!(
        "job {} is the replica {} of a service: change, scale or stop the service instead",
        job.label(),
        job.spec.name
    )
}

fn drop_network(tx: &mut Tx<'_>, job: &Job) -> Result<(), StoreError> {
    let of_job = |network: &ClusterNetwork| {
        network.spec.labels.get(JOB).is_some_and(|id| id == job.id.as_str()) && !network.removing
    };
    let networks: Vec<_> = tx.networks().iter().filter(|n| of_job(n)).map(|n| n.id.clone()).collect();
    for id in networks {
        tx.modify::<ClusterNetwork>(&id, |network| network.removing = true)?;
    }
    Ok(())
}
