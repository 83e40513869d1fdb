//! Starts a task's container again after its machine went down, with or without managers.

use hoist_proto::spec::{RestartCondition, RestartPolicy, Task, TaskState, TaskStatus};

use super::ContainerStartError;
use super::driver::{NextStep, TaskDriver};

impl TaskDriver {
    /// Returns whether the task continues after a reboot.
    ///
    /// On a standalone machine this requires a restart policy, as in Docker. In a cluster, the task would have been
    /// replaced even without one. The queue decides about its jobs, which have the condition `none`.
    pub(super) fn survives_reboot(&self, task: &Task) -> bool {
        task.spec.container.restart != RestartPolicy::No
            || match &task.spec.restart {
                Some(policy) => policy.condition != RestartCondition::None,
                None => self.worker.inner.records.data_path().is_some(),
            }
    }

    /// Lets the restart policy go on with a crashed container, unless a manager reports in time that the task has moved.
    pub(super) async fn release_restart(&mut self) -> NextStep {
        self.worker.wait_until_confirmed().await;
        if self.desired.has_changed().unwrap_or(true) {
            return NextStep::Again;
        }

        self.is_restart_held = false;
        if let Some(container) = &self.container {
            self.machine().skip_restart_delay(&container.id);
        }
        NextStep::Again
    }

    /// Starts the interrupted container, unless a manager reports in time that the task has moved.
    pub(super) async fn resume(&mut self, task: &Task, exit_code: Option<i32>) -> NextStep {
        let message = "restarting after its machine went down".into();
        self.set(TaskStatus { exit_code, pid: None, message, ..self.status.clone() });
        if !self.worker.is_confirmed() {
            self.worker.wait_until_confirmed().await;
            return NextStep::Again;
        }

        let prepared = self.prepare(task).await;
        let _start = self.begin_start(task);
        // A successor may have started during the preparation.
        if self.desired.borrow().desired > TaskState::Running || self.desired.has_changed().is_err() {
            return NextStep::Again;
        }

        let error = match (prepared, &self.container) {
            (Err(Some(error)), _) => error,
            (Err(None), _) | (Ok(()), None) => return NextStep::Again,
            (Ok(()), Some(container)) => match self.machine().start(&container.id).await {
                Ok(()) => return NextStep::Again,
                Err(ContainerStartError::Hook(why)) => {
                    self.set(TaskStatus { hook_error: Some(why.into()), ..self.status.clone() });
                    return NextStep::Again;
                }
                Err(ContainerStartError::NotStarted { why, .. }) => why,
            },
        };
        if !self.worker.inner.withdrawals.has_session() {
            return self.retry_later("cannot be started", error);
        }
        self.reject(task, "cannot be started", error).await
    }
}
