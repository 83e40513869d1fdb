//! The resources that the queue can give to jobs.

use std::{collections::BTreeSet, sync::Arc};

use hoist_proto::{
    id::TaskId,
    spec::{Availability, Node, NodeState, PartitionSpec, Task},
};
use hoist_queue::{NodeCapacity, NodeGpus, NodeInventory, ResourceAmount};
use hoist_scheduler::holds_devices;
use hoist_store::Tables;

use super::{
    machines::{DeviceDemandSet, NodeDeviceTable},
    quotas::gpu_needs,
};

/// Returns each node's total resources, and the part that is not used by anything other than jobs. `stand_ins` are the
/// tasks of services that are about to be placed.
pub(super) fn inventory<'a>(
    tables: &Tables,
    nodes: &[Arc<Node>],
    machines: &NodeDeviceTable,
    wants: &DeviceDemandSet,
    stand_ins: &[Task],
    partitions_of: impl Fn(usize) -> Vec<&'a PartitionSpec>,
) -> NodeInventory {
    let allocated: BTreeSet<&TaskId> =
        tables.open_replica_jobs().filter_map(|job| Some(&job.status.allocation.as_ref()?.task)).collect();

    let state = |(place, node): (usize, &Arc<Node>)| {
        let description = &node.description;
        let amount = ResourceAmount { nano_cpus: description.nano_cpus, memory: description.memory };
        let total = NodeCapacity { amount, parts: machines.usable(node, place) };
        let active = tables.active_tasks_on(&node.id);
        let others: Vec<_> = active.filter(|task| !is_of_job(tables, task) && !allocated.contains(&task.id)).collect();
        let mut taken = NodeCapacity::default();
        // A task that is being stopped counts too, as its successor may need its devices to be placed.
        for task in &others {
            taken.amount = taken.amount.plus(&held(task));
        }
        for device in others.iter().filter(|task| holds_devices(task)).flat_map(|task| &task.devices) {
            machines.add(place, &device.kind, &device.name, device.parts, &mut taken);
        }

        for task in stand_ins.iter().filter(|task| task.node.as_ref() == Some(&node.id)) {
            // One that would not fit even without jobs must not keep them away.
            let with_task = taken.amount.plus(&held(task));
            if with_task.nano_cpus <= amount.nano_cpus && with_task.memory <= amount.memory {
                taken.amount = with_task;
            }
            for device in &task.devices {
                machines.add(place, &device.kind, &device.name, device.parts, &mut taken);
            }
        }

        for kind in &description.devices {
            for device in &kind.devices {
                for held in &device.held {
                    machines.add(place, &kind.name, &device.name, held.parts, &mut taken);
                }
            }
        }
        let free = total.minus(&taken);
        let ready = node.status.state == NodeState::Ready
            && node.spec.availability == Availability::Active
            && node.status.fault.is_none();
        let name = node.display_name().to_owned();

        let partitions = partitions_of(place);
        let is_reserved = partitions.iter().any(|partition| partition.reserve_for_gpus);
        let gpus = Arc::new(NodeGpus { devices: machines.gpus(place), needs: gpu_needs(&partitions), is_reserved });
        hoist_queue::Node { name, total, free, ready, gpus, machine: machines.machine(place) }
    };
    let states = nodes.iter().enumerate().map(state).collect();
    NodeInventory::new(wants.all(), machines.all(), states)
}

fn is_of_job(tables: &Tables, task: &Task) -> bool {
    tables.services().get(&task.service).is_some_and(|service| service.spec.labels.contains_key(super::JOB))
}

/// Returns the CPUs and memory that a service's task has reserved.
fn held(task: &Task) -> ResourceAmount {
    let resources = &task.spec.container.resources;
    ResourceAmount {
        nano_cpus: resources.reserved_nano_cpus.unwrap_or(0),
        memory: resources.reserved_memory.unwrap_or(0),
    }
}
