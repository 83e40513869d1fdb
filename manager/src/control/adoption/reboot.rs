//! After a reboot, the records say that tasks run until the agent has corrected them. A command can be quicker, above all
//! one that has started the daemon.

use std::{collections::HashSet, sync::Arc, time::Duration};

use hoist_proto::spec::{Task, TaskState};
use hoist_store::{RecordIndex, Store, Tables};

use crate::control::FoundContainer;

const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn running_tasks(tables: &Tables, project: &str) -> Vec<Arc<Task>> {
    let tasks = tables.tasks().by(RecordIndex::Project, project);
    tasks.filter(|task| task.status.state == TaskState::Running && !task.status.is_restarting()).cloned().collect()
}

/// Waits for news of each task whose container a reboot has interrupted. `running` must be older than `found`, or the news
/// may be in it already.
pub(super) async fn wait_for_reports(store: &Store, running: Vec<Arc<Task>>, found: &[FoundContainer]) {
    let interrupted: HashSet<&String> =
        found.iter().filter(|container| container.status.interrupted).map(|container| &container.id).collect();
    let is_outdated = |task: &Arc<Task>| task.status.container_id.as_ref().is_some_and(|id| interrupted.contains(id));
    let outdated: Vec<Arc<Task>> = running.into_iter().filter(is_outdated).collect();
    if outdated.is_empty() {
        return;
    }

    let reports = store.wait_for(|tables| {
        let has_news = |task: &Arc<Task>| tables.tasks().get(&task.id).is_none_or(|now| now.status != task.status);
        outdated.iter().all(has_news).then_some(())
    });
    if tokio::time::timeout(REPORT_TIMEOUT, reports).await.is_err() {
        tracing::warn!("the agent has not reported all tasks since the reboot, so a command goes on without that");
    }
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::{ContainerSpec, TaskStatus};
    use tokio::time::timeout;

    use super::*;
    use crate::testing::TestControlPlane;

    const MOMENT: Duration = Duration::from_secs(1);

    /// Returns a project with one running task, and its container.
    async fn project(interrupted: bool) -> (TestControlPlane, [FoundContainer; 1]) {
        let world = TestControlPlane::new(1).await;
        world.up("services: {web: {image: web}}").await;
        world.run().await;
        world.agent(|task| Some(TaskStatus { container_id: Some("c1".into()), ..task.status.clone() })).await;

        let status = TaskStatus { interrupted, ..TaskStatus::default() };
        (world, [FoundContainer { id: "c1".into(), name: "demo-web-1".into(), spec: ContainerSpec::default(), status }])
    }

    async fn wait(world: &TestControlPlane, found: &[FoundContainer]) {
        wait_for_reports(&world.store, world.store.view(|tables| running_tasks(tables, "demo")), found).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_waits_for_the_first_report_of_an_interrupted_container() {
        let (world, found) = project(true).await;
        let mut waiting = Box::pin(wait(&world, &found));
        assert!(timeout(MOMENT, &mut waiting).await.is_err());

        world.agent(|task| Some(TaskStatus { exit_code: Some(255), ..task.status.clone() })).await;
        assert!(timeout(MOMENT, waiting).await.is_ok());
        assert!(timeout(MOMENT, wait(&world, &found)).await.is_ok(), "it is known to be restarting");
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_waits_for_no_other_container_and_not_for_ever() {
        let (world, found) = project(false).await;
        assert!(timeout(MOMENT, wait(&world, &found)).await.is_ok());

        let (world, found) = project(true).await;
        assert!(timeout(REPORT_TIMEOUT + MOMENT, wait(&world, &found)).await.is_ok());
    }
}
