//! Changes which machines are managers: the clients' requests, and how a machine reacts when it learns its role, as a
//! node's daemon does.

use std::{rc::Rc, time::Duration};

use hoist_manager::{control::ControlError, register_raft_member};
use hoist_proto::{
    id::NodeId,
    spec::{Node, NodeSpec, Role},
};
use hoist_raft::LogBootstrap;
use hoist_store::StoreError;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    client::{REQUEST_TIMEOUT, RequestOutcome, send_request, some_manager},
    faults,
    machine::{ManagerHandles, ManagerMachine},
    network::HostIndex,
    world::{CONVERGENCE_TIMEOUT, SimulatedCluster},
};

/// Follows the role of a machine's node, and acts on it until the simulation ends.
pub(crate) async fn follow(world: Rc<SimulatedCluster>, host: HostIndex) {
    let machine = &world.machines[host];
    loop {
        sleep(world.chance.millis(100, 900)).await;
        if !machine.has_power.get() || machine.starts.get() {
            continue;
        }
        let leader = some_manager(&world);
        let heard = send_request(&world, host, leader, async |manager: ManagerHandles| {
            if !manager.leadership.leads() {
                return Err(ControlError::Precondition("another manager is the leader".into()));
            }
            // Use a barrier, as the manager does when a node requests a new certificate.
            manager.raft.barrier().await.map_err(StoreError::Propose)?;
            manager.control.node(machine.node.as_str())
        });
        let RequestOutcome::Done(node) = heard.await else { continue };
        if !machine.has_power.get() {
            continue;
        }
        match (machine.manages.get(), node.manager) {
            (true, false) => {
                world.record_event(|| format!("machine {host} learns that it is no longer a manager"));
                machine.manages.set(false);
                machine.discard_log(&world).await;
            }
            (false, true) => {
                world.record_event(|| format!("machine {host} learns that it is a manager"));
                machine.manages.set(true);
                machine.discard_log(&world).await;
                let world = world.clone();
                tokio::task::spawn_local(async move { world.start(&world.machines[host]).await });
            }
            _ if node.description.protocol != machine.program.get() => {
                let program = machine.program.get();
                world.record_event(|| format!("machine {host} reports protocol version {program}"));
                let told = send_request(&world, host, leader, async |manager: ManagerHandles| {
                    let tell = |node: &mut Node| node.description.protocol = program;
                    let id = &machine.node;
                    Ok(manager.store.update(|tx| tx.modify::<Node>(id, tell)).await?)
                });
                // The report is repeated until the leader has received it.
                let _: RequestOutcome<()> = told.await;
            }
            (true, true) if is_out_of_place(machine, &node) => enlist(&world, host, leader).await,
            _ if node.status.may_run_unknown_tasks => report_no_tasks(&world, host, leader).await,
            _ => {}
        }
    }
}

fn is_out_of_place(machine: &ManagerMachine, node: &Node) -> bool {
    machine.is_on() && node.raft.as_ref().is_none_or(|raft| raft.id != machine.raft_id())
}

/// Stands in for the heartbeat of an agent, which simulated managers do not have.
async fn report_no_tasks(world: &Rc<SimulatedCluster>, host: HostIndex, leader: HostIndex) {
    let id = &world.machines[host].node;
    let told = send_request(world, host, leader, async |manager: ManagerHandles| {
        let tell = |node: &mut Node| node.status.may_run_unknown_tasks = false;
        Ok(manager.store.update(|tx| tx.modify::<Node>(id, tell)).await?)
    });
    let _: RequestOutcome<()> = told.await;
}

/// Requests raft membership for a manager.
async fn enlist(world: &Rc<SimulatedCluster>, host: HostIndex, leader: HostIndex) {
    let machine = &world.machines[host];
    let (node, raft_id) = (machine.node.clone(), machine.raft_id());
    let placed = send_request(world, host, leader, async |manager: ManagerHandles| {
        let cluster = manager.control.cluster()?;
        manager.raft.prepare_for_joiners().await.map_err(|error| ControlError::Precondition(error.to_string()))?;
        let address = "192.0.2.1:2377";
        let placed = manager.store.update(|tx| register_raft_member(tx, &cluster, &node, raft_id, address)).await?;
        placed.map_err(ControlError::Precondition)
    });
    if let RequestOutcome::Done(()) = placed.await {
        world.record_event(|| format!("machine {host} has joined raft as manager {raft_id}"));
    }
}

/// Promotes and demotes managers until the simulation stops the client.
pub(crate) async fn run_role_client(world: Rc<SimulatedCluster>, host: HostIndex) {
    while world.is_active() {
        sleep(world.chance.millis(1_000, 12_000)).await;
        if !world.is_active() {
            return;
        }
        let target = &world.machines[world.chance.below(world.machines.len())];
        let role = if world.chance.with_permille(400) { Role::Worker } else { Role::Manager };
        if world.lacks_a_log.get() {
            // Three managers cannot tolerate losing a log and a manager at the same time.
            world.lacks_a_log.set(!faults::is_fully_replicated(&world).await);
            if world.lacks_a_log.get() {
                continue;
            }
        }
        if role == Role::Worker {
            world.demoted.set(Instant::now());
        }
        let through = some_manager(&world);
        let changed = send_request(&world, host, through, async |manager: ManagerHandles| {
            set(&manager, &target.node, role).await
        });
        if let RequestOutcome::Done(true) = changed.await {
            world.record_event(|| format!("machine {} is assigned the role {role:?}", target.host));
            world.counts.borrow_mut().roles += 1;
        }
    }
}

/// Sets a node's role; returns whether the role has changed.
async fn set(manager: &ManagerHandles, node: &NodeId, role: Role) -> Result<bool, ControlError> {
    let there = manager.control.node(node.as_str())?;
    let spec = NodeSpec { role, ..there.spec.clone() };
    manager.control.update_node(node.as_str(), Some(there.meta.version), spec).await?;
    Ok(there.spec.role != role)
}

/// Destroys most managers, then recovers: the survivor with the longest log forms a new cluster, and the others rejoin
/// it.
pub(crate) async fn lose_majority(world: &Rc<SimulatedCluster>) {
    let mut machines: Vec<&ManagerMachine> = world.machines.iter().collect();
    let left = (machines.len() - 1) / 2;
    while machines.len() > left {
        let burnt = machines.remove(world.chance.below(machines.len()));
        world.record_event(|| format!("machine {} burns", burnt.host));
        burnt.power_off(&world.chance).await;
    }
    sleep(world.chance.millis(0, 20_000)).await;
    let end = |machine: &ManagerMachine| machine.running_manager().map(|reached| reached.leadership.status().end);
    machines.sort_by_key(|machine| end(machine));
    let Some(chosen) = machines.pop() else { return };
    for machine in world.machines.iter().filter(|machine| machine.host != chosen.host) {
        machine.power_off(&world.chance).await;
        machine.manages.set(false);
        machine.discard_log(world).await;
    }
    world.record_event(|| format!("the cluster is recovered from the log of machine {}", chosen.host));
    chosen.power_off(&world.chance).await;
    if let Err(error) = chosen.start_as(world, LogBootstrap::Forced).await {
        return world.fail(error);
    }
    chosen.has_power.set(true);
    as_leader(world, async |leader| leader.control.drop_other_managers(&chosen.node, 1).await).await;
    world.counts.borrow_mut().forced += 1;
    for machine in &world.machines {
        world.start(machine).await;
    }
    promote_all(world).await;
}

/// Makes all machines managers, through the current leader.
pub(crate) async fn promote_all(world: &SimulatedCluster) {
    for machine in &world.machines {
        let promoted = as_leader(world, async |leader| set(&leader, &machine.node, Role::Manager).await);
        promoted.await;
    }
}

/// Retries a request against the current leader until it succeeds.
pub(crate) async fn as_leader<T>(
    world: &SimulatedCluster,
    what: impl AsyncFn(ManagerHandles) -> Result<T, ControlError>,
) {
    let until = Instant::now() + CONVERGENCE_TIMEOUT;
    while world.has_no_failure() {
        let leader = world
            .machines
            .iter()
            .filter_map(ManagerMachine::running_manager)
            .find(|reached| reached.leadership.leads());
        if let Some(leader) = leader
            && let Ok(Ok(_)) = timeout(REQUEST_TIMEOUT, what(leader)).await
        {
            return;
        }
        if Instant::now() >= until {
            let states = world.machines.iter().map(|machine| {
                let raft = machine.running_manager().map(|reached| reached.leadership.status());
                format!("machine {} ({}): {raft:?}", machine.host, machine.raft_id())
            });
            let states: Vec<_> = states.collect();
            world.fail(format!(
                "{} s after all faults were repaired, there is no leader: {}",
                CONVERGENCE_TIMEOUT.as_secs(),
                states.join(", ")
            ));
        }
        sleep(Duration::from_millis(100)).await;
    }
}
