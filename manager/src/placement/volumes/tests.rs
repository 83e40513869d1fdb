use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use hoist_proto::{
    id::NodeId,
    spec::{
        Availability, Claim, ClaimOwner, ClaimReport, DataKind, Mount, Node, NodeState, Service, ServiceMode,
        ServiceSpec, Task, TaskState, WrittenData,
    },
};
use hoist_store::{StoreError, Tx};
use tokio_util::sync::CancellationToken;

use crate::{
    ProgressBroadcaster, claims,
    control::{ControlApi, NoImages},
    tasks::is_lost,
    testing::TestControlPlane,
};

const SHOP_COMPOSE_FILE: &str = "
services:
  db: {image: db, volumes: ['data:/data']}
  backup: {image: backup, volumes: ['data:/data:ro']}
  web: {image: web, deploy: {replicas: 3}}
volumes: {data: {}}
";

/// The nodes on which the tasks of each service run.
fn nodes(world: &TestControlPlane) -> BTreeMap<String, BTreeSet<NodeId>> {
    world.store.view(|tables| {
        let mut nodes = BTreeMap::<String, BTreeSet<NodeId>>::new();
        let runs = |task: &&Arc<Task>| task.status.state == TaskState::Running && task.desired == TaskState::Running;
        for task in tables.tasks().iter().filter(runs).filter(|task| !is_lost(tables, task)) {
            nodes.entry(task.service_name.to_string()).or_default().extend(task.node.clone());
        }
        nodes
    })
}

/// The node of each slot of a service that runs.
fn slots(world: &TestControlPlane, service: &str) -> BTreeMap<u32, NodeId> {
    world.store.view(|tables| {
        let service = tables.services().named(service).expect("the service is there");
        let tasks = tables.tasks_of(&service.id).filter(|task| task.status.state == TaskState::Running);
        tasks.filter(|task| !is_lost(tables, task)).filter_map(|task| Some((task.slot, task.node.clone()?))).collect()
    })
}

async fn set(world: &TestControlPlane, node: &NodeId, change: impl Fn(&mut Node) + Send + Sync) {
    let write = |tx: &mut Tx<'_>| tx.modify::<Node>(node, |node| change(node));
    world.store.update(write).await.map_err(|error: StoreError| error).unwrap();
}

/// Returns the reasons why the tasks of a service wait.
fn waits(world: &TestControlPlane, service: &str) -> BTreeSet<String> {
    world.store.view(|tables| {
        let tasks = tables.tasks().iter().filter(|task| task.service_name == *service && task.node.is_none());
        tasks.filter_map(|task| task.status.error.clone()).collect()
    })
}

fn control(world: &TestControlPlane) -> ControlApi {
    let cancel = CancellationToken::new();
    ControlApi::new(world.store.clone(), ProgressBroadcaster::default(), NodeId::random(), Arc::new(NoImages), cancel)
}

/// Reports that the first slot of a service has written to `/data` on the node of its task.
async fn claim(world: &TestControlPlane, service: &str, kind: DataKind, source: &str) {
    let write = |tx: &mut Tx<'_>| {
        let id = tx.services().named(service).unwrap().id.clone();
        let node = tx.tasks_of(&id).find_map(|task| task.node.clone()).unwrap();
        let data = vec![WrittenData { kind, source: source.into(), target: "/data".into(), is_shared: false }];

        let owner = ClaimOwner { service_name: service.into(), slot: 1 };
        let claim =
            Claim { owner, service: id, project: Some("demo".into()), data, earlier: Vec::new(), generation: None };
        claims::record::write_report(tx, &node, ClaimReport { changed: vec![claim], ..ClaimReport::default() })
    };
    world.store.update(write).await.unwrap();
}

async fn scale(world: &TestControlPlane, service: &str, replicas: u32) {
    let id = world.store.view(|tables| tables.services().named(service).unwrap().id.clone());
    let mode = ServiceMode::Replicated { replicas };
    let write = |tx: &mut Tx<'_>| tx.modify::<Service>(&id, |service| service.spec.mode = mode);
    world.store.update(write).await.map_err(|error: StoreError| error).unwrap();
    world.run().await;
}

#[tokio::test]
async fn a_task_waits_for_the_node_that_has_its_volume() {
    let world = TestControlPlane::new(3).await;
    world.up(SHOP_COMPOSE_FILE).await;
    world.run().await;
    let home = nodes(&world)["demo_db"].first().unwrap().clone();
    assert_eq!(nodes(&world)["demo_backup"], BTreeSet::from([home.clone()]), "{}", world.describe());
    // Other nodes have fewer tasks now, but the data stays where it is.
    world.up(&SHOP_COMPOSE_FILE.replace("image: db", "image: db2")).await;
    world.run().await;
    assert_eq!(nodes(&world)["demo_db"], BTreeSet::from([home.clone()]), "{}", world.describe());

    let name = world.store.view(|tables| tables.nodes().get(&home).unwrap().description.hostname.clone());
    for (why, state, availability) in
        [("is not ready", NodeState::Down, Availability::Active), ("is drained", NodeState::Ready, Availability::Drain)]
    {
        set(&world, &home, |node| (node.status.state, node.spec.availability) = (state, availability)).await;
        world.run().await;
        let running = nodes(&world);
        assert!(!running.contains_key("demo_db") && !running["demo_web"].contains(&home), "{}", world.describe());
        let reasons = waits(&world, "demo_db");
        let expected = format!("waiting for node {name}, which has its volume demo_data and {why}");
        assert!(reasons.len() == 1 && reasons.first().unwrap().starts_with(&expected), "{reasons:?}");
        set(&world, &home, |node| {
            (node.status.state, node.spec.availability) = (NodeState::Ready, Availability::Active);
        })
        .await;
        world.run().await;
        assert_eq!(nodes(&world)["demo_db"], BTreeSet::from([home.clone()]), "{}", world.describe());
    }
}

#[tokio::test]
async fn task_leaves_its_volume_behind_only_on_request() {
    let world = TestControlPlane::new(3).await;
    let yaml = "
services:
  db: {image: db, volumes: ['data:/data']}
  cache: {image: cache, volumes: ['cache:/data'], deploy: {labels: {hoist.volumes: anywhere}}}
volumes: {data: {}, cache: {}}
";
    world.up(yaml).await;
    world.run().await;
    let (db, cache) = (nodes(&world)["demo_db"].clone(), nodes(&world)["demo_cache"].clone());
    for node in db.union(&cache) {
        set(&world, node, |node| node.status.state = NodeState::Down).await;
    }
    world.run().await;
    assert!(nodes(&world)["demo_cache"].is_disjoint(&cache), "{}", world.describe());
    assert!(!nodes(&world).contains_key("demo_db"), "{}", world.describe());

    claim(&world, "demo_db", DataKind::Volume, "demo_data").await;
    control(&world).remove_node(db.first().unwrap().as_str(), true).await.unwrap();
    world.run().await;
    assert!(waits(&world, "demo_db").first().unwrap().contains("hoist volume forget demo_data"));

    assert!(control(&world).forget_lost_data("demo_data", None).await.unwrap());
    world.run().await;
    assert!(nodes(&world)["demo_db"].is_disjoint(&db), "{}", world.describe());
}

#[tokio::test]
async fn replicas_keep_the_volumes_that_they_have_on_their_nodes() {
    for source in ["data", "data-{{.Task.Slot}}"] {
        let world = TestControlPlane::new(4).await;
        let mut spec =
            ServiceSpec { name: "db".into(), mode: ServiceMode::Replicated { replicas: 3 }, ..Default::default() };
        spec.task.container.image = "db".into();
        spec.task.container.mounts.push(Mount { source: Some(source.into()), target: "/d".into(), ..Mount::default() });
        control(&world).create_service(spec).await.unwrap();
        world.run().await;
        let first = slots(&world, "db");
        assert_eq!(first.values().collect::<BTreeSet<_>>().len(), 3, "{}", world.describe());
        // The tasks are gone; only the recorded volumes are left.
        scale(&world, "db", 0).await;
        assert_eq!(world.describe(), "");
        scale(&world, "db", 3).await;
        let second = slots(&world, "db");
        let nodes = |slots: &BTreeMap<u32, NodeId>| slots.values().cloned().collect::<BTreeSet<_>>();
        assert_eq!(nodes(&second), nodes(&first), "{source}");
        if source != "data" {
            assert_eq!(second, first);
        }
        let lost = second[&2].clone();
        set(&world, &lost, |node| node.status.state = NodeState::Down).await;
        world.run().await;
        assert_eq!(slots(&world, "db").keys().copied().collect::<Vec<_>>(), [1, 3], "{}", world.describe());
        set(&world, &lost, |node| node.status.state = NodeState::Ready).await;
        world.run().await;
        assert_eq!(slots(&world, "db"), second);
    }
}

#[tokio::test]
async fn volumes_mounted_together_are_created_on_one_node() {
    let world = TestControlPlane::new(4).await;
    let yaml = "
services:
  a: {image: a, volumes: ['one:/one']}
  b: {image: b, volumes: ['two:/two']}
  both: {image: c, volumes: ['one:/one', 'two:/two'], depends_on: [a, b]}
volumes: {one: {}, two: {}}
";
    world.up(yaml).await;
    world.run().await;
    let all: BTreeSet<NodeId> = nodes(&world).into_values().flatten().collect();
    assert_eq!((all.len(), nodes(&world).len()), (1, 3), "{}", world.describe());
}

#[tokio::test]
async fn shared_volumes_do_not_pin_tasks_but_a_sole_writer_waits_for_its_node() {
    let world = TestControlPlane::new(3).await;
    let yaml = "
services: {web: {image: w, volumes: ['shared:/data:ro']}, db: {image: d, volumes: ['shared:/data']}}
volumes: {shared: {driver_opts: {type: nfs, o: 'addr=10.0.0.9', device: ':/srv'}}}
";
    world.up(yaml).await;
    world.run().await;
    let before = nodes(&world);
    for node in before.values().flatten() {
        set(&world, node, |node| node.status.state = NodeState::Down).await;
    }
    world.run().await;
    assert!(nodes(&world)["demo_web"].is_disjoint(&before["demo_web"]), "{}", world.describe());
    assert!(!nodes(&world).contains_key("demo_db"), "{}", world.describe());
    control(&world).remove_node(before["demo_db"].first().unwrap().as_str(), false).await.unwrap();
    world.run().await;
    assert!(nodes(&world)["demo_db"].is_disjoint(&before["demo_db"]), "{}", world.describe());
}

#[tokio::test]
async fn a_container_stays_for_the_data_of_one_that_has_to_run_beside_it() {
    let world = TestControlPlane::new(3).await;
    world
        .up("services: {vpn: {image: v}, app: {image: a, network_mode: 'service:vpn', volumes: ['/srv/app:/data']}}")
        .await;
    world.run().await;
    claim(&world, "demo_app", DataKind::Directory, "/srv/app").await;
    let before = nodes(&world);
    let home = before["demo_app"].first().unwrap();

    set(&world, home, |node| node.spec.availability = Availability::Drain).await;
    world.run().await;
    assert!(nodes(&world).is_empty(), "{}", world.describe());
    assert!(waits(&world, "demo_vpn").first().unwrap().contains("directory /srv/app"));

    set(&world, home, |node| node.spec.availability = Availability::Active).await;
    world.run().await;
    assert_eq!(nodes(&world), before);
}

/// Returns a cluster whose only node has one CPU. `db` reserves that, and has its data there.
async fn full_node(file: &str) -> TestControlPlane {
    let world = TestControlPlane::new(1).await;
    let node = world.store.view(|tables| tables.nodes().iter().next().unwrap().id.clone());
    set(&world, &node, |node| node.description.nano_cpus = 1_000_000_000).await;

    world.up(file).await;
    world.run().await;
    claim(&world, "demo_db", DataKind::Volume, "demo_data").await;
    world
}

const RESERVING_FILE: &str = "
volumes: {data: {}}
services:
  db: {image: one, volumes: ['data:/data'], deploy: &all {resources: {reservations: {cpus: '1'}}}}
";

#[tokio::test]
async fn a_waiting_service_does_not_get_the_reservation_of_one_that_is_updated() {
    let world = full_node(RESERVING_FILE).await;
    let file = format!("{RESERVING_FILE}  other: {{image: other, deploy: *all}}");
    world.up(&file).await;
    world.run().await;

    world.up(&file.replace("image: one", "image: two")).await;
    world.run().await;

    assert_eq!(waits(&world, "demo_db"), BTreeSet::new());
    assert_eq!(waits(&world, "demo_other").len(), 1, "{}", world.describe());
}

#[tokio::test]
async fn a_migration_gets_the_reservation_of_the_service_that_waits_for_it() {
    let world = full_node(RESERVING_FILE).await;
    let dependency = "image: two, depends_on: {change: {condition: service_completed_successfully}}";
    let file = format!("{RESERVING_FILE}  change: {{image: two, deploy: *all}}");

    world.up(&file.replace("image: one", dependency)).await;
    world.run().await;

    assert_eq!(waits(&world, "demo_change"), BTreeSet::new(), "{}", world.describe());
}

/// Returns a cluster in which `db` has the one CPU of a node, and the id of a second node with one CPU.
async fn full_node_and_spare() -> (TestControlPlane, NodeId) {
    let world = full_node(RESERVING_FILE).await;
    world.add_node(2).await;
    let ids: Vec<NodeId> = world.store.view(|tables| tables.nodes().iter().map(|node| node.id.clone()).collect());

    for id in &ids {
        set(&world, id, |node| {
            node.description.nano_cpus = 1_000_000_000;
            node.description.protocol = hoist_proto::protocol::Protocol::NEWEST;
        })
        .await;
    }
    let spare = ids.into_iter().find(|id| !nodes(&world)["demo_db"].contains(id)).unwrap();
    (world, spare)
}

#[tokio::test]
async fn a_volume_only_moves_to_a_node_with_room_and_keeps_that_room() {
    let with_other = format!("{RESERVING_FILE}  other: {{image: other, deploy: *all}}");

    let (world, spare) = full_node_and_spare().await;
    world.up(&with_other).await;
    world.run().await;
    let refusal = control(&world).request_move("demo_data", spare.as_str()).await.unwrap_err();
    assert!(refusal.to_string().contains("service demo_db could not start there"), "{refusal}");

    let (world, spare) = full_node_and_spare().await;
    control(&world).request_move("demo_data", spare.as_str()).await.unwrap();
    world.up(&with_other).await;
    world.run().await;
    assert_eq!(waits(&world, "demo_other").len(), 1, "{}", world.describe());
}

#[tokio::test]
async fn a_reservation_that_the_node_of_the_data_cannot_meet_is_refused() {
    let (world, _) = full_node_and_spare().await;
    let file = RESERVING_FILE.replace("cpus: '1'", "cpus: '10'");

    let refusal = world.up_with(&file, Default::default()).await.unwrap_err();

    assert!(refusal.to_string().contains("for its new reservation"), "{refusal}");
}

#[tokio::test]
async fn a_sleeping_service_gets_no_constraint_that_excludes_the_node_of_its_data() {
    let world = TestControlPlane::new(2).await;
    let file = |deploy: &str| {
        let sleeps = "x-hoist-route: 'db.test:80', x-hoist-scale: {idle: 1m}";
        format!(
            "{{volumes: {{data: {{}}}}, services: {{db: {{image: db, volumes: ['data:/data'], {sleeps}, {deploy}}}}}}}"
        )
    };
    world.up(&file("")).await;
    world.run().await;
    let home = slots(&world, "demo_db")[&1].clone();
    scale(&world, "demo_db", 0).await;

    let elsewhere = file(&format!("deploy: {{placement: {{constraints: ['node.id != {home}']}}}}"));
    let refusal = world.up_with(&elsewhere, Default::default()).await.unwrap_err();

    assert!(refusal.to_string().contains("where it could not start"), "{refusal}");
}
