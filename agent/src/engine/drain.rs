//! Lets a task with a route finish its requests when its container is stopped or restarted without the managers.
//!
//! Meanwhile the task reports that it is not ready, which takes it out of the table of every proxy.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_proto::{
    id::TaskId,
    spec::{Task, TaskState},
    wire::WaitForWithdrawalRequest,
};

use super::EngineMachine;

/// How long the managers and the proxies may take, beyond the time for requests.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The containers of tasks with routes, by id.
#[derive(Default)]
pub(super) struct RoutedContainers(Mutex<HashMap<String, RoutedContainer>>);

struct RoutedContainer {
    task: TaskId,
    /// The number of stops and restarts that are under way.
    withdrawals: usize,
}

impl RoutedContainers {
    fn by_id(&self) -> MutexGuard<'_, HashMap<String, RoutedContainer>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn assign(&self, id: &str, task: &Task) {
        if task.spec.route_port.is_some() && task.desired <= TaskState::Running {
            self.by_id().insert(id.to_owned(), RoutedContainer { task: task.id.clone(), withdrawals: 0 });
        }
    }

    pub(super) fn forget(&self, id: &str) {
        self.by_id().remove(id);
    }

    pub(super) fn is_withdrawn(&self, id: &str) -> bool {
        self.by_id().get(id).is_some_and(|container| container.withdrawals > 0)
    }
}

/// Keeps requests away from a container until it is dropped.
pub(super) struct Withdrawal {
    machine: EngineMachine,
    container_id: String,
}

impl Drop for Withdrawal {
    fn drop(&mut self) {
        if let Some(container) = self.machine.inner.routed.by_id().get_mut(&self.container_id) {
            container.withdrawals = container.withdrawals.saturating_sub(1);
        }
        self.machine.wake(&self.container_id, false);
    }
}

impl EngineMachine {
    /// Returns `None` at once if no proxy sends requests to the container, or no manager could tell them to stop.
    pub(super) async fn withdraw(&self, id: &str, timeout: Option<Duration>) -> Option<Withdrawal> {
        let task = self.inner.routed.by_id().get(id)?.task.clone();
        let own_timeout = self.drain_timeout_if_wanted(&task)?;
        let timeout = Some(timeout.unwrap_or(own_timeout)).filter(|timeout| !timeout.is_zero())?;
        let (mut client, session_id) = self.inner.attachments.session().ok()?;

        self.inner.routed.by_id().get_mut(id)?.withdrawals += 1;
        let withdrawal = Withdrawal { machine: self.clone(), container_id: id.to_owned() };
        self.wake(id, false);

        let drained = client.wait_for_withdrawal(WaitForWithdrawalRequest { session_id, task_id: task.to_string() });
        if !matches!(tokio::time::timeout(timeout.saturating_add(WITHDRAWAL_TIMEOUT), drained).await, Ok(Ok(_))) {
            tracing::info!(%task, "stopping the container although it may still have requests");
        }
        Some(withdrawal)
    }

    /// A task that the managers stop has been drained by its own loop.
    fn drain_timeout_if_wanted(&self, task: &TaskId) -> Option<Duration> {
        let known = self.inner.records.lock_state();
        known.assigned.tasks.get(task).filter(|task| task.desired == TaskState::Running)?.spec.request_drain_timeout()
    }
}
