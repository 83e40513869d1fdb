//! Plans a project's volumes.

use std::collections::BTreeMap;

use hoist_proto::{
    id::VolumeId,
    protocol::Protocol,
    spec::{BackupPolicy, ClusterVolume, PlanAction, RecordMeta, ResourceKind, Task, VolumeSpec},
};

use super::ProjectPlanner;
use crate::{control::ControlError, protocol_version};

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

/// Returns what only a new volume could change. Its hash would also count other keys of the file, such as misspelt ones.
fn definition(spec: &VolumeSpec) -> VolumeSpec {
    let mut definition = spec.clone();
    definition.labels.retain(|label, _| !VolumeSpec::is_setting(label) && !label.starts_with("com.docker.compose."));
    definition
}

/// Plans the volumes. A volume whose definition changed is kept, so that its data is not lost.
pub(super) fn plan(planner: &mut ProjectPlanner<'_>) -> Result<BTreeMap<String, VolumeId>, ControlError> {
    let mut ids = BTreeMap::new();
    let desired = planner.desired;
    // Several keys may name the same volume. A definition counts before an external declaration.
    let (external, own): (Vec<_>, Vec<_>) = desired.volumes.iter().partition(|wanted| wanted.external);
    let mut by_name = BTreeMap::<&String, VolumeId>::new();
    for wanted in own.into_iter().chain(external) {
        let name = &wanted.spec.name;
        if let Some(id) = by_name.get(name) {
            ids.insert(wanted.key.clone(), id.clone());
            continue;
        }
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
                    "external volume {name:?} not found: create it with \"hoist volume create \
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
                    generations: BTreeMap::new(),
                    vanished_from: None,
                    empty_on: Vec::new(),
                    unreported_by: Vec::new(),
                    replaced_on: Vec::new(),
                    foreign_on: Vec::new(),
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
            // The volume was previously declared as external, or used by a service outside of any project; or a `down`
            // has recorded it from a claim, without its definition.
            Some(there)
                if there.noted
                    || there.external
                    || there.key.is_none() && there.project.as_ref() == Some(&desired.project) =>
            {
                planner.step(PlanAction::Keep, ResourceKind::Volume, name, None, "it exists");
                planner.planned.writes.volumes.push(ClusterVolume {
                    spec: wanted.spec.clone(),
                    project: Some(desired.project.clone()),
                    key: Some(wanted.key.clone()),
                    external: false,
                    noted: false,
                    removing: false,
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
                if definition(&there.spec) != definition(&wanted.spec) {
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
        by_name.insert(name, id.clone());
        ids.insert(wanted.key.clone(), id);
    }
    Ok(ids)
}
