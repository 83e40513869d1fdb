//! Marks tasks as orphaned when their node has been down for too long.

use std::{collections::BTreeMap, time::Duration};

use hoist_proto::{
    id::NodeId,
    spec::{Node, NodeState, Task, TaskState},
};
use hoist_store::{Store, StoreError, Tables};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::tasks::{is_exclusive, orphan_tasks};

/// How long a node may be gone before its addresses, ports and devices are given to others.
const ORPHAN_TIMEOUT: Duration = Duration::from_hours(24);
const ORPHAN_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Orphans the replaced tasks of nodes that have been down for a day during this manager's leadership; runs until
/// cancelled. It uses a monotonic clock, so changing the system time has no effect.
pub(crate) async fn run(store: Store, cancel: CancellationToken) -> Result<(), StoreError> {
    let mut down: BTreeMap<NodeId, Instant> = BTreeMap::new();
    loop {
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            () = sleep(ORPHAN_CHECK_INTERVAL) => {}
        }
        let now = Instant::now();
        let are_down = store.view(|tables| {
            let is_down = |node: &&std::sync::Arc<Node>| node.status.state == NodeState::Down;
            tables.nodes().iter().filter(is_down).map(|node| node.id.clone()).collect::<Vec<_>>()
        });
        down.retain(|id, _| are_down.contains(id));
        for id in are_down {
            down.entry(id).or_insert(now);
        }
        let for_good = |tables: &Tables| {
            let late = down.iter().filter(|(_, since)| now - **since >= ORPHAN_TIMEOUT).map(|(id, _)| id);
            late.filter(|id| tables.tasks_on(id).any(|task| is_dispensable(tables, task))).cloned().collect::<Vec<_>>()
        };
        if store.view(for_good).is_empty() {
            continue;
        }
        let outcome = store
            .update(|tx| {
                for node in for_good(tx) {
                    tracing::warn!(%node, "a node has been down for a day: marking its tasks as orphaned");
                    orphan_tasks(tx, &node, "its node has been gone for too long", is_dispensable)?;
                }
                Ok(())
            })
            .await;
        crate::retry::wait_for_log(outcome, "orphans' loop").await?;
    }
}

/// A task that is still wanted, or that others must wait for, stays until its node returns or is removed.
fn is_dispensable(tables: &Tables, task: &Task) -> bool {
    !task.status.state.is_final() && task.desired > TaskState::Running && !is_exclusive(tables, task)
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::TaskState;

    use super::*;
    use crate::testing::TestControlPlane;

    #[tokio::test(start_paused = true)]
    async fn tasks_are_orphaned_after_their_node_is_down_for_a_day() {
        let world = TestControlPlane::new(2).await;
        world.up("services: {web: {image: web, deploy: {replicas: 2}}}").await;
        world.run().await;
        let cancel = CancellationToken::new();
        let orphans = tokio::spawn(run(world.store.clone(), cancel.clone()));
        let gone = world.store.view(|tables| tables.tasks().iter().find_map(|task| task.node.clone())).unwrap();
        let state = |state| {
            world.store.update(move |tx| {
                let id = gone.clone();
                tx.modify::<Node>(&id, |node| node.status.state = state)
            })
        };
        state.clone()(NodeState::Down).await.map_err(|error: StoreError| error).unwrap();
        world.settle().await;
        let orphaned = || {
            world
                .store
                .view(|tables| tables.tasks().iter().filter(|task| task.status.state == TaskState::Orphaned).count())
        };
        sleep(Duration::from_hours(23)).await;
        assert_eq!(orphaned(), 0);
        // A jump of the clock orphans no task.
        world.clock.advance(Duration::from_hours(48));
        sleep(ORPHAN_CHECK_INTERVAL * 2).await;
        assert_eq!(orphaned(), 0);
        sleep(Duration::from_hours(2)).await;
        assert_eq!(orphaned(), 1);
        cancel.cancel();
        orphans.await.unwrap().unwrap();
    }
}
