//! Tasks that were taken from the node while they ran. No manager knows them, so the node alone has to see to their end,
//! also across a restart of its agent.

use std::sync::Arc;

use hoist_proto::{id::TaskId, spec::Task};

use crate::{held_names::HeldNames, records::SavedAssignments, worker::Worker};

impl Worker {
    /// The saved status lags behind, so after a power cut even a task that names no container may have started one.
    pub(crate) fn note_leaving(&self, assigned: &mut SavedAssignments, mut task: Task) {
        task.status = self.reports().get(&task.id).unwrap_or(task.status);
        if task.status.state.is_final() {
            return;
        }

        // Credentials never reach the disk.
        Arc::make_mut(&mut task.spec).registry_auth = None;
        assigned.leaving.insert(task.id.clone(), task);
    }

    pub(crate) fn note_left(&self, task: &TaskId) {
        if self.inner.records.lock_state().assigned.leaving.remove(task).is_some() {
            self.note_change();
        }
    }

    pub(crate) fn has_leaving_tasks(&self) -> bool {
        !self.inner.records.lock_state().assigned.leaving.is_empty()
    }

    /// Stops the containers that the last agent has not got rid of. One that fails is left to the next agent.
    pub(crate) fn stop_leaving(&self, assigned: &mut SavedAssignments, names: &mut HeldNames) {
        let SavedAssignments { leaving, tasks, .. } = assigned;
        leaving.retain(|_, task| !tasks.values().any(|other| looks_after_container_of(other, task)));

        for task in leaving.values().cloned() {
            let worker = self.clone();
            let name = task.name.clone();

            let stopping = self.inner.loops.spawn(async move { worker.stop_leaving_task(&task).await });
            self.hold_name(names, name, stopping);
        }
    }

    async fn stop_leaving_task(&self, task: &Task) {
        let machine = &*self.inner.machine;
        let container = match &task.status.container_id {
            Some(id) => Some(id.clone()),
            None => machine.find(task, None).await.map(|found| found.id),
        };

        if let Some(container) = container {
            let stopped = machine.stop(&container, task).await;
            tracing::info!(container = task.name, ?stopped, "stopping a container whose task no longer exists");
            if stopped.is_err() {
                return;
            }
        }

        // A failure is logged; no manager knows the task to which it could be reported.
        let _ = crate::task::run_epilog(machine, task, None).await;
        self.note_left(&task.id);
    }
}

/// Returns whether an assigned task has the container that a leaving one would stop. One that has ended still names its
/// container, but does nothing about it.
fn looks_after_container_of(assigned: &Task, leaving: &Task) -> bool {
    let Some(own) = assigned.status.container_id.as_ref().filter(|_| !assigned.status.state.is_final()) else {
        return false;
    };

    match &leaving.status.container_id {
        Some(container) => container == own,
        None => leaving.name == assigned.name || leaving.adopted.as_ref() == Some(own),
    }
}
