//! Tasks that are to be left alone: those that have run to their end, and healthy ones in a rollback.

use std::sync::Arc;

use hoist_proto::{
    clock::Clock,
    id::{NodeId, TaskId},
    spec::{Availability, HealthState, Node, NodeState, Service, Task, TaskState, UpdateState},
};
use hoist_store::StoreError;

use crate::testing::{TestControlPlane, exited, next_successful_status};

async fn set(world: &TestControlPlane, node: &NodeId, state: NodeState, availability: Availability) {
    let written = world.store.update(|tx| {
        tx.modify::<Node>(node, |node| (node.status.state, node.spec.availability) = (state, availability))
    });
    written.await.map_err(|error: StoreError| error).unwrap();
    world.run().await;
}

fn tasks(world: &TestControlPlane) -> Vec<(TaskId, TaskState)> {
    world.store.view(|tables| tables.tasks().iter().map(|task| (task.id.clone(), task.status.state)).collect())
}

#[tokio::test]
async fn node_changes_do_not_rerun_completed_tasks() {
    let world = TestControlPlane::new(2).await;
    let yaml = "
services:
  migrate: {image: m, deploy: {restart_policy: {condition: none}}}
  failed: {image: f, deploy: {restart_policy: {condition: none}}}
  plain: {image: p}
  everywhere: {image: e, deploy: {mode: global, restart_policy: {condition: on-failure}}}
  job: {image: j, deploy: {mode: replicated-job, replicas: 2}}
  jobs: {image: j, deploy: {mode: global-job}}
";
    world.up(yaml).await;
    world.run().await;
    let now = world.clock.now();
    let code = |task: &Task| i32::from(task.spec.container.image == "f");
    world.agent(|task| (task.status.state == TaskState::Running).then(|| exited(task, code(task), now))).await;
    world.run().await;
    let before = tasks(&world);
    assert_eq!(before.len(), 9, "{}", world.describe());
    let nodes: Vec<NodeId> = world.store.view(|tables| tables.nodes().iter().map(|node| node.id.clone()).collect());
    for node in &nodes {
        for (state, availability) in [(NodeState::Ready, Availability::Drain), (NodeState::Down, Availability::Active)]
        {
            set(&world, node, state, availability).await;
            assert_eq!(tasks(&world), before, "{state:?}, {availability:?}\n{}", world.describe());
            set(&world, node, NodeState::Ready, Availability::Active).await;
            assert_eq!(tasks(&world), before, "back after {state:?}, {availability:?}\n{}", world.describe());
        }
    }
}

#[tokio::test]
async fn rollback_keeps_serving_tasks_and_the_history_of_failed_ones() {
    for order in ["start-first", "stop-first"] {
        let world = TestControlPlane::new(1).await;
        let yaml = |image: &str| {
            format!(
                "
services:
  web:
    image: {image}
    healthcheck: {{test: [CMD, 'true']}}
    deploy:
      replicas: 2
      update_config: {{order: {order}, failure_action: rollback, monitor: 10s}}
      rollback_config: {{order: {order}}}
"
            )
        };
        world.up(&yaml("one")).await;
        world.run().await;
        let before = tasks(&world);
        world.clock.advance(std::time::Duration::from_secs(60));
        world.up(&yaml("two")).await;
        for _ in 0..20 {
            world.settle().await;
            let now = world.clock.now();
            let step = |task: &Task| match (&*task.spec.container.image, task.status.state) {
                ("two", TaskState::Running) => {
                    let mut status = exited(task, 1, now);
                    status.health = HealthState::Unhealthy;
                    Some(status)
                }
                _ => next_successful_status(task, now),
            };
            world.agent(step).await;
        }
        world.run().await;
        let runs = |task: &&Arc<Task>| task.status.state == TaskState::Running && task.desired == TaskState::Running;
        let now: Vec<(TaskId, TaskState)> = world.store.view(|tables| {
            tables.tasks().iter().filter(runs).map(|task| (task.id.clone(), task.status.state)).collect()
        });
        let kept = now.iter().filter(|task| before.contains(task)).count();
        // With stop-first, one task was stopped to make room for its successor.
        assert_eq!((now.len(), kept), (2, if order == "start-first" { 2 } else { 1 }), "{}", world.describe());
        let failed = tasks(&world).iter().filter(|(_, state)| *state == TaskState::Failed).count();
        assert!(failed > 0, "{order}:\n{}", world.describe());
        let update = world
            .store
            .view(|tables| tables.services().iter().find_map(|service: &Arc<Service>| service.update.clone()));
        let update = update.unwrap();
        assert_eq!(update.state, UpdateState::RollbackCompleted);
        assert!(update.message.starts_with("rollback completed: 1 of 2 updated tasks failed: "), "{}", update.message);
    }
}
