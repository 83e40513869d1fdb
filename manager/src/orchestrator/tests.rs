mod failover;
mod left_alone;
mod rejection;

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use hoist_proto::{
    clock::Clock,
    spec::{Availability, HealthState, Node, NodeState, Service, ServiceLifecycle, Task, TaskState},
};
use hoist_store::StoreError;
use proptest::prelude::*;

use crate::testing::{TestControlPlane, exited, next_successful_status};

const DEPENDENCY_CHAIN_YAML: &str = "
services:
  db:
    image: db
    healthcheck: {test: [CMD, 'true']}
  migrate:
    image: migrate
    depends_on: {db: {condition: service_healthy}}
  web:
    image: web
    deploy: {replicas: 2}
    depends_on:
      migrate: {condition: service_completed_successfully}
      db: {condition: service_healthy, restart: true}
";

async fn fail(world: &TestControlPlane, name: &str, code: i32) {
    let now = world.clock.now();
    world
        .agent(|task| {
            let hit = task.name == name && task.status.state == TaskState::Running;
            hit.then(|| exited(task, code, now))
        })
        .await;
}

async fn lifecycle(world: &TestControlPlane, lifecycle: ServiceLifecycle) {
    world
        .store
        .update(|tx| {
            let ids: Vec<_> = tx.services().iter().map(|service| service.id.clone()).collect();
            ids.iter().try_for_each(|id| tx.modify::<Service>(id, |service| service.spec.lifecycle = lifecycle))
        })
        .await
        .unwrap();
}

#[tokio::test]
async fn services_start_in_the_order_of_their_dependencies() {
    let world = TestControlPlane::new(1).await;
    world.up(DEPENDENCY_CHAIN_YAML).await;
    world.run().await;
    insta::assert_snapshot!(world.describe(), @"
    demo-db-1 should be running, is running healthy
    demo-migrate-1 should be running, is running
    demo-web-1 should be ready, is ready
    demo-web-2 should be ready, is ready
    ");
    fail(&world, "demo-migrate-1", 0).await;
    world.run().await;
    insta::assert_snapshot!(world.describe(), @"
    demo-db-1 should be running, is running healthy
    demo-migrate-1 should be running, is complete
    demo-web-1 should be running, is running
    demo-web-2 should be running, is running
    ");
}

#[tokio::test]
async fn failed_dependency_blocks_its_dependents() {
    let world = TestControlPlane::new(1).await;
    world.up(DEPENDENCY_CHAIN_YAML).await;
    world.run().await;
    fail(&world, "demo-migrate-1", 3).await;
    world.run().await;
    insta::assert_snapshot!(world.describe(), @"
    demo-db-1 should be running, is running healthy
    demo-migrate-1 should be running, is failed (exited (3))
    demo-web-1 should be ready, is ready
    demo-web-2 should be ready, is ready
    ");
}

#[tokio::test]
async fn stop_uses_reverse_order_and_keeps_tasks_and_start_creates_new_ones() {
    let world = TestControlPlane::new(1).await;
    world.up(DEPENDENCY_CHAIN_YAML).await;
    world.run().await;
    fail(&world, "demo-migrate-1", 0).await;
    world.run().await;
    lifecycle(&world, ServiceLifecycle::Stopped).await;
    world.settle().await;
    // The database waits for the services that use it.
    insta::assert_snapshot!(world.describe(), @"
    demo-db-1 should be running, is running healthy
    demo-migrate-1 should be running, is complete
    demo-web-1 should be shutdown, is running
    demo-web-2 should be shutdown, is running
    ");
    world.run().await;
    insta::assert_snapshot!(world.describe(), @"
    demo-db-1 should be shutdown, is shutdown healthy
    demo-migrate-1 should be shutdown, is complete
    demo-web-1 should be shutdown, is shutdown
    demo-web-2 should be shutdown, is shutdown
    ");
    lifecycle(&world, ServiceLifecycle::Running).await;
    world.run().await;
    fail(&world, "demo-migrate-1", 0).await;
    world.run().await;
    let running = world.store.view(|t| t.tasks().iter().filter(|t| t.status.state == TaskState::Running).count());
    assert_eq!(running, 3, "{}", world.describe());

    lifecycle(&world, ServiceLifecycle::Removed).await;
    world.run().await;
    assert_eq!(world.describe(), "");
    assert!(world.store.view(|tables| tables.services().is_empty()));
}

#[tokio::test]
async fn restart_policy_applies_delay_and_max_attempts() {
    let world = TestControlPlane::new(1).await;
    let yaml = "
services:
  web:
    image: web
    deploy: {restart_policy: {condition: on-failure, delay: 5s, max_attempts: 2}}
";
    world.up(yaml).await;
    world.run().await;
    for attempt in 0..2 {
        fail(&world, "demo-web-1", 1).await;
        world.run().await;
        let live = |t: &&std::sync::Arc<Task>| t.desired <= TaskState::Running;
        let state = world.store.view(|t| t.tasks().iter().find(live).map(|t| (t.status.state, t.restarts)));
        assert_eq!(state, Some((TaskState::Ready, attempt + 1)), "{}", world.describe());
        world.clock.advance(Duration::from_secs(5));
        world.run().await;
    }
    fail(&world, "demo-web-1", 1).await;
    world.run().await;
    insta::assert_snapshot!(world.describe(), @"
    demo-web-1 should be shutdown, is failed (exited (1))
    demo-web-1 should be shutdown, is failed (exited (1))
    demo-web-1 should be running, is failed (exited (1))
    ");
}

#[tokio::test]
async fn an_unhealthy_task_is_replaced() {
    let world = TestControlPlane::new(1).await;
    world.up("services: {web: {image: web, healthcheck: {test: [CMD, 'true']}}}").await;
    world.run().await;
    let now = world.clock.now();
    world
        .agent(|task| {
            let mut status = exited(task, 1, now);
            status.exit_code = None;
            status.health = HealthState::Unhealthy;
            status.error = Some("unhealthy: no answer".into());
            Some(status)
        })
        .await;
    world.run().await;
    insta::assert_snapshot!(world.describe(), @"
    demo-web-1 should be running, is running healthy
    demo-web-1 should be shutdown, is failed unhealthy (unhealthy: no answer)
    ");
}

#[tokio::test]
async fn an_update_goes_slot_by_slot_and_a_failed_one_rolls_back() {
    let world = TestControlPlane::new(1).await;
    let yaml = |image: &str| {
        format!(
            "
services:
  web:
    image: {image}
    deploy:
      replicas: 3
      update_config: {{parallelism: 1, failure_action: rollback, monitor: 10s}}
"
        )
    };
    world.up(&yaml("one")).await;
    world.run().await;
    world.clock.advance(Duration::from_secs(60));
    world.up(&yaml("two")).await;
    world.settle().await;
    // One at a time: the old container must be gone before the new one is created.
    insta::assert_snapshot!(world.describe(), @"
    demo-web-1 should be remove, is running
    demo-web-2 should be running, is running
    demo-web-3 should be running, is running
    ");
    // The new task fails immediately.
    for _ in 0..6 {
        let now = world.clock.now();
        world
            .agent(|task| {
                let new = task.spec.container.image == "two" && task.status.state == TaskState::Running;
                if new { Some(exited(task, 1, now)) } else { next_successful_status(task, now) }
            })
            .await;
        world.settle().await;
    }
    world.run().await;
    let images: Vec<String> = world.store.view(|tables| {
        let live = tables.tasks().iter().filter(|task| task.status.state == TaskState::Running);
        live.map(|task| task.spec.container.image.clone()).collect()
    });
    assert_eq!(images, ["one", "one", "one"], "{}", world.describe());
}

#[tokio::test]
async fn an_update_waits_until_the_new_tasks_are_healthy() {
    for (order, least) in [("stop-first", 2), ("start-first", 3)] {
        let world = TestControlPlane::new(1).await;
        let yaml = |image: &str| {
            format!(
                "
services:
  web:
    image: {image}
    healthcheck: {{test: [CMD, 'true']}}
    deploy: {{replicas: 3, update_config: {{parallelism: 1, order: {order}}}}}
"
            )
        };
        world.up(&yaml("one")).await;
        world.run().await;
        world.up(&yaml("two")).await;
        let serving = |image: Option<&str>| {
            world.store.view(|tables| {
                let serves = |task: &&std::sync::Arc<Task>| {
                    task.status.is_serving()
                        && task.desired == TaskState::Running
                        && image.is_none_or(|image| task.spec.container.image == image)
                };
                tables.tasks().iter().filter(serves).count()
            })
        };
        for _ in 0..40 {
            world.settle().await;
            assert!(serving(None) >= least, "{order}:\n{}", world.describe());
            let now = world.clock.now();
            world.agent(|task| next_successful_status(task, now)).await;
        }
        assert_eq!(serving(Some("two")), 3, "{order}:\n{}", world.describe());
    }
}

#[tokio::test]
async fn a_dependent_restarts_when_its_dependency_was_updated() {
    let world = TestControlPlane::new(1).await;
    world.up(DEPENDENCY_CHAIN_YAML).await;
    world.run().await;
    fail(&world, "demo-migrate-1", 0).await;
    world.run().await;
    let before: Vec<_> = world.store.view(|t| t.tasks().iter().map(|t| t.id.clone()).collect());
    world.up(&DEPENDENCY_CHAIN_YAML.replace("image: db", "image: db2")).await;
    world.run().await;
    let new: Vec<String> = world.store.view(|tables| {
        let mut new: Vec<String> =
            tables.tasks().iter().filter(|task| !before.contains(&task.id)).map(|task| task.name.clone()).collect();
        new.sort();
        new
    });
    // web has `restart: true` on db; migrate, which has ended, was started again by `up`.
    assert!(new.contains(&"demo-db-1".to_owned()) && new.contains(&"demo-web-1".to_owned()), "{new:?}");
}

#[tokio::test]
async fn tasks_of_a_down_node_are_rescheduled() {
    let world = TestControlPlane::new(2).await;
    world.up("services: {web: {image: web, deploy: {replicas: 4}}, agent: {image: a, deploy: {mode: global}}}").await;
    world.run().await;
    let lost = world.store.view(|t| t.nodes().iter().next().map(|node| node.id.clone())).unwrap();
    world
        .store
        .update(|tx| {
            tx.modify::<hoist_proto::spec::Node>(&lost, |node| node.status.state = hoist_proto::spec::NodeState::Down)
        })
        .await
        .unwrap();
    world.settle().await;
    let counts = world.store.view(|tables| {
        let live = tables.tasks().iter().filter(|task| task.desired == TaskState::Running);
        live.fold(HashMap::new(), |mut counts, task| {
            *counts.entry((task.service_name.clone(), task.node == Some(lost.clone()))).or_insert(0) += 1;
            counts
        })
    });
    assert_eq!(counts.get(&("demo_web".into(), true)), None);
    assert_eq!(counts.get(&("demo_web".into(), false)), Some(&4));
    assert_eq!(counts.get(&("demo_agent".into(), false)), Some(&1));
}

#[tokio::test]
async fn a_global_service_returns_to_a_node_that_was_drained_before_a_new_leader_heard_from_it() {
    let world = TestControlPlane::new(1).await;
    world.up("services: {agent: {image: a, deploy: {mode: global}}}").await;
    world.run().await;
    let id = world.store.view(|tables| tables.nodes().iter().next().unwrap().id.clone());
    let set = async |state, availability| {
        let change = |node: &mut Node| (node.status.state, node.spec.availability) = (state, availability);
        world.store.update(|tx| tx.modify::<Node>(&id, change)).await.unwrap();
        world.settle().await;
    };
    let count =
        |state| world.store.view(|tables| tables.tasks().iter().filter(|task| task.status.state == state).count());

    set(NodeState::Unknown, Availability::Drain).await;
    set(NodeState::Ready, Availability::Drain).await;
    assert_eq!(count(TaskState::Pending), 0, "{}", world.describe());
    world.run().await;

    set(NodeState::Ready, Availability::Active).await;
    world.run().await;
    assert_eq!(count(TaskState::Running), 1, "{}", world.describe());
}

#[tokio::test]
async fn replicated_job_limits_concurrency_and_completes() {
    let world = TestControlPlane::new(1).await;
    world.up("services: {job: {image: j, deploy: {mode: replicated-job, replicas: 3}}}").await;
    world
        .store
        .update(|tx| {
            let id = tx.services().named("demo_job").map(|service| service.id.clone()).unwrap();
            tx.modify::<Service>(&id, |service| {
                service.spec.mode =
                    hoist_proto::spec::ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 3 };
            })
        })
        .await
        .unwrap();
    world.run().await;
    assert_eq!(world.store.view(|t| t.tasks().len()), 2);
    fail(&world, "demo-job-1", 0).await;
    world.run().await;
    insta::assert_snapshot!(world.describe(), @"
    demo-job-1 should be running, is complete
    demo-job-2 should be running, is running
    demo-job-3 should be running, is running
    ");
}

/// An event in a random run.
#[derive(Debug, Clone)]
enum RandomEvent {
    Step,
    Fail(u8),
    Scale(u8),
    Image(u8),
    Stop,
    Start,
}

fn event() -> impl Strategy<Value = RandomEvent> {
    prop_oneof![
        6 => Just(RandomEvent::Step),
        2 => any::<u8>().prop_map(RandomEvent::Fail),
        1 => (0..4_u8).prop_map(RandomEvent::Scale),
        1 => (0..3_u8).prop_map(RandomEvent::Image),
        1 => Just(RandomEvent::Stop),
        1 => Just(RandomEvent::Start),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]
    /// For any sequence of events, no slot has two containers at once, and the actual state converges to the desired
    /// state.
    #[test]
    fn random_events_always_converge_to_the_desired_state(events in proptest::collection::vec(event(), 1..40)) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let world = TestControlPlane::new(2).await;
            let (mut replicas, mut image) = (2, 0);
            let yaml = |replicas: u8, image: u8| format!("
services:
  db: {{image: db{image}, deploy: {{replicas: {replicas}, restart_policy: {{condition: any, delay: 0s}}}}}}
  web: {{image: web, depends_on: {{db: {{condition: service_started}}}}, deploy: {{restart_policy: {{condition: any, delay: 1s}}}}}}
");
            world.up(&yaml(replicas, image)).await;
            for event in events {
                world.clock.advance(Duration::from_millis(700));
                let now = world.clock.now();
                match event {
                    RandomEvent::Step => { world.agent(|task| next_successful_status(task, now)).await; }
                    RandomEvent::Fail(which) => {
                        let mut n = 0_u8;
                        world.agent(|task| {
                            if task.status.state != TaskState::Running { return None }
                            n = n.wrapping_add(1);
                            (n % 3 == which % 3).then(|| exited(task, i32::from(which % 2), now))
                        }).await;
                    }
                    RandomEvent::Scale(to) => { replicas = to; world.up(&yaml(replicas, image)).await; }
                    RandomEvent::Image(to) => { image = to; world.up(&yaml(replicas, image)).await; }
                    RandomEvent::Stop => lifecycle(&world, ServiceLifecycle::Stopped).await,
                    RandomEvent::Start => lifecycle(&world, ServiceLifecycle::Running).await,
                }
                world.settle().await;
                one_container_a_slot(&world);
            }
            lifecycle(&world, ServiceLifecycle::Running).await;
            for _ in 0..10 {
                world.run().await;
                world.clock.advance(Duration::from_secs(2));
            }
            let running = world.store.view(|tables| {
                let current = |task: &&std::sync::Arc<Task>| {
                    let hash = tables.services().get(&task.service).map(|service| &service.spec_hash);
                    task.status.state == TaskState::Running && hash.is_some_and(|hash| task.spec_hash == *hash)
                };
                tables.tasks().iter().filter(current).count()
            });
            assert_eq!(running, usize::from(replicas) + 1, "{}", world.describe());
            Ok::<_, StoreError>(())
        }).unwrap();
    }
}

fn one_container_a_slot(world: &TestControlPlane) {
    let mut names: HashMap<String, u32> = HashMap::new();
    world.store.view(|tables| {
        for task in tables.tasks().iter() {
            let state = task.status.state;
            if state >= TaskState::Ready && !state.is_final() {
                *names.entry(task.name.clone()).or_default() += 1;
            }
        }
    });
    assert!(names.values().all(|count| *count == 1), "{}", world.describe());
}

/// Returns how many of the service's tasks run on each node.
fn spread_of(world: &TestControlPlane, service: &str) -> Vec<usize> {
    let mut counts: BTreeMap<_, usize> = Default::default();
    world.store.view(|tables| {
        for task in tables.tasks().iter().filter(|task| task.service_name.ends_with(service)) {
            if task.status.state == TaskState::Running && task.desired == TaskState::Running {
                *counts.entry(task.node.clone()).or_default() += 1;
            }
        }
    });
    counts.into_values().collect()
}

#[tokio::test]
async fn rebalance_policy_moves_tasks_to_a_returning_node() {
    let world = TestControlPlane::new(2).await;
    let services = "
services:
  moves: {image: moves, deploy: {replicas: 4, labels: {hoist.rebalance: auto}}}
  stays: {image: stays, deploy: {replicas: 4}}
";
    let nodes: Vec<_> = world.store.view(|tables| tables.nodes().iter().map(|node| node.id.clone()).collect());
    let drain = async |availability| {
        let change = world
            .store
            .update(|tx| tx.modify::<hoist_proto::spec::Node>(&nodes[1], |node| node.spec.availability = availability));
        change.await.map_err(|error: StoreError| error).unwrap();
    };
    drain(hoist_proto::spec::Availability::Drain).await;
    world.up(services).await;
    world.run().await;
    assert_eq!((spread_of(&world, "moves"), spread_of(&world, "stays")), (vec![4], vec![4]));
    assert!(!super::by_policy(&world.store).await.unwrap());
    world.run().await;
    assert_eq!(spread_of(&world, "moves"), [4], "there is nowhere to go");
    drain(hoist_proto::spec::Availability::Active).await;
    super::by_policy(&world.store).await.unwrap();
    world.run().await;
    assert_eq!((spread_of(&world, "moves"), spread_of(&world, "stays")), (vec![2, 2], vec![4]));
    let before = world.store.index();
    assert!(!super::by_policy(&world.store).await.unwrap());
    assert_eq!(world.store.index(), before, "what is even stays as it is");
}

#[tokio::test]
async fn a_release_that_is_replaced_before_it_has_served_is_not_rolled_back_to() {
    let world = TestControlPlane::new(1).await;
    let file = |image| format!("services: {{web: {{image: {image}, deploy: {{update_config: {{monitor: 1h}}}}}}}}");
    let previous = || world.store.view(|tables| tables.services().iter().next().unwrap().previous.clone().unwrap());
    world.up(&file("first")).await;
    world.run().await;

    world.up(&file("unready")).await;
    world.settle().await;
    world.up(&file("second")).await;
    assert_eq!(previous().task.container.image, "first");

    world.run().await;
    world.up(&file("third")).await;
    assert_eq!(previous().task.container.image, "second");
}
