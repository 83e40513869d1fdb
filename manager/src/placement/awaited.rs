//! Keeps a service's reserved CPUs, memory and devices for it between two of its tasks.
//!
//! An update, a restart, a backup or a move stops a task before its successor has a node. Without this, whatever waits for
//! resources would get them in that gap, and the service would stay down until that has ended.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::{
    id::{NodeId, TaskId},
    label,
    spec::{ClaimOwner, MovePhase, Service, ServiceLifecycle, ServiceMode, Task, TaskState, VolumeMove},
};
use hoist_scheduler::{SchedulerSnapshot, TaskRequirements, fits};
use hoist_store::Tables;

use crate::{claims, tasks::new_task};

/// Returns a stand-in for the next task of each slot that has none now, and that has its data on a node. A slot
/// whose data is being moved has one on the target.
pub(crate) fn with_data(tables: &Tables) -> Vec<Task> {
    let mut filled_by_service = BTreeMap::new();
    let mut stand_ins = Vec::new();

    for record in tables.claims().iter().filter(|record| claims::is_current(record)) {
        let owner = &record.claim.owner;
        let service = tables.services().named(&owner.service_name).filter(|service| keeps_reservations(service));
        let Some((service, node)) = service.zip(tables.nodes().get(&record.node)) else { continue };

        let filled = filled_by_service.entry(&service.id).or_insert_with(|| filled_slots(tables, service));
        let is_awaited = match service.spec.mode {
            ServiceMode::Replicated { replicas } => {
                service.spec.has_slot(owner.slot, replicas) && !filled.contains(&(owner.slot, None))
            }
            _ => owner.slot == 0 && !filled.contains(&(0, Some(&node.id))),
        };
        if !is_awaited {
            continue;
        }

        let task = new_task(service, owner.slot, Some(node.id.clone()), TaskId::random());
        if fits(&TaskRequirements::of(&task), node) {
            stand_ins.push(task);
        }
    }

    let moves = tables.automation().into_iter().flat_map(|automation| automation.moves.values());
    for moving in moves.filter(|moving| !matches!(moving.phase, MovePhase::Finishing | MovePhase::Reverting)) {
        stand_ins.extend(following(tables, moving));
    }
    stand_ins
}

/// Returns a stand-in on the target for each task with a reservation that has to follow a move.
fn following(tables: &Tables, moving: &VolumeMove) -> Vec<Task> {
    let records = moving.volumes.iter().flat_map(|name| claims::on_source(tables, name));
    let owners = records.filter(|record| record.node == moving.from).map(|record| &record.claim.owner);
    let slots: BTreeSet<&ClaimOwner> = owners.collect();

    let stand_in = |owner: &ClaimOwner| {
        let service = tables.services().named(&owner.service_name).filter(|service| keeps_reservations(service))?;
        let is_wanted = matches!(service.spec.mode, ServiceMode::Replicated { replicas } if service.spec.has_slot(owner.slot, replicas));

        is_wanted.then(|| new_task(service, owner.slot, Some(moving.to.clone()), TaskId::random()))
    };
    slots.into_iter().filter_map(stand_in).collect()
}

/// Returns why the services of a move would not find their reservations on its target, if so.
pub(crate) fn why_target_is_full(tables: &Tables, moving: &VolumeMove) -> Option<String> {
    let followers = following(tables, moving);
    if followers.is_empty() {
        return None;
    }

    let mut snapshot = SchedulerSnapshot::of(tables);
    for task in with_data(tables) {
        snapshot.keep_room(&task);
    }

    followers.iter().find_map(|task| {
        let why = snapshot.place(task).err()?;
        Some(format!("service {} could not start there: {why}", task.service_name))
    })
}

/// Returns whether a node has room for a task that needs more than its predecessor. The other tasks of its project do not
/// count, as the same change may make them smaller.
pub(super) fn has_room_to_grow(tables: &Tables, before: &Task, successor: &Task) -> bool {
    let amounts = |task: &Task| {
        let resources = &task.spec.container.resources;
        (resources.reserved_nano_cpus, resources.reserved_memory)
    };
    let (cpus, memory) = amounts(before);
    let (new_cpus, new_memory) = amounts(successor);
    let Some(node) = before.node.as_ref().filter(|_| new_cpus > cpus || new_memory > memory) else { return true };

    let mut snapshot = SchedulerSnapshot::of(tables);
    let is_related = |task: &Task| task.id == before.id || task.project.is_some() && task.project == before.project;
    for task in tables.active_tasks_on(node).filter(|task| is_related(task)) {
        snapshot.apply_task_change(&task.id, None);
    }
    snapshot.keep_room(&Task { node: Some(node.clone()), ..successor.clone() })
}

/// Returns a stand-in for every task that is about to be placed, with a node and the devices that are free there.
///
/// A stand-in with data keeps its node even if that is full now, so that it gets what becomes free. Others are only
/// returned if they fit.
pub(crate) fn placed(tables: &Tables) -> Vec<Task> {
    let mut stand_ins = with_data(tables);
    let others = without_data(tables);
    if stand_ins.is_empty() && others.is_empty() {
        return stand_ins;
    }

    let mut snapshot = SchedulerSnapshot::of(tables);
    for task in &mut stand_ins {
        task.devices = snapshot.place(task).map(|placed| placed.devices).unwrap_or_default();
    }

    for (service, slots) in others {
        for slot in slots {
            let task = new_task(service, slot, None, TaskId::random());
            let Ok(placed) = snapshot.place(&task) else { break };
            stand_ins.push(Task { node: Some(placed.node), devices: placed.devices, ..task });
        }
    }
    stand_ins
}

/// Returns the slots of replicated services that have neither a task nor data, unless the scheduler has refused their task.
fn without_data(tables: &Tables) -> Vec<(&Service, Vec<u32>)> {
    let mut found = Vec::new();

    for service in tables.services().iter().filter(|service| keeps_reservations(service)) {
        let ServiceMode::Replicated { replicas } = service.spec.mode else { continue };
        let filled = filled_slots(tables, service);
        let wanted = tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running);
        let refused: BTreeSet<u32> = wanted.filter(|task| task.status.error.is_some()).map(|task| task.slot).collect();

        let has_data = |slot: u32| {
            claims::of_slot(tables, &ClaimOwner { service_name: service.spec.name.clone(), slot }).is_some()
        };
        let is_awaited = |slot: &u32| !filled.contains(&(*slot, None)) && !refused.contains(slot) && !has_data(*slot);

        let awaited: Vec<u32> = service.spec.slots(replicas).filter(is_awaited).collect();
        if !awaited.is_empty() {
            found.push((&**service, awaited));
        }
    }
    found
}

/// The queue keeps the resources of its own jobs and services, and a service that is stopped or asleep gives them up.
fn keeps_reservations(service: &Service) -> bool {
    let spec = &service.spec;
    let resources = &spec.task.container.resources;
    let is_queued = spec.task.queue.is_some() || spec.labels.contains_key(label::JOB);

    spec.lifecycle == ServiceLifecycle::Running
        && !spec.mode.is_job()
        && !is_queued
        && (resources.reserved_nano_cpus.is_some()
            || resources.reserved_memory.is_some()
            || !resources.all_requests().is_empty())
}

/// Returns the slots whose tasks have a node; those of a global service come with that node. A task that has exited and is
/// not replaced fills its slot too, which then needs no resources any more.
fn filled_slots<'a>(tables: &'a Tables, service: &'a Service) -> BTreeSet<(u32, Option<&'a NodeId>)> {
    let tasks = tables.tasks_of(&service.id);
    let placed = tasks.filter(|task| task.desired <= TaskState::Running && task.status.state >= TaskState::Assigned);

    placed.map(|task| (task.slot, task.node.as_ref().filter(|_| task.slot == 0))).collect()
}
