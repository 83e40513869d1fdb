//! Keeps a restore from setting back what it was not asked for: projects change, while their old backups stay.

use std::{collections::BTreeSet, path::Path};

use hoist_proto::spec::{BackupPart, DataKind, PartOwner, RestoredPart, Service};
use hoist_store::Tables;

use super::{
    catalog::{CatalogEntry, Choice},
    coverage::{all_parts, existing_service},
    destination::{declared_mount, present_data},
    subject::list,
};

/// Drops the snapshots of what their services no longer mount.
pub(super) fn keep_mounted(tables: &Tables, entries: &mut Vec<CatalogEntry>) {
    let is_mounted = |part: &BackupPart, owner: &PartOwner| {
        let Some(service) = existing_service(tables, &owner.replica.service_name) else { return true };
        let mut mounts = service.spec.task.container.mounts.iter();
        let source = declared_mount(tables, owner).and_then(|mount| mount.source.as_deref()).unwrap_or_default();
        match part.kind {
            DataKind::Volume => source.contains("{{") || mounts.any(|mount| mount.named_volume() == Some(&part.source)),
            DataKind::AnonymousVolume => source.is_empty(),
            _ => {
                source.starts_with('/')
                    || present_data(tables, part).is_some()
                    || tables.volumes().named(source).is_some_and(|volume| !volume.spec.driver_options.is_empty())
            }
        }
    };

    // Of two that a replica has had at one path, the later one counts.
    let mut taken = BTreeSet::new();
    entries.sort_by_key(|entry| std::cmp::Reverse(entry.set().moment));
    let newest_first = entries.clone();
    entries.retain(|entry| {
        let part = entry.part();
        let place = |owner: &PartOwner| (owner.clone(), (owner.replica.slot == 0).then(|| part.node_name.clone()));
        part.owners.iter().filter(|owner| is_mounted(part, owner) && taken.insert(place(owner))).count() > 0
    });

    for entry in entries {
        take_newest_of_path(entry, &newest_first);
    }
}

/// A backup is named after the path in the container, so a host's path has two series if that was changed and changed back.
fn take_newest_of_path(entry: &mut CatalogEntry, newest_first: &[CatalogEntry]) {
    let identity = |entry: &CatalogEntry| {
        let part = entry.part();
        (part.kind, part.source.clone(), part.node_name.clone(), entry.snapshot.note.is_dump)
    };
    let is_newer_copy = |other: &&CatalogEntry| {
        other.is_good() && other.set().moment > entry.set().moment && identity(other) == identity(entry)
    };
    let Some(newer) = newest_first.iter().find(is_newer_copy).filter(|_| !entry.part().kind.is_volume()) else {
        return;
    };

    let part = entry.part().clone();
    *entry = newer.clone();
    entry.snapshot.note.part = part;
}

/// Drops the snapshots of services that a project no longer has, unless they are the last of what another one mounts.
pub(super) fn leave_out_former_services(tables: &Tables, project: &str, choice: &mut Choice) {
    let of_project = tables
        .services()
        .iter()
        .filter(|service| service.spec.compose.as_ref().is_some_and(|origin| origin.project == project));
    let services: Vec<&Service> =
        of_project.filter_map(|service| existing_service(tables, &service.spec.name)).collect();
    let is_unused = |part: &BackupPart| {
        let mut mounts = services.iter().flat_map(|service| &service.spec.task.container.mounts);
        !services.is_empty() && mounts.all(|mount| mount.source.as_ref() != Some(&part.source))
    };

    let all = choice.entries.clone();
    let is_superseded = |entry: &CatalogEntry| {
        let mut later = all.iter().filter(|other| other.set().moment > entry.set().moment).map(CatalogEntry::part);
        later.any(|other| (&other.source, &other.node_name) == (&entry.part().source, &entry.part().node_name))
    };

    let is_former = |entry: &mut CatalogEntry| {
        let has_owner = entry.part().services().any(|service| existing_service(tables, service).is_some());
        !has_owner && (is_unused(entry.part()) || is_superseded(entry))
    };
    let former = list(choice.entries.extract_if(.., is_former).map(|entry| entry.part().name()));
    if !former.is_empty() {
        choice.warnings.push(format!("{former} is left out, since the project does not have its service now"));
    }
}

/// Names the other data that goes back in time because it lies inside a restored directory.
pub(super) fn nested_data(tables: &Tables, restored: &[RestoredPart]) -> Vec<String> {
    let mut warnings = Vec::new();
    for inner in all_parts(tables) {
        let source = &inner.part.source;
        let mut outers =
            restored.iter().filter(|outer| outer.node == inner.node).map(|outer| &outer.destination.source);

        if let Some(outer) = outers.find(|outer| *outer != source && Path::new(source).starts_with(outer)) {
            warnings.push(format!("{source} is inside {outer}, and goes back to the moment of that backup"));
        }
    }
    warnings
}
