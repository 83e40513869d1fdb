//! Checkpoints a task's processes when it stops, and restores them in another task.

use hoist_proto::spec::{CheckpointOutcome, Task, TaskState};

use super::TaskDriver;

impl TaskDriver {
    /// Checkpoints a task that is about to stop, if the manager requests it. This terminates its processes.
    pub(super) async fn save_checkpoint(&mut self, task: &Task) {
        let Some(wish) = task.spec.checkpoint.as_ref().filter(|_| task.checkpoint_on_stop) else { return };
        let Some(container) = self.container.as_ref().filter(|_| self.status.state == TaskState::Running) else {
            return;
        };
        if matches!(self.status.checkpoint, Some(CheckpointOutcome::Made | CheckpointOutcome::NotMade(_))) {
            return;
        }
        let outcome = match self.machine().checkpoint(&container.id, wish).await {
            Ok(()) => CheckpointOutcome::Made,
            Err(error) => CheckpointOutcome::NotMade(error),
        };
        let mut status = self.status.clone();
        status.checkpoint = Some(outcome);
        self.set(status);
    }

    /// Restores a prepared container from a checkpoint; returns `false` if it must start from the beginning.
    pub(super) async fn restore_checkpoint(&mut self, task: &Task) -> bool {
        let Some((wish, name)) = task.spec.checkpoint.as_ref().and_then(|wish| Some((wish, wish.restore.as_ref()?)))
        else {
            return false;
        };
        if self.status.checkpoint.is_some() {
            return false;
        }
        let Some(container) = &self.container else { return false };
        let outcome = match self.machine().restore(&container.id, wish, name).await {
            Ok(()) => CheckpointOutcome::Restored,
            Err(error) => {
                // The container may already contain files of the checkpoint.
                self.renew(task).await;
                CheckpointOutcome::NotRestored(error)
            }
        };
        let mut status = self.status.clone();
        status.checkpoint = Some(outcome);
        self.set(status);
        matches!(self.status.checkpoint, Some(CheckpointOutcome::Restored))
    }

    /// Replaces the container by a new one in its original state.
    async fn renew(&mut self, task: &Task) {
        let Some(container) = self.container.take() else { return };
        if let Err(error) = self.machine().remove(&container.id, task).await {
            tracing::warn!(task = %task.id, error, "cannot remove a container that could not be restored");
        }
        drop(container);
        // A failure is reported later, because the container is missing.
        if let Err(error) = self.prepare(task).await {
            tracing::warn!(task = %task.id, ?error, "cannot recreate the container");
        }
    }
}
