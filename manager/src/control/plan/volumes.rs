//! Plans a project's volumes.

use std::{collections::BTreeMap, path::Path};

use hoist_convert::{DesiredResource, DesiredService};
use hoist_proto::{
    id::VolumeId,
    label::CONFIG_HASH,
    protocol::Protocol,
    spec::{
        BackupPolicy, ClusterVolume, Mount, MountKind, PlanAction, RecordMeta, ResourceKind, ServiceLifecycle,
        ServiceSpec, Task, TaskState, VolumeSpec,
    },
};

use super::ProjectPlanner;
use crate::{
    control::{
        ControlError,
        confine::{confined_owner_of_volume, is_under_rules},
    },
    protocol_version,
};

/// Returns whether the volume's name is a template, which gives each task a separate volume.
pub(crate) fn is_template(name: &str) -> bool {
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

/// Plans the volumes. A volume whose definition changed is kept with its data, unless the user has agreed.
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
        if !wanted.external && there.as_ref().is_none_or(|there| there.project.is_none()) {
            warn_of_foreign_files(planner, name);
        }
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
                let is_default_name = *name == format!("{}_{}", desired.project, wanted.key);
                if is_default_name
                    || there.removing
                    || has_settings
                    || is_under_rules(planner.tables, there.project.as_deref())
                {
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
                plan_existing(planner, &there, wanted);
                there.id.clone()
            }
        };
        by_name.insert(name, id.clone());
        ids.insert(wanted.key.clone(), id);
    }
    Ok(ids)
}

/// Any name that no rule reserves is free for the users of other projects, as in `backup restore --as`.
fn warn_of_foreign_files(planner: &mut ProjectPlanner<'_>, name: &str) {
    let project = &planner.desired.project;
    if let Some(owner) = confined_owner_of_volume(planner.tables, &planner.known.found, name, project) {
        planner.warn(format!(
            "volume {name:?} already exists, and has files of project {owner:?}; it is used as it is, so remove it if \
             you did not expect them"
        ));
    }
}

/// Returns what determines where a volume's files are. Options compare as paths, because Docker Compose keeps the trailing
/// slash of a device.
fn storage(spec: &VolumeSpec) -> (&str, Vec<(&String, &Path)>) {
    let driver = if spec.driver.is_empty() { "local" } else { &spec.driver };
    (driver, spec.driver_options.iter().map(|(name, value)| (name, Path::new(value))).collect())
}

/// Plans a volume that the project already has.
fn plan_existing(planner: &mut ProjectPlanner<'_>, there: &ClusterVolume, wanted: &DesiredResource<VolumeSpec>) {
    let name = &wanted.spec.name;
    let known = planner.known;
    let is_only_here = there.nodes.iter().all(|node| known.node.as_ref() == Some(node));
    let actual = known.volumes.get(name).filter(|_| is_only_here);

    // Another tool may have recreated it since it was recorded. One that was created by hand is used as it is.
    let is_handmade = actual.is_some_and(|actual| !actual.labels.contains_key(CONFIG_HASH));
    let mut kept = ClusterVolume { removing: false, ..there.clone() };
    if let Some(actual) = actual.filter(|actual| !is_handmade && storage(actual) != storage(&there.spec)) {
        kept.spec = if storage(actual) == storage(&wanted.spec) { &wanted.spec } else { actual }.clone();
    }
    kept.spec.take_settings(&wanted.spec.labels);

    let needs_new_volume = storage(&kept.spec) != storage(&wanted.spec) && !is_handmade && !is_template(name);
    let is_agreed = planner.options.recreate_volumes && !planner.options.no_recreate;
    let remedy = match needs_new_volume.then(|| users(planner, there)) {
        Some(Ok(users)) if is_agreed => {
            let cause = "its driver or options changed; the containers that mount it are recreated too";
            planner.step(PlanAction::Recreate, ResourceKind::Volume, name, None, cause);
            planner.planned.outdated_volumes.insert(there.id.clone(), users);
            return;
        }
        Some(Ok(_)) => "run \"hoist up -y\" to have it recreated without that data".to_owned(),
        Some(Err(other)) => format!("\"hoist up -y\" recreates it only together with service {other}, which mounts it"),
        None => "remove it to have it recreated".to_owned(),
    };

    if definition(&kept.spec) != definition(&wanted.spec) {
        planner.warn(format!(
            "volume {name:?} exists with a different definition and is kept as it is, with its data; {remedy}"
        ));
    }
    if kept != *there {
        planner.planned.writes.volumes.push(kept);
    }
    planner.step(PlanAction::Keep, ResourceKind::Volume, name, None, "it exists");
}

/// Returns the keys of the services whose containers must go with a volume, or the name of one that this request would not
/// bring back.
fn users(planner: &ProjectPlanner<'_>, volume: &ClusterVolume) -> Result<Vec<String>, String> {
    let mounts_it = |spec: &ServiceSpec| {
        let mut mounted = spec.task.container.mounts.iter().filter_map(Mount::named_volume);
        spec.lifecycle != ServiceLifecycle::Removed && mounted.any(|name| name == volume.spec.name)
    };
    let (stored, desired) = (planner.tables.services(), &planner.desired.services);
    let is_desired = |spec: &ServiceSpec| desired.iter().any(|wanted| wanted.spec.name == spec.name);
    if let Some(other) = stored.iter().find(|service| mounts_it(&service.spec) && !is_desired(&service.spec)) {
        return Err(other.spec.name.clone());
    }

    // Dependencies come first, so one pass also finds those with `volumes_from` or a shared namespace.
    let mut keys = Vec::new();
    for wanted in desired {
        let is_bound = wanted.bound_to.iter().any(|other| keys.contains(other));
        if stored.named(&wanted.spec.name).is_some_and(|service| is_bound || mounts_it(&service.spec)) {
            keys.push(wanted.key.clone());
        }
    }
    Ok(keys)
}

/// Gives an anonymous mount the named volume that the service's containers have at its path, as Compose does. Since the
/// service then names the volume, it is claimed, placed and backed up as before.
pub(super) fn keep_mounted(planner: &ProjectPlanner<'_>, wanted: &DesiredService, spec: &mut ServiceSpec) {
    let (tables, options) = (planner.tables, planner.options);
    let Some(there) = tables.services().named(&spec.name) else { return };
    let has_container = |task: &Task| task.desired != TaskState::Remove && !planner.known.lacks_container_of(task);
    let is_renewed = options.renew_anon_volumes && wanted.chosen;
    if options.stack || is_renewed || !tables.tasks_of(&there.id).any(|task| has_container(task)) {
        return;
    }

    let mounts = spec.task.container.mounts.iter_mut();
    for mount in mounts.filter(|mount| mount.kind == MountKind::Volume && mount.named_volume().is_none()) {
        let has_target = |before: &&Mount| Path::new(&before.target) == Path::new(&mount.target);
        let Some(before) = there.spec.task.container.mounts.iter().find(has_target) else { continue };
        let Some(volume) = before.named_volume().and_then(|name| tables.volumes().named(name)) else { continue };

        *mount = Mount { read_only: mount.read_only, ..before.clone() };
        if !spec.task.volumes.contains(&volume.id) {
            spec.task.volumes.push(volume.id.clone());
        }
    }
}
