//! Plans a project's networks and volumes.

use std::collections::BTreeMap;

use hoist_proto::{
    id::{NetworkId, VolumeId},
    label::CONFIG_HASH,
    protocol::Protocol,
    spec::{
        BackupPolicy, ClusterNetwork, ClusterVolume, NetworkSpec, OVERLAY_DRIVER, PlanAction, RecordMeta, ResourceKind,
        Task, VolumeSpec,
    },
};

use hoist_store::Tables;

use super::ProjectPlanner;
use crate::control::ControlError;
use crate::protocol_version;

/// Plans the networks; returns the record's id for each key.
pub(super) fn networks(planner: &mut ProjectPlanner<'_>) -> Result<BTreeMap<String, NetworkId>, ControlError> {
    let mut ids = BTreeMap::new();
    let desired = planner.desired;
    for wanted in &desired.networks {
        let name = &wanted.spec.name;
        let there = planner.tables.networks().named(name).cloned();
        let spec = fit(planner, &wanted.spec, wanted.external);
        let outdated =
            there.as_ref().and_then(|there| recreate_cause(planner.tables, &there.spec, &wanted.spec, &spec));
        let new = |external: bool| ClusterNetwork {
            id: NetworkId::random(),
            meta: RecordMeta::default(),
            spec: spec.clone(),
            project: (!external).then(|| desired.project.clone()),
            key: (!external).then(|| wanted.key.clone()),
            external,
            removing: false,
            allocation: None,
        };
        let id = match there {
            Some(there) if wanted.external => there.id.clone(),
            None if wanted.external && planner.known.lacks(ResourceKind::Network, name) => {
                let driver = if spans_nodes(planner.tables) { "-d overlay --attachable " } else { "" };
                return Err(ControlError::Conflict(format!(
                    "network {name} is declared as external, but does not exist: create it with \"hoist network create \
                     {driver}{name}\""
                )));
            }
            None if wanted.external => {
                let network = new(true);
                let id = network.id.clone();
                planner.planned.writes.networks.push(network);
                id
            }
            None => {
                let network = new(false);
                let id = network.id.clone();
                planner.step(PlanAction::Create, ResourceKind::Network, name, None, "it does not exist");
                planner.planned.writes.networks.push(network);
                id
            }
            Some(there) if there.project.as_deref() != Some(&desired.project) => {
                let whose = there
                    .project
                    .as_ref()
                    .map_or_else(|| "outside of any project".into(), |p| format!("of project {p:?}"));
                planner.warn(format!(
                    "network {name:?} {whose} already exists and is used as it is; declare it as external"
                ));
                there.id.clone()
            }
            Some(there) if outdated.is_some() => {
                let network = new(false);
                let id = network.id.clone();
                planner.step(PlanAction::Recreate, ResourceKind::Network, name, None, outdated.unwrap_or_default());
                planner.planned.writes.remove_networks.push((*there).clone());
                planner.planned.writes.networks.push(network);
                id
            }
            Some(there) => {
                if there.removing {
                    let mut kept = (*there).clone();
                    kept.removing = false;
                    planner.planned.writes.networks.push(kept);
                }
                planner.step(PlanAction::Keep, ResourceKind::Network, name, None, "it exists");
                there.id.clone()
            }
        };
        ids.insert(wanted.key.clone(), id);
    }
    Ok(ids)
}

/// Returns why an existing network must be replaced by `fitted`, which is `wanted` adapted to this cluster.
fn recreate_cause(
    tables: &Tables,
    there: &NetworkSpec,
    wanted: &NetworkSpec,
    fitted: &NetworkSpec,
) -> Option<&'static str> {
    if there.labels.get(CONFIG_HASH) != wanted.labels.get(CONFIG_HASH) {
        return Some("its definition changed");
    }
    if there.driver == fitted.driver {
        return None;
    }
    // A project that ran before `hoist swarm init` keeps running as it is until other nodes can take part.
    let was_local = there.driver.is_empty() && wanted.driver.is_empty();
    match (was_local, tables.nodes().len() > 1) {
        (true, false) => None,
        (true, true) => Some("the network must now span several nodes"),
        (false, _) => Some("its definition changed"),
    }
}

/// Makes a network without a driver span nodes, if the cluster is open for other nodes to join.
fn fit(planner: &mut ProjectPlanner<'_>, wanted: &NetworkSpec, external: bool) -> NetworkSpec {
    let mut spec = wanted.clone();
    if external || !spans_nodes(planner.tables) {
        return spec;
    }
    match spec.driver.as_str() {
        "" => {
            spec.driver = OVERLAY_DRIVER.to_owned();
            // On a single machine every container can be connected to every network, so allow that here too.
            spec.attachable = true;
        }
        "bridge" if planner.tables.nodes().len() > 1 => planner.warn(format!(
            "network {:?} has the driver bridge: its containers reach only those on the same node; leave the driver \
             out, or use overlay, for one that spans nodes",
            spec.name
        )),
        _ => {}
    }
    spec
}

/// Returns whether there is a cluster that other nodes can join.
fn spans_nodes(tables: &Tables) -> bool {
    tables.cluster().is_some_and(|cluster| cluster.pki.is_some())
}

/// Returns whether the volume's name is a template, which gives each task a separate volume.
fn is_template(name: &str) -> bool {
    name.contains("{{")
}

/// Returns whether no node is known to have the volume of this record, and no task is about to create it.
fn was_removed(planner: &ProjectPlanner<'_>, volume: &ClusterVolume) -> bool {
    let is_user = |task: &Task| task.spec.volumes.contains(&volume.id) && !task.status.state.is_final();
    planner.known.lacks(ResourceKind::Volume, &volume.spec.name)
        && !is_template(&volume.spec.name)
        && volume.nodes.iter().all(|node| planner.known.asked.as_ref() == Some(node))
        && !planner.tables.tasks().iter().any(|task| is_user(task))
}

/// Plans the volumes. A volume whose definition changed is kept, so that its data is not lost.
pub(super) fn volumes(planner: &mut ProjectPlanner<'_>) -> Result<BTreeMap<String, VolumeId>, ControlError> {
    let mut ids = BTreeMap::new();
    let desired = planner.desired;
    for wanted in &desired.volumes {
        let name = &wanted.spec.name;
        let has_settings = wanted.spec.labels.keys().any(|label| VolumeSpec::is_setting(label));
        if has_settings {
            let what = format!("volume {name} has x-hoist-move or x-hoist-backup, which");
            protocol_version::require(planner.tables, Protocol::MOVES_AND_BACKUPS, &what)
                .map_err(ControlError::Precondition)?;
        }
        let targets = planner.tables.automation().map(|automation| &automation.backup_targets);
        if let Ok(BackupPolicy { to: Some(to), .. }) = BackupPolicy::of_labels(&wanted.spec.labels)
            && targets.is_none_or(|targets| !targets.contains_key(&to))
        {
            planner.warn(format!(
                "volume {name} is not backed up until its target exists: hoist backup target add {to} ADDRESS"
            ));
        }
        let there = planner.tables.volumes().named(name).cloned();
        let is_here = wanted.external && !planner.known.lacks(ResourceKind::Volume, name);
        let id = match there {
            None if wanted.external && !is_here && !is_template(name) && planner.tables.nodes().len() < 2 => {
                return Err(ControlError::Conflict(format!(
                    "volume {name} is declared as external, but does not exist: create it with \"hoist volume create \
                     {name}\", or remove \"external\""
                )));
            }
            None => {
                let volume = ClusterVolume {
                    id: VolumeId::random(),
                    meta: RecordMeta::default(),
                    spec: wanted.spec.clone(),
                    project: (!wanted.external).then(|| desired.project.clone()),
                    key: (!wanted.external).then(|| wanted.key.clone()),
                    external: wanted.external,
                    noted: false,
                    removing: false,
                    // A volume that was created by hand is probably on the node that received this request.
                    nodes: planner.known.asked.iter().filter(|_| is_here).cloned().collect(),
                };
                let id = volume.id.clone();
                if !wanted.external {
                    planner.step(PlanAction::Create, ResourceKind::Volume, name, None, "it does not exist");
                }
                planner.planned.writes.volumes.push(volume);
                id
            }
            Some(there) if wanted.external => {
                // Without settings in this file, it keeps those of its owner.
                let mut kept = (*there).clone();
                kept.spec.take_settings(&wanted.spec.labels);
                planner.planned.writes.volumes.extend((has_settings && kept != *there).then_some(kept));
                there.id.clone()
            }
            // The volume was previously declared as external, or used by a service outside of any project.
            Some(there) if there.noted || there.external => {
                planner.step(PlanAction::Keep, ResourceKind::Volume, name, None, "it exists");
                planner.planned.writes.volumes.push(ClusterVolume {
                    spec: wanted.spec.clone(),
                    project: Some(desired.project.clone()),
                    key: Some(wanted.key.clone()),
                    external: false,
                    noted: false,
                    ..(*there).clone()
                });
                there.id.clone()
            }
            // The record outlives a volume that was removed by hand, and must not bring its old definition back.
            Some(there) if there.spec != wanted.spec && was_removed(planner, &there) => {
                planner.step(PlanAction::Create, ResourceKind::Volume, name, None, "it does not exist");
                planner.planned.writes.volumes.push(ClusterVolume {
                    spec: wanted.spec.clone(),
                    project: Some(desired.project.clone()),
                    key: Some(wanted.key.clone()),
                    removing: false,
                    ..(*there).clone()
                });
                there.id.clone()
            }
            Some(there) if there.project.as_deref() != Some(&desired.project) => {
                let whose = there
                    .project
                    .as_ref()
                    .map_or_else(|| "outside of any project".into(), |p| format!("of project {p:?}"));
                // Default names are equal only by accident, as for `b_c` of project `a` and `c` of project `a_b`.
                if *name == format!("{}_{}", desired.project, wanted.key) || there.removing || has_settings {
                    return Err(ControlError::Conflict(format!(
                        "volume {name:?} {whose} already exists; declare it as external to use it"
                    )));
                }
                planner.warn(format!(
                    "volume {name:?} {whose} already exists and is used as it is; declare it as external"
                ));
                there.id.clone()
            }
            Some(there) => {
                if there.spec.labels.get(CONFIG_HASH) != wanted.spec.labels.get(CONFIG_HASH) {
                    planner.warn(format!(
                        "volume {name:?} exists with a different definition and is kept as it is, with its data; \
                         remove it to have it recreated"
                    ));
                }
                let mut kept = ClusterVolume { removing: false, ..(*there).clone() };
                kept.spec.take_settings(&wanted.spec.labels);
                if kept != *there {
                    planner.planned.writes.volumes.push(kept);
                }
                planner.step(PlanAction::Keep, ResourceKind::Volume, name, None, "it exists");
                there.id.clone()
            }
        };
        ids.insert(wanted.key.clone(), id);
    }
    Ok(ids)
}
