//! Checks whether containers stay up; a crash-looping container also appears as running between crashes.

use std::time::Duration;

use hoist_proto::{
    clock::Timestamp,
    id::{ServiceId, TaskId},
    spec::{HealthState, Task, TaskState, TaskStatus},
};
use hoist_store::Tables;

use super::{OperationFailure, OperationProgress, ProgressWatcher, all_up};
use crate::tasks::MAX_STARTUP_EXITS;
use crate::tasks::short_name;

/// How long a container without a healthcheck runs before it counts as up.
const MIN_UPTIME: Duration = Duration::from_secs(1);
/// The minimum uptime of a container that has exited before.
const MIN_UPTIME_AFTER_EXIT: Duration = Duration::from_secs(3);
/// How long after its start a restarted container still counts as unsteady.
const RECENT_RESTART_WINDOW: Duration = Duration::from_secs(10);

/// Returns the running containers that have no healthcheck and may still exit at any moment, each with its number of
/// restarts.
fn unsteady(tables: &Tables, services: &[ServiceId], now: Timestamp) -> Vec<(TaskId, u32)> {
    let is_unsteady = |status: &TaskStatus| {
        let limit = if status.restart_count > 0 { RECENT_RESTART_WINDOW } else { MIN_UPTIME };
        let age = status.running_since.and_then(|since| Duration::try_from(now.duration_since(since)).ok());
        status.exit_code.is_some() || age.is_none_or(|age| age < limit)
    };
    let tasks = services.iter().flat_map(|service| tables.tasks_of(service));
    tasks
        .filter(|task| task.desired == TaskState::Running && task.status.state == TaskState::Running)
        .filter(|task| task.status.health == HealthState::None && is_unsteady(&task.status))
        .map(|task| (task.id.clone(), task.status.restart_count))
        .collect()
}

fn has_ended(tables: &Tables, task: &TaskId, restarts: u32) -> bool {
    let status = tables.get::<Task>(task).map(|task| &task.status);
    status.is_none_or(|status| status.state != TaskState::Running || status.restart_count != restarts)
}

/// Returns why one of the services will not come up, if its container has exited too often.
fn crashing(tables: &Tables, services: &[ServiceId]) -> Option<String> {
    services.iter().filter_map(|id| tables.services().get(id)).find_map(|service| {
        tables.tasks_of(&service.id).find_map(|task| {
            let (status, name) = (&task.status, short_name(service));
            let code = status.exit_code.filter(|_| status.state == TaskState::Running)?;
            let ends = status.restart_count;
            (ends >= MAX_STARTUP_EXITS)
                .then(|| format!("{name} has exited {ends} times, most recently with code {code}"))
        })
    })
}

impl ProgressWatcher {
    /// Waits until all services are healthy or, without a healthcheck, have been running briefly. `missing` is called
    /// with the reason for waiting.
    pub(crate) async fn until_steady(
        &mut self,
        services: &[ServiceId],
        mut missing: impl FnMut(&str),
    ) -> Result<(), OperationFailure> {
        let began = self.began;
        loop {
            self.watch_until(|tables, _| {
                let outcome = all_up(tables, services, true, began);
                if let OperationProgress::Pending(what) = &outcome {
                    missing(what);
                }
                outcome
            })
            .await?;
            let now = self.store.clock().now();
            let unsteady = self.store.view(|tables| unsteady(tables, services, now));
            if unsteady.is_empty() {
                return Ok(());
            }
            missing("containers have only just started");
            let pause =
                if unsteady.iter().any(|(_, restarts)| *restarts > 0) { MIN_UPTIME_AFTER_EXIT } else { MIN_UPTIME };
            let change = self.watch_until(|tables, _| match crashing(tables, services) {
                Some(why) => OperationProgress::Failed(why),
                None if unsteady.iter().any(|(task, restarts)| has_ended(tables, task, *restarts)) => {
                    OperationProgress::Done
                }
                None => OperationProgress::Pending(String::new()),
            });
            match tokio::time::timeout(pause, change).await {
                Ok(changed) => changed?,
                Err(_) => return Ok(()),
            }
        }
    }
}
