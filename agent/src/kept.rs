//! The containers of finished jobs. The managers archive their tasks, and send those again to have them removed.

use std::{collections::HashSet, sync::atomic::Ordering};

use hoist_proto::{id::TaskId, spec::KeptContainer};

use crate::{
    records::SavedAssignments,
    worker::{TaskLoops, Worker},
};

impl Worker {
    /// Ends a task's loop, and leaves its container as it is.
    pub(crate) fn keep(&self, tasks: &mut TaskLoops, assigned: &mut SavedAssignments, kept: KeptContainer) {
        if let Some(task) = assigned.tasks.remove(&kept.task) {
            tasks.forget_name(&task);
        }
        if let Some(running) = tasks.running.remove(&kept.task) {
            running.left_alone.store(true, Ordering::SeqCst);
            running.forget.cancel();
            self.inner.machine.release(&kept.container_id);
        }

        self.reports().forget(&kept.task);
        assigned.kept.insert(kept.task, kept.container_id);
    }

    /// Removes the containers that a complete set of assignments lacks: their jobs were removed while the node was away.
    /// One that cannot be removed stays on record for the next set.
    pub(crate) fn remove_unseen_containers(&self, assigned: &SavedAssignments, seen: &HashSet<TaskId>) {
        let unseen = assigned.kept.iter().filter(|(task, _)| !seen.contains(*task));
        let unseen: Vec<_> = unseen.map(|(task, container)| (task.clone(), container.clone())).collect();
        if unseen.is_empty() {
            return;
        }

        let worker = self.clone();
        self.inner.loops.spawn(async move {
            for (task, container) in unseen.iter().take_while(|_| !worker.inner.cancel.is_cancelled()) {
                worker.remove_kept(task, container).await;
            }
        });
    }

    async fn remove_kept(&self, task: &TaskId, container: &str) {
        if let Err(error) = self.inner.machine.remove_kept(container).await {
            tracing::warn!(container, error, "cannot remove the container of a job that no longer exists");
            return;
        }

        tracing::info!(container, "removed the container of a job that no longer exists");
        self.inner.records.lock_state().assigned.kept.remove(task);
        self.note_change();
    }
}
