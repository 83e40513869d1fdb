//! A rollback whose tasks get no container.

use std::time::Duration;

use hoist_proto::{
    clock::Clock,
    spec::{Node, NodeState, Task, TaskState, TaskStatus, UpdateState},
};

use crate::testing::{TestControlPlane, exited, next_successful_status};

/// Three nodes, and a release that fails after it has replaced two of three replicas.
async fn bad_release(order: &str) -> TestControlPlane {
    let file = |image: &str| {
        let update = "update_config: {parallelism: 2, failure_action: rollback, monitor: 1s}";
        let rollback = format!("rollback_config: {{parallelism: 1, order: {order}}}");
        format!("services: {{web: {{image: {image}, deploy: {{replicas: 3, {update}, {rollback}}}}}}}")
    };
    let world = TestControlPlane::new(3).await;
    world.become_swarm().await;
    world.up(&file("good")).await;
    world.run().await;

    world.clock.advance(Duration::from_secs(60));
    world.up(&file("bad")).await;
    world
}

/// Why the tasks of the good release are rejected.
#[derive(Clone, Copy, PartialEq)]
enum Lack {
    Image,
    HostPath,
}

/// Lets half an hour pass, and returns the state of the update.
async fn run(world: &TestControlPlane, lack: Option<Lack>) -> UpdateState {
    for _ in 0..60 {
        world.clock.advance(Duration::from_secs(30));
        world.settle().await;

        let now = world.clock.now();
        let step = |task: &Task| match (task.spec.container.image.as_str(), task.status.state) {
            ("good", TaskState::Assigned) if lack.is_some() => {
                let lacks_image = lack == Some(Lack::Image);
                Some(TaskStatus { state: TaskState::Rejected, at: now, lacks_image, ..task.status.clone() })
            }
            ("bad", TaskState::Assigned) if task.slot == 1 => Some(exited(task, 1, now)),
            _ => next_successful_status(task, now),
        };
        world.agent(step).await;
    }
    world.store.view(|tables| tables.services().iter().next().unwrap().update.as_ref().unwrap().state)
}

async fn set_first_node(world: &TestControlPlane, state: NodeState) {
    let id = world.store.view(|tables| tables.nodes().iter().next().unwrap().id.clone());
    world.clock.advance(Duration::from_secs(1));

    let change = |node: &mut Node| {
        node.status.state = state;
        node.status.since = world.clock.now();
    };
    world.store.update(|tx| tx.modify::<Node>(&id, change)).await.unwrap();
}

fn serving(world: &TestControlPlane, image: &str) -> usize {
    let serves = |task: &Task| task.status.is_serving() && task.spec.container.image == image;
    world.store.view(|tables| tables.tasks().iter().filter(|task| serves(task)).count())
}

#[tokio::test]
async fn it_waits_for_a_node_that_is_away_and_stops_nothing_more() {
    for order in ["stop-first", "start-first"] {
        let world = bad_release(order).await;
        set_first_node(&world, NodeState::Unknown).await;
        assert_eq!(run(&world, Some(Lack::Image)).await, UpdateState::RollbackStarted, "{}", world.describe());
        assert_eq!([serving(&world, "good"), serving(&world, "bad")], [1, 1], "{}", world.describe());

        set_first_node(&world, NodeState::Ready).await;
        assert_eq!(run(&world, None).await, UpdateState::RollbackCompleted, "{}", world.describe());
        assert_eq!([serving(&world, "good"), serving(&world, "bad")], [3, 0]);
    }
}

#[tokio::test]
async fn it_pauses_if_all_nodes_are_there() {
    let world = bad_release("stop-first").await;
    assert_eq!(run(&world, Some(Lack::Image)).await, UpdateState::RollbackPaused, "{}", world.describe());
}

#[tokio::test]
async fn it_pauses_if_the_return_of_a_node_would_not_help() {
    let world = bad_release("stop-first").await;
    set_first_node(&world, NodeState::Unknown).await;
    assert_eq!(run(&world, Some(Lack::HostPath)).await, UpdateState::RollbackPaused, "{}", world.describe());
}
