//! What running jobs hold on the nodes.

use std::collections::BTreeMap;

use hoist_proto::{
    id::NodeId,
    spec::{Job, JobLayout},
};
use hoist_queue::{JobShape, NodeCapacity, NodePlacement, ResourceAmount, TaskSpread};
use hoist_scheduler::holds_devices;
use hoist_store::Tables;

use super::QueuePassView;

/// What all jobs together keep from others on a node.
#[derive(Debug, Clone, Default)]
pub(crate) struct NodeLoad {
    pub(crate) jobs: u32,
    pub(crate) amount: ResourceAmount,
    /// The idle GPUs that no job can get, as `KIND=NAME`.
    pub(crate) blocked_gpus: Vec<String>,
}

impl QueuePassView {
    /// Returns the load of each of the view's nodes.
    pub(crate) fn loads(&self, tables: &Tables) -> Vec<NodeLoad> {
        let mut loads = vec![NodeLoad::default(); self.nodes.len()];
        for placement in self.running.iter().flat_map(|job| &job.on) {
            let load = &mut loads[placement.node];
            load.jobs += 1;
            load.amount = load.amount.plus(&placement.takes.amount);
        }

        for (place, (node, load)) in self.nodes.iter().zip(&mut loads).enumerate() {
            let mut taken = NodeCapacity { amount: load.amount, parts: Vec::new() };
            for device in
                tables.active_tasks_on(&node.id).filter(|task| holds_devices(task)).flat_map(|task| &task.devices)
            {
                self.machines.add(place, &device.kind, &device.name, None, &mut taken);
            }

            let stranded = self.lab.stranded_gpus(place, &taken);
            let devices =
                node.description.devices.iter().flat_map(|kind| kind.devices.iter().map(move |one| (kind, one)));
            let blocked = devices.enumerate().filter(|(index, _)| stranded.contains(index));
            load.blocked_gpus = blocked.map(|(_, (kind, one))| format!("{}={}", kind.name, one.name)).collect();
        }
        loads
    }

    /// Returns the resources that the job's tasks hold, by node.
    pub(super) fn placements(&self, tables: &Tables, job: &Job, shape: usize) -> Vec<NodePlacement> {
        let mut on: BTreeMap<usize, NodePlacement> = BTreeMap::new();
        let place = |id: &NodeId| self.place_of(id);
        for node in job.status.nodes.iter().filter_map(place) {
            let placement = on.entry(node).or_insert_with(|| NodePlacement { node, ..NodePlacement::default() });
            placement.tasks += 1;
            let each = ResourceAmount { nano_cpus: job.spec.each.nano_cpus, memory: job.spec.each.memory };
            placement.takes.amount = placement.takes.amount.plus(&each);
        }
        for task in job.status.service.iter().flat_map(|service| tables.tasks_of(service)) {
            let node = task.node.as_ref().and_then(place);
            let Some(placement) = node.and_then(|node| on.get_mut(&node)) else { continue };
            let node = placement.node;
            for device in &task.devices {
                self.machines.add(node, &device.kind, &device.name, device.parts, &mut placement.takes);
            }
        }
        if let Some((allocation, placement)) = job.status.allocation.as_ref().zip(on.values_mut().next()) {
            for device in &allocation.devices {
                self.machines.add(placement.node, &device.kind, &device.name, device.parts, &mut placement.takes);
            }
        }

        // The shape is only a stand-in if the job's partition has been removed.
        let spread = if job.spec.layout == JobLayout::WholeNodes { TaskSpread::WholeNodes } else { TaskSpread::Packed };
        let shape = JobShape { spread, all_memory: job.spec.all_memory, ..self.shapes[shape].clone() };
        for (node, placement) in &mut on {
            placement.takes = self.lab.taken_by(&shape, *node, std::mem::take(&mut placement.takes));
            placement.stranded = match &job.status.charge {
                Some(charge) => charge.stranded.get(&self.nodes[*node].id).copied().unwrap_or(0.0),
                // Zero, unless the job has started under other rules or an earlier release.
                None => self.lab.stranded_by(&shape, *node, &placement.takes),
            };
        }
        on.into_values().collect()
    }
}
