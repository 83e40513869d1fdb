//! Which volumes are being moved, and which have to move together.

use std::collections::BTreeSet;

use hoist_proto::{
    id::{NodeId, TaskId},
    label,
    protocol::Protocol,
    spec::{
        BackupJob, BackupPart, ClaimOwner, ClaimScope, ClaimStanding, DataKind, Mount, Service, ServiceLifecycle, Task,
        TaskState, VolumeMove, WrittenData,
    },
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use super::{
    affinity::companions_of,
    inventory,
    volumes::{all_names_of, names_of},
};
use crate::claims;

/// Returns the move that a volume is part of.
pub(crate) fn move_of<'a>(tables: &'a Tables, name: &str) -> Option<&'a VolumeMove> {
    tables.automation()?.moves.values().find(|moving| moving.volumes.iter().any(|volume| volume == name))
}

/// Returns whether the nodes have reported the result of a move. A node's reports arrive in order, so none from before the
/// move can follow.
pub(crate) fn is_reported(tables: &Tables, moving: &VolumeMove) -> bool {
    let has_reported = |node: &NodeId, name: &str| {
        let is_claimed = claims::on_source(tables, name).iter().any(|record| record.node == *node);
        match tables.volumes().named(name) {
            Some(volume) if volume.unreported_by.contains(node) => false,
            _ if *node == moving.from => !is_claimed,
            Some(_) => true,
            // An anonymous volume is known by its claim alone.
            None => is_claimed,
        }
    };

    let mut nodes = [&moving.from, &moving.to].into_iter().filter(|node| tables.nodes().get(node).is_some());
    nodes.all(|node| moving.volumes.iter().all(|name| has_reported(node, name)))
}

/// Returns the services with these volumes that have yet to start on a node, or to pass their health checks there.
pub(crate) fn starting_users<'a>(tables: &'a Tables, node: &NodeId, volumes: &'a [String]) -> BTreeSet<&'a str> {
    let services = volumes.iter().flat_map(|name| users(tables, name));
    let running = services.filter(|service| service.spec.lifecycle == ServiceLifecycle::Running);

    running
        .flat_map(|service| tables.tasks_of(&service.id))
        .filter(|task| task.desired <= TaskState::Running && task.node.as_ref().is_none_or(|own| own == node))
        .filter(|task| task.status.displayed_state() < TaskState::Running)
        .map(|task| &*task.service_name)
        .collect()
}

/// Returns whether tasks that mount a volume have to wait for a move, a backup or a restore.
pub(crate) fn is_held(tables: &Tables, name: &str) -> bool {
    move_of(tables, name).is_some_and(|moving| moving.phase.holds_tasks())
        || tables.open_backup_jobs().any(|job| job.held_data().iter().any(|(source, _)| *source == name))
}

/// Returns the job for which a task has to wait, because it copies or replaces the data of its slot.
pub(crate) fn holding_job<'a>(tables: &'a Tables, task: &Task) -> Option<&'a BackupJob> {
    let is_own = |part: &BackupPart| part.owners.iter().any(|owner| owner.replica == ClaimOwner::of(task));
    tables.open_backup_jobs().map(AsRef::as_ref).find(|job| job.held_data().iter().any(|(_, part)| is_own(part)))
}

/// Returns the restore that is going to replace a volume or a path.
pub(crate) fn restore_of<'a>(tables: &'a Tables, source: &str) -> Option<&'a BackupJob> {
    let mut jobs = tables.open_backup_jobs().map(AsRef::as_ref);
    jobs.find(|job| job.restored_parts().iter().any(|restored| restored.destination.source == source))
}

/// Returns the services that mount a volume.
pub(crate) fn users<'a>(tables: &'a Tables, name: &'a str) -> impl Iterator<Item = &'a Service> {
    let services = tables.services().iter().filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed);
    services.map(|service| &**service).filter(move |service| {
        service.spec.task.container.mounts.iter().any(|mount| Mount::local_volume(mount) == Some(name))
            || tables.tasks_of(&service.id).any(|task| all_names_of(tables, task).any(|own| own == name))
    })
}

/// Returns the tasks on a node that have one of the volumes mounted, or are about to.
pub(crate) fn tasks_with<'a>(
    tables: &'a Tables,
    node: &'a NodeId,
    volumes: &'a [String],
) -> impl Iterator<Item = &'a Task> {
    let is_placed = |task: &&Task| task.status.state >= TaskState::Assigned && !task.status.state.is_final();
    let mounts = |task: &&Task| all_names_of(tables, task).any(|name| volumes.contains(&name));
    tables.tasks_on(node).map(|task| &**task).filter(is_placed).filter(mounts)
}

/// Tells those tasks to stop. Jobs would lose their work, so they go on.
pub(crate) fn stop_users(tx: &mut Tx<'_>, node: &NodeId, volumes: &[String]) -> Result<(), StoreError> {
    let users = tasks_with(tx, node, volumes)
        .filter(|task| task.desired <= TaskState::Running && !task.spec.container.labels.contains_key(label::JOB));
    let users: Vec<TaskId> = users.map(|task| task.id.clone()).collect();
    crate::tasks::interrupt(tx, &users)
}

/// Returns the node that has a named volume, or an anonymous one that a service has claimed.
pub(crate) fn location<'a>(tables: &'a Tables, name: &str) -> Option<&'a NodeId> {
    let claimed = || anonymous_data(tables, name).map(|(node, _)| node);
    inventory::holders(tables, name).next_back().or_else(claimed)
}

/// Returns the anonymous volume of a service that has this name, or this short name, with its node.
pub(crate) fn anonymous_data<'a>(tables: &'a Tables, name: &str) -> Option<(&'a NodeId, &'a WrittenData)> {
    let mut records = tables.claims().iter().filter(|record| record.standing == ClaimStanding::Current);
    records.find_map(|record| {
        let data = record.claim.data.iter().find(|data| data.kind == DataKind::AnonymousVolume && data.is_named(name));
        Some((&record.node, data?))
    })
}

/// Returns a volume with all that services on its node mount together with it, directly or through others.
pub(crate) fn group(tables: &Tables, name: &str, node: &NodeId) -> BTreeSet<String> {
    // A task that has ended may name a volume that no longer exists.
    let is_there = |name: &String| tables.volumes().named(name).is_some_and(|volume| volume.nodes.contains(node));
    let of_tasks = tables.tasks_on(node).map(|task| names_of(tables, task).filter(is_there).collect());

    let records = tables.claims().by(RecordIndex::Node, node.as_str());
    let of_claims = records.filter(|record| record.standing == ClaimStanding::Current).map(|record| {
        let service = tables.services().named(&record.claim.owner.service_name);
        let scope = service.map(|service| ClaimScope::of_service(&service.spec));
        let is_kept = |data: &&WrittenData| match data.kind {
            DataKind::AnonymousVolume => scope == Some(ClaimScope::Everything),
            _ => is_there(&data.source),
        };
        record.claim.data.iter().filter(is_kept).map(|data| data.source.clone()).collect()
    });
    let mounted: Vec<BTreeSet<String>> = of_tasks.chain(of_claims).collect();

    let mut group = BTreeSet::from([name.to_owned()]);
    while let Some(more) = mounted.iter().find(|names| !names.is_disjoint(&group) && !names.is_subset(&group)) {
        group.extend(more.iter().cloned());
    }
    group
}

/// Returns whether a group of volumes leaves a node that is drained. Anonymous ones go with those that have a name, and so
/// do those that only an earlier release has mounted.
pub(crate) fn group_leaves_on_drain(tables: &Tables, group: &BTreeSet<String>) -> bool {
    let mut named = group.iter().filter(|name| tables.volumes().named(name).is_some());
    named.all(|name| leaves_on_drain(tables, name) || !is_mounted(tables, name))
}

/// Returns whether a volume is part of a service's present definition, or of a task that has not ended.
fn is_mounted(tables: &Tables, name: &str) -> bool {
    users(tables, name).any(|service| {
        let counts = |task: &Task| task.spec_hash == service.spec_hash || !task.status.state.is_final();
        let mut tasks = tables.tasks_of(&service.id).filter(|task| counts(task));

        service.spec.task.container.mounts.iter().any(|mount| mount.local_volume() == Some(name))
            || tasks.any(|task| names_of(tables, task).any(|own| own == name))
    })
}

/// Returns what keeps a task on its node even if its volumes move away.
pub(crate) fn immovable_part(tables: &Tables, task: &Task) -> Option<String> {
    let mut kept = claims::kept_data(tables, task).into_iter();
    let path = kept.find(|data| !data.is_shared && !data.kind.is_volume());
    if let Some(data) = path {
        return Some(format!("writes to {data}"));
    }

    let moves_too = |service: &Service| {
        let mut theirs = claims::of_service(tables, &service.spec.name).flat_map(|record| &record.claim.data);
        theirs.any(|data| all_names_of(tables, task).any(|name| name == data.source))
    };
    let staying = companions_of(tables, task).find(|(_, service)| !moves_too(service));
    staying.map(|(container, _)| format!("runs beside container {container}"))
}

pub(crate) fn leaves_on_drain(tables: &Tables, name: &str) -> bool {
    let labels = tables.volumes().named(name).map(|volume| &volume.spec.labels);
    tables.protocol() >= Protocol::MOVES_AND_BACKUPS
        && labels.is_some_and(|labels| VolumeMove::is_on_drain(labels) == Ok(true))
}

/// Returns the volume whose move takes a task off its node when that is drained. The task runs until then.
pub(crate) fn moved_with(tables: &Tables, task: &Task) -> Option<String> {
    let (name, node) = (names_of(tables, task).next().filter(|_| task.slot != 0)?, task.node.as_ref()?);
    let leaves = leaves_on_drain(tables, &name) && group_leaves_on_drain(tables, &group(tables, &name, node));
    (leaves && immovable_part(tables, task).is_none()).then_some(name)
}
