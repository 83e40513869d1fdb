//! Jobs: submitting, listing, changing, holding, cancelling and requeueing them; and the queue's rules.

mod attend;
mod budgets;
mod callers;
mod code;
mod confine;
mod holds;
mod nested;
mod nodes;
mod public;
mod rights;
mod suspend;
mod update;

use std::sync::Arc;

use hoist_proto::id::JobId;
use hoist_proto::spec::{
    DeviceUsageTotals, FileContent, Job, JobLabel, JobPhase, JobRequest, JobSpec, JobStartProgress, JobState, Queue,
    QueueCaller, QueueSpec, RunAs, SubmittedJob, Task, TaskState, UsageRow,
};
use hoist_store::{RecordIndex, Tables, Tx, WatchWakeup};

pub use callers::CallerRecording;
pub use code::SendAllowance;
pub(super) use confine::{ALLOWED_ULIMITS, DEFAULT_CPU_SHARES, LOCAL_LOG_DRIVERS};
pub(super) use rights::restrict;

use super::{ControlApi, ControlError, archived, query};
use crate::{
    jobs::{
        JOB, JobRequestError, accept, can_see, check_rules, check_rules_are_supported, device_model, end,
        holds::HoldChange, is_admin, queue, remove, requeue_ended, submit, usage_of, why_service_decides,
    },
    tasks::node_name,
};

impl From<JobRequestError> for ControlError {
    fn from(refusal: JobRequestError) -> Self {
        match refusal {
            JobRequestError::NoSuchJob(name) => Self::NoSuchJob(name),
            JobRequestError::Forbidden(why) => Self::Forbidden(why),
            JobRequestError::Invalid(why) => Self::invalid(why),
            JobRequestError::Precondition(why) => Self::Precondition(why),
            JobRequestError::Store(error) => Self::Store(error),
        }
    }
}

/// A start that takes longer than this is reported with its reason.
const SLOW_START_THRESHOLD: jiff::SignedDuration = jiff::SignedDuration::from_secs(2);

impl ControlApi {
    /// Adds a job, or an array of jobs, to the queue.
    ///
    /// # Errors
    /// A job that can never run is refused at once; the error names the closest request that could.
    #[hoist_toolbox::boxed]
    pub async fn submit(&self, caller: QueueCaller, mut request: JobRequest) -> Result<SubmittedJob, ControlError> {
        self.inner.store.view(|tables| restrict(tables, &caller, &mut request))?;
        self.identify_beneficiary(&caller, &request).await?;
        self.inner.store.update(|tx| submit(tx, &caller, &request)).await.map_err(ControlError::from)
    }

    /// Checks a request without submitting it.
    ///
    /// # Errors
    /// The same as for [`Self::submit`].
    #[hoist_toolbox::boxed]
    pub async fn check_job(&self, caller: QueueCaller, mut request: JobRequest) -> Result<(), ControlError> {
        self.inner.store.view(|tables| restrict(tables, &caller, &mut request))?;
        self.identify_beneficiary(&caller, &request).await?;
        self.inner.store.update(|tx| accept(tx, &caller, &request).map(drop)).await.map_err(ControlError::from)
    }

    /// Returns the jobs that the caller may see, sorted by number. Finished ones may lack [their input](Self::add_archived_input).
    pub fn jobs(&self, caller: &QueueCaller) -> Vec<Job> {
        self.inner.store.view(|tables| {
            let mut last = None;
            let seen = tables.jobs().iter().filter(|job| can_see(tables, caller, &job.user));
            let mut jobs: Vec<Job> = seen.map(|job| shown_like(tables, job, &mut last)).collect();
            jobs.sort_by_key(|job| (job.number, job.array.map(|array| array.index)));
            jobs
        })
    }

    /// Returns the jobs that match `name`: `12` (all jobs of an array), `12_3`, a job's name, or its id.
    pub fn jobs_named(&self, caller: &QueueCaller, name: &str) -> Result<Vec<Job>, ControlError> {
        let all_shown = |tables: &Tables, jobs: Vec<Arc<Job>>| jobs.iter().map(|job| shown(tables, job)).collect();
        let mut jobs: Vec<Job> =
            self.inner.store.view(|tables| find(tables, caller, name).map(|jobs| all_shown(tables, jobs)))?;

        self.add_archived_input(&mut jobs)?;
        Ok(jobs)
    }

    /// Returns the tasks of these jobs' last attempts, by rank.
    pub fn job_tasks(&self, caller: &QueueCaller, name: &str) -> Result<Vec<Task>, ControlError> {
        let store = &self.inner.store;
        let mut tasks = Vec::new();

        for job in store.view(|tables| find(tables, caller, name))? {
            let of_job = store.view(|tables| tasks_by_rank(tables, &job))?;
            tasks.extend(of_job.iter().map(|task| query::without_credentials(task)));
        }
        Ok(tasks)
    }

    /// Returns whether a container, given by its full id, belongs to a job.
    pub fn is_job_container(&self, container: &str) -> bool {
        self.inner.store.view(|tables| job_of(tables, container).is_some())
    }

    /// Returns whether the caller may read the output of a job's container, which is given by its full id. To `enter`
    /// it, with a command or with input, the caller must be the user that it runs as.
    pub fn may_use(&self, caller: &QueueCaller, container: &str, enter: bool) -> bool {
        self.inner.store.view(|tables| {
            let Some(job) = job_of(tables, container) else { return false };
            let runs_as = |id: &RunAs| job.spec.container.run_as.as_ref().is_some_and(|own| own.uid == id.uid);
            can_see(tables, caller, &job.user) && (!enter || caller.run_as.as_ref().is_none_or(runs_as))
        })
    }

    /// Returns whether the caller may see the jobs and usage of all users of the queue.
    pub fn can_see_all_users(&self, caller: &QueueCaller) -> bool {
        caller.run_as.is_none() || self.inner.store.view(|tables| is_admin(tables, caller))
    }

    /// Returns whether the caller is an admin of the queue.
    pub fn is_queue_admin(&self, caller: &QueueCaller) -> bool {
        self.inner.store.view(|tables| is_admin(tables, caller))
    }

    /// Cancels jobs: stops running jobs, and prevents pending jobs from starting.
    #[hoist_toolbox::boxed]
    pub async fn cancel_jobs(&self, caller: QueueCaller, name: &str) -> Result<Vec<String>, ControlError> {
        let by = caller.uid;
        self.change_jobs(caller, name, |tx, job| {
            if job.status.state.is_final() {
                return Ok(false);
            }
            end(tx, job, JobState::Cancelled, "cancelled".into())?;
            tx.modify::<Job>(&job.id, |job| job.status.cancelled_by = by)?;
            Ok(true)
        })
        .await
    }

    /// Holds waiting jobs, or releases them.
    #[hoist_toolbox::boxed]
    pub async fn hold_jobs(&self, caller: QueueCaller, name: &str, held: bool) -> Result<Vec<String>, ControlError> {
        let change = if held { HoldChange::Hold } else { HoldChange::Release };
        self.change_jobs(caller.clone(), name, |tx, job| Ok(crate::jobs::holds::change(tx, &caller, job, change)?))
            .await
    }

    /// Stops running jobs and puts them back in the queue; jobs that have ended run once more.
    #[hoist_toolbox::boxed]
    pub async fn requeue_jobs(&self, caller: QueueCaller, name: &str) -> Result<Vec<String>, ControlError> {
        self.change_jobs(caller, name, |tx, job| match job.status.state {
            JobState::Pending => Ok(false),
            JobState::Running => {
                end(tx, job, JobState::Pending, "sent back".into())?;
                Ok(true)
            }
            _ => {
                requeue_ended(tx, job)?;
                Ok(true)
            }
        })
        .await
    }

    /// Removes jobs that have ended, with their containers and logs.
    #[hoist_toolbox::boxed]
    pub async fn remove_jobs(&self, caller: QueueCaller, name: &str) -> Result<Vec<String>, ControlError> {
        self.change_jobs(caller, name, |tx, job| {
            if !job.status.state.is_final() {
                return Err(ControlError::Conflict(format!(
                    "job {} is {}: cancel it before you remove it",
                    job.label(),
                    job.status.state
                )));
            }
            // Removing all finished jobs must not delete anyone's files.
            if job.spec.session.is_some() {
                let (label, name) = (job.label(), &job.spec.name);
                return Err(ControlError::Conflict(format!(
                    "job {label} is a session with its files: remove it with hoist session rm {name}"
                )));
            }
            remove(tx, job)?;
            Ok(true)
        })
        .await
    }

    /// Waits until the job's first task has a container, the job has finished, or it is waiting for a reason other than
    /// `told`, such as a slow image pull.
    ///
    /// # Errors
    /// Fails if there is no such job.
    #[hoist_toolbox::boxed]
    pub async fn wait_for_start(
        &self,
        caller: &QueueCaller,
        name: &str,
        told: &str,
    ) -> Result<JobStartProgress, ControlError> {
        let look = |tables: &Tables| {
            let Some(job) = find(tables, caller, name)?.into_iter().next() else {
                return Err(ControlError::NoSuchJob(name.to_owned()));
            };
            let tasks = tasks_by_rank(tables, &job)?;
            let container = tasks.first().and_then(|task| task.status.followable_container()).map(str::to_owned);
            let status = shown(tables, &job).status;
            let now = self.inner.store.clock().now();
            let quick = status.state == JobState::Running
                && status.started.is_some_and(|started| now.duration_since(started) < SLOW_START_THRESHOLD);
            let reason = if quick { String::new() } else { status.reason };
            Ok(JobStartProgress { state: status.state, reason, container, attempt: Some(status.attempts) })
        };
        let (mut now, mut watch) = self.inner.store.watch(look);
        loop {
            let started = now?;
            let news = started.reason != told && !started.reason.is_empty();
            if news || started.container.is_some() || started.state.is_final() {
                return Ok(started);
            }
            tokio::select! {
                () = self.inner.cancel.cancelled() => return Err(ControlError::Conflict("the manager is shutting down".into())),
                // After this long, the start counts as slow and its reason is reported.
                () = tokio::time::sleep(SLOW_START_THRESHOLD.unsigned_abs()), if started.state == JobState::Running => {}
                wake = watch.next() => if matches!(wake, WatchWakeup::Closed) {
                    return Err(ControlError::Conflict("the manager is shutting down".into()));
                }
            }
            now = self.inner.store.view(look);
        }
    }

    /// Waits until all these jobs have ended.
    #[hoist_toolbox::boxed]
    pub async fn wait_for_jobs(&self, caller: &QueueCaller, name: &str) -> Result<Vec<Job>, ControlError> {
        let (found, mut watch) = self.inner.store.watch(|tables| find(tables, caller, name));
        let ids: Vec<JobId> = found?.iter().map(|job| job.id.clone()).collect();
        let mut open = None;
        loop {
            let ended = self.inner.store.view(|tables| {
                let is_open = |id: &&JobId| tables.jobs().get(id).is_some_and(|job| !job.status.state.is_final());
                // This runs after every commit. The jobs of an array start in order, so the last one is open longest.
                open = open.filter(is_open).or_else(|| ids.iter().rev().find(is_open));

                let jobs = ids.iter().filter_map(|id| tables.jobs().get(id));
                open.is_none().then(|| jobs.map(|job| shown(tables, job)).collect::<Vec<_>>())
            });
            if let Some(mut jobs) = ended {
                self.add_archived_input(&mut jobs)?;
                return Ok(jobs);
            }
            tokio::select! {
                () = self.inner.cancel.cancelled() => return Err(ControlError::Conflict("the manager is shutting down".into())),
                wake = watch.next() => if matches!(wake, WatchWakeup::Closed) {
                    return Err(ControlError::Conflict("the manager is shutting down".into()));
                }
            }
        }
    }

    /// Returns the queue's rules.
    pub fn queue_spec(&self) -> QueueSpec {
        self.inner.store.view(|tables| tables.queue().map(|queue| queue.spec.clone()).unwrap_or_default())
    }

    /// Sets the queue's rules.
    ///
    /// # Errors
    /// Fails for invalid constraints, duplicate names, and callers who are not admins.
    #[hoist_toolbox::boxed]
    pub async fn set_queue_spec(&self, caller: QueueCaller, spec: QueueSpec) -> Result<(), ControlError> {
        check_rules(&spec)?;
        self.inner
            .store
            .update(|tx| {
                if !is_admin(tx, &caller) {
                    return Err(ControlError::Forbidden("only an admin can change the queue's rules".into()));
                }
                if caller.run_as.is_some()
                    && let Some(name) = crate::jobs::health::changed_scripts(&queue(tx)?.spec, &spec)
                {
                    return Err(ControlError::Forbidden(format!(
                        "partition {name}: only root can change a prolog, epilog or health_check, their times, and the \
                         name and constraints of their partition, because they run as root"
                    )));
                }
                check_rules_are_supported(tx, &spec)?;
                let id = queue(tx)?.id;
                tx.modify::<Queue>(&id, |queue| queue.spec = spec.clone())?;
                Ok(())
            })
            .await
    }

    /// Returns the recorded usage that the caller may see, one row for each day and account; running jobs count towards
    /// today.
    pub fn usage(&self, caller: &QueueCaller) -> Vec<UsageRow> {
        let now = self.inner.store.clock().now();
        self.inner.store.view(|tables| {
            let mut rows = tables.queue().map(|queue| queue.used.clone()).unwrap_or_default();
            for job in tables.job_index().running() {
                let used = usage_of(job, now);
                rows.push(UsageRow {
                    day: now.strftime("%Y-%m-%d").to_string(),
                    user: job.user.clone(),
                    project: job.spec.project.clone(),
                    jobs: 1,
                    device_millis: used.device_millis,
                    cpu_millis: used.cpu_millis,
                    model: device_model(tables, job),
                    exempt_millis: crate::jobs::exempt_millis(tables, job, now),
                    wait_millis: 0,
                    used: DeviceUsageTotals::default(),
                });
            }
            rows.retain(|row| can_see(tables, caller, &row.user));
            rows
        })
    }

    async fn change_jobs(
        &self,
        caller: QueueCaller,
        name: &str,
        change: impl Fn(&mut Tx<'_>, &Arc<Job>) -> Result<bool, ControlError> + Sync,
    ) -> Result<Vec<String>, ControlError> {
        self.inner
            .store
            .update(|tx| {
                let mut changed = Vec::new();
                for job in find_own(tx, &caller, name)? {
                    if change(tx, &job)? {
                        changed.push(job.label());
                    }
                }
                Ok(changed)
            })
            .await
    }
}

/// Returns a job as callers see it: with the names of its partition and nodes and the reason of a slow start, but
/// without the image's credentials, which are only for its nodes.
pub(super) fn shown(tables: &Tables, job: &Job) -> Job {
    shown_like(tables, job, &mut None)
}

/// Does the same as [`shown`]. Jobs of an array share one spec, and `last` lets their copies share one too.
fn shown_like(tables: &Tables, job: &Job, last: &mut Option<(Arc<JobSpec>, Arc<JobSpec>)>) -> Job {
    let explained = &tables.job_index().explaining(job).status;
    let mut job = job.clone();
    job.status.reason.clone_from(&explained.reason);
    job.status.wait_cause = explained.wait_cause;
    job.status.expected = explained.expected;

    let default_partition =
        tables.queue().and_then(|queue| queue.spec.partition(None)).map(|partition| &partition.name);
    let partition = job.spec.partition.as_ref().or(default_partition).cloned();

    if partition != job.spec.partition || job.spec.registry_auth.is_some() || !job.spec.container.files.is_empty() {
        let same = last.as_ref().filter(|(before, _)| Arc::ptr_eq(before, &job.spec));
        let spec = same
            .map_or_else(|| Arc::new(JobSpec { partition, ..without_contents(&job.spec) }), |(_, after)| after.clone());
        *last = Some((std::mem::replace(&mut job.spec, spec.clone()), spec));
    }
    for node in &job.status.nodes {
        let name = node_name(tables, node);
        if !job.status.node_names.contains(&name) {
            job.status.node_names.push(name);
        }
    }
    if job.status.state == JobState::Running && job.status.reason.is_empty() {
        let mut tasks = job.status.service.iter().flat_map(|service| tables.tasks_of(service));
        let reason = tasks.find_map(|task| match task.status.job_phase() {
            Some(JobPhase::Prolog) => Some("starting: the prolog is running"),
            Some(JobPhase::Waiting(_)) => Some("starting: its nodes are being checked"),
            Some(JobPhase::Epilog) => Some("ending: the epilog is running"),
            _ if task.desired > TaskState::Running => None,
            _ => (task.status.state < TaskState::Ready).then_some("starting: nodes without its image are fetching it"),
        });
        let is_on_loan = job.status.standing == hoist_queue::JobStanding::OnLoan;
        let loan = is_on_loan.then_some("on loan: it gives way to jobs within their quotas");
        job.status.reason = reason.or(loan).unwrap_or_default().into();
    }
    job
}

/// Returns the spec without credentials, and without the text of a script, which may be long.
fn without_contents(spec: &JobSpec) -> JobSpec {
    let mut spec = spec.clone();
    spec.registry_auth = None;
    for file in &mut spec.container.files {
        file.content = FileContent::default();
    }
    spec
}

/// Returns the job that a container belongs to, which is given by its full id.
fn job_of<'a>(tables: &'a Tables, container: &str) -> Option<&'a Arc<Job>> {
    let is_it = |id: &Option<String>| id.as_deref() == Some(container);
    if let Some(task) = tables.tasks().iter().find(|task| is_it(&task.status.container_id)) {
        return tables.jobs().get(&task.spec.container.labels.get(JOB)?.parse().ok()?);
    }

    let mut attempts = tables.archived_attempts().iter();
    let attempt = attempts.find(|attempt| attempt.tasks.iter().any(|task| is_it(&task.container_id)))?;
    tables.jobs().get(&attempt.job)
}

/// Returns the tasks of a job's last attempt.
fn tasks_by_rank(tables: &Tables, job: &Job) -> Result<Vec<Arc<Task>>, ControlError> {
    let Some(service) = &job.status.service else { return Ok(Vec::new()) };

    let mut tasks = match tables.archived_attempts().get(service) {
        Some(attempt) => archived::read(attempt)?.tasks,
        None => tables.tasks_of(service).cloned().collect(),
    };
    tasks.sort_by_key(|task| task.slot);
    Ok(tasks)
}

/// Finds jobs as [`find`] does, and fails unless the caller owns them or is an admin.
fn find_own(tables: &Tables, caller: &QueueCaller, name: &str) -> Result<Vec<Arc<Job>>, ControlError> {
    let found = find(tables, caller, name)?;
    if let Some(job) = found.iter().find(|job| job.spec.replica.is_some() && !job.status.state.is_final()) {
        return Err(ControlError::Conflict(why_service_decides(job)));
    }
    let other = found.iter().find(|job| job.user != caller.user).filter(|_| !is_admin(tables, caller));
    match other {
        Some(job) => Err(ControlError::Forbidden(format!("job {} belongs to user {}", job.label(), job.user))),
        None => Ok(found),
    }
}

/// Returns the jobs that have this number, label, id or name; some may come twice.
fn candidates<'a>(tables: &'a Tables, name: &'a str) -> impl Iterator<Item = &'a Arc<Job>> {
    let jobs = tables.job_index();
    let label = name
        .split_once('_')
        .and_then(|(number, index)| Some(JobLabel { number: number.parse().ok()?, index: Some(index.parse().ok()?) }));

    let by_number = name.parse().into_iter().flat_map(|number| jobs.with_number(number).chain(jobs.element(number)));
    let by_label = label.into_iter().flat_map(|label| jobs.with_label(label));
    let by_id = name.parse().ok().and_then(|id| tables.jobs().get(&id));
    by_number.chain(by_label).chain(by_id).chain(tables.jobs().by(RecordIndex::Name, name))
}

/// Finds the jobs with this name among those that the caller may see.
fn find(tables: &Tables, caller: &QueueCaller, name: &str) -> Result<Vec<Arc<Job>>, ControlError> {
    let seen = candidates(tables, name).filter(|job| can_see(tables, caller, &job.user));
    let mut found: Vec<Arc<Job>> = seen.cloned().collect();
    if found.is_empty() {
        return Err(ControlError::NoSuchJob(name.to_owned()));
    }
    found.sort_by_key(|job| (JobLabel::of(job), job.unique_number()));
    found.dedup_by(|job, same| job.id == same.id);
    let mut numbers: Vec<u64> = found.iter().map(|job| job.number).collect();
    numbers.dedup();
    if numbers.len() > 1 {
        // Names can be used again: prefer the jobs that have not ended, if they all have one number.
        let open: Vec<_> = found.iter().filter(|job| !job.status.state.is_final()).cloned().collect();
        let mut of_open: Vec<u64> = open.iter().map(|job| job.number).collect();
        of_open.dedup();
        if of_open.len() == 1 {
            return Ok(open);
        }
        let numbers: Vec<_> = numbers.iter().map(ToString::to_string).collect();
        return Err(ControlError::Conflict(format!("several jobs are named {name:?}: {}", numbers.join(", "))));
    }
    Ok(found)
}
