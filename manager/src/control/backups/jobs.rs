//! The records of jobs, and what only the leader knows about those that run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_proto::spec::ProjectRole;
use hoist_proto::{
    id::BackupJobId,
    spec::{BackupJob, BackupJobSummary, BackupPhase, BackupWork, CoveredPart, RecordMeta, VolumeProgress},
};
use hoist_store::{StoreError, Tables, Tx};
use jiff::SignedDuration;
use tokio::time::Instant;

use super::{lost_node, subject::list};
use crate::control::confine::FoundObjects;
use crate::control::{ControlApi, ControlError};

const KEPT_FINISHED_JOBS: usize = 100;
/// A client has read the outcome of its job by then.
const MIN_TIME_KEPT: SignedDuration = SignedDuration::from_mins(1);

#[derive(Default)]
pub(in crate::control) struct BackupBoard(Mutex<BoardState>);

#[derive(Default)]
struct BoardState {
    /// With the time at which the job has last got on.
    progress: BTreeMap<BackupJobId, (Option<VolumeProgress>, Instant)>,
    /// The jobs for whose outcome a client waits.
    awaited: BTreeSet<BackupJobId>,
    /// The restores that are not to wait for nodes that are down.
    given_up: BTreeSet<BackupJobId>,
}

impl BackupBoard {
    fn state(&self) -> MutexGuard<'_, BoardState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn report(&self, id: &BackupJobId, shown: Option<VolumeProgress>, last_activity: Instant) {
        self.state().progress.insert(id.clone(), (shown, last_activity));
    }

    pub(super) fn forget(&self, id: &BackupJobId) {
        let mut state = self.state();
        state.progress.remove(id);
        state.given_up.remove(id);
    }

    pub(super) fn is_given_up(&self, id: &BackupJobId) -> bool {
        self.state().given_up.contains(id)
    }

    pub(super) fn idle_time(&self, id: &BackupJobId) -> Duration {
        self.state().progress.get(id).map(|(_, last_activity)| last_activity.elapsed()).unwrap_or_default()
    }

    pub(super) fn is_awaited(&self, id: &BackupJobId) -> bool {
        self.state().awaited.contains(id)
    }

    fn progress(&self, job: &BackupJob) -> VolumeProgress {
        let shown = self.state().progress.get(&job.id).and_then(|(shown, _)| shown.clone());
        let of_phase = || VolumeProgress { state: job.phase.to_string(), ..VolumeProgress::default() };
        shown.filter(|_| !job.phase.is_final()).unwrap_or_else(of_phase)
    }
}

/// The jobs of one request. Dropping this gives up a restore that has not begun to replace anything.
#[derive(Debug)]
pub struct RequestedJobs {
    control: ControlApi,
    ids: Vec<BackupJobId>,
}

impl Drop for RequestedJobs {
    fn drop(&mut self) {
        self.control.inner.backups.state().awaited.retain(|id| !self.ids.contains(id));
    }
}

impl RequestedJobs {
    /// Returns that of the first one that has not ended.
    pub fn progress(&self) -> Option<VolumeProgress> {
        self.control.inner.store.view(|tables| {
            let open =
                self.ids.iter().filter_map(|id| tables.backup_jobs().get(id)).find(|job| !job.phase.is_final())?;
            let stuck = lost_node::explain_wait(tables, open);
            let waiting = stuck.map(|state| VolumeProgress { state, ..VolumeProgress::default() });
            Some(waiting.unwrap_or_else(|| self.control.inner.backups.progress(open)))
        })
    }

    /// Returns them once they have ended, and the services that a restore has stopped are back; `None` if this
    /// manager stops before.
    #[hoist_toolbox::boxed]
    pub async fn ended(&self) -> Option<Vec<BackupJob>> {
        let mut ended = BTreeMap::new();
        let all_ended = self.control.inner.store.wait_for(|tables| {
            for job in self.ids.iter().filter_map(|id| tables.backup_jobs().get(id)).filter(|job| job.phase.is_final())
            {
                ended.entry(job.id.clone()).or_insert_with(|| BackupJob::clone(job));
            }
            self.ids.iter().map(|id| ended.get(id).cloned()).collect()
        });

        let with_services = async {
            let mut jobs: Vec<BackupJob> = all_ended.await;
            for job in jobs.iter_mut().filter(|job| job.phase == BackupPhase::Succeeded) {
                let late = self.control.await_restarted_services(job).await;
                job.warnings.extend(late);
            }
            jobs
        };
        self.control.inner.cancel.run_until_cancelled(with_services).await
    }
}

pub(super) fn new(subject: String, targets: Vec<String>, work: BackupWork) -> BackupJob {
    BackupJob {
        id: BackupJobId::random(),
        meta: RecordMeta::default(),
        subject,
        targets,
        is_scheduled: false,
        work,
        phase: BackupPhase::Waiting,
        restarts: 0,
        cancellation: None,
        message: String::new(),
        warnings: Vec::new(),
    }
}

pub(super) fn new_backup(parts: Vec<CoveredPart>, target: String, accepts_size: bool) -> BackupJob {
    new(list(parts.iter().map(|covered| covered.part.name())), vec![target], BackupWork::Backup { parts, accepts_size })
}

pub(super) fn do_same_work(one: &BackupJob, other: &BackupJob) -> bool {
    match (&one.work, &other.work) {
        (BackupWork::Backup { parts, .. }, BackupWork::Backup { parts: others, .. }) => {
            one.targets == other.targets
                && parts.iter().any(|own| others.iter().any(|their| their.part.source == own.part.source))
        }
        (BackupWork::Drill(_), BackupWork::Drill(_)) | (BackupWork::Check { .. }, BackupWork::Check { .. }) => {
            one.subject == other.subject
        }
        _ => false,
    }
}

pub(super) fn add(tx: &mut Tx<'_>, job: BackupJob) -> Result<(), ControlError> {
    let mut finished: Vec<_> = tx.backup_jobs().iter().filter(|job| job.phase.is_final()).cloned().collect();
    finished.sort_by_key(|job| std::cmp::Reverse(job.meta.version));
    for old in finished.iter().skip(KEPT_FINISHED_JOBS) {
        if tx.now().duration_since(old.meta.updated).abs() > MIN_TIME_KEPT {
            tx.remove::<BackupJob>(&old.id)?;
        }
    }

    tracing::info!(job = %job.id, subject = job.subject, job.is_scheduled, "a {} was requested", job.work.noun());
    Ok(tx.put(job)?)
}

/// Makes jobs end early, except for a restore that replaces files already.
pub(super) fn cancel_all(tx: &mut Tx<'_>, why: &str, is_chosen: impl Fn(&BackupJob) -> bool) -> Result<(), StoreError> {
    let chosen = tx.open_backup_jobs().filter(|job| job.phase != BackupPhase::Installing && is_chosen(job));
    let ids: Vec<BackupJobId> = chosen.map(|job| job.id.clone()).collect();

    ids.iter().try_for_each(|id| tx.modify::<BackupJob>(id, |job| job.cancellation = Some(why.to_owned())))
}

/// Returns whether another job that uses one of a job's targets is in one of these phases.
pub(super) fn shares_target(tables: &Tables, job: &BackupJob, phases: &[BackupPhase]) -> bool {
    let mut others = tables.open_backup_jobs().filter(|other| other.id != job.id && phases.contains(&other.phase));
    others.any(|other| other.targets.iter().any(|target| job.targets.contains(target)))
}

fn is_named(job: &BackupJob, name: &str) -> bool {
    const MIN_ID_LENGTH: usize = 6;
    let project = super::subject::Subject::Project(name.to_owned());
    let backed_up = job.backed_up_parts().iter().map(|covered| &covered.part);
    let mut parts = backed_up.chain(job.restored_parts().iter().map(|restored| &restored.snapshot.note.part));

    name.len() >= MIN_ID_LENGTH && job.id.as_str().starts_with(name)
        || job.subject.split(", ").any(|subject| subject == name)
        || parts.any(|part| part.belongs_to(name) || project.covers(part))
}

impl ControlApi {
    /// Stores the jobs that `plan` makes from the present records.
    pub(super) async fn request_jobs(
        &self,
        plan: impl FnOnce(&Tables) -> Result<Vec<BackupJob>, ControlError> + Send,
    ) -> Result<RequestedJobs, ControlError> {
        self.request_jobs_for(&FoundObjects::new(), plan).await
    }

    /// Like [`Self::request_jobs`], with what the nodes have of the volumes that the jobs write.
    pub(super) async fn request_jobs_for(
        &self,
        found: &FoundObjects,
        plan: impl FnOnce(&Tables) -> Result<Vec<BackupJob>, ControlError> + Send,
    ) -> Result<RequestedJobs, ControlError> {
        let update = self.inner.store.update(|tx| {
            let mut jobs = plan(tx)?;
            jobs.iter_mut().try_for_each(|job| self.confine_job(tx, found, job))?;
            let requested =
                RequestedJobs { control: self.clone(), ids: jobs.iter().map(|job| job.id.clone()).collect() };
            self.inner.backups.state().awaited.extend(requested.ids.iter().cloned());

            jobs.into_iter().try_for_each(|job| add(tx, job))?;
            Ok(requested)
        });
        update.await
    }

    /// Returns the jobs in progress and the last ones that have ended, the oldest first.
    pub fn backup_jobs(&self) -> Vec<BackupJobSummary> {
        let summary = |tables: &Tables, job: &BackupJob| BackupJobSummary {
            id: job.id.clone(),
            kind: job.work.noun().to_owned(),
            subject: job.subject.clone(),
            created: job.meta.created,
            phase: job.phase,
            progress: self.inner.backups.progress(job),
            message: lost_node::explain_wait(tables, job).unwrap_or_else(|| job.message.clone()),
        };

        let mut all: Vec<_> = self.inner.store.view(|tables| {
            let shown = tables.backup_jobs().iter().filter(|job| self.may_have_job(tables, ProjectRole::View, job));
            shown.map(|job| summary(tables, job)).collect()
        });
        all.sort_by_key(|job| job.created);
        all
    }

    /// Cancels the jobs with this id or subject, and waits until they have ended.
    #[hoist_toolbox::boxed]
    pub async fn cancel_backup_jobs(&self, name: &str) -> Result<(), ControlError> {
        let update = self.inner.store.update(|tx| {
            let named = tx
                .open_backup_jobs()
                .filter(|job| is_named(job, name) && self.may_have_job(tx, ProjectRole::Deploy, job));
            let named: Vec<_> = named.cloned().collect();
            let installing: Vec<_> = named.iter().filter(|job| job.phase == BackupPhase::Installing).collect();
            if let Some(job) = installing.iter().find(|job| !lost_node::can_be_given_up(tx, job)) {
                let wait = lost_node::explain_wait(tx, job).unwrap_or_else(|| "about to end".into());
                return Err(ControlError::Conflict(format!(
                    "cannot cancel {name}: the restore has begun to replace files, and is {wait}"
                )));
            }

            self.inner.backups.state().given_up.extend(installing.iter().map(|job| job.id.clone()));
            cancel_all(tx, "it was cancelled", |job| named.iter().any(|other| other.id == job.id))?;
            Ok(Vec::from_iter(named.iter().map(|job| job.id.clone())))
        });

        let ids = update.await?;
        if ids.is_empty() {
            return Err(ControlError::NoSuchFile { kind: "running backup job", name: name.to_owned() });
        }
        RequestedJobs { control: self.clone(), ids }.ended().await;
        Ok(())
    }
}
