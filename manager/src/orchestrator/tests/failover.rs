//! A slot has one wanted task on a node after every commit, however its nodes come and go.

use hoist_proto::{
    id::NodeId,
    spec::{Node, NodeState, TaskState},
};

use crate::{allocator, orchestrator, scheduler, testing::TestControlPlane};

/// Returns the node of the only task that may start.
#[track_caller]
fn wanted_on(world: &TestControlPlane) -> NodeId {
    let mut nodes: Vec<NodeId> = world.store.view(|tables| {
        let wanted = tables.tasks().iter().filter(|task| task.desired <= TaskState::Running);
        wanted.filter_map(|task| task.node.clone()).collect()
    });
    assert_eq!(nodes.len(), 1, "{}", world.describe());
    nodes.remove(0)
}

#[tokio::test]
async fn a_lost_task_is_stopped_by_the_commit_that_places_its_successor() {
    let world = TestControlPlane::new(12).await;
    world.up("services: {db: {image: db}}").await;
    world.settle().await;

    // The clock stands still, so it does not tell which task is the latest.
    for _ in 0..11 {
        let lost = wanted_on(&world);
        world.store.update(|tx| tx.modify::<Node>(&lost, |node| node.status.state = NodeState::Down)).await.unwrap();

        orchestrator::pass_over_all(&world.store).await.unwrap();
        allocator::pass(&world.store).await.unwrap();
        assert_eq!(wanted_on(&world), lost);

        scheduler::pass(&world.store).await.unwrap();
        assert_ne!(wanted_on(&world), lost);
    }
}
