//! Ends jobs, and puts them back into the queue.

use std::sync::Arc;

use hoist_proto::{
    clock::Timestamp,
    id::ServiceId,
    spec::{ClusterNetwork, DeviceUsageTotals, Job, JobState, JobStatus, Queue, Service, ServiceLifecycle},
};
use hoist_store::{StoreError, Tx};

use super::{JOB, account, checkpoint};

/// Stops a job's containers; once they have stopped, the job's state becomes `into`. A job that is not running changes
/// at once.
pub(crate) fn end(tx: &mut Tx<'_>, job: &Arc<Job>, into: JobState, reason: String) -> Result<(), StoreError> {
    let now = tx.now();
    if job.status.state != JobState::Running {
        return close(tx, job, into, reason, None, now);
    }
    if let Some(service) = job.status.service.clone().filter(|id| tx.services().get(id).is_some()) {
        tx.modify::<Service>(&service, |service| {
            service.spec.lifecycle = ServiceLifecycle::Stopped;
            service.spec.stop_timeout = job.spec.grace;
        })?;
    }
    if into == JobState::Pending && job.spec.checkpoint.is_some() {
        checkpoint::request_checkpoint(tx, job)?;
    }
    tx.modify::<Job>(&job.id, |job| {
        job.status.leaving = Some(into);
        job.status.reason = reason;
        job.status.wait_cause = None;
    })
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
    tx.modify::<Queue>(&queue, |queue| account::record_attempt(queue, job, model, now, used, last))
}

/// Removes the containers and the network of a job's last attempt. A container with a session's files is only stopped.
pub(crate) fn drop_service(tx: &mut Tx<'_>, job: &Job) -> Result<(), StoreError> {
    drop_network(tx, job)?;
    let Some(service) = job.status.service.as_ref().filter(|id| tx.services().get(id).is_some()) else { return Ok(()) };
    if job.status.files.as_ref().is_some_and(|files| files.service == *service) {
        return tx.modify::<Service>(service, |service| service.spec.lifecycle = ServiceLifecycle::Stopped);
    }
    remove_service(tx, service)
}

/// Removes the service of an attempt, if it still exists.
pub(crate) fn remove_service(tx: &mut Tx<'_>, service: &ServiceId) -> Result<(), StoreError> {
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

/// Puts a job that has ended back into the queue.
pub(crate) fn requeue_ended(tx: &mut Tx<'_>, job: &Job) -> Result<(), StoreError> {
    drop_service(tx, job)?;
    let now = tx.now();
    tx.modify::<Job>(&job.id, |job| {
        let (attempts, files) = (job.status.attempts, job.status.files.take());
        job.status = JobStatus { attempts, files, reason: "requeued".into(), ..JobStatus::default() };
        if job.spec.session.is_some() {
            // The time in which it was stopped does not count as waiting.
            Arc::make_mut(&mut job.spec).begin = Some(now);
        }
    })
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
