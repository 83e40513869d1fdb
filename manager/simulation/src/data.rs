//! Services with data, and the rules that protect data and jobs. Unlike those in `check`, they also hold on nodes that are cut
//! off.

use std::collections::{BTreeMap, BTreeSet};

use hoist_manager::control::{ControlApi, ControlError};
use hoist_proto::protocol::Protocol;
use hoist_proto::spec::{DataKind, Mount, MountKind, ServiceMode, Task, VolumePolicy};

use crate::{
    backups,
    check::{key_of, slot_of},
    claims::{SHARED_DIRECTORY, SLOT_PLACEHOLDER},
    client::service,
    world::SimulatedCluster,
};

/// A service with a volume on its node's disk.
const DATABASE_SERVICE: &str = "database";
pub(crate) const DATABASE_VOLUME: &str = "data";
/// A service that is the only writer of a volume that all nodes can mount.
const SINGLE_WRITER_SERVICE: &str = "writer";
/// Services whose data only their claims know of.
const DIRECTORY_SERVICE: &str = "directory";
const ANONYMOUS_SERVICE: &str = "anonymous";
const SHARED_DIRECTORY_SERVICE: &str = "shared-directory";
/// A service with a volume for each slot, one with two volumes, and one that mounts the second of those.
const SLOTS_SERVICE: &str = "slots";
const TWO_VOLUMES_SERVICE: &str = "two-volumes";
const NEIGHBOUR_SERVICE: &str = "neighbour";
/// A service with a directory on every node.
const GLOBAL_SERVICE: &str = "global";
pub(crate) const BACKED_UP_SERVICES: [&str; 4] = [DATABASE_SERVICE, SLOTS_SERVICE, TWO_VOLUMES_SERVICE, GLOBAL_SERVICE];
/// The label with the number of a job's tasks.
pub(crate) const TASK_COUNT_LABEL: &str = "simulation.tasks";

pub(crate) fn local_volume() -> Mount {
    Mount { source: Some(DATABASE_VOLUME.into()), target: "/data".into(), ..Mount::default() }
}

/// Whether the database has created its volume.
pub(crate) fn exists(world: &SimulatedCluster) -> bool {
    world.agents.iter().any(|agent| agent.containers.with_volume(|volume, _| volume.named.is_some()))
}

pub(crate) fn mounts_volume(task: &Task) -> bool {
    task.spec.container.mounts.iter().any(|mount| mount.local_volume() == Some(DATABASE_VOLUME))
}

/// Checks that at most one copy of the volume can be mounted, that this has every write, and that some copy has.
fn check_copies(world: &SimulatedCluster) -> Result<(), String> {
    let volumes: Vec<_> =
        world.agents.iter().map(|agent| agent.containers.with_volume(|volume, _| volume.clone())).collect();
    let writes: u64 = volumes.iter().map(|volume| volume.writes).sum();
    let writable: Vec<u64> =
        volumes.iter().filter(|volume| volume.sealed_by.is_none()).filter_map(|volume| volume.named).collect();
    let mut copies = volumes.iter().flat_map(|volume| volume.named.iter().chain(volume.kept.values()));
    let is_safe = if writable.is_empty() {
        writes == 0 || copies.any(|content| *content == writes)
    } else {
        writable == [writes]
    };
    if is_safe { Ok(()) } else { Err(format!("the volume had {writes} writes, and its copies are {volumes:?}")) }
}

/// Checks that no slot has ever run without the local data to which it, or another user of a volume, had written.
fn check_homes(world: &SimulatedCluster) -> Result<(), String> {
    let mut homes: BTreeMap<String, usize> = BTreeMap::new();
    for agent in &world.agents {
        for claim in agent.containers.claims().iter().filter(|claim| claim.owner.service_name != GLOBAL_SERVICE) {
            // The database's volume may move, and `check_copies` follows it.
            for data in claim.data.iter().filter(|data| !data.is_shared && data.source != DATABASE_VOLUME) {
                let name = if data.kind == DataKind::Volume { data.source.clone() } else { claim.owner.to_string() };
                if let Some(other) = homes.insert(name, agent.number).filter(|other| *other != agent.number) {
                    return Err(format!(
                        "{data} of {} was written on agents {other} and {}",
                        claim.owner, agent.number
                    ));
                }
            }
        }
    }
    Ok(())
}

/// Creates a service for each kind of data.
pub(crate) async fn create(control: &ControlApi, backs_up: bool) -> Result<(), ControlError> {
    let with_policy = |name: &str| {
        let mut spec = service(name, 1, false);
        if backs_up && BACKED_UP_SERVICES.contains(&name) {
            spec.labels.extend(backups::policy_labels());
        }
        spec
    };
    if backs_up {
        backups::add_target(control).await?;
    }

    let driver_options = [("type".to_owned(), "nfs".to_owned())].into();
    let shared = Mount { source: Some("shared".into()), driver_options, ..local_volume() };
    for (name, mount) in [(DATABASE_SERVICE, local_volume()), (SINGLE_WRITER_SERVICE, shared)] {
        let mut spec = with_policy(name);
        spec.task.container.mounts.push(mount);
        control.create_service(spec).await?;
    }

    // Only claims protect the other kinds, and managers of the first version store none.
    if control.store().view(|tables| tables.protocol() < Protocol::CLAIMS) {
        return Ok(());
    }

    let directory = |path: &str| Mount { kind: MountKind::Bind, source: Some(path.into()), ..local_volume() };
    let volume = |name: &str| Mount { source: Some(name.into()), target: format!("/{name}"), ..Mount::default() };
    let per_slot = Mount { source: Some(format!("slot-{SLOT_PLACEHOLDER}")), ..local_volume() };
    let replicated = |replicas| ServiceMode::Replicated { replicas };

    for (name, mode, mounts) in [
        (DIRECTORY_SERVICE, replicated(1), vec![directory("/srv/data")]),
        (ANONYMOUS_SERVICE, replicated(1), vec![Mount { source: None, ..local_volume() }]),
        (SHARED_DIRECTORY_SERVICE, replicated(1), vec![directory(SHARED_DIRECTORY)]),
        (SLOTS_SERVICE, replicated(2), vec![per_slot]),
        (TWO_VOLUMES_SERVICE, replicated(1), vec![volume("first"), volume("second")]),
        (NEIGHBOUR_SERVICE, replicated(1), vec![volume("second")]),
        (GLOBAL_SERVICE, ServiceMode::Global, vec![directory("/srv/node")]),
    ] {
        let mut spec = with_policy(name);
        spec.mode = mode;
        spec.labels.insert(VolumePolicy::VOLUMES_LABEL.into(), "stay".into());
        spec.task.container.mounts = mounts;
        // The network's few addresses are for the other services to compete for.
        spec.task.container.networks.clear();
        control.create_service(spec).await?;
    }
    Ok(())
}

/// Periodically checks the rules that protect data and jobs.
#[derive(Default)]
pub(crate) struct DataSafetyChecker {
    /// The single-task jobs that have completed.
    completed: BTreeSet<String>,
}

impl DataSafetyChecker {
    pub(crate) fn check(&mut self, world: &SimulatedCluster) -> Result<(), String> {
        let mut running: BTreeMap<(String, String), usize> = BTreeMap::new();
        check_copies(world)?;
        check_homes(world)?;
        for agent in &world.agents {
            for task in agent.running().into_iter().map(|made| made.task).filter(must_run_once) {
                if let Some(other) = running.insert((key_of(&task), slot_of(&task)), agent.number) {
                    return Err(format!("{} runs on agents {other} and {} at once", key_of(&task), agent.number));
                }
            }
            let is_drained = world.known.borrow().drained.contains(&agent.number);
            if agent.containers.take_stopped().iter().any(|task| key_of(task) == DATABASE_SERVICE)
                && !is_drained
                && !world.moves_volume
            {
                return Err(format!("the database was stopped on agent {} without a request to stop it", agent.number));
            }
            for task in agent.containers.take_completed() {
                let is_single = task.spec.container.labels.get(TASK_COUNT_LABEL).is_some_and(|tasks| tasks == "1");
                // A drain stops a job, which may complete at that very moment.
                if is_single && !is_drained && !self.completed.insert(key_of(&task)) {
                    return Err(format!("{} completed, and ran again", key_of(&task)));
                }
            }
        }
        Ok(())
    }
}

fn must_run_once(task: &Task) -> bool {
    let container = &task.spec.container;
    container.labels.contains_key(TASK_COUNT_LABEL) || !container.mounts.is_empty()
}
