//! Reads the services, tasks and variables of finished jobs, which are [archived](crate::jobs::archive).
//!
//! They are found under the store's lock, and read from the disk after it.

use std::sync::Arc;

use hoist_proto::{
    clock::Timestamp,
    id::ServiceId,
    spec::{FileContent, Job, Service, Task},
};
use hoist_store::{ArchivedAttempt, ArchivedTask, AttemptRecords, StoreError, Tables};

use super::{ControlApi, ControlError};
use crate::jobs::archive;

impl ControlApi {
    /// Returns the services and tasks of all finished jobs that [`Self::services`] and [`Self::tasks`] leave out.
    ///
    /// # Errors
    /// Fails only if the disk does.
    pub fn archived_records(&self) -> Result<Vec<AttemptRecords>, ControlError> {
        self.read_archived(|_, _| true)
    }

    /// Returns the archived tasks with these keys.
    ///
    /// # Errors
    /// Fails only if the disk does.
    pub fn archived_tasks(&self, is_wanted: impl Fn(&ArchivedTask) -> bool) -> Result<Vec<Arc<Task>>, ControlError> {
        let attempts = self.archived_where(|_, attempt| attempt.tasks.iter().any(&is_wanted));

        let mut found = Vec::new();
        for attempt in attempts {
            let tasks = attempt.tasks.iter().zip(read(&attempt)?.tasks);
            found.extend(tasks.filter(|(keys, _)| is_wanted(keys)).map(|(_, task)| task));
        }
        Ok(found)
    }

    /// Counts the archived tasks that have a container on another node than this one.
    pub fn archived_containers_elsewhere(&self) -> usize {
        let is_elsewhere =
            |task: &ArchivedTask| task.container_id.is_some() && task.node.as_ref() != Some(&self.inner.node);
        self.inner.store.view(|tables| {
            let tasks = tables.archived_attempts().iter().flat_map(|attempt| &attempt.tasks);
            tasks.filter(|task| is_elsewhere(task)).count()
        })
    }

    /// Returns the archived tasks of the jobs with devices that have ended since this time.
    ///
    /// # Errors
    /// Fails only if the disk does.
    pub fn archived_tasks_with_devices(&self, since: Timestamp) -> Result<Vec<Arc<Task>>, ControlError> {
        let is_wanted = |job: &Job| job.status.ended >= Some(since) && !job.spec.each.all_requests().is_empty();
        let records =
            self.read_archived(|tables, attempt| tables.jobs().get(&attempt.job).is_some_and(|job| is_wanted(job)))?;

        Ok(records.into_iter().flat_map(|records| records.tasks).collect())
    }

    /// Gives jobs the commands, variables and names of files that were archived with their attempts.
    ///
    /// # Errors
    /// Fails only if the disk does.
    pub fn add_archived_input(&self, jobs: &mut [Job]) -> Result<(), ControlError> {
        for job in jobs.iter_mut().filter(|job| job.status.state.is_final()) {
            let attempt = job.status.service.as_ref().and_then(|id| self.archived_attempt(id));
            let Some(input) = attempt.as_ref().and_then(|attempt| attempt.input.as_ref()) else { continue };

            let mut input = input.read().map_err(StoreError::from)?;
            input.files.iter_mut().for_each(|file| file.content = FileContent::default());
            archive::set_input(&mut job.spec, input);
        }
        Ok(())
    }

    pub(super) fn archived_attempt(&self, service: &ServiceId) -> Option<Arc<ArchivedAttempt>> {
        self.inner.store.view(|tables| tables.archived_attempts().get(service).cloned())
    }

    /// Brings back an archived service that a client wants to change, and returns the version that now stands for
    /// the one that the client has read.
    pub(super) async fn restore_for_update(&self, id: &ServiceId, version: u64) -> Result<u64, ControlError> {
        let Some(attempt) = self.archived_attempt(id) else { return Ok(version) };
        let is_current = read(&attempt)?.service.meta.version == version;

        let store = &self.inner.store;
        store.update(|tx| archive::restore(tx, id)).await?;
        let restored = store.view(|tables| tables.get::<Service>(id).map(|service| service.meta.version));
        Ok(restored.filter(|_| is_current).unwrap_or(version))
    }

    fn archived_where(&self, is_wanted: impl Fn(&Tables, &ArchivedAttempt) -> bool) -> Vec<Arc<ArchivedAttempt>> {
        self.inner.store.view(|tables| {
            tables.archived_attempts().iter().filter(|attempt| is_wanted(tables, attempt)).cloned().collect()
        })
    }

    fn read_archived(
        &self,
        is_wanted: impl Fn(&Tables, &ArchivedAttempt) -> bool,
    ) -> Result<Vec<AttemptRecords>, ControlError> {
        self.archived_where(is_wanted).iter().map(|attempt| read(attempt)).collect()
    }
}

pub(super) fn read(attempt: &ArchivedAttempt) -> Result<AttemptRecords, ControlError> {
    Ok(attempt.records.read().map_err(StoreError::from)?)
}

/// Returns an attempt by its service's id, name or id prefix.
pub(super) fn find<'a>(tables: &'a Tables, name: &str) -> Result<&'a Arc<ArchivedAttempt>, ControlError> {
    let attempts = tables.archived_attempts();
    let by_id = name.parse().ok().and_then(|id| attempts.get(&id));
    if let Some(attempt) = by_id.or_else(|| attempts.iter().find(|attempt| attempt.service_name == name)) {
        return Ok(attempt);
    }

    let mut found = attempts.iter().filter(|attempt| !name.is_empty() && attempt.id.as_str().starts_with(name));
    match (found.next(), found.next()) {
        (Some(attempt), None) => Ok(attempt),
        (Some(_), Some(_)) => Err(ControlError::Ambiguous { kind: "service", name: name.to_owned() }),
        (None, _) => Err(ControlError::NoSuchService(name.to_owned())),
    }
}
