//! Injects random faults, one after the other.

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use hoist_proto::{protocol::Protocol, spec::Role};
use hoist_store::Tables;
use tokio::time::sleep;

use crate::{machine::ManagerMachine, world::SimulatedCluster};

/// A request that was made this long ago has been carried out, or never will be.
const REQUEST_SETTLE_TIME: Duration = Duration::from_secs(10);

/// Injects faults until the simulation stops it.
pub(crate) async fn run(world: Rc<SimulatedCluster>) {
    while world.is_active() {
        sleep(world.chance.millis(200, 5_000)).await;
        if !world.is_active() {
            return;
        }
        world.counts.borrow_mut().faults += 1;
        let chance = &world.chance;
        let (machine, agent) = (chance.below(world.machines.len()), chance.below(world.agents.len()));
        match chance.below(14) {
            0 => for_a_while(&world, 500, 6_000, machine).await,
            // The outage is long enough for the other managers to compact their logs.
            1 => for_a_while(&world, 15_000, 25_000, machine).await,
            2 => {
                world.record_event(|| format!("manager {machine} loses power during a write"));
                let disk = world.machines[machine].disk.borrow().clone();
                disk.fail_after_writes(chance.below(30) as u32);
                for _ in 0..100 {
                    if disk.is_failing() {
                        break;
                    }
                    sleep(Duration::from_millis(20)).await;
                }
                for_a_while(&world, 100, 2_000, machine).await;
            }
            3 => {
                world.record_event(|| format!("the disk of manager {machine} is full"));
                let disk = world.machines[machine].disk.borrow().clone();
                disk.set_full(true);
                later(&world, 500, 8_000, move |_| disk.set_full(false));
            }
            4 | 5 => {
                let side: Vec<bool> = (0..world.hosts()).map(|_| chance.with_permille(400)).collect();
                world.record_event(|| format!("the network is partitioned: {side:?}"));
                for from in 0..world.hosts() {
                    for to in (0..world.hosts()).filter(|to| side[from] != side[*to]) {
                        world.network.cut(from, to);
                    }
                }
                later(&world, 1_000, 15_000, |world| world.network.heal());
            }
            6 => {
                let other = chance.below(world.hosts());
                world.record_event(|| format!("the link from manager {machine} to {other} is cut"));
                world.network.cut(machine, other);
                later(&world, 1_000, 12_000, |world| world.network.heal());
            }
            7 => {
                world.record_event(|| "the network is degraded".into());
                world.network.degrade(chance.below(300) as u32, chance.below(300) as u32, chance.millis(0, 150));
                later(&world, 2_000, 12_000, |world| world.network.heal());
            }
            8 => {
                let off = chance.below(20 * 60_000) as i64 - 10 * 60_000;
                world.record_event(|| format!("the clock of manager {machine} jumps by {off} ms"));
                world.machines[machine].clock.jump_to(off);
            }
            9 => {
                world.record_event(|| format!("agent {agent} loses power"));
                world.agents[agent].power_off();
                later(&world, 500, 25_000, move |world| world.agents[agent].power_on());
            }
            10 => {
                world.record_event(|| format!("agent {agent} restarts"));
                world.agents[agent].restart_daemon();
            }
            11 => upgrade(&world, machine).await,
            12 if is_fully_replicated(&world).await && world.demoted.get().elapsed() > REQUEST_SETTLE_TIME => {
                world.record_event(|| format!("manager {machine} loses its log"));
                world.lacks_a_log.set(true);
                world.machines[machine].power_off(&world.chance).await;
                world.machines[machine].discard_log(&world).await;
                for_a_while(&world, 500, 6_000, machine).await;
            }
            _ => {
                let off = chance.below(4 * 60_000) as i64 - 2 * 60_000;
                world.record_event(|| format!("the clock of agent {agent} jumps by {off} ms"));
                world.agents[agent].clock.jump_to(off);
            }
        }
    }
}

/// Cuts agents off between the arrival of a task and its first claim there, a moment that random faults rarely hit.
pub(crate) async fn cut_off_newcomers(world: Rc<SimulatedCluster>) {
    while world.is_active() {
        for agent in &world.agents {
            if !agent.containers.take_newcomer() || !world.chance.with_permille(400) {
                continue;
            }

            world.record_event(|| format!("agent {} is cut off before a claim", agent.number));
            world.counts.borrow_mut().faults += 1;
            for machine in &world.machines {
                world.network.cut(agent.host, machine.host);
                world.network.cut(machine.host, agent.host);
            }
            later(&world, 5_000, 20_000, |world| world.network.heal());
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Drops change notifications to the managers' control loops, until the simulation ends.
pub(crate) async fn drop_notifications(world: Rc<SimulatedCluster>) {
    while world.is_active() {
        sleep(world.chance.millis(500, 5_000)).await;
        let commits = 1 + world.chance.below(3) as u32;
        if let Some(reached) =
            world.machines.iter().filter_map(ManagerMachine::running_manager).find(|one| one.leadership.leads())
        {
            world.record_event(|| format!("the leader's loops miss the notifications of {commits} commits"));
            world.counts.borrow_mut().lost_notes += commits as usize;
            reached.store.drop_notifications(commits);
        }
    }
}

/// Upgrades a machine to a newer version, if there is one.
async fn upgrade(world: &Rc<SimulatedCluster>, machine: usize) {
    let program = &world.machines[machine].program;
    if program.get() < Protocol::NEWEST {
        world.record_event(|| format!("machine {machine} is upgraded"));
        for_a_while(world, 100, 2_000, machine).await;
        program.set(Protocol::NEWEST);
    }
}

/// Whether acknowledged writes are on more than one disk: all managers are running, and they are raft's only voters.
pub(crate) async fn is_fully_replicated(world: &SimulatedCluster) -> bool {
    let manage: Vec<&ManagerMachine> = world.machines.iter().filter(|machine| machine.manages.get()).collect();
    let expected: BTreeSet<u64> = manage.iter().map(|machine| machine.raft_id()).collect();
    for machine in &manage {
        let Some(reached) = machine.running_manager() else { return false };
        let members = reached.raft.members().await;
        let voters: BTreeSet<u64> = members.iter().filter(|member| member.voter).map(|member| member.id).collect();
        let is_clear = |tables: &Tables| {
            tables.nodes().iter().all(|node| (node.spec.role == Role::Manager) == (node.manager && node.raft.is_some()))
        };
        if voters != expected || !reached.store.view(is_clear) {
            return false;
        }
    }
    expected.len() > 2
}

/// Cuts a manager's power for a while.
async fn for_a_while(world: &Rc<SimulatedCluster>, least: u64, most: u64, machine: usize) {
    world.record_event(|| format!("manager {machine} loses power"));
    world.machines[machine].power_off(&world.chance).await;
    let world = world.clone();
    let wait = world.chance.millis(least, most);
    tokio::task::spawn_local(async move {
        sleep(wait).await;
        world.start(&world.machines[machine]).await;
    });
}

fn later(world: &Rc<SimulatedCluster>, least: u64, most: u64, what: impl FnOnce(&SimulatedCluster) + 'static) {
    let (world, wait) = (world.clone(), world.chance.millis(least, most));
    tokio::task::spawn_local(async move {
        sleep(wait).await;
        what(&world);
    });
}

/// Repairs all injected faults.
pub(crate) async fn end(world: &Rc<SimulatedCluster>) {
    world.record_event(|| "all faults are repaired".into());
    world.network.heal();
    for machine in &world.machines {
        let disk = machine.disk.borrow().clone();
        disk.set_full(false);
        let is_old = machine.program.replace(Protocol::NEWEST) != Protocol::NEWEST;
        if (disk.is_failing() || is_old) && machine.is_on() {
            machine.power_off(&world.chance).await;
        }
        machine.clock.jump_to(0);
        world.start(machine).await;
    }
    world
        .machines
        .iter()
        .filter_map(ManagerMachine::running_manager)
        .for_each(|reached| reached.store.drop_notifications(0));
    for agent in &world.agents {
        agent.clock.jump_to(0);
        agent.power_on();
    }
}
