//! The loop of one task.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use hoist_proto::{
    clock::Timestamp,
    spec::{HealthState, RestartCondition, Task, TaskState, TaskStatus},
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    ContainerStartError, ObservedContainer, PrepareError, PrepareRequest, TaskContainer, data::finish_announcement,
    times,
};
use crate::{Machine, worker::Worker};

/// The pause before a failed stop or removal is retried; doubled each time.
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// How often to look whether a port, an address or data has become free.
pub(super) const PREDECESSOR_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Drives one task.
pub(crate) struct TaskDriver {
    pub(super) worker: Worker,
    pub(super) desired: watch::Receiver<Task>,
    pub(super) status: TaskStatus,
    pub(super) container: Option<TaskContainer>,
    /// Cancelled once the node's disk has the task.
    saved: CancellationToken,
    retry: Duration,
    /// When the container exited, if that was while no agent watched it.
    unwatched_exit: Option<Timestamp>,
    /// Whether the container's restart was due when the agent started; the engine then leaves it to the agent.
    pub(super) is_restart_held: bool,
    /// The round in which the manager's signal was last sent.
    pub(super) signalled: Option<u8>,
    pub(super) owes_epilog: bool,
    pub(super) waits_for_writer_since: Option<tokio::time::Instant>,
    /// Set when the node has moved to another cluster, or the task is archived. The container is then left untouched.
    pub(super) left_alone: Arc<AtomicBool>,
}

/// How to continue after a step.
pub(super) enum NextStep {
    /// Take the next step at once.
    Again,
    /// Wait for an update from the manager or the engine.
    Wait,
    /// Wait for an update, but for at most this time.
    Pause(Duration),
}

impl TaskDriver {
    pub(crate) fn new(worker: Worker, desired: watch::Receiver<Task>, left_alone: Arc<AtomicBool>) -> Self {
        let status = desired.borrow().status.clone();
        let owes_epilog = !status.state.is_final() && super::job::has_epilog(&desired.borrow());
        Self {
            saved: worker.inner.next_save.ended(),
            worker,
            desired,
            status,
            container: None,
            retry: INITIAL_RETRY_DELAY,
            unwatched_exit: None,
            is_restart_held: false,
            signalled: None,
            owes_epilog,
            waits_for_writer_since: None,
            left_alone,
        }
    }

    pub(super) fn machine(&self) -> Arc<dyn Machine> {
        self.worker.inner.machine.clone()
    }

    /// Runs until the task is no longer assigned to the node.
    ///
    /// The steps are boxed, so that their memory is freed while the task waits.
    pub(crate) async fn run(mut self, forget: CancellationToken) {
        Box::pin(self.reattach()).await;
        let id = self.desired.borrow().id.clone();
        loop {
            if forget.is_cancelled() {
                break;
            }
            let cancel = self.worker.inner.cancel.clone();
            let next = tokio::select! {
                biased;
                next = Box::pin(self.step()) => next,
                // The daemon is shutting down; the next one picks up any unfinished step.
                () = cancel.cancelled() => break,
            };
            if cancel.run_until_cancelled(Box::pin(self.finish_job())).await.is_none() {
                break;
            }
            let pause = match next {
                NextStep::Again => continue,
                NextStep::Wait => None,
                NextStep::Pause(pause) => Some(pause),
            };
            if self.worker.reports().get(&id).is_none() {
                // The last agent may have saved this status without reaching a manager.
                self.worker.reports().set(&id, self.status.clone());
            }
            let container = self.container.as_ref();
            tokio::select! {
                biased;
                () = forget.cancelled() => break,
                changed = self.desired.changed() => if changed.is_err() { break },
                () = news(container) => {}
                () = sleep(pause) => {}
            }
        }
        Box::pin(self.clear_away()).await;
        if self.status.state.is_final() && !self.owes_epilog {
            self.worker.note_left(&id);
        }
    }

    /// Finds the container that an earlier agent created for the task.
    async fn reattach(&mut self) {
        let task = self.desired.borrow().clone();
        let is_over = self.status.state.is_final() && task.desired > TaskState::Running;
        if is_over || self.status.state < TaskState::Ready && self.status.container_id.is_none() {
            return;
        }
        if self.has_passed_container_on(&task) {
            return self.give_up_container();
        }
        self.container = self.machine().find(&task, self.status.container_id.as_deref()).await;

        // One with its name may belong to a later release, which the recovered managers do not know.
        let own = self.status.container_id.as_deref().filter(|_| task.is_recovered);
        self.container.take_if(|found| own.is_some_and(|own| found.id != own));

        self.note_unwatched_end().await;
    }

    /// Goes on from a start that the last agent has reported but not saved, so that the command does not run twice.
    async fn catch_up(&mut self, task: &Task) -> NextStep {
        self.status = TaskStatus { state: TaskState::Running, ..task.status.clone() };
        self.worker.reports().forget(&task.id);
        self.reattach().await;
        NextStep::Again
    }

    /// Finds out whether the container has ended since the last agent saw it, so that no later report, whichever step
    /// makes it, counts the time since then as served.
    async fn note_unwatched_end(&mut self) {
        let Some(container) = self.container.as_ref().filter(|_| self.status.state == TaskState::Running) else {
            return;
        };
        let Some(seen) = self.machine().look(&container.id, &self.status).await else { return };

        if seen.status.interrupted {
            self.status.interrupted = true;
        } else if !seen.is_up || seen.status.restart_count > self.status.restart_count {
            self.unwatched_exit = seen.finished;
            self.is_restart_held = seen.status.is_restarting();
        }
    }

    async fn step(&mut self) -> NextStep {
        let task = &self.desired.borrow_and_update().clone();
        if let Some(next) = self.wait_for_held_name(task).await {
            return next;
        }
        self.take_slot_name(task).await;

        // A single machine starts a task without saving it first, so only its manager knows whose the container is now.
        let is_on_one_machine = self.worker.inner.records.data_path().is_none();
        if task.desired > TaskState::Running && is_on_one_machine && !self.worker.is_confirmed() {
            self.worker.wait_until_confirmed().await;
            return NextStep::Again;
        }

        let state = self.status.state;
        match task.desired {
            TaskState::Remove => return self.remove(task).await,
            desired if desired > TaskState::Running => {
                return if state.is_final() { NextStep::Wait } else { self.shut_down(task).await };
            }
            _ => {}
        }
        match state {
            // The saved state lags behind, so such a task may have run before a reboot, and may have moved since.
            state if state < TaskState::Running && !self.worker.is_confirmed() => {
                self.worker.wait_until_confirmed().await;
                NextStep::Again
            }
            state if state < TaskState::Running && has_run(&task.status) => self.catch_up(task).await,
            state if state < TaskState::Accepted => {
                self.report(TaskState::Accepted, "accepted by the node");
                NextStep::Again
            }
            TaskState::Accepted | TaskState::Preparing if self.is_namesake_stopping(task) => {
                NextStep::Pause(PREDECESSOR_POLL_INTERVAL)
            }
            TaskState::Accepted | TaskState::Preparing => {
                if let Some(job) = task.spec.job.as_ref().filter(|_| state == TaskState::Accepted) {
                    return self.admit_job(task, job).await;
                }
                self.report(TaskState::Preparing, "being prepared");
                match self.prepare(task).await {
                    Ok(()) => self.report_ready(task).await,
                    // The desired state has changed meanwhile; the next step handles it.
                    Err(None) => {}
                    Err(Some(error)) => return self.reject(task, "cannot be prepared", error).await,
                }
                NextStep::Again
            }
            TaskState::Ready if task.desired < TaskState::Running => NextStep::Wait,
            // After a power cut, the restart policy would start a container that the agent does not know, and so would
            // never stop when its task has moved.
            TaskState::Ready if !self.saved.is_cancelled() && self.worker.inner.records.data_path().is_some() => {
                self.worker.save_now();
                self.saved.cancelled().await;
                NextStep::Again
            }
            TaskState::Ready if self.waits_for_predecessor(task) => NextStep::Pause(PREDECESSOR_POLL_INTERVAL),
            TaskState::Ready => match self.wait_for_other_writers(task).await {
                Some(next) => next,
                None => self.start(task).await,
            },
            TaskState::Starting => self.start(task).await,
            TaskState::Running => self.look(task).await,
            // The task has ended, but a user may start its container again.
            _ => self.look_again(task).await,
        }
    }

    async fn report_ready(&mut self, task: &Task) {
        // A project's container may stay created for long, and `up` must notice if its image is rebuilt meanwhile.
        if let Some(container) =
            self.container.as_ref().filter(|_| task.project.is_some() && task.desired < TaskState::Running)
        {
            let seen = self.machine().look(&container.id, &self.status).await;
            self.status.image_id = seen.and_then(|seen| seen.status.image_id);
        }
        self.report(TaskState::Ready, "ready to start");
    }

    /// Prepares the task. Returns `Err(None)` if it is no longer wanted.
    pub(super) async fn prepare(&mut self, task: &Task) -> Result<(), Option<String>> {
        let Some((networks, volumes)) = self.worker.inner.records.needed_by(task) else {
            return Err(Some("its networks or volumes are not known to the node".into()));
        };
        let order = PrepareRequest { task: task.clone(), networks, volumes, wanted: self.desired.clone() };
        match self.machine().prepare(order).await {
            Ok(container) => {
                self.container = Some(container);
                Ok(())
            }
            Err(PrepareError::Unwanted) => Err(None),
            Err(PrepareError::NoImage(why)) => {
                self.status.lacks_image = true;
                Err(Some(why))
            }
            Err(PrepareError::Failed { why, lacks_devices }) => {
                self.status.lacks_devices = lacks_devices;
                Err(Some(why))
            }
        }
    }

    async fn start(&mut self, task: &Task) -> NextStep {
        let _start = self.begin_start(task);
        if self.status.state == TaskState::Starting
            && let Some(container) = &self.container
            && let Some(seen) = self.machine().look(&container.id, &self.status).await
            && self.has_started(task, &seen)
        {
            let status = if seen.status.interrupted {
                TaskStatus { state: TaskState::Running, exit_code: seen.exit_code, ..self.status.clone() }
            } else {
                seen.status
            };
            self.set(status);
            return NextStep::Again;
        }
        let announced = match self.announce_claim(task).await {
            Ok(announced) => announced,
            Err(next) => return next,
        };
        self.report(TaskState::Starting, "being started");
        if self.restore_checkpoint(task).await {
            return self.look(task).await;
        }
        let Some(container) = &self.container else {
            self.fail(TaskState::Failed, "cannot be started", "its container is gone".into());
            return NextStep::Again;
        };
        if task.is_on_trial
            && let Err(error) = self.machine().withhold_ports(&container.id, true).await
        {
            return self.reject(task, "cannot be started", error).await;
        }

        let started = self.machine().start(&container.id).await;
        finish_announcement(announced.filter(|_| started.is_ok())).await;
        match started {
            Ok(()) => self.look(task).await,
            Err(ContainerStartError::Hook(why)) => {
                self.status.hook_error = Some(why.into());
                self.look(task).await
            }
            Err(ContainerStartError::NotStarted { why, exit_code, lacks_devices }) => {
                (self.status.exit_code, self.status.lacks_devices) = (exit_code, lacks_devices);
                self.reject(task, "cannot be started", why).await
            }
        }
    }

    /// Returns whether an earlier agent started the container, which may have exited since. Whether the task runs again
    /// is then up to the manager.
    pub(super) fn has_started(&self, task: &Task, seen: &ObservedContainer) -> bool {
        // A project's container may have exited earlier, while it belonged to the slot's previous task.
        let for_this_task = task.project.is_none() || seen.started.is_some_and(|at| at >= self.status.at);
        seen.status.state > TaskState::Starting && for_this_task
    }

    /// Checks a container that should be running.
    async fn look(&mut self, task: &Task) -> NextStep {
        let Some(ObservedContainer { status: mut now, unhealthy: why, .. }) = self.observe(task).await else {
            // Otherwise the managers would take it for one that was removed to be replaced.
            self.status.health = HealthState::None;
            self.fail(TaskState::Failed, "has ended", "its container was removed".into());
            return NextStep::Again;
        };
        if now.interrupted && self.survives_reboot(task) {
            return self.resume(task, now.exit_code).await;
        }
        if self.is_restart_held {
            self.set(now);
            return self.release_restart().await;
        }
        if now.withholds_ports
            && !task.is_on_trial
            && let Some(container) = &self.container
        {
            if let Err(error) = self.machine().withhold_ports(&container.id, false).await {
                self.set(TaskStatus { error: Some(error.clone()), ..now });
                return self.retry_later("cannot publish its ports", error);
            }
            return NextStep::Again;
        }
        if let Some(next) = self.follow_freeze(task, &now).await {
            return next;
        }
        let is_unhealthy =
            now.state == TaskState::Running && !now.is_restarting() && now.health == HealthState::Unhealthy;
        if is_unhealthy {
            now.error = Some(why.clone());
        }
        if is_unhealthy && is_replaced(task, &self.status) {
            // Report this at once, but report the final state only when the container is gone, so that the next task
            // does not find it.
            now.message = "unhealthy, being replaced".into();
            self.set(now);
            self.stop_and_remove(task).await;
            self.status.health = HealthState::Unhealthy;
            self.fail(TaskState::Failed, "unhealthy", why);
            return NextStep::Again;
        }
        self.set(now);
        self.pass_signal_on(task).await;
        NextStep::Wait
    }

    /// Returns the state of the task's container; `None` if that is gone.
    async fn observe(&self, task: &Task) -> Option<ObservedContainer> {
        let id = &self.container.as_ref()?.id;
        let seen = self.machine().look(id, &self.status).await?;
        let follows_compose = task.spec.restart.as_ref().is_some_and(|policy| policy.follows_compose);
        if !follows_compose || seen.status.state != TaskState::Failed {
            return Some(seen);
        }

        // `rm -f` kills the container first, which the restart policy must not take for a crash.
        self.machine().await_operation(id).await;
        self.machine().look(id, &self.status).await
    }

    async fn look_again(&mut self, task: &Task) -> NextStep {
        let Some(container) = &self.container else { return NextStep::Wait };
        let Some(seen) = self.machine().look(&container.id, &self.status).await else {
            return self.follow_copy(task).await;
        };

        if seen.is_up && task.desired == TaskState::Running {
            self.set(TaskStatus { hook_error: None, ..seen.status });
        }
        NextStep::Wait
    }

    /// Goes on with the copy that an updater has made of a project's container, with its name and labels.
    async fn follow_copy(&mut self, task: &Task) -> NextStep {
        if task.project.is_none() || self.worker.is_superseded(task) {
            return NextStep::Wait;
        }
        let Some(copy) = self.find_container(task).await else { return NextStep::Wait };

        let earlier = self.container.replace(copy).map(|container| container.id);
        if earlier.as_ref() == self.container.as_ref().map(|container| &container.id) {
            return NextStep::Wait;
        }
        tracing::info!(container = task.name, "another tool has recreated a task's container");
        NextStep::Again
    }

    /// Looks for the task's container again: another tool may have replaced it, or another task adopted it.
    pub(super) async fn find_container(&self, task: &Task) -> Option<TaskContainer> {
        let known = self.container.as_ref().map(|container| container.id.as_str());
        self.machine().find(task, known.or(self.status.container_id.as_deref())).await
    }

    pub(super) fn retry_later(&mut self, message: &str, error: String) -> NextStep {
        let pause = self.retry;
        self.retry = (self.retry * 2).min(MAX_RETRY_DELAY);
        let mut status = self.status.clone();
        status.message = message.into();
        status.error = Some(error);
        self.set(status);
        NextStep::Pause(pause)
    }

    /// Reports a new state.
    pub(super) fn report(&mut self, state: TaskState, message: &str) {
        let mut status = self.status.clone();
        status.state = state;
        status.message = message.into();
        self.set(status);
    }

    pub(super) fn fail(&mut self, state: TaskState, message: &str, error: String) {
        self.status.pid = None;
        let mut status = self.status.clone();
        status.state = state;
        status.message = message.into();
        status.error = Some(error);
        self.set(status);
    }

    /// Updates the status, and reports it if it has changed.
    pub(super) fn set(&mut self, mut status: TaskStatus) {
        let now = self.worker.inner.clock.now();
        times::stamp(&mut status, &self.status, self.unwatched_exit.unwrap_or(now), now);
        if status.state == TaskState::Running && !status.is_restarting() {
            self.unwatched_exit = None;
        }

        if let Some(container) = &self.container {
            status.container_id = Some(container.id.clone());
        }
        if status == self.status {
            return;
        }
        if (status.state, status.health) != (self.status.state, self.status.health) {
            tracing::debug!(
                from = %self.status.state,
                to = %status.state,
                health = %status.health,
                exit_code = status.exit_code,
                error = status.error,
                "a task has changed its state"
            );
        }

        self.status = status;
        let id = self.desired.borrow().id.clone();
        self.worker.reports().set(&id, self.reportable_status());
        if self.status.state >= TaskState::Ready {
            self.worker.note_change();
        }
    }
}

fn has_run(status: &TaskStatus) -> bool {
    matches!(status.state, TaskState::Running | TaskState::Complete | TaskState::Failed)
        && status.container_id.is_some()
}

async fn sleep(pause: Option<Duration>) {
    match pause {
        Some(pause) => tokio::time::sleep(pause).await,
        None => std::future::pending().await,
    }
}

async fn news(container: Option<&TaskContainer>) {
    match container {
        Some(container) => container.wait().await,
        None => std::future::pending().await,
    }
}

/// Returns whether an unhealthy task is replaced by a new one. Compose leaves such a container alone, so a project's
/// file must opt in with `deploy.restart_policy`.
fn is_replaced(task: &Task, before: &TaskStatus) -> bool {
    // A ready probe only takes traffic away.
    if task.spec.container.probes.as_ref().is_some_and(|probes| probes.ready.is_some()) {
        return false;
    }
    match &task.spec.restart {
        // It may only be slow to start, also after a restart.
        Some(policy) if policy.follows_compose && !before.is_serving() => false,
        // It might get no successor, and an unhealthy container is better than none.
        Some(policy) if policy.follows_compose && policy.max_attempts.is_some_and(|most| task.restarts >= most) => {
            false
        }
        Some(policy) => policy.condition != RestartCondition::None,
        None => task.project.is_none() || task.spec.replace_unhealthy,
    }
}
