//! What a job keeps from others. Quotas, budgets and usage count this, and not the job's request.
//!
//! A GPU is of no use without some CPUs and memory. What a node has beyond the needs of all its GPUs is its surplus, and
//! what a job takes beyond the needs of its own GPUs is its excess. Once the surplus is gone, further excess strands
//! GPUs. This does not depend on whether these are idle at the moment, so a job's cost is known when it starts.
//!
//! Many rules divide a node evenly among its GPUs, which leaves no surplus. Small jobs must still run there, also for
//! accounts that have no GPUs or hours left, so quotas overlook a slight excess.

use crate::{JobShape, NodeCapacity, NodeInventory, NodePlacement, ResourceAmount};

/// The tolerance for rounding errors when parts of devices are added.
pub(crate) const ROUNDING_TOLERANCE: f64 = 1e-6;

/// The GPUs of a node, and what they need.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeGpus {
    /// Their indices in [`crate::NodeDevices`].
    pub devices: Vec<usize>,
    /// The CPUs and memory that each one needs; zero if unknown.
    pub needs: ResourceAmount,
    /// Whether jobs that share the node must not strand GPUs.
    pub is_reserved: bool,
}

/// The resources that others cannot use while a job runs.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct JobCost {
    /// The devices that the job holds.
    pub devices: f64,
    /// Further GPUs, whose CPUs or memory it takes, with the index of their node.
    pub stranded: Vec<(usize, f64)>,
    /// The number of nodes on which quotas can overlook the stranded GPU. They do so for one job of each holder.
    pub tolerated: u32,
    pub amount: ResourceAmount,
}

impl JobCost {
    /// Returns the cost of a job on these nodes.
    pub fn of(lab: &NodeInventory, shape: &JobShape, on: &[NodePlacement]) -> Self {
        let requested = shape.devices(lab) / f64::from(shape.tasks.max(1));
        let mut cost = Self::default();

        for placement in on.iter().filter(|placement| placement.node < lab.nodes().len()) {
            let held = lab.gpus_in(placement.node, &placement.takes);
            cost.devices += held.max(requested * f64::from(placement.tasks));
            cost.amount = cost.amount.plus(&placement.takes.amount);
            cost.stranded.extend((placement.stranded > 0.0).then_some((placement.node, placement.stranded)));
        }

        for (node, stranded) in &cost.stranded {
            cost.tolerated += u32::from(is_slight(cost.devices, *stranded) && lab.tolerates(*node, *stranded));
        }
        cost
    }

    /// Returns what a job costs at least, wherever it runs.
    pub fn requested(lab: &NodeInventory, shape: &JobShape) -> Self {
        Self { devices: shape.devices(lab), amount: shape.each.times(shape.tasks), ..Self::default() }
    }
}

/// Returns whether a job that holds this many devices strands little on a node.
fn is_slight(held: f64, stranded: f64) -> bool {
    stranded <= if held < 1.0 { 1.0 } else { 0.5 }
}

/// Returns for how many devices a job pays hours, given those that it holds, and those that it strands on each node.
pub fn hourly_devices(held: f64, stranded: impl Iterator<Item = f64>) -> f64 {
    held + stranded.filter(|gpus| !is_slight(held, *gpus)).sum::<f64>()
}

/// Rounds the stranded GPUs of one node up: a GPU that lacks a part of its CPUs is lost as a whole.
pub(crate) fn whole_gpus(stranded: f64) -> f64 {
    (stranded - ROUNDING_TOLERANCE).ceil().max(0.0)
}

impl NodeInventory {
    /// Returns the number of GPUs in a part of a node, with shares as fractions.
    pub(crate) fn gpus_in(&self, node: usize, part: &NodeCapacity) -> f64 {
        let node = self.node(node);
        let fraction = |device: &usize| {
            let shares = self.machines.get(node.machine)?.shares.get(*device)?;
            Some(f64::from(*part.parts.get(*device)?) / f64::from((*shares).max(1)))
        };

        node.gpus.devices.iter().filter_map(fraction).sum()
    }

    /// Returns the CPUs and memory in a part of a node that the GPUs in it do not need.
    pub(crate) fn excess_in(&self, node: usize, part: &NodeCapacity) -> ResourceAmount {
        let needs = self.node(node).gpus.needs;
        let gpus = self.gpus_in(node, part);
        let scaled = |amount: u64| (amount as f64 * gpus).ceil() as u64;

        part.amount.minus(&ResourceAmount { nano_cpus: scaled(needs.nano_cpus), memory: scaled(needs.memory) })
    }

    /// Returns whether a node has too little surplus for a small job, and keeps half of its GPUs if these are stranded.
    fn tolerates(&self, node: usize, stranded: f64) -> bool {
        let all = self.for_jobs(node);

        whole_gpus(stranded) > 0.0
            && stranded <= self.gpus_in(node, all) / 2.0
            && !self.node(node).gpus.needs.fits(&self.excess_in(node, all))
    }

    /// Returns how many GPUs a job strands if it now takes this part of a node.
    pub fn stranded_by(&self, shape: &JobShape, node: usize, takes: &NodeCapacity) -> f64 {
        let needs = self.node(node).gpus.needs;
        if needs == ResourceAmount::default() && !shape.all_memory {
            return 0.0;
        }

        let others = (self.gpus_in(node, self.for_jobs(node)) - self.gpus_in(node, takes)).max(0.0);
        if shape.all_memory {
            return others;
        }

        let surplus = self.excess_in(node, self.for_jobs(node)).minus(&self.taken_excess(node));
        let lacking = self.excess_in(node, takes).minus(&surplus);
        let gpus = |lacking: u64, each: u64| if each == 0 { 0.0 } else { lacking as f64 / each as f64 };

        gpus(lacking.nano_cpus, needs.nano_cpus).max(gpus(lacking.memory, needs.memory)).min(others)
    }

    /// Returns the free GPUs of a node for which too few CPUs or too little memory remain beside `taken`.
    pub fn stranded_gpus(&self, node: usize, taken: &NodeCapacity) -> Vec<usize> {
        let node = self.node(node);
        let free = node.free.minus(taken);
        let needs = ResourceAmount { memory: node.gpus.needs.memory.max(1), ..node.gpus.needs };
        let is_free = |device: &usize| free.parts.get(*device).is_some_and(|parts| *parts > 0);

        // While one more job fits, it can get any of them.
        if needs.component_min(&node.free.amount).fits(&free.amount) {
            return Vec::new();
        }
        node.gpus.devices.iter().copied().filter(is_free).collect()
    }
}
