//! Records the statuses of tasks that agents report: one transaction for each batch.

use hoist_proto::{
    clock::Timestamp,
    id::{NodeId, TaskId},
    spec::{Node, Task, TaskState, TaskStatus},
    wire::TaskStatusUpdate,
};
use hoist_store::{Store, StoreError};
use hoist_toolbox::json;
use tonic::Status;

use crate::placement::{checkpoints, generations};

pub(crate) fn decode(updates: Vec<TaskStatusUpdate>) -> Result<Vec<(TaskId, TaskStatus)>, Status> {
    updates
        .into_iter()
        .map(|update| {
            let id = update.task_id.parse().map_err(|err| Status::invalid_argument(format!("{err}")))?;
            let status = json::from_slice(&update.status)
                .map_err(|err| Status::invalid_argument(format!("malformed status of task {id}: {err}")))?;
            Ok((id, status))
        })
        .collect()
}

/// Writes statuses of the node's own tasks.
///
/// A task's state never goes back, with one exception: a container that ended and was started again by hand, while the
/// task is still wanted, is running again.
pub(crate) async fn write(store: &Store, node: &NodeId, updates: Vec<(TaskId, TaskStatus)>) -> Result<(), StoreError> {
    store
        .update(|tx| {
            let now = tx.now();
            for (id, mut status) in updates {
                let is_recovered = |task: &Task| task.is_recovered && task.node.as_ref() == Some(node);
                if status.state == TaskState::Running && tx.get::<Task>(&id).is_some_and(|task| is_recovered(task)) {
                    tx.modify::<Task>(&id, |task| task.is_recovered = false)?;
                }

                let Some(task) = tx.get::<Task>(&id) else { continue };
                if !of_the_past(&mut status, now) && says_the_same(&status, &task.status) {
                    continue;
                }
                let again = status.state == TaskState::Running && task.desired == TaskState::Running;
                let back = status.state < task.status.state && !again;
                if task.node.as_ref() != Some(node) || back || status == task.status {
                    continue;
                }

                // In the same write, so that no other job gets the resources that the task gives back.
                if let Some(fault) = status.node_fault().filter(|_| task.status.node_fault().is_none()) {
                    crate::jobs::health::set_aside(tx, node, fault)?;
                }
                tx.modify::<Task>(&id, |task| task.status = status)?;
            }
            checkpoints::note_readiness(tx)
        })
        .await
}

/// Records that a node runs nothing that a recovery has lost sight of. If that fails, its next heartbeat tries again.
pub(super) async fn note_only_known_tasks(store: &Store, node: &NodeId) {
    if store.view(|tables| tables.nodes().get(node).is_some_and(|node| node.status.may_run_unknown_tasks)) {
        let write = store.update(|tx| {
            tx.modify::<Node>(node, |node| node.status.may_run_unknown_tasks = false)?;
            generations::replace_outdated(tx)
        });
        let written = write.await;
        tracing::info!(%node, ?written, "a node has stopped the tasks that the recovered state does not have");
    }
}

/// Clamps future timestamps to the current time: delays are counted from them, and a node's clock may be hours ahead.
/// Returns true if nothing had to be changed.
fn of_the_past(status: &mut TaskStatus, now: Timestamp) -> bool {
    let was = status.at <= now && status.running_since.is_none_or(|since| since <= now);
    status.at = status.at.min(now);
    status.running_since = status.running_since.map(|since| since.min(now));
    was
}

/// Whether the report equals the known status, apart from the timestamps.
fn says_the_same(status: &TaskStatus, known: &TaskStatus) -> bool {
    TaskStatus { at: known.at, running_since: known.running_since, ..status.clone() } == *known
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hoist_proto::clock::Clock;

    use super::*;
    use crate::testing::TestControlPlane;

    #[tokio::test]
    async fn future_timestamps_in_task_status_are_clamped() {
        let world = TestControlPlane::new(1).await;
        world.up("services: {web: {image: web}}").await;
        world.settle().await;
        let task = || world.store.view(|tables| (**tables.tasks().iter().next().unwrap()).clone());
        let (before, now) = (task(), world.clock.now());
        let ahead = now + Duration::from_mins(10);
        let told =
            TaskStatus { state: TaskState::Running, at: ahead, running_since: Some(ahead), ..before.status.clone() };
        let node = before.node.clone().unwrap();
        let tell = |status: &TaskStatus| write(&world.store, &node, vec![(before.id.clone(), status.clone())]);
        tell(&told).await.unwrap();
        let known = task().status;
        assert_eq!((known.state, known.at, known.running_since), (TaskState::Running, now, Some(now)));
        // A repeated report changes nothing.
        world.clock.advance(Duration::from_secs(5));
        tell(&told).await.unwrap();
        assert_eq!(task().status, known);
        tell(&TaskStatus { state: TaskState::Failed, exit_code: Some(1), ..told }).await.unwrap();
        assert_eq!((task().status.state, task().status.at), (TaskState::Failed, now + Duration::from_secs(5)));
    }
}
