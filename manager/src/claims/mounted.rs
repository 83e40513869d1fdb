//! Compares claims with the mounts of a task.

use std::path::{Path, PathBuf};

use hoist_proto::spec::{
    ClaimScope, ClusterClaim, DataKind, ExclusiveTasks, Mount, MountKind, Service, ServiceMode, Task, WrittenData,
    bound_directory, mounted_disk,
};
use hoist_store::Tables;

use super::{of_task, on_source, scope};

/// Fills in the placeholders that are the same for all tasks of a slot, and returns whether the slot's number is among
/// them. `None` when each task has a source of its own.
pub(crate) fn fill_in(source: &str, task: &Task) -> Option<(String, bool)> {
    let mut name = String::new();
    let mut is_per_slot = false;
    let mut rest = source;

    while let Some((before, after)) = rest.split_once("{{") {
        let (inside, after) = after.split_once("}}")?;
        name.push_str(before);
        match inside.trim_matches('-').trim() {
            ".Task.ID" | ".Task.Name" => return None,
            ".Task.Slot" => {
                is_per_slot = true;
                name.push_str(&task.slot.to_string());
            }
            ".Service.Name" => name.push_str(&task.service_name),
            ".Service.ID" => name.push_str(task.service.as_str()),
            // This placeholder depends on the node, which has not been chosen yet.
            other => name.push_str(&format!("{{{{{other}}}}}")),
        }
        rest = after;
    }

    name.push_str(rest);
    Some((name, is_per_slot))
}

/// Returns the volume or the host's path behind a mount, which may be a volume that stands for a directory or a disk.
fn source_of(tables: &Tables, task: &Task, mount: &Mount) -> Option<String> {
    let source = mount.source.as_deref().filter(|_| matches!(mount.kind, MountKind::Volume | MountKind::Bind))?;
    let recorded = tables.volumes().named(source).map(|volume| &volume.spec.driver_options);
    let mut all_options = recorded.into_iter().chain([&mount.driver_options]);
    let behind = all_options.find_map(|options| bound_directory(options).or_else(|| mounted_disk(options)));

    fill_in(behind.unwrap_or(source), task).map(|(source, _)| source)
}

/// Returns the paths of the host that a task mounts.
pub(crate) fn mounted_paths(tables: &Tables, task: &Task) -> Vec<PathBuf> {
    let sources = task.spec.container.mounts.iter().filter_map(|mount| source_of(tables, task, mount));
    sources.map(PathBuf::from).filter(|path| path.is_absolute()).collect()
}

/// Returns whether a task mounts this data, a part of it, or a directory around it.
fn mounts(tables: &Tables, task: &Task, data: &WrittenData) -> bool {
    let mut mounts = task.spec.container.mounts.iter();
    mounts.any(|mount| match source_of(tables, task, mount) {
        Some(source) if source.contains("{{") => data.is_at(&mount.target),
        Some(source) if mount.written_source().is_none() => Path::new(&source) == Path::new(&data.source),
        Some(source) => Path::new(&source).starts_with(&data.source) || Path::new(&data.source).starts_with(&source),
        None => false,
    })
}

fn is_anonymous(mount: &Mount) -> bool {
    mount.kind == MountKind::Volume && mount.named_volume().is_none()
}

/// Returns whether a task gets an anonymous volume of its slot. Only nodes know an image's `VOLUME`, so one that the last
/// container has had is taken to be still there.
fn inherits(task: &Task, data: &WrittenData, was_in_last_container: bool) -> bool {
    let at_target = task.spec.container.mounts.iter().find(|mount| data.is_at(&mount.target));
    let is_renewed = task.spec.renew_anon_volumes && task.node.is_none();

    !is_renewed && at_target.map_or(was_in_last_container, is_anonymous)
}

/// Returns the part of a claim that a task mounts, and that counts as its data.
pub(crate) fn kept_data_of<'a>(
    tables: &Tables,
    record: &'a ClusterClaim,
    task: &Task,
    scope: ClaimScope,
) -> Vec<&'a WrittenData> {
    let is_mounted = |data: &WrittenData| match data.kind {
        DataKind::AnonymousVolume => inherits(task, data, record.claim.data.contains(data)),
        _ => mounts(tables, task, data),
    };
    record.claim.all_data().filter(|data| scope.covers(data) && is_mounted(data)).collect()
}

/// What a task has instead of the data that its slot's last container had at a path.
pub(crate) enum MountChange<'a> {
    /// The data is mounted at this other path.
    Moved {
        target: &'a str,
    },
    /// The path has this other volume or directory.
    Replaced {
        source: String,
    },
    Removed,
}

/// Returns `None` if a task finds the data at the path where its slot has written it.
pub(crate) fn mount_change<'a>(tables: &Tables, task: &'a Task, data: &WrittenData) -> Option<MountChange<'a>> {
    let all = &task.spec.container.mounts;
    let at_target = all.iter().find(|mount| data.is_at(&mount.target));
    let is_inherited = at_target.map_or(data.kind == DataKind::AnonymousVolume, is_anonymous);

    let leads_to_data = |mount: &Mount| {
        let Ok(below) = Path::new(&data.target).strip_prefix(&mount.target) else { return false };
        match source_of(tables, task, mount) {
            Some(source) if !source.contains("{{") => Path::new(&source).join(below) == Path::new(&data.source),
            // Only the node can fill in the name.
            _ => data.is_at(&mount.target) && mount.source.as_ref().is_some_and(|source| source.contains("{{")),
        }
    };
    if is_inherited || all.iter().any(leads_to_data) {
        return None;
    }

    if let Some(source) = at_target.and_then(|mount| source_of(tables, task, mount)) {
        return Some(MountChange::Replaced { source });
    }
    let elsewhere =
        all.iter().find(|mount| source_of(tables, task, mount).is_some_and(|source| data.is_named(&source)));
    Some(elsewhere.map_or(MountChange::Removed, |mount| MountChange::Moved { target: &mount.target }))
}

/// Returns what a task's slot has written and must not lose.
pub(crate) fn kept_data<'a>(tables: &'a Tables, task: &Task) -> Vec<&'a WrittenData> {
    let record = of_task(tables, task);
    record.map(|record| kept_data_of(tables, record, task, scope(tables, task))).unwrap_or_default()
}

/// Returns the names of the anonymous volumes that a task stays with.
pub(crate) fn anonymous_volumes(tables: &Tables, task: &Task) -> Vec<String> {
    let anonymous = kept_data(tables, task).into_iter().filter(|data| data.kind == DataKind::AnonymousVolume);
    anonymous.map(|data| data.source.clone()).collect()
}

/// Returns data of which a task is its service's only writer, so that its successor must not run beside it. A service whose
/// replicas share their data evidently tolerates that.
pub(crate) fn writes_alone(tables: &Tables, service: &Service, task: &Task) -> Option<String> {
    let scope = ClaimScope::of_service(&service.spec);
    if scope == ClaimScope::Nothing
        || ExclusiveTasks::of_labels(&service.spec.labels) == Ok(Some(ExclusiveTasks(false)))
    {
        return None;
    }

    let replicas = match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        _ => 1,
    };
    let Some(record) = of_task(tables, task) else {
        // Nodes of older versions report no claims.
        let volume =
            task.spec.container.mounts.iter().find_map(|mount| mount.written_source().and(mount.local_volume()));
        return volume.filter(|_| replicas <= 1).map(|name| format!("volume {name}"));
    };

    let has_second_writer = |data: &WrittenData| {
        on_source(tables, &data.source).iter().any(|other| {
            let owner = &other.claim.owner;
            let is_sibling = owner.service_name == service.spec.name
                && owner.slot != task.slot
                && service.spec.has_slot(owner.slot, replicas);
            is_sibling && (data.is_shared || other.node == record.node)
        })
    };
    let mut written = record.claim.data.iter().filter(|data| scope.covers(data));
    written.find(|data| !has_second_writer(data)).map(ToString::to_string)
}
