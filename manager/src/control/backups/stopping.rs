//! Stops the services whose data a job copies or replaces. They start again when the job's phase no longer holds them.

use std::{collections::BTreeSet, time::Duration};

use hoist_proto::{
    id::{NodeId, TaskId},
    label,
    spec::{BackupJob, BackupPart, BackupPhase, BackupWork, ServiceLifecycle, ServiceMode, Task, TaskState},
};
use hoist_store::Tables;
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    destination::owner_tasks,
    runner::JobRun,
    session::{BackupNodes, JobError, is_ready},
};
use crate::{
    control::{ControlApi, ControlError},
    placement::moves,
    tasks,
};

/// How long a restore waits for its services, since scripts use them as soon as the command has returned.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the tasks that own a part, or mount its volume `source` on a node. Jobs would lose their work, so they go on.
pub(super) fn stoppable_users<'a>(
    tables: &'a Tables,
    part: &BackupPart,
    node: &'a NodeId,
    source: &'a String,
) -> Vec<&'a Task> {
    let mut users = owner_tasks(tables, part);
    users.extend(moves::tasks_with(tables, node, std::slice::from_ref(source)));

    let is_job = |task: &Task| task.spec.container.labels.contains_key(label::JOB);
    let is_reachable = |task: &Task| task.node.as_ref().is_some_and(|node| is_ready(tables, node));
    users.retain(|task| !is_job(task) && is_reachable(task));
    users
}

/// Returns whether a service should run, and has yet to start a container.
pub(super) fn is_about_to_start(tables: &Tables, name: &str) -> bool {
    let Some(service) = tables.services().named(name) else { return false };
    let has_replicas = matches!(service.spec.mode, ServiceMode::Replicated { replicas: 1.. } | ServiceMode::Global);
    if service.spec.lifecycle != ServiceLifecycle::Running || !has_replicas {
        return false;
    }

    let mut wanted = tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running).peekable();
    wanted.peek().is_none() || wanted.any(|task| task.status.state < TaskState::Running)
}

/// Returns the services that a restore with `--restart` has stopped, and that are not running and healthy yet.
fn restarting_services(tables: &Tables, job: &BackupJob) -> BTreeSet<String> {
    let BackupWork::Restore { parts, restarts_users: true, .. } = &job.work else { return BTreeSet::new() };

    let mut names = BTreeSet::new();
    for restored in parts {
        names.extend(restored.snapshot.note.part.services().map(str::to_owned));
        names.extend(moves::users(tables, &restored.destination.source).map(|service| service.spec.name.clone()));
    }

    let awaits_health = |name: &str| {
        let mut tasks = tables.services().named(name).into_iter().flat_map(|service| tables.tasks_of(&service.id));
        tasks.any(|task| task.desired == TaskState::Running && task.status.is_awaiting_healthcheck())
    };
    names.retain(|name| is_about_to_start(tables, name) || awaits_health(name));
    names
}

impl ControlApi {
    /// Waits for the services that a restore has stopped. Returns a warning for each that is not ready in time.
    pub(super) async fn await_restarted_services(&self, job: &BackupJob) -> Vec<String> {
        let store = &self.inner.store;
        let ready = store.wait_for(|tables| restarting_services(tables, job).is_empty().then_some(()));
        if timeout(READY_TIMEOUT, ready).await.is_ok() {
            return Vec::new();
        }

        let late = store.view(|tables| restarting_services(tables, job));
        late.iter().map(|name| format!("service {name} is not ready yet; see \"hoist service ps {name}\"")).collect()
    }
}

impl<N: BackupNodes> JobRun<'_, N> {
    /// Enters a phase, and stops tasks in the order of their dependencies until `remaining` returns none.
    pub(super) async fn stop_tasks(
        &self,
        phase: BackupPhase,
        deadline: Instant,
        remaining: impl Fn(&Tables) -> Vec<TaskId> + Sync,
    ) -> Result<(), JobError> {
        loop {
            let stopping = self.change(|tx, job| {
                job.phase = phase;
                let first = tasks::first_to_stop(tx, &remaining(tx));
                tasks::hold_back_dependents(tx, &first)?;
                Ok(tasks::interrupt(tx, &first)?)
            });
            stopping.await?;

            let running = self.control.inner.store.wait_for(|tables| {
                let running = remaining(tables);
                let is_untold =
                    |id: &TaskId| tables.tasks().get(id).is_some_and(|task| task.desired <= TaskState::Running);
                let has_news = running.is_empty() || tasks::first_to_stop(tables, &running).iter().any(is_untold);
                has_news.then_some(running)
            });
            let too_late = |_| ControlError::Precondition("its services have not stopped within stall_timeout".into());
            if timeout_at(deadline, running).await.map_err(too_late)?.is_empty() {
                return Ok(());
            }
        }
    }
}
