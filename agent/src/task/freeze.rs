//! Freezes the containers of suspended jobs, and thaws them.

use hoist_proto::spec::{Task, TaskFreeze, TaskState, TaskStatus};

use super::driver::{NextStep, TaskDriver};

impl TaskDriver {
    /// Brings a container whose status is `seen` into the state that the managers want; `None` if it is in that state.
    pub(super) async fn follow_freeze(&mut self, task: &Task, seen: &TaskStatus) -> Option<NextStep> {
        let frozen = task.freeze? == TaskFreeze::Frozen;
        if seen.state != TaskState::Running || seen.is_paused() == frozen {
            return None;
        }

        let id = &self.container.as_ref()?.id;
        let Err(error) = self.machine().set_frozen(id, frozen).await else { return Some(NextStep::Again) };
        tracing::warn!(task = %task.id, frozen, error, "cannot freeze or thaw the container of a job");

        // The message stays, as it tells the managers whether the container is frozen.
        self.set(TaskStatus { error: Some(error.clone()), ..seen.clone() });
        Some(self.retry_later(&seen.message, error))
    }

    /// Thaws a container that is about to stop, so that it can handle its signals and be checkpointed.
    pub(super) async fn thaw_to_stop(&self, task: &Task) {
        if let Some(container) = self.container.as_ref().filter(|_| task.freeze.is_some()) {
            // It may not be frozen any longer. If it stays frozen, the stop tries again and reports the error.
            let _ = self.machine().set_frozen(&container.id, false).await;
        }
    }
}
