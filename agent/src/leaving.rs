//! Tasks that were taken from the node while they ran. No manager knows them, so the node alone has to see to their end,
//! also across a restart of its agent.

use std::sync::Arc;

use hoist_proto::{id::TaskId, spec::Task};

use crate::{held_names::HeldNames, records::SavedAssignments, worker::Worker};

impl Worker {
    pub(crate) fn note_leaving(&self, assigned: &mut SavedAssignments, mut task: Task) {
        task.status = self.reports().get(&task.id).unwrap_or(task.status);
        if task.status.state.is_final() || task.status.container_id.is_none() {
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
        leaving.retain(|_, task| tasks.values().all(|other| other.status.container_id != task.status.container_id));

        for task in leaving.values().cloned() {
            let Some(container) = task.status.container_id.clone() else { continue };
            let worker = self.clone();
            let name = task.name.clone();

            let stopping = self.inner.loops.spawn(async move {
                let stopped = worker.inner.machine.stop(&container, &task).await;
                tracing::info!(container = task.name, ?stopped, "stopping a container whose task no longer exists");

                if stopped.is_ok() {
                    // A failure is logged; no manager knows the task to which it could be reported.
                    let _ = crate::task::run_epilog(&*worker.inner.machine, &task, None).await;
                    worker.note_left(&task.id);
                }
            });
            self.hold_name(names, name, stopping);
        }
    }
}
