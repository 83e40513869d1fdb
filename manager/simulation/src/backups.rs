//! Backups, restores and drills. The managers' side is the real one; requests get lost or hang, and users give up or cancel.

use std::{collections::BTreeMap, rc::Rc};

use hoist_manager::control::{BackupNodes, BackupOptions, ControlApi, ControlError};
use hoist_proto::{
    id::NodeId,
    spec::{
        BackupPhase, BackupPolicy, BackupTarget, DrillPolicy, RestoreOptions, SecretText, VolumeStep, VolumeStepError,
        backup_step::BackupStep,
    },
};
use hoist_store::Tables;
use serde_json::Value;
use tokio::time::sleep;

use crate::{
    backup_model::{AskedNode, StepFailure},
    client::{send_request, some_manager},
    data::{BACKED_UP_SERVICES, DATABASE_VOLUME},
    machine::ManagerHandles,
    moves::{POLL_INTERVAL, term_ends},
    network::HostIndex,
    world::SimulatedCluster,
};

const TARGET: &str = "offsite";
const LOST_ANSWER_PERMILLE: u32 = 15;
const HANGING_PERMILLE: u32 = 30;
const EMPTY_PERMILLE: u32 = 80;

pub(crate) fn policy_labels() -> BTreeMap<String, String> {
    let keys = [("to", TARGET), ("keep.last", "1"), ("stall_timeout", "5s")];
    keys.map(|(key, value)| (format!("{}{key}", BackupPolicy::LABEL_PREFIX), value.to_owned())).into()
}

pub(crate) async fn add_target(control: &ControlApi) -> Result<(), ControlError> {
    let target = BackupTarget { address: "/offsite".into(), key: SecretText("key".into()), variables: BTreeMap::new() };
    control.set_backup_target(TARGET, target).await
}

/// The nodes as one manager reaches them.
struct ReachedNodes<'a> {
    world: &'a SimulatedCluster,
    manager: HostIndex,
}

impl BackupNodes for ReachedNodes<'_> {
    async fn send(&self, node: &NodeId, step: VolumeStep) -> Result<Value, VolumeStepError> {
        let world = self.world;
        let lost = || VolumeStepError::NoAnswer { node: node.to_string(), why: "lost".into() };
        let refused = |why: &str| VolumeStepError::Refused { node: node.to_string(), why: why.into() };
        let VolumeStep::BackupJob(request) = step else { return Err(refused("it is not a step of a backup")) };

        let may_hang = matches!(request.step, BackupStep::PrepareCopies(_) | BackupStep::UploadCopy(_));
        if may_hang && world.chance.with_permille(HANGING_PERMILLE) {
            return std::future::pending().await;
        }
        sleep(world.chance.millis(1, 150)).await;

        let bytes = if world.chance.with_permille(EMPTY_PERMILLE) { 0 } else { 1 << 20 };
        let mut asked = AskedNode { id: node, incarnation: 0, bytes, moved_volume: Some(DATABASE_VOLUME) };
        let agent = world.agents.iter().find(|agent| agent.node == *node);
        if let Some(agent) = agent {
            if !world.network.travel(self.manager, agent.host).await || !agent.on.get() {
                return Err(lost());
            }
            let is_here =
                agent.containers.with_volume(|volume, _| volume.named.is_some() && volume.sealed_by.is_none());
            asked.incarnation = agent.containers.incarnation();
            asked.moved_volume.take_if(|_| is_here);
        }

        // The cluster's state is sealed with a key that the seed does not determine.
        if !matches!(request.step, BackupStep::UploadState(_)) {
            world.record_event(|| format!("manager {} asks {} for {:?}", self.manager, node.short(), request.step));
        }
        let answer = world.backups.borrow_mut().take(&asked, *request).map_err(|failure| match failure {
            StepFailure::Refused(why) => refused(why),
            StepFailure::Violation(what) => {
                world.fail(what);
                lost()
            }
        });

        match agent {
            Some(agent) if !world.network.travel(agent.host, self.manager).await => Err(lost()),
            Some(_) if world.chance.with_permille(LOST_ANSWER_PERMILLE) => Err(lost()),
            _ => answer,
        }
    }
}

/// Carries out jobs whenever a manager considers itself the leader.
pub(crate) async fn run_jobs(world: Rc<SimulatedCluster>, manager: HostIndex) {
    let machine = &world.machines[manager];
    let nodes = ReachedNodes { world: &world, manager };
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(leader) = machine.running_manager().filter(|running| running.leadership.leads()) else { continue };
        tokio::select! {
            biased;
            () = term_ends(machine, &leader) => {}
            () = leader.control.run_backup_jobs(&nodes) => {}
        }
    }
}

pub(crate) async fn run_client(world: Rc<SimulatedCluster>, host: HostIndex) {
    while world.is_active() {
        sleep(world.chance.millis(50, 700)).await;
        let service = *world.chance.pick_one(&BACKED_UP_SERVICES);
        let nodes = ReachedNodes { world: &world, manager: some_manager(&world) };

        let request = async |ManagerHandles { control, .. }| {
            let jobs = match world.chance.below(10) {
                0 => return control.cancel_backup_jobs(service).await,
                1..=3 => control.request_restore(&nodes, service, RestoreOptions::default()).await?,
                4 => control.request_drill(service, DrillPolicy::default()).await?,
                _ => control.request_backup(service, None, BackupOptions::default()).await?,
            };
            let _ = tokio::time::timeout(world.chance.millis(0, 1_500), jobs.ended()).await;
            Ok(())
        };
        let _ = send_request(&world, host, nodes.manager, request).await;
    }
}

/// Checks that all jobs have ended, that no drill claims too much, and that each restore says whether it has replaced anything.
pub(crate) fn check_jobs(world: &SimulatedCluster, tables: &Tables) -> Result<(), String> {
    if let Some(job) = tables.open_backup_jobs().next() {
        return Err(format!("a backup job is not finished: {job:?}"));
    }

    let backups = world.backups.borrow();
    let mut drills = tables.backup_reports().iter().flat_map(|report| &report.drills);
    if let Some((id, _)) = drills.find(|(id, has_passed)| *has_passed && !backups.proven.contains(id)) {
        return Err(format!("backup {id} has passed a drill, but no service has started on it"));
    }

    for job in tables.backup_jobs().iter().filter(|job| !job.restored_parts().is_empty()) {
        let has_replaced = |node: &NodeId| {
            backups.installed.iter().any(|(session, place)| session.starts_with(job.id.as_str()) && place == node)
        };
        let replaced = job.restored_parts().iter().filter(|restored| has_replaced(&restored.node)).count();

        let is_whole = replaced == job.restored_parts().len();
        if is_whole != (job.phase == BackupPhase::Succeeded) || (replaced > 0) != job.message.contains("Restored") {
            return Err(format!("{replaced} parts were replaced by {job:?}"));
        }
    }
    Ok(())
}
