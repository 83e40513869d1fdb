//! Keeps a service's reserved CPUs, memory and devices for it between two of its tasks.
//!
//! An update, a restart, a backup or a move stops a task before its successor has a node. Without this, whatever waits for
//! resources would get them in that gap, and the service would stay down until that has ended.

use std::collections::BTreeSet;

use hoist_proto::{
    id::{NodeId, TaskId},
    label,
    spec::{ClaimOwner, Service, ServiceLifecycle, ServiceMode, Task, TaskState},
};
use hoist_scheduler::{SchedulerSnapshot, TaskRequirements, fits};
use hoist_store::Tables;

use crate::{claims, tasks::new_task};

/// Returns a stand-in for the next task of each slot that has none now, and that has its data on a node.
pub(crate) fn with_data(tables: &Tables) -> Vec<Task> {
    let records = tables.claims().iter().filter(|record| claims::is_current(record));

    let stand_in = |owner: &ClaimOwner, node: &NodeId| {
        let service = tables.services().named(&owner.service_name).filter(|service| keeps_reservations(service))?;
        let is_wanted = match service.spec.mode {
            ServiceMode::Replicated { replicas } => {
                service.spec.has_slot(owner.slot, replicas) && claims::of_slot(tables, owner)?.node == *node
            }
            _ => owner.slot == 0,
        };

        let mut of_slot = tables.tasks_of(&service.id).filter(|task| task.slot == owner.slot);
        let is_filled = of_slot.any(|task| fills_slot(task) && (owner.slot > 0 || task.node.as_ref() == Some(node)));
        if !is_wanted || is_filled {
            return None;
        }

        let task = new_task(service, owner.slot, Some(node.clone()), TaskId::random());
        fits(&TaskRequirements::of(&task), tables.nodes().get(node)?).then_some(task)
    };
    records.filter_map(|record| stand_in(&record.claim.owner, &record.node)).collect()
}

/// Returns a stand-in for every task that is about to be placed, with a node and the devices that are free there.
///
/// A stand-in with data keeps its node even if that is full now, so that it gets what becomes free. Others are only
/// returned if they fit.
pub(crate) fn placed(tables: &Tables) -> Vec<Task> {
    let mut stand_ins = with_data(tables);
    let others = without_data(tables, &stand_ins);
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

/// Returns the slots of replicated services that have no task now, and no stand-in yet.
fn without_data<'a>(tables: &'a Tables, stand_ins: &[Task]) -> Vec<(&'a Service, Vec<u32>)> {
    let mut found = Vec::new();

    for service in tables.services().iter().filter(|service| keeps_reservations(service)) {
        let ServiceMode::Replicated { replicas } = service.spec.mode else { continue };
        let tasks = tables.tasks_of(&service.id).map(|task| &**task).filter(|task| fills_slot(task));
        let own_stand_ins = stand_ins.iter().filter(|task| task.service == service.id);
        let filled: BTreeSet<u32> = tasks.chain(own_stand_ins).map(|task| task.slot).collect();

        let empty: Vec<u32> = service.spec.slots(replicas).filter(|slot| !filled.contains(slot)).collect();
        if !empty.is_empty() {
            found.push((&**service, empty));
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

/// A task that has exited and is not replaced fills its slot too: that needs no resources any more.
fn fills_slot(task: &Task) -> bool {
    task.desired <= TaskState::Running && task.status.state >= TaskState::Assigned
}
