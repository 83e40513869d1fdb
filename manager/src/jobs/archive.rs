//! Moves the service and the tasks of a finished job out of their tables, and back.
//!
//! A job's containers stay for days, for their logs and files. Its records meanwhile cost no memory, and no loop's time.
//! Whatever changes them calls [`restore`] first, and then finds them as if they had never left.

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    clock::Timestamp,
    id::{JobId, ServiceId},
    protocol::Protocol,
    spec::{ContainerSpec, FileContent, Job, JobSpec, RecordMeta, Service, ServiceLifecycle, Task, TaskState},
};
use hoist_store::{ArchivedAttempt, ArchivedTask, AttemptRecords, JobInput, Shelved, StoreError, Tables, Tx};

use super::JOB;

/// Records stay until they have not changed for this long, as those who follow a job still ask for them.
const SETTLING_TIME: Duration = Duration::from_secs(2);

/// Returns the jobs whose attempts can be archived.
pub(crate) fn due(tables: &Tables, now: Timestamp) -> impl Iterator<Item = &Arc<Job>> {
    let is_enabled = tables.protocol() >= Protocol::ARCHIVED_JOBS && !tables.jobs().is_empty();
    let services = is_enabled.then(|| tables.services().iter()).into_iter().flatten();

    services.filter_map(move |service| finished_job_of(tables, service).filter(|_| is_settled(tables, service, now)))
}

/// A session starts again in its container, and the job of a replica has no service of its own.
fn finished_job_of<'a>(tables: &'a Tables, service: &Service) -> Option<&'a Arc<Job>> {
    let id: JobId = service.spec.labels.get(JOB)?.parse().ok()?;
    let job = tables.jobs().get(&id)?;

    let is_last_attempt = job.status.service.as_ref() == Some(&service.id);
    let is_plain = job.spec.session.is_none() && job.spec.replica.is_none();
    (job.status.state.is_final() && is_last_attempt && is_plain).then_some(job)
}

fn is_settled(tables: &Tables, service: &Service, now: Timestamp) -> bool {
    // After a step of the clock, a record's time can be in the future.
    let is_old = |meta: &RecordMeta| now.duration_since(meta.updated).unsigned_abs() >= SETTLING_TIME;
    let has_ended = |task: &Task| task.desired == TaskState::Shutdown && task.status.state.is_final();

    service.spec.lifecycle == ServiceLifecycle::Stopped
        && is_old(&service.meta)
        && tables.tasks_of(&service.id).all(|task| has_ended(task) && is_old(&task.meta) && may_leave(tables, task))
}

/// An older node removes the container of a task that it no longer gets. A secret must outlive those who name it.
fn may_leave(tables: &Tables, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|node| tables.nodes().get(node));
    let has_stored_files = task.spec.container.files.iter().any(|file| matches!(file.content, FileContent::Stored(_)));

    node.is_none_or(|node| node.description.protocol >= Protocol::ARCHIVED_JOBS) && !has_stored_files
}

/// Archives the attempt of a job that is [due].
pub(crate) fn archive(tx: &mut Tx<'_>, job: &Job) -> Result<(), StoreError> {
    let service = job.status.service.as_ref().and_then(|id| tx.services().get(id));
    let Some(service) = service.cloned() else { return Ok(()) };
    let tasks: Vec<Arc<Task>> = tx.tasks_of(&service.id).cloned().collect();

    tasks.iter().try_for_each(|task| tx.remove::<Task>(&task.id))?;
    tx.remove::<Service>(&service.id)?;
    let input = take_input(tx, job)?;

    tx.put(ArchivedAttempt {
        id: service.id.clone(),
        meta: RecordMeta::default(),
        job: job.id.clone(),
        service_name: service.spec.name.clone(),
        tasks: tasks.iter().map(|task| keys_of(task)).collect(),
        records: Shelved::new(&AttemptRecords { service, tasks }),
        input,
    })
}

fn keys_of(task: &Task) -> ArchivedTask {
    ArchivedTask {
        id: task.id.clone(),
        name: task.name.clone(),
        node: task.node.clone(),
        state: task.status.state,
        container_id: task.status.container_id.clone(),
    }
}

fn take_input(tx: &mut Tx<'_>, job: &Job) -> Result<Option<Shelved<JobInput>>, StoreError> {
    if job.array.is_some() {
        return Ok(None);
    }

    let ContainerSpec { command, env, files, .. } = job.spec.container.clone();
    let input = JobInput { command, env, files };
    tx.modify::<Job>(&job.id, |job| set_input(&mut job.spec, JobInput::default()))?;
    Ok(Some(Shelved::new(&input)))
}

pub(crate) fn set_input(spec: &mut Arc<JobSpec>, input: JobInput) {
    let container = &mut Arc::make_mut(spec).container;
    container.command = input.command;
    container.env = input.env;
    container.files = input.files;
}

/// Puts the records of an attempt back into their tables, if it is archived.
pub(crate) fn restore(tx: &mut Tx<'_>, id: &ServiceId) -> Result<(), StoreError> {
    let Some(attempt) = tx.archived_attempts().get(id).cloned() else { return Ok(()) };
    let records = attempt.records.read()?;
    tx.remove::<ArchivedAttempt>(id)?;

    if let Some(input) = attempt.input.as_ref().map(Shelved::read).transpose()? {
        tx.modify::<Job>(&attempt.job, |job| set_input(&mut job.spec, input))?;
    }

    let mut service = Service { meta: RecordMeta::default(), ..Arc::unwrap_or_clone(records.service) };
    // Its name and its addresses may have been given to others meanwhile.
    service.virtual_ips.clear();
    if tx.services().named(&service.spec.name).is_some() {
        service.spec.name = format!("{}~{id}", service.spec.name);
    }
    tx.put(service)?;

    for task in records.tasks {
        tx.put(Task { meta: RecordMeta::default(), addresses: Vec::new(), ..Arc::unwrap_or_clone(task) })?;
    }
    Ok(())
}
