//! Moves of the database's volume. The managers' side is the real one; requests to the agents and their answers get lost.

use std::{rc::Rc, time::Duration};

use hoist_manager::control::{CopyPass, VolumeNodes};
use hoist_proto::{
    id::NodeId,
    spec::{VolumeFacts, VolumeMove, VolumeStep, VolumeStepError},
};
use tokio::time::sleep;

use crate::{
    client::{send_request, some_manager},
    containers::SimulatedContainers,
    data::DATABASE_VOLUME,
    machine::{ManagerHandles, ManagerMachine},
    network::HostIndex,
    world::SimulatedCluster,
};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
const LOST_ANSWER_PERMILLE: u32 = 40;

/// The agents as one manager reaches them.
struct AgentVolumes<'a> {
    world: &'a SimulatedCluster,
    manager: HostIndex,
}

impl AgentVolumes<'_> {
    async fn ask<T>(
        &self,
        node: &NodeId,
        work: impl FnOnce(&SimulatedContainers) -> Result<T, &'static str>,
    ) -> Result<T, VolumeStepError> {
        let (world, lost) = (self.world, || VolumeStepError::NoAnswer { node: node.to_string(), why: "lost".into() });
        let agent = world.agents.iter().find(|agent| agent.node == *node).ok_or_else(lost)?;
        sleep(world.chance.millis(1, 300)).await;
        if !world.network.travel(self.manager, agent.host).await || !agent.on.get() {
            return Err(lost());
        }
        let answer = work(&agent.containers);
        if !world.network.travel(agent.host, self.manager).await || world.chance.with_permille(LOST_ANSWER_PERMILLE) {
            return Err(lost());
        }
        answer.map_err(|why| VolumeStepError::Refused { node: node.to_string(), why: why.into() })
    }
}

impl VolumeNodes for AgentVolumes<'_> {
    async fn examine(&self, node: &NodeId, _: &[String]) -> Result<VolumeFacts, VolumeStepError> {
        self.ask(node, |machine| {
            machine.with_volume(|volume, _| volume.named).map(|_| VolumeFacts::default()).ok_or("no such volume")
        })
        .await
    }

    async fn step(&self, node: &NodeId, step: VolumeStep) -> Result<(), VolumeStepError> {
        self.world.record_event(|| format!("manager {} asks {} for {step:?}", self.manager, node.short()));
        let is_retiring = matches!(step, VolumeStep::Retire { .. });
        self.ask(node, |machine| machine.with_volume(|volume, is_mounted| volume.take(step, is_mounted))).await?;
        self.world.counts.borrow_mut().moves += usize::from(is_retiring);
        Ok(())
    }

    async fn copy(&self, id: &str, moving: &VolumeMove, pass: CopyPass) -> Result<u64, VolumeStepError> {
        let content = self
            .ask(&moving.from, |machine| machine.with_volume(|volume, _| volume.named).ok_or("no such volume"))
            .await?;
        let is_first = matches!(pass, CopyPass::First { .. });
        self.ask(&moving.to, |machine| machine.with_volume(|volume, _| volume.receive(id, content, is_first))).await?;
        Ok(0)
    }

    fn report(&self, _: &str, _: &str) {}
}

pub(crate) async fn term_ends(machine: &ManagerMachine, leader: &ManagerHandles) {
    let term = leader.leadership.status().term;
    let is_leading = |running: ManagerHandles| running.leadership.leads() && running.leadership.status().term == term;

    while machine.manager_if_not_restarted(leader.life).is_some_and(is_leading) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Carries out moves whenever a manager considers itself the leader.
pub(crate) async fn run_mover(world: Rc<SimulatedCluster>, manager: HostIndex) {
    loop {
        sleep(POLL_INTERVAL).await;
        let machine = &world.machines[manager];
        let Some(leader) = machine.running_manager().filter(|running| running.leadership.leads()) else { continue };
        let Some(id) = leader.store.view(|tables| tables.automation()?.moves.keys().next().cloned()) else { continue };
        let nodes = AgentVolumes { world: &world, manager };
        tokio::select! {
            biased;
            () = term_ends(machine, &leader) => {}
            () = leader.control.carry_out_move(&id, &nodes) => {}
        }
    }
}

pub(crate) async fn run_move_client(world: Rc<SimulatedCluster>, host: HostIndex) {
    while world.is_active() {
        sleep(world.chance.millis(100, 1_500)).await;
        let node = &world.chance.pick_one(&world.agents).node;
        let request =
            async |manager: ManagerHandles| manager.control.request_move(DATABASE_VOLUME, node.as_str()).await;
        let _ = send_request(&world, host, some_manager(&world), request).await;
    }
}
