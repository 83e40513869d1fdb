//! After `rm -f`, the records say that the container's task runs until the agent has corrected them. A prune or a
//! `volume rm` can be quicker, and would keep what only that task has used.

use std::{collections::BTreeSet, time::Duration};

use hoist_proto::spec::{Task, TaskState};
use hoist_store::Store;

use crate::{control::ControlApi, networks::is_cluster};

const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

impl ControlApi {
    /// On one machine, waits until no task counts as running whose container is gone. `exists` is asked with its id.
    pub async fn await_reports_of_removed(&self, exists: impl Fn(&str) -> bool) {
        wait_for_reports(&self.inner.store, exists).await;
    }

    /// On one machine, waits until the records know that a reboot has stopped these containers. Once they are pruned, the
    /// agent could no longer tell that, and a service that can sleep would not go to sleep.
    pub async fn await_reports_of_interrupted(&self, containers: &BTreeSet<String>) {
        wait_for_reports(&self.inner.store, |id| !containers.contains(id)).await;
    }
}

async fn wait_for_reports(store: &Store, exists: impl Fn(&str) -> bool) {
    if store.view(is_cluster) {
        return;
    }

    let is_outdated = |task: &Task| {
        task.status.state == TaskState::Running && task.status.container_id.as_deref().is_some_and(|id| !exists(id))
    };
    let reports = store.wait_for(|tables| tables.tasks().iter().all(|task| !is_outdated(task)).then_some(()));
    if tokio::time::timeout(REPORT_TIMEOUT, reports).await.is_err() {
        tracing::warn!("the agent has not reported the end of a container, so its task still counts as running");
    }
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::TaskStatus;
    use tokio::time::timeout;

    use super::*;
    use crate::testing::TestControlPlane;

    const MOMENT: Duration = Duration::from_secs(1);

    async fn with_running_task() -> TestControlPlane {
        let world = TestControlPlane::new(1).await;
        world.up("services: {web: {image: web}}").await;
        world.run().await;
        world.agent(|task| Some(TaskStatus { container_id: Some("c1".into()), ..task.status.clone() })).await;
        world
    }

    #[tokio::test(start_paused = true)]
    async fn a_prune_waits_for_the_report_of_a_removed_container() {
        let world = with_running_task().await;
        let mut waiting = Box::pin(wait_for_reports(&world.store, |_| false));
        assert!(timeout(MOMENT, &mut waiting).await.is_err());

        world.agent(|task| Some(TaskStatus { state: TaskState::Failed, ..task.status.clone() })).await;
        assert!(timeout(MOMENT, waiting).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_prune_waits_for_no_other_container_not_for_ever_and_not_in_a_cluster() {
        let world = with_running_task().await;
        assert!(timeout(MOMENT, wait_for_reports(&world.store, |_| true)).await.is_ok());
        assert!(timeout(REPORT_TIMEOUT + MOMENT, wait_for_reports(&world.store, |_| false)).await.is_ok());

        world.become_swarm().await;
        assert!(timeout(MOMENT, wait_for_reports(&world.store, |_| false)).await.is_ok());
    }
}
