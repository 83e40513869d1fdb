//! Which volumes are being moved, and which have to move together.

use std::collections::BTreeSet;

use hoist_proto::{
    id::NodeId,
    protocol::Protocol,
    spec::{Mount, Service, ServiceLifecycle, Task, VolumeMove},
};
use hoist_store::Tables;

use super::volumes::names_of;

/// Returns the move that a volume is part of.
pub(crate) fn move_of<'a>(tables: &'a Tables, name: &str) -> Option<&'a VolumeMove> {
    tables.automation()?.moves.values().find(|moving| moving.volumes.iter().any(|volume| volume == name))
}

pub(crate) fn is_held(tables: &Tables, name: &str) -> bool {
    move_of(tables, name).is_some_and(|moving| moving.phase.holds_tasks())
}

/// Returns the services that mount a volume.
pub(crate) fn users<'a>(tables: &'a Tables, name: &'a str) -> impl Iterator<Item = &'a Service> {
    let services = tables.services().iter().filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed);
    services.map(|service| &**service).filter(move |service| {
        service.spec.task.container.mounts.iter().any(|mount| Mount::local_volume(mount) == Some(name))
            || tables.tasks_of(&service.id).any(|task| names_of(tables, task).any(|own| own == name))
    })
}

/// Returns a volume with all that tasks on its node mount together with it, directly or through others.
pub(crate) fn group(tables: &Tables, name: &str, node: &NodeId) -> BTreeSet<String> {
    let mounted: Vec<BTreeSet<String>> = tables.tasks_on(node).map(|task| names_of(tables, task).collect()).collect();
    let mut group = BTreeSet::from([name.to_owned()]);
    while let Some(more) = mounted.iter().find(|names| !names.is_disjoint(&group) && !names.is_subset(&group)) {
        group.extend(more.iter().cloned());
    }
    // A task that has ended may name a volume that no longer exists.
    group.retain(|other| {
        other == name || tables.volumes().named(other).is_some_and(|volume| volume.nodes.contains(node))
    });
    group
}

pub(crate) fn leaves_on_drain(tables: &Tables, name: &str) -> bool {
    let labels = tables.volumes().named(name).map(|volume| &volume.spec.labels);
    tables.protocol() >= Protocol::MOVES_AND_BACKUPS
        && labels.is_some_and(|labels| VolumeMove::is_on_drain(labels) == Ok(true))
}

/// Returns the volume whose move takes a task off its node when that is drained. The task runs until then.
pub(crate) fn moved_with(tables: &Tables, task: &Task) -> Option<String> {
    let (name, node) = (names_of(tables, task).next().filter(|_| task.slot != 0)?, task.node.as_ref()?);
    group(tables, &name, node).iter().all(|name| leaves_on_drain(tables, name)).then_some(name)
}
