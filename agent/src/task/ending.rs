//! Stops and removes a task's container.

use std::{sync::atomic::Ordering, time::Duration};

use hoist_proto::{
    label,
    spec::{StopCause, Task, TaskState},
};

use super::{
    ObservedContainer, TaskContainer,
    driver::{NextStep, PREDECESSOR_POLL_INTERVAL, TaskDriver},
};

/// How long a task's remaining connections get to finish before its container is stopped.
const CONNECTION_DRAIN_PERIOD: Duration = Duration::from_millis(200);

impl TaskDriver {
    /// Removes the container of a task that the manager no longer knows, because it must not keep running. A session's
    /// is only stopped: it has the only copy of the files, and the manager's records may be those of an old snapshot.
    pub(super) async fn clear_away(&mut self) {
        if self.left_alone.load(Ordering::SeqCst) {
            return;
        }
        let cancel = self.worker.inner.cancel.clone();
        let task = self.desired.borrow().clone();
        if self.status.state.is_final() && self.worker.is_superseded(&task) {
            self.worker.reports().forget(&task.id);
            return;
        }

        // A container that has taken the name of a removed one is an updater's, and about to be adopted.
        let is_on_one_machine = task.project.is_some() && self.worker.inner.records.data_path().is_none();
        if let Some(id) = self.status.container_id.as_ref().filter(|_| is_on_one_machine && !cancel.is_cancelled())
            && self.machine().look(id, &self.status).await.is_none()
        {
            self.status.state = TaskState::Remove;
        }

        let has_files = task.spec.container.labels.contains_key(label::SESSION) && task.desired != TaskState::Remove;
        if has_files {
            tracing::warn!(container = task.name, "keeping the container of a session that the managers do not know");
        }

        let is_done = |state: TaskState| if has_files { state.is_final() } else { state == TaskState::Remove };
        while !cancel.is_cancelled() && !is_done(self.status.state) {
            let next = if has_files { self.shut_down(&task).await } else { self.remove(&task).await };
            let pause = match next {
                NextStep::Pause(pause) => pause,
                NextStep::Again | NextStep::Wait => continue,
            };
            tokio::select! {
                biased;
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
        cancel.run_until_cancelled(self.finish_job()).await;
        if !cancel.is_cancelled() {
            self.worker.reports().forget(&task.id);
        }
    }

    /// Gives up a task that cannot start. The managers try again, perhaps on another node, and no later step stops the
    /// container of a task that has ended. So the restart policy must be left with nothing to start.
    pub(super) async fn reject(&mut self, task: &Task, message: &str, error: String) -> NextStep {
        if self.container.is_none()
            && let Some(container) = self.find_unsaved_container(task).await
        {
            // It has run here, and without managers nothing would take its place.
            if !self.worker.inner.withdrawals.has_session() {
                return self.retry_later(message, error);
            }
            self.container = Some(container);
        }

        if let Some(container) = &self.container
            && let Err(error) = self.machine().stop(&container.id, task).await
        {
            return self.retry_later("cannot be stopped", error);
        }

        self.blame_full_disk(task);
        self.fail(TaskState::Rejected, message, error);
        NextStep::Again
    }

    /// Returns the container that an earlier agent started before it had saved that, if it runs or is due to restart.
    async fn find_unsaved_container(&self, task: &Task) -> Option<TaskContainer> {
        let container = self.find_container(task).await?;
        let seen = self.machine().look(&container.id, &self.status).await?;

        let runs_for_task = seen.is_up && self.has_started(task, &seen);
        (runs_for_task || seen.status.is_restarting()).then_some(container)
    }

    pub(super) async fn shut_down(&mut self, task: &Task) -> NextStep {
        if self.shares_container_with_successor(task) {
            self.give_up_container();
            return NextStep::Again;
        }

        self.container = self.find_container(task).await;
        // If the container exited on its own while the node was away, report that result.
        if let Some(container) = self.container.as_ref().filter(|_| self.status.state == TaskState::Running)
            && let Some(ObservedContainer { status, .. }) = self.machine().look(&container.id, &self.status).await
            && status.state == TaskState::Complete
        {
            self.set(status);
            return NextStep::Again;
        }
        self.thaw_to_stop(task).await;
        self.drain(task).await;
        // The successor may have become known during that wait.
        if self.shares_container_with_successor(task) {
            self.give_up_container();
            return NextStep::Again;
        }

        self.save_checkpoint(task).await;
        // Without a cause, the task was taken from its node, and its job waits again.
        self.announce_stop(task, task.job_orders.stop_cause.or(Some(StopCause::Requeue))).await;
        if let Some(container) = &self.container
            && let Err(error) = self.machine().stop(&container.id, task).await
        {
            return self.retry_later("cannot be stopped", error);
        }
        if let Some(container) = &self.container
            && let Some(seen) = self.machine().look(&container.id, &self.status).await
        {
            self.status.exit_code = seen.exit_code.or(self.status.exit_code);
        }
        self.status.pid = None;
        self.status.error = None;
        self.report(TaskState::Shutdown, "stopped");
        NextStep::Again
    }

    pub(super) async fn remove(&mut self, task: &Task) -> NextStep {
        if self.status.state == TaskState::Remove {
            return NextStep::Wait;
        }
        // The slot's earlier tasks have had the same container, and must leave the last one time for its requests.
        if self.status.state.is_final() && self.is_namesake_stopping(task) {
            return NextStep::Pause(PREDECESSOR_POLL_INTERVAL);
        }

        self.container = self.find_container(task).await;
        self.thaw_to_stop(task).await;
        self.announce_stop(task, task.job_orders.stop_cause).await;
        self.drain(task).await;
        if let Some(container) = &self.container {
            if let Err(error) = self.machine().stop(&container.id, task).await {
                return self.retry_later("cannot be stopped", error);
            }
            if !self.status.state.is_final() {
                self.status.pid = None;
                self.report(TaskState::Shutdown, "stopped");
            }
            if let Some(container) = &self.container
                && let Err(error) = self.machine().remove(&container.id, task).await
            {
                return self.retry_later("cannot be removed", error);
            }
        }
        self.container = None;
        self.status.container_id = None;
        self.status.error = None;
        self.report(TaskState::Remove, "removed");
        NextStep::Again
    }

    /// Waits until all nodes have stopped sending new connections to the task; existing connections may finish
    /// meanwhile.
    async fn drain(&self, task: &Task) {
        let requests = task.spec.request_drain_timeout();
        if self.status.state == TaskState::Running
            && let Some(container) = &self.container
            && (requests.is_some() || self.worker.inner.records.is_service_backend(task))
        {
            // Between two runs it has no connections, and its restart policy could start it during the wait.
            let seen = self.machine().look(&container.id, &self.status).await;
            if seen.is_some_and(|seen| seen.status.interrupted || seen.status.is_restarting()) {
                return;
            }

            // Only a stop that the manager ordered is already propagating to the other nodes.
            if task.desired > TaskState::Running {
                self.worker.inner.withdrawals.wait(&task.id, requests.unwrap_or_default()).await;
            }
            tokio::time::sleep(CONNECTION_DRAIN_PERIOD).await;
        }
    }

    pub(super) async fn stop_and_remove(&mut self, task: &Task) {
        self.drain(task).await;
        let Some(container) = self.container.take() else { return };
        let ended = match self.machine().stop(&container.id, task).await {
            Ok(()) => self.machine().remove(&container.id, task).await,
            Err(error) => Err(error),
        };
        if let Err(error) = ended {
            tracing::warn!(task = %task.id, %error, "cannot remove an unhealthy container");
        }
    }
}
