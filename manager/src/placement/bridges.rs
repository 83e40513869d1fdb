//! Keeps together the services of a network with `driver: bridge`, which connects only the containers of one node.
//!
//! This is a preference: a task that has no room beside its neighbours runs elsewhere, since it may not need them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use hoist_proto::{
    id::{NetworkId, NodeId, TaskId},
    label,
    spec::{Availability, Job, Node, NodeState, Service, ServiceLifecycle, ServiceMode, Task, TaskSpec, TaskState},
};
use hoist_scheduler::{SchedulerSnapshot, TaskRequirements, fits};
use hoist_store::Tables;

use super::{AffinityResolver, NodeAffinity, awaited, data, is_bound_to_nodes, moves, partitions, volumes};
use crate::{
    claims,
    tasks::{is_lost, new_task},
};

/// Returns a task's bridges. One that belongs to no project is set up on each node on purpose.
fn bridges<'a>(tables: &'a Tables, task: &'a TaskSpec) -> impl Iterator<Item = &'a NetworkId> {
    task.networks.iter().filter(|id| {
        tables.networks().get(id).is_some_and(|network| network.project.is_some() && network.spec.driver == "bridge")
    })
}

/// Returns whether a service leaves it to the cluster how its tasks are spread.
fn may_gather(service: &Service) -> bool {
    let spec = &service.spec;

    matches!(spec.mode, ServiceMode::Replicated { .. })
        && spec.lifecycle != ServiceLifecycle::Removed
        && spec.task.placement.spread.is_empty()
        && !spec.labels.contains_key(label::JOB)
}

/// Returns the other services that share a bridge with a task's, directly or through each other.
pub(crate) fn neighbours<'a>(tables: &'a Tables, task: &'a Task) -> Vec<&'a Service> {
    let mut unvisited: Vec<&NetworkId> = bridges(tables, &task.spec).collect();
    let gathers = || tables.services().get(&task.service).is_some_and(|own| may_gather(own));
    if unvisited.is_empty() || tables.nodes().len() < 2 || !gathers() {
        return Vec::new();
    }

    let services = tables.services().iter().map(AsRef::as_ref);
    let mut others: Vec<&Service> = services.filter(|other| other.id != task.service && may_gather(other)).collect();
    let mut found = Vec::new();

    while let Some(network) = unvisited.pop() {
        for service in others.extract_if(.., |other| other.spec.task.networks.contains(network)) {
            unvisited.extend(bridges(tables, &service.spec.task).filter(|other| *other != network));
            found.push(service);
        }
    }
    found
}

/// Returns the node of each task of a service that has a container, or is getting one.
fn present_nodes<'a>(tables: &'a Tables, service: &'a Service) -> impl Iterator<Item = &'a NodeId> {
    let is_present = |task: &Task| {
        task.status.state <= TaskState::Running && task.desired <= TaskState::Running && !is_lost(tables, task)
    };
    let of_tasks =
        tables.tasks_of(&service.id).filter(move |task| is_present(task)).filter_map(|task| task.node.as_ref());

    // A replica in the queue keeps its node between two of its tasks.
    let is_own = |job: &Job| job.spec.replica.as_ref().is_some_and(|replica| replica.service == service.id);
    let jobs = service.is_in_queue().then(|| tables.open_replica_jobs()).into_iter().flatten();
    of_tasks.chain(jobs.filter(move |job| is_own(job)).flat_map(|job| &job.status.nodes))
}

fn is_drained(tables: &Tables, node: &NodeId) -> bool {
    tables.nodes().get(node).is_some_and(|node| node.spec.availability == Availability::Drain)
}

/// Returns the nodes that a service's data and constraints allow.
fn allowed_nodes(resolver: &mut AffinityResolver, tables: &Tables, service: &Service) -> BTreeSet<NodeId> {
    let probe = new_task(service, 1, None, TaskId::random());

    // Nothing can start on a drained node, so what counts is where the data is going.
    let moving = volumes::names_of(tables, &probe).find_map(|name| moves::move_of(tables, &name));
    if let Some(moving) = moving.filter(|moving| is_drained(tables, &moving.from)) {
        return BTreeSet::from([moving.to.clone()]);
    }

    match resolver.find_data(tables, &probe, claims::scope(tables, &probe)) {
        NodeAffinity::Data { nodes, .. } => nodes.into_iter().collect(),
        NodeAffinity::Waits(_) | NodeAffinity::Nowhere(_) => {
            let unstopped = tables.tasks_of(&service.id).filter(|task| !task.status.state.is_final());
            unstopped.filter_map(|task| task.node.clone()).collect()
        }
        _ if let Some(node) = &probe.spec.files_on => BTreeSet::from([node.clone()]),
        _ => {
            let needs = TaskRequirements::of(&probe);
            tables.nodes().iter().filter(|node| fits(&needs, node)).map(|node| node.id.clone()).collect()
        }
    }
}

/// Returns the nodes on which a neighbour can be expected. One in the queue cannot count on devices elsewhere, so it stays
/// where it is, or else goes where they are free.
fn possible_nodes(resolver: &mut AffinityResolver, tables: &Tables, service: &Service) -> BTreeSet<NodeId> {
    let allowed = allowed_nodes(resolver, tables, service);
    if service.spec.task.queue.is_none() || allowed.len() < 2 {
        return allowed;
    }

    let present: BTreeSet<NodeId> =
        present_nodes(tables, service).filter(|node| !is_drained(tables, node)).cloned().collect();
    if !present.is_empty() {
        return present;
    }

    let probe = new_task(service, 1, None, TaskId::random());
    let is_open = |node: &Arc<Node>| partitions::is_in_partition(tables, &probe, node) && !is_reserved(tables, node);
    let open = allowed.iter().filter(|id| tables.nodes().get(id).is_some_and(is_open));

    let free = with_room(tables, service, 1, open.cloned().collect());
    if free.is_empty() { allowed } else { free.into_iter().collect() }
}

fn is_reserved(tables: &Tables, node: &Arc<Node>) -> bool {
    let mut reservations = tables.queue().into_iter().flat_map(|queue| &queue.spec.reservations);
    reservations.any(|reservation| partitions::members(std::slice::from_ref(node), &reservation.constraints)[0])
}

/// Returns those of the nodes on which the scheduler would place another task of a service now.
fn with_room(tables: &Tables, service: &Service, slot: u32, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
    if nodes.is_empty() {
        return nodes;
    }

    let mut snapshot = SchedulerSnapshot::of(tables);
    for stand_in in awaited::with_data(tables) {
        snapshot.keep_room(&stand_in);
    }

    nodes.retain(|node| snapshot.place(&new_task(service, slot, Some(node.clone()), TaskId::random())).is_ok());
    nodes
}

/// Like [`with_room`], for a task or its successor.
fn open_to(tables: &Tables, task: &Task, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
    let Some(service) = tables.services().get(&task.service) else { return Vec::new() };
    nodes.retain(|node| !task.rejected_on.contains(node));
    with_room(tables, service, task.slot, nodes)
}

/// How well a node brings a task together with its neighbours. The fields are compared in their order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Closeness {
    /// The neighbours that could run there.
    possible: usize,
    /// The tasks that do, those of its own service included.
    present: usize,
}

/// Rates the nodes on which a task could run.
fn rate_nodes(
    resolver: &mut AffinityResolver,
    tables: &Tables,
    task: &Task,
    neighbours: &[&Service],
) -> BTreeMap<NodeId, Closeness> {
    let Some(own) = tables.services().get(&task.service) else { return BTreeMap::new() };
    let is_up = |id: &NodeId| tables.nodes().get(id).is_some_and(|node| node.status.state == NodeState::Ready);
    let candidates = allowed_nodes(resolver, tables, own).into_iter().filter(is_up);
    let mut ratings: BTreeMap<NodeId, Closeness> = candidates.map(|node| (node, Closeness::default())).collect();

    for node in neighbours.iter().flat_map(|service| possible_nodes(resolver, tables, service)) {
        ratings.entry(node).and_modify(|rating| rating.possible += 1);
    }
    for node in neighbours.iter().copied().chain([&**own]).flat_map(|service| present_nodes(tables, service)) {
        ratings.entry(node.clone()).and_modify(|rating| rating.present += 1);
    }
    ratings
}

/// Returns the nodes that a waiting task should try first, or none if all are equally good.
pub(super) fn closest_nodes(resolver: &mut AffinityResolver, tables: &Tables, task: &Task) -> Vec<NodeId> {
    let neighbours = neighbours(tables, task);
    if neighbours.is_empty() {
        return Vec::new();
    }

    let ratings = rate_nodes(resolver, tables, task, &neighbours);
    if ratings.values().min() == ratings.values().max() {
        return Vec::new();
    }

    let best = ratings.values().max().copied();
    ratings.into_iter().filter(|(_, rating)| Some(*rating) == best).map(|(node, _)| node).collect()
}

/// Returns the nodes to which a task should follow neighbours that cannot come to its own. Its successor must be sure to get
/// there, or it would be replaced without end.
pub(crate) fn better_nodes(tables: &Tables, task: &Task) -> Vec<NodeId> {
    let Some(own) = &task.node else { return Vec::new() };
    let neighbours = neighbours(tables, task);
    let occupied: BTreeSet<&NodeId> = neighbours.iter().flat_map(|service| present_nodes(tables, service)).collect();
    if occupied.iter().all(|node| *node == own) || is_bound_to_nodes(tables, task) {
        return Vec::new();
    }

    let mut resolver = AffinityResolver::default();
    let ratings = rate_nodes(&mut resolver, tables, task, &neighbours);
    let Some((here, best)) = ratings.get(own).zip(ratings.values().max()) else { return Vec::new() };
    let closest = ratings.iter().filter(|(_, rating)| *rating == best && rating.possible > here.possible);
    let mut nodes: Vec<NodeId> =
        closest.map(|(node, _)| node).filter(|node| occupied.contains(node)).cloned().collect();

    // No connection that works is given up for another.
    for beside in neighbours.iter().filter(|service| present_nodes(tables, service).any(|node| node == own)) {
        let possible = possible_nodes(&mut resolver, tables, beside);
        nodes.retain(|node| possible.contains(node));
    }
    open_to(tables, task, nodes)
}

/// Returns whether a task has to be replaced to follow its neighbours. The queue decides that for its replicas.
pub(crate) fn is_cut_off(tables: &Tables, task: &Task) -> bool {
    task.spec.queue.is_none() && !better_nodes(tables, task).is_empty()
}

/// Returns a neighbour's task that stays on a drained node until its volume has moved. This task would not reach it from
/// anywhere else, so it stays as long.
pub(crate) fn awaited_neighbour<'a>(tables: &'a Tables, task: &'a Task) -> Option<&'a Task> {
    let node = task.node.as_ref().filter(|_| task.spec.queue.is_none())?;
    let neighbours = neighbours(tables, task);
    if neighbours.is_empty() || data::tie(tables, task).is_some() {
        return None;
    }

    let runs = |service: &&Service| service.spec.lifecycle == ServiceLifecycle::Running && !service.spec.is_asleep();
    let has_yet_to_move = |other: &&Task| {
        let volume = moves::moved_with(tables, other).filter(|_| other.node.as_ref() == Some(node));
        volume.is_some_and(|name| moves::location(tables, &name) == Some(node))
    };
    let tasks = neighbours.into_iter().filter(runs).flat_map(|service| tables.tasks_of(&service.id));
    tasks.map(AsRef::as_ref).find(has_yet_to_move)
}

/// Returns the names of the services that would be cut off from a volume's users if that were on this node.
pub(crate) fn left_behind(tables: &Tables, volume: &str, node: &NodeId) -> BTreeSet<String> {
    let mut resolver = AffinityResolver::default();
    let mut names = BTreeSet::new();

    for user in moves::users(tables, volume) {
        let own = new_task(user, 1, None, TaskId::random());
        for neighbour in neighbours(tables, &own) {
            if !possible_nodes(&mut resolver, tables, neighbour).contains(node) {
                names.insert(neighbour.spec.name.clone());
            }
        }
    }
    names
}

/// Returns the closest nodes that have room for a waiting task now.
pub(crate) fn closest_with_room(tables: &Tables, task: &Task) -> Vec<NodeId> {
    open_to(tables, task, closest_nodes(&mut AffinityResolver::default(), tables, task))
}

/// Returns a service that shares a bridge with this one, and that one of its containers cannot reach.
pub fn unreachable_neighbour<'a>(tables: &'a Tables, service: &'a Service) -> Option<&'a Service> {
    let shared: Vec<&NetworkId> = bridges(tables, &service.spec.task).collect();
    if shared.is_empty() || tables.nodes().len() < 2 || !may_gather(service) {
        return None;
    }

    let others =
        tables.services().iter().map(AsRef::as_ref).filter(|other| other.id != service.id && may_gather(other));
    others.filter(|other| shared.iter().any(|id| other.spec.task.networks.contains(id))).find(|other| {
        let theirs: BTreeSet<&NodeId> = present_nodes(tables, other).collect();
        !theirs.is_empty() && present_nodes(tables, service).any(|node| !theirs.contains(node))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestControlPlane;

    /// `proxy` reaches `db` only through `web`. `DB` stands for further keys.
    const FILE: &str = "
services:
  proxy: {image: proxy, networks: [front]}
  web: {image: web, networks: [front, back], scale: 3}
  db: {image: db, networks: [back], DB}
networks: {front: {driver: bridge}, back: {driver: bridge}}
";

    async fn deploy(world: &TestControlPlane, file: &str) {
        world.up(file).await;
        world.run().await;
    }

    /// Returns the names of the nodes on which the services with this prefix run.
    fn hosts(world: &TestControlPlane, prefix: &str) -> Vec<String> {
        world.store.view(|tables| {
            let services = tables.services().iter().filter(|service| service.spec.name.starts_with(prefix));
            let nodes: BTreeSet<&NodeId> = services.flat_map(|service| present_nodes(tables, service)).collect();
            let mut names = Vec::from_iter(nodes.into_iter().map(|node| crate::tasks::node_name(tables, node)));
            names.sort();
            names
        })
    }

    fn on(node: &str) -> String {
        format!("deploy: {{placement: {{constraints: [node.hostname=={node}]}}}}")
    }

    #[tokio::test]
    async fn the_services_of_a_bridge_start_and_leave_together() {
        let world = TestControlPlane::new(4).await;
        deploy(&world, &FILE.replace("DB", "init: true")).await;
        let before = hosts(&world, "demo_");
        assert_eq!(before.len(), 1, "{}", world.describe());

        let node = world.store.view(|tables| tables.tasks().iter().find_map(|task| task.node.clone())).unwrap();
        let drain = |node: &mut Node| node.spec.availability = Availability::Drain;
        world.store.update(|tx| tx.modify::<Node>(&node, drain)).await.unwrap();
        world.run().await;

        let after = hosts(&world, "demo_");
        assert!(after.len() == 1 && after != before, "{}", world.describe());
    }

    #[tokio::test]
    async fn they_follow_the_one_that_has_no_choice() {
        let world = TestControlPlane::new(4).await;

        for node in ["node3", "node2"] {
            deploy(&world, &FILE.replace("DB", &on(node))).await;
            assert_eq!(hosts(&world, "demo_"), [node], "{}", world.describe());
        }
    }

    #[tokio::test]
    async fn replicas_that_have_no_room_there_stay_where_they_are() {
        let world = TestControlPlane::new(4).await;
        let one_per_node = "scale: 3, deploy: {placement: {max_replicas_per_node: 1}}";
        deploy(&world, &FILE.replace("DB", &on("node3")).replace("scale: 3", one_per_node)).await;

        assert_eq!(hosts(&world, "demo_web").len(), 3, "{}", world.describe());
        assert_eq!(world.store.view(|tables| tables.tasks().len()), 5, "{}", world.describe());
    }

    #[tokio::test]
    async fn a_service_that_is_alone_on_its_bridge_is_spread() {
        let world = TestControlPlane::new(3).await;
        deploy(&world, "{services: {web: {image: web, scale: 3}}, networks: {default: {driver: bridge}}}").await;

        assert_eq!(hosts(&world, "demo_web").len(), 3, "{}", world.describe());
    }
}
