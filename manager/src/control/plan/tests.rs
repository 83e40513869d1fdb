use hoist_convert::ConversionInputs;
use hoist_proto::{
    clock::Clock,
    spec::{Plan, TaskState, UpOptions},
};

use crate::{
    control::ControlError,
    testing::{TestControlPlane, desired, exited},
};

const PROJECT_COMPOSE_FILE: &str = "
services:
  db:
    image: db
    volumes: [data:/data]
    healthcheck: {test: [CMD, 'true']}
  web:
    image: web
    ports: ['8080:80']
    depends_on: {db: {condition: service_healthy}}
    deploy: {replicas: 2}
volumes: {data: {}}
";

fn options(change: impl FnOnce(&mut UpOptions)) -> UpOptions {
    let mut options = UpOptions::default();
    change(&mut options);
    options
}

async fn up(world: &TestControlPlane, yaml: &str, options: UpOptions) -> Plan {
    world.up_with(yaml, options).await.unwrap()
}

#[tokio::test]
async fn first_up_creates_everything_and_second_up_changes_nothing() {
    let world = TestControlPlane::new(1).await;
    insta::assert_snapshot!(world.up(PROJECT_COMPOSE_FILE).await, @r"
    create   network   demo_default  (it does not exist)
    create   volume    demo_data     (it does not exist)
    create   container demo-db-1     (the service is new)
    create   container demo-web-1    (the service is new)
    create   container demo-web-2    (the service is new)
    ");
    world.run().await;
    insta::assert_snapshot!(world.up(PROJECT_COMPOSE_FILE).await, @r"
    keep     network   demo_default  (it exists)
    keep     volume    demo_data     (it exists)
    keep     container demo-db-1     (it is up to date)
    keep     container demo-web-1    (it is up to date)
    keep     container demo-web-2    (it is up to date)
    ");
    let before = world.store.index();
    assert!(up(&world, PROJECT_COMPOSE_FILE, UpOptions::default()).await.is_empty());
    assert_eq!(world.store.index(), before, "an up without a change writes nothing");
}

#[tokio::test]
async fn only_changed_services_are_recreated() {
    let world = TestControlPlane::new(1).await;
    world.up(PROJECT_COMPOSE_FILE).await;
    world.run().await;
    insta::assert_snapshot!(world.up(&PROJECT_COMPOSE_FILE.replace("image: web", "image: web2")).await, @r"
    keep     network   demo_default  (it exists)
    keep     volume    demo_data     (it exists)
    keep     container demo-db-1     (it is up to date)
    recreate container demo-web-1    (the configuration changed: image)
    recreate container demo-web-2    (the configuration changed: image)
    ");
    world.run().await;
    // A new number of replicas is not a reason to recreate the existing ones.
    insta::assert_snapshot!(world.up(&PROJECT_COMPOSE_FILE.replace("image: web", "image: web2").replace("replicas: 2", "replicas: 3")).await, @r"
    keep     network   demo_default  (it exists)
    keep     volume    demo_data     (it exists)
    keep     container demo-db-1     (it is up to date)
    keep     container demo-web-1    (it is up to date)
    keep     container demo-web-2    (it is up to date)
    create   container demo-web-3    (scaled to 3)
    ");
    world.run().await;
    insta::assert_snapshot!(world.up(&PROJECT_COMPOSE_FILE.replace("image: web", "image: web2").replace("replicas: 2", "replicas: 1")).await, @r"
    keep     network   demo_default  (it exists)
    keep     volume    demo_data     (it exists)
    keep     container demo-db-1     (it is up to date)
    keep     container demo-web-1    (it is up to date)
    remove   container demo-web-2    (scaled to 1)
    remove   container demo-web-3    (scaled to 1)
    ");
}

#[tokio::test]
async fn recreate_flags_override_change_detection() {
    let world = TestControlPlane::new(1).await;
    world.up(PROJECT_COMPOSE_FILE).await;
    world.run().await;
    let changed = PROJECT_COMPOSE_FILE.replace("image: web", "image: web2");
    insta::assert_snapshot!(up(&world, &changed, options(|o| o.no_recreate = true)).await, @r"
    keep     network   demo_default  (it exists)
    keep     volume    demo_data     (it exists)
    keep     container demo-db-1     (it is up to date)
    keep     container demo-web-1    (it is up to date)
    keep     container demo-web-2    (it is up to date)
    ");
    insta::assert_snapshot!(up(&world, PROJECT_COMPOSE_FILE, options(|o| o.force_recreate = true)).await, @r"
    keep     network   demo_default  (it exists)
    keep     volume    demo_data     (it exists)
    recreate container demo-db-1     (recreation was requested)
    recreate container demo-web-1    (recreation was requested)
    recreate container demo-web-2    (recreation was requested)
    ");
    world.run().await;
    insta::assert_snapshot!(up(&world, PROJECT_COMPOSE_FILE, options(|o| { o.scale.insert("web".into(), 1); })).await, @r"
    keep     network   demo_default  (it exists)
    keep     volume    demo_data     (it exists)
    keep     container demo-db-1     (it is up to date)
    keep     container demo-web-1    (it is up to date)
    remove   container demo-web-2    (scaled to 1)
    ");
}

#[tokio::test]
async fn changed_networks_are_recreated_with_their_containers() {
    let world = TestControlPlane::new(1).await;
    let yaml = |subnet: &str| {
        format!(
            "
services:
  web: {{image: web, networks: [front]}}
  other: {{image: other, networks: [back]}}
networks:
  front: {{ipam: {{config: [{{subnet: {subnet}}}]}}}}
  back: {{}}
"
        )
    };
    world.up(&yaml("10.1.0.0/24")).await;
    world.run().await;
    insta::assert_snapshot!(world.up(&yaml("10.2.0.0/24")).await, @r"
    keep     network   demo_back     (it exists)
    recreate network   demo_front    (its definition changed)
    keep     container demo-other-1  (it is up to date)
    recreate container demo-web-1    (a network changed)
    ");
}

#[tokio::test]
async fn running_project_survives_swarm_init() {
    const SINGLE_SERVICE_COMPOSE_FILE: &str = "services: {web: {image: web}}";
    let world = TestControlPlane::new(1).await;
    world.up(SINGLE_SERVICE_COMPOSE_FILE).await;
    world.run().await;
    world.become_swarm().await;
    insta::assert_snapshot!(world.up(SINGLE_SERVICE_COMPOSE_FILE).await, @r"
    keep     network   demo_default  (it exists)
    keep     container demo-web-1    (it is up to date)
    ");
    world.add_node(2).await;
    insta::assert_snapshot!(world.up(SINGLE_SERVICE_COMPOSE_FILE).await, @r"
    recreate network   demo_default  (the network must now span several nodes)
    recreate container demo-web-1    (a network changed)
    ");
    world.run().await;
    assert!(up(&world, SINGLE_SERVICE_COMPOSE_FILE, UpOptions::default()).await.is_empty());
}

#[tokio::test]
async fn exited_containers_are_started_and_removed_services_are_orphans() {
    let world = TestControlPlane::new(1).await;
    world.up(PROJECT_COMPOSE_FILE).await;
    world.run().await;
    let now = world.clock.now();
    world.agent(|task| (task.name == "demo-db-1").then(|| exited(task, 1, now))).await;
    let without =
        "services: {db: {image: db, volumes: [data:/data], healthcheck: {test: [CMD, 'true']}}}\nvolumes: {data: {}}";
    insta::assert_snapshot!(world.up(without).await, @r"
    keep     network   demo_default  (it exists)
    keep     volume    demo_data     (it exists)
    start    container demo-db-1     (it exited (1))
    warning: found orphan containers (demo-web-1, demo-web-2) for this project: if you removed or renamed a service in the compose file, run this command with --remove-orphans to clean up
    ");
    world.run().await;
    let silent = up(&world, without, options(|o| o.ignore_orphans = true)).await;
    assert!(!silent.to_string().contains("orphan"), "{silent}");
    insta::assert_snapshot!(up(&world, without, options(|o| o.remove_orphans = true)).await, @r"
    keep     network   demo_default  (it exists)
    keep     volume    demo_data     (it exists)
    keep     container demo-db-1     (it is up to date)
    remove   container demo-web-1    (the file has no such service)
    remove   container demo-web-2    (the file has no such service)
    ");
    world.run().await;
    let left = world.store.view(|t| t.services().iter().map(|s| s.spec.name.clone()).collect::<Vec<_>>());
    assert_eq!(left, ["demo_db"]);
}

#[tokio::test]
async fn new_image_or_changed_shared_namespace_causes_recreation() {
    let mut world = TestControlPlane::new(1).await;
    let yaml = "
services:
  web: {image: web}
  side: {image: side, network_mode: 'service:web'}
";
    world.up(yaml).await;
    world.run().await;
    world
        .agent(|task| {
            let mut status = task.status.clone();
            status.image_id = Some("sha256:1111111111111111".into());
            Some(status)
        })
        .await;
    world.known.images.insert("web".into(), "sha256:2222222222222222".into());
    insta::assert_snapshot!(world.up(yaml).await, @r"
    keep     network   demo_default  (it exists)
    recreate container demo-web-1    (the image changed from 111111111111 to 222222222222)
    recreate container demo-side-1   (a secret, a config or a service that it shares a namespace with changed)
    ");
}

#[tokio::test]
async fn duplicate_port_or_container_name_is_refused() {
    let world = TestControlPlane::new(1).await;
    let error = world
        .up_with(
            "
services:
  a: {image: a, container_name: one, ports: ['80:80']}
  b: {image: b, container_name: one, ports: ['127.0.0.1:80:80', '80:80/udp']}
",
            UpOptions::default(),
        )
        .await
        .unwrap_err();
    insta::assert_snapshot!(error, @r#"
    service "a": container name "one" is used by service "b" of project "demo"
    service "a": port 80/tcp is already published by service "b" of project "demo"
    "#);
    assert_eq!(world.store.index(), 1, "nothing was written");
}

#[tokio::test]
async fn create_does_not_start_containers() {
    let world = TestControlPlane::new(1).await;
    up(&world, PROJECT_COMPOSE_FILE, options(|o| o.no_start = true)).await;
    world.run().await;
    let states: Vec<_> = world.store.view(|t| t.tasks().iter().map(|task| task.status.state).collect());
    assert_eq!(states, [TaskState::Ready; 3]);
    insta::assert_snapshot!(world.up(PROJECT_COMPOSE_FILE).await, @r"
    keep     network   demo_default  (it exists)
    keep     volume    demo_data     (it exists)
    start    container demo-db-1     (it was created but not started)
    start    container demo-web-1    (it was created but not started)
    start    container demo-web-2    (it was created but not started)
    ");
    world.run().await;
    let states: Vec<_> = world.store.view(|t| t.tasks().iter().map(|task| task.status.state).collect());
    assert_eq!(states, [TaskState::Running; 3]);
}

#[tokio::test]
async fn changed_secret_recreates_services_that_use_it() {
    let world = TestControlPlane::new(1).await;
    let yaml = "
services:
  web: {image: web, secrets: [token]}
  other: {image: other}
secrets: {token: {file: ./token}}
";
    let up = async |content: &str| {
        let mut inputs = ConversionInputs::default();
        inputs.files.insert("/work/token".into(), Ok(content.as_bytes().to_vec()));
        let desired = desired(yaml, &inputs).unwrap();
        world
            .store
            .update(|tx| {
                let mut planned = super::plan(tx, &desired, &UpOptions::default(), &world.known)?;
                std::mem::take(&mut planned.writes).write(tx)?;
                Ok::<_, ControlError>(planned.plan.to_string())
            })
            .await
            .unwrap()
    };
    insta::assert_snapshot!(up("one").await, @r"
    create   network   demo_default  (it does not exist)
    create   secret    demo_token    (it does not exist)
    create   container demo-other-1  (the service is new)
    create   container demo-web-1    (the service is new)
    ");
    world.run().await;
    insta::assert_snapshot!(up("two").await, @r"
    keep     network   demo_default  (it exists)
    update   secret    demo_token    (its content changed)
    keep     container demo-other-1  (it is up to date)
    recreate container demo-web-1    (a secret, a config or a service that it shares a namespace with changed)
    ");
    world.run().await;
    up("two").await;
    assert_eq!(world.store.view(|t| t.secrets().len()), 2, "a rollback needs the previous one");
    for _ in 0..2 {
        up("three").await;
        world.run().await;
    }
    assert_eq!(world.store.view(|t| t.secrets().len()), 2, "the first one is forgotten");
}

#[tokio::test]
async fn large_service_is_planned_in_ranges_and_oversized_one_is_refused() {
    let world = TestControlPlane::new(1).await;
    let yaml = |replicas: u64| format!("services: {{web: {{image: web, deploy: {{replicas: {replicas}}}}}}}");
    insta::assert_snapshot!(world.up(&yaml(400_000)).await, @"
    create   network   demo_default         (it does not exist)
    create   container demo-web-[1-400000]  (the service is new)
    ");
    for (services, replicas) in [(yaml(100_000_000), "100000000"), (yaml(99_999_999_999), "4294967295")] {
        let error = world.up_with(&services, UpOptions::default()).await.unwrap_err().to_string();
        let expected = format!("service demo_web asks for {replicas} tasks: a cluster can have at most 500000");
        assert_eq!(error, expected);
    }
    // The limit counts all services together, and a service beyond it can still be scaled down.
    let other = "services: {more: {image: web, deploy: {replicas: 100001}}}";
    let error = world.up_with(other, UpOptions::default()).await.unwrap_err().to_string();
    assert!(error.contains("demo_more asks for 100001 tasks, other services for 400000"), "{error}");
    up(&world, &yaml(3_000), UpOptions::default()).await;
    world.run().await;
    insta::assert_snapshot!(world.up(&yaml(3_002)).await, @"
    keep     network   demo_default          (it exists)
    keep     container demo-web-[1-3000]     (it is up to date)
    create   container demo-web-[3001-3002]  (scaled to 3002)
    ");
}

#[tokio::test]
async fn a_task_that_waits_for_a_node_is_replaced_when_its_image_changes() {
    let mut world = TestControlPlane::new(1).await;
    world.become_swarm().await;
    world.known.node = world.store.view(|tables| tables.nodes().iter().next().map(|node| node.id.clone()));
    let file = "services: {step: {image: app, deploy: {placement: {constraints: [node.labels.later == yes]}}}}";

    for id in ["sha256:1111", "sha256:2222"] {
        world.known.images.insert("app".into(), id.into());
        world.up(file).await;
        world.run().await;

        let images: Vec<String> = world.store.view(|tables| {
            let wanted = tables.tasks().iter().filter(|task| task.desired <= TaskState::Running);
            wanted.map(|task| task.spec.image.as_ref().unwrap().id.clone()).collect()
        });
        assert_eq!(images, [id]);
    }
}

#[tokio::test]
async fn a_fixed_image_replaces_the_tasks_of_a_release_that_is_being_rolled_back() {
    let mut world = TestControlPlane::new(1).await;
    world.become_swarm().await;
    world.known.node = world.store.view(|tables| tables.nodes().iter().next().map(|node| node.id.clone()));
    let file = |command: &str| format!("services: {{web: {{image: app, command: {command}}}}}");

    for (id, command) in [("sha256:good", "one"), ("sha256:broken", "two")] {
        world.known.images.insert("app".into(), id.into());
        world.up(&file(command)).await;
        world.run().await;
    }
    let rollback = world.store.update(|tx| {
        let service = tx.services().named("demo_web").unwrap().clone();
        tx.put(crate::tasks::rolled_back(&service, *service.previous.clone().unwrap(), tx.now(), String::new()))
    });
    rollback.await.unwrap();

    world.known.images.insert("app".into(), "sha256:fixed".into());
    world.up(&file("two")).await;
    world.run().await;

    let images: Vec<String> = world.store.view(|tables| {
        let wanted = tables.tasks().iter().filter(|task| task.desired <= TaskState::Running);
        wanted.map(|task| task.spec.image.as_ref().unwrap().id.clone()).collect()
    });
    assert_eq!(images, ["sha256:fixed"]);
}
