//! Interactive sessions: what their owners ask for, and the steps that the leader takes for them.
//!
//! A session is one job for all its life, and each start is an attempt with a new container. That container starts
//! only after it has a copy of the last one's files, and the last one is removed in the same transaction. So at any
//! time the job names a container that has all files.

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    id::{JobId, ServiceId},
    protocol::Protocol,
    spec::{
        Job, JobSpec, JobState, Node, Queue, QueueCaller, Service, ServiceLifecycle, Session, SessionChange,
        SessionFiles, SessionSpec, SessionState, Task, TaskImage, TaskState, WaitCause,
    },
};
use hoist_store::{Tables, Tx};
use hoist_toolbox::{hex, json, random};

use super::{ControlApi, ControlError, jobs::shown};
use crate::{
    jobs::{self, can_see, is_admin, session_change, sessions},
    tasks::{node_name, saturating_add_time},
};

/// What the leader has to do next for a session.
#[derive(Debug, Clone)]
pub enum SessionStep {
    /// Nothing, until its job changes.
    Rest,
    /// Wait for one of its nodes.
    Wait,
    /// Give its new container its files, and start it.
    Start(Box<StartingSession>),
    /// Watch its activity.
    Watch { job: Arc<Job>, node: Arc<Node>, files: SessionFiles },
    /// Measure the files of its stopped container.
    Measure { node: Arc<Node>, files: SessionFiles },
}

/// A session whose new container has been created.
#[derive(Debug, Clone)]
pub struct StartingSession {
    pub task: Arc<Task>,
    pub node: Arc<Node>,
    pub container: String,
    /// Where its files are, unless this is its first start.
    pub source: Option<(Arc<Node>, SessionFiles)>,
}

impl ControlApi {
    /// Returns the caller's sessions; with `all`, those of all users that the caller may see.
    pub fn sessions(&self, caller: &QueueCaller, all: bool) -> Vec<Session> {
        self.inner.store.view(|tables| {
            let is_listed = |job: &Job| job.user == caller.user || all && can_see(tables, caller, &job.user);
            let jobs = tables.jobs().iter().filter(|job| job.spec.session.is_some() && is_listed(job));
            let mut sessions: Vec<Session> = jobs.map(|job| describe(tables, job)).collect();
            sessions.sort_by(|one, other| (&one.user, &one.name).cmp(&(&other.user, &other.name)));
            sessions
        })
    }

    /// Returns a session of the caller. An admin can name that of another user as `USER/NAME`.
    pub fn session(&self, caller: &QueueCaller, name: &str) -> Result<Session, ControlError> {
        self.inner.store.view(|tables| Ok(describe(tables, &*find(tables, caller, name)?)))
    }

    /// Queues a session if it is stopped.
    #[hoist_toolbox::boxed]
    pub async fn start_session(&self, caller: &QueueCaller, name: &str) -> Result<Session, ControlError> {
        let start = |tx: &mut Tx<'_>| {
            let job = find(tx, caller, name)?;
            if let Some(files) = sessions::unreachable_empty_files(tx, &job) {
                jobs::remove_service(tx, &files.service)?;
                tx.modify::<Job>(&job.id, |job| job.status.files = None)?;
            }

            let job = find(tx, caller, name)?;
            if job.status.state.is_final() {
                if let Some(why) = sessions::why_files_are_lost(tx, &job) {
                    return Err(ControlError::Precondition(format!("session {name} cannot start: {why}")));
                }
                // The rules may have changed since it was created.
                let mut spec = (*job.spec).clone();
                sessions::fit_time_limit(tx, &mut spec);
                jobs::check(tx, &mut spec, &job.user)?;
                tx.modify::<Job>(&job.id, |job| job.spec = Arc::new(spec))?;
                jobs::requeue_ended(tx, &job)?;
                tx.modify::<Job>(&job.id, |job| job.status.reason.clear())?;
            }
            Ok(describe(tx, &*find(tx, caller, name)?))
        };
        self.inner.store.update(start).await
    }

    /// Changes a session's settings.
    ///
    /// # Errors
    /// Refuses what could not have been submitted. `Conflict` means that the change is valid, but needs a restart.
    #[hoist_toolbox::boxed]
    pub async fn update_session(
        &self,
        caller: &QueueCaller,
        name: &str,
        change: &SessionChange,
    ) -> Result<Session, ControlError> {
        let update = |tx: &mut Tx<'_>| {
            let job = find(tx, caller, name)?;
            let spec = changed_spec(tx, &job, change)?;

            // Other jobs are planned around its end.
            let is_longer = job.spec.time_limit.is_some_and(|before| spec.time_limit.is_none_or(|now| now > before));
            let needs_restart = session_change::needs_restart(change) || is_longer && !is_admin(tx, caller);
            if needs_restart && job.status.state == JobState::Running {
                return Err(ControlError::Conflict(format!(
                    "session {name} is running, and this change needs a new start: stop it first, or use --restart"
                )));
            }

            tx.modify::<Job>(&job.id, |job| job.spec = Arc::new(spec))?;
            Ok(describe(tx, &*find(tx, caller, name)?))
        };
        self.inner.store.update(update).await
    }

    /// Returns the secret behind the host keys that a caller sees. It is the same for all their sessions, so that a name
    /// can be used again, and tells nothing about that of another user.
    #[hoist_toolbox::boxed]
    pub async fn session_host_secret(&self, caller: &QueueCaller, name: &str) -> Result<String, ControlError> {
        let stored = |tables: &Tables| tables.queue().and_then(|queue| queue.host_key_secret.clone());
        let create = |tx: &mut Tx<'_>| {
            let secret = stored(tx).unwrap_or_else(|| hex(&random::<32>()));
            // An older manager would drop it.
            if tx.protocol() >= Protocol::SHARED_LAB {
                let id = jobs::queue(tx)?.id;
                tx.modify::<Queue>(&id, |queue| queue.host_key_secret = Some(secret.clone()))?;
            }
            Ok::<_, ControlError>(secret)
        };

        let secret = match self.inner.store.view(|tables| find(tables, caller, name).map(|_| stored(tables)))? {
            Some(secret) => secret,
            None => self.inner.store.update(create).await?,
        };
        Ok(json::digest(&(secret, &caller.user)))
    }

    /// Returns the idle time after which a session stops.
    pub fn session_idle_limit(&self, job: &Job) -> Option<Duration> {
        self.inner.store.view(|tables| sessions::idle_limit(tables, &job.spec, &job.user))
    }

    /// Stops a session, which keeps its files.
    #[hoist_toolbox::boxed]
    pub async fn stop_session(&self, caller: &QueueCaller, name: &str) -> Result<Session, ControlError> {
        let stop = |tx: &mut Tx<'_>| {
            let job = find(tx, caller, name)?;
            if !job.status.state.is_final() {
                jobs::end(tx, &job, JobState::Completed, format!("stopped by {}", caller.user))?;
            }
            Ok(describe(tx, &*find(tx, caller, name)?))
        };
        self.inner.store.update(stop).await
    }

    /// Removes a stopped session and its files.
    #[hoist_toolbox::boxed]
    pub async fn remove_session(&self, caller: &QueueCaller, name: &str) -> Result<(), ControlError> {
        let remove = |tx: &mut Tx<'_>| {
            let job = find(tx, caller, name)?;
            if !job.status.state.is_final() {
                let state = describe(tx, &job).state;
                return Err(ControlError::Conflict(format!(
                    "session {name} is {state}: stop it first, or use --force"
                )));
            }
            Ok(jobs::remove(tx, &job)?)
        };
        self.inner.store.update(remove).await
    }

    pub fn session_step(&self, id: &JobId) -> SessionStep {
        self.inner
            .store
            .view(|tables| tables.jobs().get(id).and_then(|job| next_step(tables, job)))
            .unwrap_or(SessionStep::Rest)
    }

    /// Waits for as long as a session's step is [`SessionStep::Wait`].
    #[hoist_toolbox::boxed]
    pub async fn wait_for_session_step(&self, id: &JobId) {
        let step = |tables: &Tables| tables.jobs().get(id).and_then(|job| next_step(tables, job));
        self.inner.store.wait_for(|tables| (!matches!(step(tables), Some(SessionStep::Wait))).then_some(())).await;
    }

    /// Starts a container that has a copy of its session's files, and removes the one that had them.
    #[hoist_toolbox::boxed]
    pub async fn hand_over_session(&self, id: &JobId, starting: &StartingSession) -> Result<(), ControlError> {
        let StartingSession { task, node, container, source } = starting;
        self.change_attempt(id, &task.service, |tx, job| {
            if let Some((_, files)) = source {
                jobs::remove_service(tx, &files.service)?;
            }
            tx.modify::<Service>(&task.service, |service| service.spec.lifecycle = ServiceLifecycle::Running)?;
            let cleanup_until = saturating_add_time(tx.now(), SessionSpec::CLEANUP_TIME);
            let files = SessionFiles {
                service: task.service.clone(),
                node: node.id.clone(),
                container: container.clone(),
                bytes: source.as_ref().map_or(0, |(_, files)| files.bytes),
                is_measured: false,
                cleanup_until: sessions::why_over_limit(tx, &job.user).map(|_| cleanup_until),
                recovered_attempt: None,
            };
            Ok(tx.modify::<Job>(id, |job| {
                job.status.files = Some(Box::new(files));
                job.status.reason.clear();
            })?)
        })
        .await
    }

    /// Shows a text as the reason of a session that is starting or running.
    #[hoist_toolbox::boxed]
    pub async fn explain_session(
        &self,
        id: &JobId,
        attempt: &ServiceId,
        cause: Option<WaitCause>,
        reason: &str,
    ) -> Result<(), ControlError> {
        let explain = |job: &mut Job| {
            job.status.wait_cause = cause;
            job.status.reason = reason.to_owned();
        };
        self.change_attempt(id, attempt, |tx, _| Ok(tx.modify::<Job>(id, explain)?)).await
    }

    /// Stops an attempt of a session.
    #[hoist_toolbox::boxed]
    pub async fn end_session(
        &self,
        id: &JobId,
        attempt: &ServiceId,
        into: JobState,
        reason: &str,
    ) -> Result<(), ControlError> {
        self.change_attempt(id, attempt, |tx, job| Ok(jobs::end(tx, job, into, reason.to_owned())?)).await
    }

    /// Records the size of a session's files. Returns why its owner is above their limit, if they are.
    #[hoist_toolbox::boxed]
    pub async fn record_session_size(
        &self,
        id: &JobId,
        container: &str,
        bytes: u64,
        is_stopped: bool,
    ) -> Result<Option<String>, ControlError> {
        let record = |tx: &mut Tx<'_>| {
            let Some(job) = tx.jobs().get(id).cloned() else { return Ok(None) };
            let Some(mut files) = job.status.files.clone().filter(|files| files.container == container) else {
                return Ok(None);
            };
            (files.bytes, files.is_measured) = (bytes, is_stopped);
            // The files are changes to this very image, whatever its name may refer to later.
            let image = tx.tasks_of(&files.service).find_map(|task| task.status.image_id.as_ref());
            let image = image.map(|id| TaskImage { id: id.to_string(), node: files.node.clone() });
            tx.modify::<Job>(id, |job| {
                job.status.files = Some(files);
                if image.is_some() && job.spec.image != image {
                    Arc::make_mut(&mut job.spec).image = image;
                }
            })?;
            let excess = sessions::why_over_limit(tx, &job.user);
            if excess.is_none() {
                tx.modify::<Job>(id, |job| job.status.files.iter_mut().for_each(|files| files.cleanup_until = None))?;
            }
            Ok(excess)
        };
        self.inner.store.update(record).await
    }

    /// Changes a session, unless this attempt has ended in the meantime.
    async fn change_attempt(
        &self,
        id: &JobId,
        attempt: &ServiceId,
        change: impl Fn(&mut Tx<'_>, &Arc<Job>) -> Result<(), ControlError> + Sync,
    ) -> Result<(), ControlError> {
        let is_current = |job: &&Arc<Job>| is_wanted(job) && job.status.service.as_ref() == Some(attempt);
        let update =
            |tx: &mut Tx<'_>| tx.jobs().get(id).filter(is_current).cloned().map_or(Ok(()), |job| change(tx, &job));
        self.inner.store.update(update).await
    }
}

/// Returns a session's spec after a change, checked as that of a new one is.
fn changed_spec(tx: &Tx<'_>, job: &Job, change: &SessionChange) -> Result<JobSpec, ControlError> {
    let mut spec = JobSpec::clone(&job.spec);
    session_change::apply(change, &mut spec);

    if change.idle.is_some() {
        sessions::check_idle(tx, &spec, &job.user)?;
    }
    if session_change::needs_restart(change) {
        if change.time_limit.is_none() {
            sessions::fit_time_limit(tx, &mut spec);
        }
        jobs::check(tx, &mut spec, &job.user)?;
    } else if change.time_limit.is_some() {
        // Newer defaults must not change what a running session holds.
        jobs::check(tx, &mut spec, &job.user)?;
        spec.each = job.spec.each.clone();
    }
    Ok(spec)
}

fn is_wanted(job: &Job) -> bool {
    job.status.state == JobState::Running && job.status.leaving.is_none()
}

fn current_task<'a>(tables: &'a Tables, job: &'a Job) -> Option<&'a Arc<Task>> {
    tables.tasks_of(job.status.service.as_ref()?).find(|task| task.node.is_some())
}

fn next_step(tables: &Tables, job: &Arc<Job>) -> Option<SessionStep> {
    let stored =
        job.status.files.as_deref().and_then(|files| Some((tables.nodes().get(&files.node)?.clone(), files.clone())));
    let is_current = |files: &SessionFiles| job.status.service.as_ref() == Some(&files.service);
    match stored {
        Some((node, files)) if (is_wanted(job) || job.status.stops_at.is_some()) && is_current(&files) => {
            Some(SessionStep::Watch { job: job.clone(), node, files })
        }
        Some((node, files)) if !files.is_measured && sessions::why_files_are_unavailable(tables, job).is_none() => {
            Some(SessionStep::Measure { node, files })
        }
        source if is_wanted(job) => {
            let starting = || {
                let task = current_task(tables, job).filter(|task| task.status.state == TaskState::Ready)?.clone();
                let node = tables.nodes().get(task.node.as_ref()?)?.clone();
                let container = task.status.container_id.clone()?;
                // Without the files that it has had, it must not start.
                (source.is_some() == job.status.files.is_some()).then_some(StartingSession {
                    task,
                    node,
                    container,
                    source,
                })
            };
            Some(starting().map_or(SessionStep::Wait, |starting| SessionStep::Start(Box::new(starting))))
        }
        Some((_, files)) if !files.is_measured && sessions::why_files_are_lost(tables, job).is_none() => {
            Some(SessionStep::Wait)
        }
        _ => None,
    }
}

fn find(tables: &Tables, caller: &QueueCaller, name: &str) -> Result<Arc<Job>, ControlError> {
    let (user, own_name) = name.split_once('/').unwrap_or((&caller.user, name));
    let may_manage = user == caller.user || is_admin(tables, caller);
    let found = sessions::of_user(tables, user).find(|job| may_manage && job.spec.name == own_name);
    found.cloned().ok_or_else(|| ControlError::NoSuchSession(name.to_owned()))
}

fn describe(tables: &Tables, job: &Job) -> Session {
    let running = current_task(tables, job).filter(|task| task.status.state == TaskState::Running);
    let state = match job.status.state {
        JobState::Pending => SessionState::Pending,
        JobState::Running if job.status.leaving.is_some() => SessionState::Stopping,
        JobState::Running if running.is_some() => SessionState::Running,
        JobState::Running => SessionState::Starting,
        _ => SessionState::Stopped,
    };
    let files = job.status.files.as_deref();
    let node = job.status.nodes.first().filter(|_| job.status.state == JobState::Running);
    Session {
        name: job.spec.name.clone(),
        user: job.user.clone(),
        job: job.number,
        state,
        reason: shown(tables, job).status.reason,
        expected_start: job.status.expected,
        image: job.spec.container.image.clone(),
        resources: job.spec.each.clone(),
        idle: sessions::idle_limit(tables, &job.spec, &job.user),
        node: node.or(files.map(|files| &files.node)).map(|node| node_name(tables, node)),
        container: running.filter(|_| state == SessionState::Running).and_then(|task| task.status.container_id.clone()),
        stored_bytes: files.map_or(0, |files| files.bytes),
        max_stored_bytes: sessions::max_stored_bytes(tables, &job.user),
    }
}
