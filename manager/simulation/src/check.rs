//! Checks the invariants that must always hold, and those that must hold once the cluster has converged.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use hoist_proto::{
    id::NodeId,
    protocol::Protocol,
    spec::{
        Attachment, Cluster, ClusterClaim, ClusterNetwork, ClusterVolume, Config, Job, NetworkAddresses, Node,
        NodeState, Queue, Secret, Service, ServiceLifecycle, ServiceMode, Task, TaskState,
    },
};
use hoist_store::{Record, Tables};
use tokio::time::{Instant, sleep};

use crate::{
    client::SIMULATION_KEY_LABEL, containers::SimulatedContainer, data, machine::ManagerMachine,
    world::SimulatedCluster,
};

/// How long a slot may run twice on nodes that have their assignments: containers take a while to stop.
const MAX_DUPLICATE_SLOT_TIME: Duration = Duration::from_secs(10);
/// How long the cluster must remain stable once it has converged.
const STABILITY_PERIOD: Duration = Duration::from_secs(10);
/// The extra latency of messages during the stability period.
const SLOW_LINK_DELAY: Duration = Duration::from_millis(120);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Checks the simulated cluster from time to time.
#[derive(Default)]
pub(crate) struct InvariantChecker {
    /// When each duplicated slot started running twice.
    twice: BTreeMap<(String, String), Instant>,
    /// The last write that was checked on each manager.
    seen: BTreeMap<usize, u64>,
    leaders: BTreeMap<u64, usize>,
    data: data::DataSafetyChecker,
}

impl InvariantChecker {
    pub(crate) fn check_invariants(&mut self, world: &SimulatedCluster) {
        self.slots(world);
        if let Err(wrong) = self.data.check(world) {
            world.fail(wrong);
        }
        for machine in &world.machines {
            let Some(reached) = machine.running_manager() else { continue };
            let status = reached.leadership.status();
            if status.leader == status.id && status.leads {
                let other = *self.leaders.entry(status.term).or_insert(machine.host);
                if other != machine.host {
                    world.fail(format!(
                        "managers {other} and {} are both leaders in term {}",
                        machine.host, status.term
                    ));
                }
            }
            let index = reached.store.index();
            if self.seen.insert(machine.host, index) == Some(index) {
                continue;
            }
            if let Err(wrong) = reached.store.view(records) {
                world.fail(format!("on manager {}: {wrong}", machine.host));
            }
        }
    }

    /// Checks that no slot runs twice on nodes that have their assignments.
    fn slots(&mut self, world: &SimulatedCluster) {
        let now = Instant::now();
        let mut all: BTreeMap<(String, String), Vec<(usize, SimulatedContainer)>> = BTreeMap::new();
        for agent in &world.agents {
            let hears = agent.connected_since().is_some_and(|since| now - since > MAX_DUPLICATE_SLOT_TIME);
            for local in agent.running().into_iter().filter(|_| hears) {
                let slot = (key_of(&local.task), slot_of(&local.task));
                all.entry(slot).or_default().push((agent.number, local));
            }
        }
        all.retain(|_, locals| locals.len() > 1);
        self.twice.retain(|slot, _| all.contains_key(slot));
        for (slot, locals) in all {
            let since = *self.twice.entry(slot.clone()).or_insert(now);
            if now - since > MAX_DUPLICATE_SLOT_TIME {
                let what = locals.iter().map(|(agent, local)| {
                    let desired = local.task.desired;
                    format!("task {} on agent {agent} (should be {desired})", local.task.id.short())
                });
                let what: Vec<_> = what.collect();
                world.fail(format!(
                    "{} slot {} runs twice for {MAX_DUPLICATE_SLOT_TIME:?}: {}",
                    slot.0,
                    slot.1,
                    what.join(", ")
                ));
            }
        }
    }
}

pub(crate) fn key_of(task: &Task) -> String {
    task.spec.container.labels.get(SIMULATION_KEY_LABEL).cloned().unwrap_or_default()
}

/// Returns a task's slot, which for a global service is its node.
pub(crate) fn slot_of(task: &Task) -> String {
    match &task.node {
        Some(node) if task.slot == 0 => node.to_string(),
        _ => task.slot.to_string(),
    }
}

/// Checks that raft's members are exactly the managers, and that each of them is a voter.
pub(crate) async fn check_voters(world: &SimulatedCluster) {
    let expected: BTreeSet<u64> = world.machines.iter().map(ManagerMachine::raft_id).collect();
    for reached in world.machines.iter().filter_map(ManagerMachine::running_manager) {
        let members = reached.raft.members().await;
        let found: BTreeSet<u64> = members.iter().filter(|member| member.voter).map(|member| member.id).collect();
        if found != expected || members.len() != expected.len() {
            let me = reached.leadership.status().id;
            world.fail(format!("manager {me} has the members {members:?} in the end, not {expected:?}"));
        }
    }
}

/// Checks that managers that hear each other over slow connections do not count as unreachable, since a manager may
/// lose its vote for that.
pub(crate) async fn check_reachability(world: &SimulatedCluster) {
    world.network.degrade(0, 0, SLOW_LINK_DELAY);
    let until = Instant::now() + STABILITY_PERIOD;
    while Instant::now() < until && world.has_no_failure() {
        sleep(CHECK_INTERVAL).await;
        for reached in world.machines.iter().filter_map(ManagerMachine::running_manager) {
            if let Some(node) = reached.store.view(unreachable) {
                world.fail(format!("manager {node} is reported unreachable in a stable cluster"));
            }
        }
    }
    world.network.heal();
}

fn unreachable(tables: &Tables) -> Option<String> {
    let mut nodes = tables.nodes().iter();
    let node = nodes.find(|node| node.raft.as_ref().is_some_and(|raft| !raft.reachable))?;
    Some(node.description.hostname.clone())
}

/// Checks that no address and no device is assigned twice.
fn records(tables: &Tables) -> Result<(), String> {
    let mut holders: BTreeMap<String, String> = BTreeMap::new();
    let of = |given: &NetworkAddresses| {
        let network = given.network.short().to_owned();
        given.addresses.iter().map(move |address| format!("address {address} on network {network}")).collect::<Vec<_>>()
    };
    for service in tables.services().iter() {
        for what in service.virtual_ips.iter().flat_map(of) {
            if let Some(other) = holders.insert(what.clone(), service.spec.name.clone()) {
                return Err(format!("{what} is assigned twice: to {other} and to {}", service.spec.name));
            }
        }
    }
    for task in tables.tasks().iter().filter(|task| !task.status.state.is_final()) {
        // Before a task has been placed, its devices are only its job's preference.
        let placed = task.status.state >= TaskState::Assigned;
        let devices = task.devices.iter().filter(|_| placed).map(|device| {
            let node = task.node.as_ref().map(NodeId::short).unwrap_or_default();
            format!("device {} {} of node {node}", device.kind, device.name)
        });
        for what in task.addresses.iter().flat_map(of).chain(devices) {
            if let Some(other) = holders.insert(what.clone(), described(task)) {
                return Err(format!("{what} is assigned twice: to {other} and to {}", described(task)));
            }
        }
    }
    Ok(())
}

fn described(task: &Task) -> String {
    let (desired, status) = (task.desired, &task.status);
    let why = status.error.as_deref().unwrap_or(&status.message);
    format!("{} (should be {desired}, is {}: {why})", task.name, status.state)
}

/// Checks that the cluster has converged: all managers have the same state, acknowledged writes are present, and the
/// desired tasks are running.
pub(crate) fn check_converged(world: &SimulatedCluster) -> Result<(), String> {
    let reached: Vec<_> = world.machines.iter().filter_map(ManagerMachine::running_manager).collect();
    let leader = reached.iter().find(|reached| reached.leadership.leads()).ok_or("nobody leads")?;
    let known = world.known.borrow();
    leader.store.view(|tables| {
        for (name, is_there) in &known.services {
            let found = tables
                .services()
                .named(name)
                .is_some_and(|service| service.spec.lifecycle == ServiceLifecycle::Running);
            if is_there.is_some_and(|expected| expected != found) {
                return Err(format!("service {name} is {}", if found { "still there" } else { "lost" }));
            }
        }
        for id in &known.jobs {
            match tables.jobs().get(id) {
                None => return Err(format!("job {id} is lost")),
                Some(job) if !job.status.state.is_final() => {
                    return Err(format!("job {} is {}: {}", job.label(), job.status.state, job.status.reason));
                }
                Some(_) => {}
            }
        }
        if let Some(node) = unreachable(tables) {
            return Err(format!("manager {node} is reported unreachable"));
        }
        if let Some(moving) = tables.automation().and_then(|automation| automation.moves.values().next()) {
            return Err(format!("a move is not finished: {moving:?}"));
        }
        crate::backups::check_jobs(world, tables)?;
        let protocol = tables.cluster().map(|cluster| cluster.protocol);
        if protocol != Some(Protocol::NEWEST) {
            return Err(format!(
                "all nodes support protocol version {}, but the cluster uses {protocol:?}",
                Protocol::NEWEST
            ));
        }
        for machine in &world.machines {
            let place =
                tables.get::<Node>(&machine.node).filter(|node| node.manager).and_then(|node| node.raft.as_ref());
            if place.is_none_or(|place| place.id != machine.raft_id()) {
                return Err(format!(
                    "machine {} is not registered as manager {}: {place:?}",
                    machine.host,
                    machine.raft_id()
                ));
            }
        }
        runs(world, tables)
    })?;
    let index = leader.store.index();
    let expected = leader.store.view(lines);
    for manager in &reached {
        let theirs = manager.store.index();
        if theirs != index {
            return Err(format!("a manager is at write {theirs}, and the leader at {index}"));
        }
        let found = manager.store.view(lines);
        if let Some(line) = expected.difference(&found).chain(found.difference(&expected)).min() {
            return Err(format!("two managers have different tables at write {index}: only one of them has {line}"));
        }
    }
    Ok(())
}

/// Returns every record as a line.
fn lines(tables: &Tables) -> BTreeSet<String> {
    fn of<T: Record>(tables: &Tables) -> impl Iterator<Item = String> {
        tables.of::<T>().iter().map(|record| format!("{record:?}"))
    }
    of::<Cluster>(tables)
        .chain(of::<Node>(tables))
        .chain(of::<Service>(tables))
        .chain(of::<Task>(tables))
        .chain(of::<ClusterNetwork>(tables))
        .chain(of::<ClusterVolume>(tables))
        .chain(of::<Secret>(tables))
        .chain(of::<Config>(tables))
        .chain(of::<Job>(tables))
        .chain(of::<Queue>(tables))
        .chain(of::<Attachment>(tables))
        .chain(of::<ClusterClaim>(tables))
        .collect()
}

/// Checks that exactly the desired tasks are running: every slot once, with the newest definition, and nothing else.
fn runs(world: &SimulatedCluster, tables: &Tables) -> Result<(), String> {
    let mut expected = BTreeSet::new();
    for service in tables.services().iter().filter(|service| service.spec.lifecycle == ServiceLifecycle::Running) {
        let ready = tables.nodes().iter().filter(|node| node.status.state == NodeState::Ready);
        let slots: Vec<String> = match service.spec.mode {
            ServiceMode::Replicated { replicas } => (1..=replicas).map(|slot| slot.to_string()).collect(),
            ServiceMode::Global => ready.map(|node| node.id.to_string()).collect(),
            _ => Vec::new(),
        };

        let key = service.spec.task.container.labels.get(SIMULATION_KEY_LABEL).cloned().unwrap_or_default();
        expected.extend(slots.into_iter().map(|slot| (key.clone(), slot, service.spec_hash.clone())));
    }

    let mut found = BTreeSet::new();
    for agent in &world.agents {
        for local in agent.running() {
            let slot = (key_of(&local.task), slot_of(&local.task), local.task.spec_hash.to_string());
            if !found.insert(slot.clone()) {
                return Err(format!("{} slot {} runs twice", slot.0, slot.1));
            }
            if !local.task.spec.networks.is_empty() && local.task.addresses.is_empty() {
                return Err(format!("{} slot {} runs without an address", slot.0, slot.1));
            }
        }
    }
    let reported = tables.tasks().iter().filter(|task| task.status.is_serving());
    let reported: BTreeSet<_> =
        reported.map(|task| (key_of(task), slot_of(task), task.spec_hash.to_string())).collect();
    if let Some((key, slot, _)) = reported.symmetric_difference(&found).next() {
        return Err(format!("{key} slot {slot} is not in the state that the managers report"));
    }
    if let Some((key, slot, _)) = found.difference(&expected).next() {
        return Err(format!("{key} slot {slot} is running but should not be"));
    }
    if let Some((key, slot, _)) = expected.difference(&found).next() {
        let tasks = tables.tasks().iter().filter(|task| key_of(task) == *key && slot_of(task) == *slot);
        let tasks: Vec<String> =
            tasks.filter(|task| task.status.state < TaskState::Remove).map(|task| described(task)).collect();
        return Err(format!("{key} slot {slot} is not running ({})", tasks.join("; ")));
    }
    Ok(())
}
