//! Changes which machines are managers: the clients' requests, and how a machine reacts when it learns its role, as a
//! node's daemon does.

use std::{rc::Rc, time::Duration};

use hoist_manager::{control::ControlError, take_place};
use hoist_proto::{
    id::NodeId,
    spec::{Node, NodeSpec, Role},
};
use hoist_raft::Begin;
use hoist_store::StoreError;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    client::{Outcome, PATIENCE, ask, some_manager},
    faults,
    machine::{Machine, Reached},
    network::Host,
    world::{CALM, World},
};

/// Follows the role of a machine's node, and acts on it until the simulation ends.
pub(crate) async fn follow(world: Rc<World>, host: Host) {
    let machine = &world.machines[host];
    loop {
        sleep(world.chance.millis(100, 900)).await;
        if !machine.has_power.get() || machine.starts.get() {
            continue;
        }
        let leader = some_manager(&world);
        let heard = ask(&world, host, leader, async |manager: Reached| {
            if !manager.leadership.leads() {
                return Err(ControlError::Precondition("another one leads".into()));
            }
            // As when a node asks for a new certificate.
            manager.raft.barrier().await.map_err(StoreError::Propose)?;
            manager.control.node(machine.node.as_str())
        });
        let Outcome::Done(node) = heard.await else { continue };
        if !machine.has_power.get() {
            continue;
        }
        match (machine.manages.get(), node.manager) {
            (true, false) => {
                world.note(|| format!("machine {host} learns that it is no longer a manager"));
                machine.manages.set(false);
                machine.forget_log(&world).await;
            }
            (false, true) => {
                world.note(|| format!("machine {host} learns that it is a manager"));
                machine.manages.set(true);
                machine.forget_log(&world).await;
                let world = world.clone();
                tokio::task::spawn_local(async move { world.start(&world.machines[host]).await });
            }
            _ if node.description.protocol != machine.program.get() => {
                let program = machine.program.get();
                world.note(|| format!("machine {host} tells that it speaks version {program}"));
                let told = ask(&world, host, leader, async |manager: Reached| {
                    let tell = |node: &mut Node| node.description.protocol = program;
                    let id = &machine.node;
                    Ok(manager.store.update(|tx| tx.modify::<Node>(id, tell)).await?)
                });
                // It is repeated until the leader knows.
                let _: Outcome<()> = told.await;
            }
            (true, true) if is_out_of_place(machine, &node) => enlist(&world, host, leader).await,
            _ => {}
        }
    }
}

fn is_out_of_place(machine: &Machine, node: &Node) -> bool {
    machine.is_on() && node.raft.as_ref().is_none_or(|raft| raft.id != machine.raft_id())
}

/// Requests a manager's place in raft.
async fn enlist(world: &Rc<World>, host: Host, leader: Host) {
    let machine = &world.machines[host];
    let (node, raft_id) = (machine.node.clone(), machine.raft_id());
    let placed = ask(world, host, leader, async |manager: Reached| {
        let cluster = manager.control.cluster()?;
        manager.raft.welcome().await.map_err(|error| ControlError::Precondition(error.to_string()))?;
        let address = "192.0.2.1:2377";
        let placed = manager.store.update(|tx| take_place(tx, &cluster, &node, raft_id, address)).await?;
        placed.map_err(ControlError::Precondition)
    });
    if let Outcome::Done(()) = placed.await {
        world.note(|| format!("machine {host} has its place as manager {raft_id}"));
    }
}

/// Promotes and demotes managers until the simulation tells it to end.
pub(crate) async fn of_roles(world: Rc<World>, host: Host) {
    while world.goes_on() {
        sleep(world.chance.millis(1_000, 12_000)).await;
        if !world.goes_on() {
            return;
        }
        let target = &world.machines[world.chance.below(world.machines.len())];
        let role = if world.chance.is(400) { Role::Worker } else { Role::Manager };
        if world.lacks_a_log.get() {
            // Losing a log and a manager at the same time is more than three managers can bear.
            world.lacks_a_log.set(!faults::is_whole(&world).await);
            if world.lacks_a_log.get() {
                continue;
            }
        }
        if role == Role::Worker {
            world.demoted.set(Instant::now());
        }
        let through = some_manager(&world);
        let changed = ask(&world, host, through, async |manager: Reached| set(&manager, &target.node, role).await);
        if let Outcome::Done(true) = changed.await {
            world.note(|| format!("machine {} is to be a {role:?}", target.host));
            world.counts.borrow_mut().roles += 1;
        }
    }
}

/// Sets a node's role; returns whether it had another one.
async fn set(manager: &Reached, node: &NodeId, role: Role) -> Result<bool, ControlError> {
    let there = manager.control.node(node.as_str())?;
    let spec = NodeSpec { role, ..there.spec.clone() };
    manager.control.update_node(node.as_str(), Some(there.meta.version), spec).await?;
    Ok(there.spec.role != role)
}

/// Destroys most managers, then recovers: the survivor with the longest log forms a new cluster, and the others rejoin
/// it.
pub(crate) async fn lose_most(world: &Rc<World>) {
    let mut machines: Vec<&Machine> = world.machines.iter().collect();
    let left = (machines.len() - 1) / 2;
    while machines.len() > left {
        let burnt = machines.remove(world.chance.below(machines.len()));
        world.note(|| format!("machine {} burns", burnt.host));
        burnt.power_off(&world.chance).await;
    }
    sleep(world.chance.millis(0, 20_000)).await;
    let end = |machine: &Machine| machine.reached().map(|reached| reached.leadership.status().end);
    machines.sort_by_key(|machine| end(machine));
    let Some(chosen) = machines.pop() else { return };
    for machine in world.machines.iter().filter(|machine| machine.host != chosen.host) {
        machine.power_off(&world.chance).await;
        machine.manages.set(false);
        machine.forget_log(world).await;
    }
    world.note(|| format!("a cluster is made of what machine {} knows", chosen.host));
    chosen.power_off(&world.chance).await;
    if let Err(error) = chosen.start_as(world, Begin::Forced).await {
        return world.fail(error);
    }
    chosen.has_power.set(true);
    as_leader(world, async |leader| leader.control.drop_other_managers(&chosen.node).await).await;
    world.counts.borrow_mut().forced += 1;
    for machine in &world.machines {
        world.start(machine).await;
    }
    promote_all(world).await;
}

/// Makes all machines managers, whoever leads.
pub(crate) async fn promote_all(world: &World) {
    for machine in &world.machines {
        let promoted = as_leader(world, async |leader| set(&leader, &machine.node, Role::Manager).await);
        promoted.await;
    }
}

/// Repeats a request to the leader, whoever that is, until it succeeds.
pub(crate) async fn as_leader<T>(world: &World, what: impl AsyncFn(Reached) -> Result<T, ControlError>) {
    let until = Instant::now() + CALM;
    while world.is_well() {
        let leader = world.machines.iter().filter_map(Machine::reached).find(|reached| reached.leadership.leads());
        if let Some(leader) = leader
            && let Ok(Ok(_)) = timeout(PATIENCE, what(leader)).await
        {
            return;
        }
        if Instant::now() >= until {
            let states = world.machines.iter().map(|machine| {
                let raft = machine.reached().map(|reached| reached.leadership.status());
                format!("machine {} ({}): {raft:?}", machine.host, machine.raft_id())
            });
            let states: Vec<_> = states.collect();
            world.fail(format!("{} s after all works again nobody leads: {}", CALM.as_secs(), states.join(", ")));
        }
        sleep(Duration::from_millis(100)).await;
    }
}
