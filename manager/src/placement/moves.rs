//! Which volumes are being moved, and which have to move together.

use std::collections::BTreeSet;

use hoist_proto::{
    id::{NodeId, TaskId},
    label,
    protocol::Protocol,
    spec::{Mount, Service, ServiceLifecycle, Task, TaskState, VolumeMove},
};
use hoist_store::{StoreError, Tables, Tx};

use super::volumes::names_of;

/// Returns the move that a volume is part of.
pub(crate) fn move_of<'a>(tables: &'a Tables, name: &str) -> Option<&'a VolumeMove> {
    tables.automation()?.moves.values().find(|moving| moving.volumes.iter().any(|volume| volume == name))
}

/// Returns whether tasks that mount a volume have to wait for a move or a backup.
pub(crate) fn is_held(tables: &Tables, name: &str) -> bool {
    move_of(tables, name).is_some_and(|moving| moving.phase.holds_tasks())
        || tables.automation().is_some_and(|automation| automation.stopped_for_backup.as_deref() == Some(name))
}

/// Returns the services that mount a volume.
pub(crate) fn users<'a>(tables: &'a Tables, name: &'a str) -> impl Iterator<Item = &'a Service> {
    let services = tables.services().iter().filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed);
    services.map(|service| &**service).filter(move |service| {
        service.spec.task.container.mounts.iter().any(|mount| Mount::local_volume(mount) == Some(name))
            || tables.tasks_of(&service.id).any(|task| names_of(tables, task).any(|own| own == name))
    })
}

/// Returns the tasks on a node that have one of the volumes mounted, or are about to.
pub(crate) fn tasks_with<'a>(
    tables: &'a Tables,
    node: &'a NodeId,
    volumes: &'a [String],
) -> impl Iterator<Item = &'a Task> {
    let is_placed = |task: &&Task| task.status.state >= TaskState::Assigned && !task.status.state.is_final();
    let mounts = |task: &&Task| names_of(tables, task).any(|name| volumes.contains(&name));
    tables.tasks_on(node).map(|task| &**task).filter(is_placed).filter(mounts)
}

/// Tells those tasks to stop. Jobs would lose their work, so they go on.
pub(crate) fn stop_users(tx: &mut Tx<'_>, node: &NodeId, volumes: &[String]) -> Result<(), StoreError> {
    let users = tasks_with(tx, node, volumes)
        .filter(|task| task.desired <= TaskState::Running && !task.spec.container.labels.contains_key(label::JOB));
    let users: Vec<TaskId> = users.map(|task| task.id.clone()).collect();
    users.iter().try_for_each(|id| tx.modify::<Task>(id, |task| task.desired = TaskState::Shutdown))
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
