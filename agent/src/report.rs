//! Reports the statuses of tasks to the dispatcher. While one batch is sent, the next one is collected; only the newest
//! status of each task is kept.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use hoist_proto::{
    id::TaskId,
    spec::{TaskState, TaskStatus},
    wire::{TaskStatusUpdate, UpdateTaskStatusRequest, dispatcher_client::DispatcherClient},
};
use tokio::sync::Notify;
use tonic::Status;

use crate::ManagerConnection;

/// How long to wait for a further change of a task that is still starting. A quick start passes through five states
/// within milliseconds, and each report costs the managers a write to their log.
const STARTUP_COALESCE_DELAY: Duration = Duration::from_millis(50);

/// Returns whether the status is transient, that is, normally followed soon by another one.
fn is_on_its_way(status: &TaskStatus) -> bool {
    status.state < TaskState::Running && status.error.is_none()
}

/// The known statuses, and those that were not reported yet. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct StatusReporter {
    inner: Arc<StatusReporterInner>,
}

#[derive(Debug, Default)]
struct StatusReporterInner {
    state: Mutex<StatusReporterState>,
    news: Notify,
}

#[derive(Debug, Default)]
struct StatusReporterState {
    known: BTreeMap<TaskId, TaskStatus>,
    untold: BTreeMap<TaskId, TaskStatus>,
}

impl StatusReporter {
    fn state(&self) -> std::sync::MutexGuard<'_, StatusReporterState> {
        self.inner.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores a task's status and reports it as soon as possible.
    pub(crate) fn set(&self, task: &TaskId, status: TaskStatus) {
        let mut state = self.state();
        state.known.insert(task.clone(), status.clone());
        state.untold.insert(task.clone(), status);
        drop(state);
        self.inner.news.notify_one();
    }

    pub(crate) fn forget(&self, task: &TaskId) {
        let mut state = self.state();
        state.known.remove(task);
        state.untold.remove(task);
    }

    pub(crate) fn get(&self, task: &TaskId) -> Option<TaskStatus> {
        self.state().known.get(task).cloned()
    }

    /// Waits for statuses to report, and takes them.
    async fn next(&self) -> BTreeMap<TaskId, TaskStatus> {
        while self.state().untold.is_empty() {
            self.inner.news.notified().await;
        }
        let telling = async {
            while self.state().untold.values().all(is_on_its_way) {
                self.inner.news.notified().await;
            }
        };
        // If a start takes longer, for example because an image is pulled, its current status is reported.
        let _ = tokio::time::timeout(STARTUP_COALESCE_DELAY, telling).await;
        std::mem::take(&mut self.state().untold)
    }

    /// Sends batches until one fails. A new session starts with all statuses.
    pub(crate) async fn send(&self, mut client: DispatcherClient<ManagerConnection>, session: &str) -> Status {
        {
            let mut state = self.state();
            state.untold = state.known.clone();
        }
        loop {
            let batch = self.next().await;
            let updates = batch
                .iter()
                .map(|(task, status)| TaskStatusUpdate {
                    task_id: task.to_string(),
                    status: serde_json::to_vec(status).expect("serializing a status to JSON cannot fail"),
                })
                .collect();
            let request = UpdateTaskStatusRequest { session_id: session.to_owned(), updates };
            if let Err(error) = client.update_task_status(request).await {
                let mut state = self.state();
                for (task, status) in batch {
                    // A status that was set in the meantime is newer.
                    state.untold.entry(task).or_insert(status);
                }
                return error;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_quick_start_is_one_report() {
        let (reports, task) = (StatusReporter::default(), TaskId::random());
        let status = |state| TaskStatus { state, ..TaskStatus::default() };
        let told = tokio::spawn({
            let reports = reports.clone();
            async move { [reports.next().await, reports.next().await] }
        });
        for state in [TaskState::Accepted, TaskState::Preparing, TaskState::Starting, TaskState::Running] {
            reports.set(&task, status(state));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        // No other state follows soon, so this one is reported as well.
        reports.set(&task, status(TaskState::Preparing));
        let told = told.await.unwrap().map(|batch| batch[&task].state);
        assert_eq!(told, [TaskState::Running, TaskState::Preparing]);
    }
}
