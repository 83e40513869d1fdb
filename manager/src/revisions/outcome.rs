//! Derives the outcome of a project's newest revision from its services and tasks.
//!
//! A revision has worked as soon as its containers serve, which is when `up` returns. That is withdrawn if one of them
//! crashes at once. A failure is withdrawn if they recover, as a container does that has started before its database.

use std::time::Duration;

use hoist_proto::{
    clock::{Timestamp, is_within},
    label::CONFIG_HASH,
    spec::{
        FailureAction, HealthState, Revision, RevisionOutcome, RevisionStatus, Service, ServiceLifecycle, ServiceMode,
        ServiceSpec, Task, TaskState, UpdateState, UpdateStatus,
    },
};
use hoist_store::{StoreError, Tables, Tx};

use super::running_images;
use crate::{
    hash::spec_hash,
    tasks::{self, DependencyState, Uptime, saturating_add_time},
};

/// A container that fails before it has served for this long counts against its revision.
pub(super) const PROBATION: Duration = Duration::from_secs(10);

/// How far a task, a service or a revision has come. A whole is as far as the least of its parts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    RolledBack(String),
    Failed(String),
    Pending,
    /// It waits for a user's command.
    NotStarted,
    /// It was stopped or removed, which neither shows a failure nor repairs one.
    Stopped,
    /// It runs, which is enough for `up`, but its health or the end of its update is not known yet.
    Started,
    Serving,
}

/// The result of a look at a revision.
#[derive(Default)]
pub(super) struct Assessment {
    /// The revision with its new status, if that differs from the stored one.
    pub(super) changed: Option<Revision>,
    /// When the status may change without a change of the tables.
    pub(super) due: Option<Timestamp>,
}

pub(super) fn assess(tables: &Tables, revision: &Revision, now: Timestamp) -> Assessment {
    let Some(stored) = revision.status.as_ref().filter(|status| !status.is_final) else { return Assessment::default() };
    let mut check = RevisionCheck { tables, revision, now, due: None };

    let (outcome, reason) = match (check.progress(stored), stored.outcome) {
        (Progress::RolledBack(why), _) => (RevisionOutcome::RolledBack, Some(why)),
        (Progress::Serving, _) => (RevisionOutcome::Worked, None),
        (Progress::Started, RevisionOutcome::Failed) => (RevisionOutcome::InProgress, None),
        // The first reason stays, so that a crash loop does not keep writing.
        (_, RevisionOutcome::Failed) => (RevisionOutcome::Failed, stored.reason.clone()),
        (Progress::Failed(why), _) => (RevisionOutcome::Failed, Some(why)),
        (Progress::Stopped, _) | (_, RevisionOutcome::Worked) => (RevisionOutcome::Worked, None),
        (Progress::NotStarted, _) => (RevisionOutcome::NotStarted, None),
        (Progress::Pending | Progress::Started, _) => (RevisionOutcome::InProgress, None),
    };

    let since = if outcome == stored.outcome { stored.since } else { now };
    let is_on_probation = outcome == RevisionOutcome::Worked && is_within(since, PROBATION, now);
    if is_on_probation {
        check.check_again_at(saturating_add_time(since, PROBATION));
    }

    let is_final = matches!(outcome, RevisionOutcome::Worked | RevisionOutcome::RolledBack) && !is_on_probation;
    let status = RevisionStatus { outcome, reason, since, is_final, watched: stored.watched.clone() };
    Assessment { changed: (status != *stored).then(|| with_status(tables, revision, status)), due: check.due }
}

/// Returns a revision as it ends if another one follows now; `None` if it has ended already.
pub(super) fn when_replaced(tables: &Tables, revision: &Revision, now: Timestamp) -> Option<Revision> {
    let mut status = revision.status.clone().filter(|status| !status.is_final)?;
    if matches!(status.outcome, RevisionOutcome::InProgress | RevisionOutcome::NotStarted) {
        let progress = RevisionCheck { tables, revision, now, due: None }.progress(&status);
        status.outcome =
            if progress >= Progress::Stopped { RevisionOutcome::Worked } else { RevisionOutcome::Replaced };
        status.since = now;
    }

    status.is_final = true;
    Some(with_status(tables, revision, status))
}

/// Returns the services that a revision has changed, and whose replicas have only waited in the queue since.
///
/// That does not count against the revision while other services change, as a busy queue would leave nothing to return to.
pub(super) fn only_queued(tables: &Tables, revision: &Revision) -> Vec<String> {
    let has_only_waited = |name: &&String| {
        let Some(service) = tables.services().named(name) else { return false };
        let own = || tables.tasks_of(&service.id).filter(|task| task.spec_hash == service.spec_hash);
        own().any(|task| tasks::is_queued(task)) && !own().any(|task| tasks::release::has_run(task))
    };

    let open = revision.status.iter().filter(|status| status.outcome == RevisionOutcome::InProgress);
    open.flat_map(|status| &status.watched).filter(has_only_waited).cloned().collect()
}

/// Returns the services that the next revision has to watch even if it does not change them.
pub(super) fn unproven_services(tables: &Tables, revision: &Revision) -> Vec<String> {
    let unproven = revision.status.iter().filter(|status| status.outcome != RevisionOutcome::Worked);
    unproven.flat_map(|status| &status.watched).filter(|name| should_run(tables, name)).cloned().collect()
}

/// Stops waiting for services that were only created, once a command has started others.
pub(super) fn watch_started_only(tx: &mut Tx<'_>, project: &str) -> Result<(), StoreError> {
    let Some(newest) = tx.revisions_of(project).last().copied().cloned() else { return Ok(()) };
    let waiting = newest.status.as_ref().filter(|status| status.outcome == RevisionOutcome::NotStarted);
    let Some(stored) = waiting else { return Ok(()) };

    let mut status = stored.clone();
    status.watched.retain(|name| should_run(tx, name));
    if status.watched.is_empty() || status == *stored {
        return Ok(());
    }
    tx.modify::<Revision>(&newest.id, |revision| revision.status = Some(status))
}

fn should_run(tables: &Tables, name: &str) -> bool {
    tables.services().named(name).is_some_and(|service| service.spec.lifecycle == ServiceLifecycle::Running)
}

/// Sets a revision's status, and adds what was not known when it was recorded.
fn with_status(tables: &Tables, revision: &Revision, status: RevisionStatus) -> Revision {
    let mut revision = Revision { status: Some(status), ..revision.clone() };
    for spec in &mut revision.services {
        let same = tables.services().named(&spec.name).filter(|service| service.spec_hash == spec_hash(spec));
        let Some(service) = same else { continue };

        if service.spec.lifecycle == ServiceLifecycle::Running {
            spec.lifecycle = ServiceLifecycle::Running;
        }
        if spec.task.image.is_none() {
            spec.task.image = running_images(tables, service).into_iter().next();
        }
    }
    revision
}

struct RevisionCheck<'a> {
    tables: &'a Tables,
    revision: &'a Revision,
    now: Timestamp,
    due: Option<Timestamp>,
}

impl RevisionCheck<'_> {
    fn check_again_at(&mut self, at: Timestamp) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    fn progress(&mut self, status: &RevisionStatus) -> Progress {
        let mut progress = Progress::Serving;
        for recorded in &self.revision.services {
            // An update that an earlier revision has begun may be rolled back, too.
            if let Some(why) = self.rollback_of(recorded) {
                return Progress::RolledBack(why);
            }
            if status.watched.contains(&recorded.name) {
                progress = progress.min(self.service_progress(recorded));
            } else if self.tables.services().named(&recorded.name).is_some_and(|service| may_be_rolled_back(service)) {
                progress = progress.min(Progress::Started);
            }
        }
        progress
    }

    fn rollback_of(&self, recorded: &ServiceSpec) -> Option<String> {
        let service = self.tables.services().named(&recorded.name)?;
        let update = service.update.as_ref()?;
        let is_undone = matches!(
            update.state,
            UpdateState::RollbackStarted | UpdateState::RollbackPaused | UpdateState::RollbackCompleted
        );

        (is_undone && service.spec_hash != spec_hash(recorded)).then(|| {
            format!("service {}: {}", tasks::short_name(service), describe_failed_update(self.tables, service, update))
        })
    }

    fn service_progress(&mut self, recorded: &ServiceSpec) -> Progress {
        let present = self.tables.services().named(&recorded.name);
        let Some(service) = present.filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed) else {
            // A later `up` must not take a release whose writes were undone for the one that the data belongs to.
            let undoes_data = recorded.follow.as_ref().is_some_and(|policy| policy.undoes_data);
            return if undoes_data { Progress::NotStarted } else { Progress::Stopped };
        };

        let runs = service.spec.lifecycle == ServiceLifecycle::Running && !service.spec.is_asleep();
        let progress = if runs { self.running_progress(service) } else { self.idle_progress(service) };
        if matches!(progress, Progress::Pending | Progress::NotStarted)
            && let Some(why) = obstacle(self.tables, service)
        {
            return Progress::Failed(format!("service {}: {why}", tasks::short_name(service)));
        }

        if may_be_rolled_back(service) { progress.min(Progress::Started) } else { progress }
    }

    fn running_progress(&mut self, service: &Service) -> Progress {
        let tables = self.tables;
        let counts = |task: &&Task| {
            task.desired <= TaskState::Running
                && !tasks::is_unreachable(tables, task)
                && !tasks::is_surplus(service, task)
        };
        let is_current = |task: &&Task| task.spec_hash == service.spec_hash || tasks::is_held_by_pause(tables, task);
        let (current, outdated): (Vec<&Task>, Vec<&Task>) =
            tables.tasks_of(&service.id).map(AsRef::as_ref).filter(counts).partition(is_current);

        let is_complete = outdated.is_empty() && current.len() >= least_tasks(service.spec.mode);
        let mut progress = if is_complete { Progress::Serving } else { Progress::Pending };
        let must_complete = tasks::release::must_complete(tables, service);
        let earlier_failure = self.failure_of_replaced_task(service);

        for task in current {
            // Beside an old task, a new one may only be waiting for its port or its memory.
            let is_unplaceable = task.status.state < TaskState::Assigned && task.status.error.is_some();
            let of_task = if is_unplaceable && outdated.is_empty() && !tasks::awaits_queue(task) {
                Progress::Failed(describe_failure(task))
            } else if let Some(why) = self.unrecovered_crash(task, earlier_failure.as_ref()) {
                Progress::Failed(why)
            } else {
                task_progress(service, task, must_complete)
            };
            progress = progress.min(of_task);
        }
        progress
    }

    /// Returns the progress of a service that is asleep, stopped or only created.
    fn idle_progress(&self, service: &Service) -> Progress {
        if service.spec.is_asleep() && may_be_rolled_back(service) {
            return Progress::Pending;
        }

        let of_task = |task: &Task| match task.status.state {
            _ if task.spec_hash != service.spec_hash => Progress::NotStarted,
            TaskState::Failed | TaskState::Rejected if has_failed_early(task) => {
                Progress::Failed(describe_failure(task))
            }
            TaskState::Complete => Progress::Serving,
            _ if task.status.running_since.is_some() && task.status.restart_count == 0 && task.restarts == 0 => {
                Progress::Serving
            }
            _ if is_on_trial(service) => Progress::NotStarted,
            TaskState::Running => Progress::Stopped,
            _ if task.status.exit_code.is_some() => Progress::Stopped,
            _ => Progress::NotStarted,
        };
        let newest = tasks::newest_by_slot(self.tables, &service.id);
        newest.into_values().map(of_task).min().unwrap_or(Progress::NotStarted)
    }

    fn failure_of_replaced_task(&self, service: &Service) -> Option<String> {
        let mut own = self.tables.tasks_of(&service.id).filter(|task| task.spec_hash == service.spec_hash);
        let failed = own.find(|task| task.meta.updated >= self.revision.meta.created && has_failed_early(task))?;
        Some(describe_failure(failed))
    }

    /// Describes the early failure after which a task was restarted, until it has shown that it is not in a crash loop.
    fn unrecovered_crash(&mut self, task: &Task, earlier_failure: Option<&String>) -> Option<String> {
        let status = &task.status;
        let served = status.served_before_restart.unwrap_or_default();
        let crash = if status.restart_count > 0 && served <= PROBATION {
            format!("container {} exited and was restarted", task.name)
        } else {
            earlier_failure.filter(|_| task.restarts > 0)?.clone()
        };

        let is_healthy_for_first_time =
            status.is_serving() && status.health == HealthState::Healthy && served.is_zero();
        if status.state == TaskState::Complete || is_healthy_for_first_time {
            return None;
        }

        let Some(since) = status.running_since.filter(|_| status.is_serving()) else { return Some(crash) };
        match tasks::uptime(self.tables, task, since, PROBATION, self.now) {
            Uptime::Reached => return None,
            Uptime::Due(at) => self.check_again_at(at),
            Uptime::Unknown => self.check_again_at(saturating_add_time(self.now, PROBATION)),
        }
        Some(crash)
    }
}

fn task_progress(service: &Service, task: &Task, must_complete: bool) -> Progress {
    let status = &task.status;
    let is_one_shot = must_complete || service.spec.mode.is_job();
    match status.state {
        _ if is_held_back(service, task) => Progress::NotStarted,
        TaskState::Complete => Progress::Serving,
        TaskState::Failed | TaskState::Rejected if is_one_shot || has_failed_early(task) => {
            Progress::Failed(describe_failure(task))
        }
        TaskState::Failed | TaskState::Shutdown if status.exit_code.is_some() => Progress::Stopped,
        TaskState::Shutdown => Progress::NotStarted,
        TaskState::Running if status.health == HealthState::Unhealthy || status.hook_error.is_some() => {
            Progress::Failed(describe_failure(task))
        }
        TaskState::Running if must_complete || status.is_restarting() => Progress::Pending,
        TaskState::Running if status.is_serving() && !is_one_shot => Progress::Serving,
        // `up` waits for the health of a release only if that can be rolled back.
        TaskState::Running if !may_be_rolled_back(service) => Progress::Started,
        TaskState::Pending if tasks::is_queued(task) => Progress::Started,
        _ => Progress::Pending,
    }
}

/// Whether an interrupted command has left the container of an earlier release in its slot.
fn is_held_back(service: &Service, task: &Task) -> bool {
    let wanted = &service.spec.task;
    let is_same = task.spec.force_update == wanted.force_update
        && task.spec.bound_to == wanted.bound_to
        && task.spec.container.labels.get(CONFIG_HASH) == wanted.container.labels.get(CONFIG_HASH);

    task.adopted.is_some() && service.update.is_some() && !is_same
}

/// Returns why a service will not get its tasks without a user's help.
fn obstacle(tables: &Tables, service: &Service) -> Option<String> {
    if let Some(update) = &service.update
        && matches!(update.state, UpdateState::Paused | UpdateState::RollbackPaused)
    {
        return Some(describe_failed_update(tables, service, update));
    }

    tasks::waited_for(service).find_map(|dependency| match tasks::dependency_state(tables, dependency) {
        DependencyState::Failed(why) => Some(why),
        DependencyState::Met | DependencyState::Waiting(_) => None,
    })
}

fn may_be_rolled_back(service: &Service) -> bool {
    service.spec.lifecycle == ServiceLifecycle::Running && is_on_trial(service)
}

/// Whether the service has an unfinished update whose failure means a rollback.
fn is_on_trial(service: &Service) -> bool {
    service.update.as_ref().is_some_and(|update| update.state == UpdateState::Updating)
        && tasks::update_config(service).failure_action == FailureAction::Rollback
}

fn least_tasks(mode: ServiceMode) -> usize {
    match mode {
        ServiceMode::Replicated { replicas } => replicas as usize,
        ServiceMode::ReplicatedJob { total_completions, .. } => total_completions.min(1) as usize,
        ServiceMode::Global | ServiceMode::GlobalJob => 1,
    }
}

/// The loss of its machine is not the fault of a release.
fn has_failed_early(task: &Task) -> bool {
    let status = &task.status;
    matches!(status.state, TaskState::Failed | TaskState::Rejected)
        && !status.interrupted
        && !tasks::has_outlasted(status, PROBATION)
}

/// The update's own message quotes the task that has failed.
fn describe_failed_update(tables: &Tables, service: &Service, update: &UpdateStatus) -> String {
    let quoted = tables.tasks_of(&service.id).filter(|task| {
        let status = &task.status;
        let is_recent = task.meta.updated >= update.started || task.desired <= TaskState::Running;
        is_recent && (status.health == HealthState::Unhealthy || status.hook_error.is_some())
    });
    quoted.max_by_key(|task| task.meta.created).map_or_else(|| update.message.clone(), |task| describe_failure(task))
}

/// Leaves out what health checks and hooks have printed, which may contain secrets.
fn describe_failure(task: &Task) -> String {
    let status = &task.status;
    let name = &task.name;
    match status.exit_code {
        _ if status.health == HealthState::Unhealthy => format!("container {name} is unhealthy"),
        _ if status.hook_error.is_some() => format!("a post_start hook of container {name} failed"),
        Some(code) => format!("container {name} exited ({code})"),
        None => format!("container {name}: {}", status.error.as_deref().unwrap_or(&status.message)),
    }
}
