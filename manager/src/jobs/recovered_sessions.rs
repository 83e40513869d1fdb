//! Finds the files of sessions after a recovery.
//!
//! Each start takes a session's files into a new container, and removes the last one. The recovered records may be older
//! than that, so the nodes' disks count for more, until the new managers have started the session themselves.

use hoist_proto::{
    id::{NodeId, ServiceId},
    spec::{FoundSessionFiles, Job, JobState, Service, ServiceLifecycle, SessionFiles, Task, TaskState},
};
use hoist_store::{StoreError, Tables, Tx};

use super::{
    attempt_service::{attempt_of, new_service, service_name, service_spec},
    end, remove_service,
    sessions::is_from_before_recovery,
};
use crate::tasks::new_task;

const STOP_REASON: &str = "stopped by the recovery of the cluster";

/// Records that the files of any session may have moved on.
pub(crate) fn mark_all(tx: &mut Tx<'_>) -> Result<(), StoreError> {
    let stored = tx.jobs().iter().filter_map(|job| Some((job.id.clone(), job.status.files.clone()?)));

    for (id, mut files) in stored.collect::<Vec<_>>() {
        let attempt = tx.services().get(&files.service).map_or(0, |service| attempt_of(&service.spec.name));
        files.recovered_attempt.get_or_insert(attempt);
        tx.modify::<Job>(&id, |job| job.status.files = Some(files))?;
    }
    Ok(())
}

/// Makes a node's container the one with its session's files, if it is later than the recorded one. The session stops,
/// because the queue may have given its resources to others.
pub(crate) fn adopt_if_later(tx: &mut Tx<'_>, node: &NodeId, found: &FoundSessionFiles) -> Result<(), StoreError> {
    let Some(job) = tx.jobs().get(&found.job).filter(|job| is_later(tx, job, found)).cloned() else { return Ok(()) };
    tracing::info!(session = job.spec.name, %node, container = found.container, "a node has later files of a session");

    if job.status.state == JobState::Running {
        end(tx, &job, JobState::Completed, STOP_REASON.into())?;
    }
    let earlier = job.status.files.iter().map(|files| &files.service).chain(&job.status.service);
    earlier.filter(|service| **service != found.service).try_for_each(|service| give_up(tx, &job, service))?;
    record_container(tx, &job, node, found)?;

    let attempt = attempt_of(&found.service_name);
    let files = SessionFiles {
        service: found.service.clone(),
        node: node.clone(),
        container: found.container.clone(),
        bytes: job.status.files.as_ref().map_or(0, |files| files.bytes),
        is_measured: false,
        cleanup_until: None,
        recovered_attempt: Some(attempt),
    };
    tx.modify::<Job>(&job.id, |job| {
        job.status.files = Some(Box::new(files));
        job.status.attempts = attempt.max(job.status.attempts + 1);
        if job.status.service.is_some() {
            job.status.service = Some(found.service.clone());
            job.status.nodes = vec![node.clone()];
            job.status.reason = STOP_REASON.into();
        }
    })
}

fn is_later(tables: &Tables, job: &Job, found: &FoundSessionFiles) -> bool {
    let recorded = match &job.status.files {
        Some(files) => files.recovered_attempt,
        None => is_from_before_recovery(tables, &job.meta).then_some(0),
    };

    let service = tables.services().get(&found.service);
    let is_given_up = service.is_some_and(|service| service.spec.lifecycle == ServiceLifecycle::Removed);
    job.spec.session.is_some() && !is_given_up && recorded.is_some_and(|known| attempt_of(&found.service_name) > known)
}

/// Ends an earlier attempt. If its container may have files, only its records go, so that its node keeps it: after several
/// recoveries, nothing proves that the later container has a copy of them.
fn give_up(tx: &mut Tx<'_>, job: &Job, id: &ServiceId) -> Result<(), StoreError> {
    let Some(service) = tx.services().get(id) else { return Ok(()) };
    let has_files = job.status.files.as_ref().is_some_and(|files| files.service == *id);
    if !has_files && !is_from_before_recovery(tx, &service.meta) {
        return remove_service(tx, id);
    }

    let tasks: Vec<_> = tx.tasks_of(id).map(|task| task.id.clone()).collect();
    tasks.iter().try_for_each(|task| tx.remove::<Task>(task))?;
    tx.remove::<Service>(id)
}

/// Gives the container a service and a task, through which it is stopped now and removed later.
fn record_container(tx: &mut Tx<'_>, job: &Job, node: &NodeId, found: &FoundSessionFiles) -> Result<(), StoreError> {
    if tx.services().get(&found.service).is_some() {
        return tx.modify::<Service>(&found.service, |service| service.spec.lifecycle = ServiceLifecycle::Stopped);
    }

    // A start that has failed since the recovery may have taken its former name.
    let mut spec = service_spec(job, job.spec.container.clone(), &service_name(job), None);
    spec.lifecycle = ServiceLifecycle::Stopped;
    let service = new_service(found.service.clone(), spec);

    let mut task = new_task(&service, 1, Some(node.clone()), found.task.clone());
    task.desired = TaskState::Shutdown;
    task.status.state = TaskState::Running;
    task.status.at = tx.now();
    task.status.container_id = Some(found.container.clone());
    task.status.image_id = Some(found.image_id.as_str().into());

    tx.put(task)?;
    tx.put(service)
}
