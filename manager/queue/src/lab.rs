//! The nodes with their free resources, and an index that quickly finds the most suitable node.

use std::{collections::BTreeSet, sync::Arc};

use crate::{DeviceDemand, JobShape, NodeCapacity, NodeDevices, NodeGpus, NodePlacement, ResourceAmount, TaskSpread};

/// A node with its total and free resources.
#[derive(Debug, Clone, Default)]
pub struct Node {
    pub name: String,
    /// All resources that can be used; excludes devices that are set aside.
    pub total: NodeCapacity,
    /// The resources that are not used by anything other than jobs.
    pub free: NodeCapacity,
    /// Whether the node accepts new jobs: it is up, and neither drained nor paused.
    pub ready: bool,
    /// The index of the node's device set in [`NodeInventory::machines`].
    pub machine: usize,
    pub gpus: Arc<NodeGpus>,
}

/// Nodes sorted by the free amount of one resource.
type FreeResourceIndex = Vec<BTreeSet<usize>>;

/// Nodes with more free devices than this are treated as equal when they are sorted.
const MAX_INDEXED_DEVICES: usize = 1024;

/// All nodes, indexed by their free resources.
#[derive(Debug, Clone)]
pub struct NodeInventory {
    /// The device requests of all jobs, without duplicates.
    pub wants: Arc<Vec<DeviceDemand>>,
    pub machines: Arc<Vec<NodeDevices>>,
    nodes: Vec<Node>,
    /// The maximum resources that jobs can use on each node.
    most: Arc<Vec<NodeCapacity>>,
    /// The CPUs and memory that jobs hold on each node beyond the needs of their GPUs.
    excess: Vec<ResourceAmount>,
    /// One index for whole devices, followed by one for each request; `None` for requests of no current job.
    indexes: Vec<Option<FreeResourceIndex>>,
}

/// The request by which nodes are searched: the one for the most devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PrimaryRequest {
    index: usize,
    /// The number of devices that each task requests.
    count: u32,
}

impl NodeInventory {
    /// Creates the inventory. Nodes are identified by their index in `nodes`.
    pub fn new(wants: Vec<DeviceDemand>, machines: Vec<NodeDevices>, nodes: Vec<Node>) -> Self {
        let most = nodes.iter().map(|node| node.free.clone()).collect();
        let indexes = vec![Some(FreeResourceIndex::new()); wants.len() + 1];
        let excess = vec![ResourceAmount::default(); nodes.len()];
        let mut lab =
            Self { wants: Arc::new(wants), machines: Arc::new(machines), nodes, most: Arc::new(most), excess, indexes };
        lab.fill();
        lab
    }

    /// Returns a copy for placing only jobs that use the same index, so that changes cost less.
    pub(crate) fn with_single_index(&self, leading: PrimaryRequest) -> Self {
        let keep =
            |(place, index): (usize, &Option<FreeResourceIndex>)| index.clone().filter(|_| place == leading.index);
        Self {
            wants: self.wants.clone(),
            machines: self.machines.clone(),
            nodes: self.nodes.clone(),
            most: self.most.clone(),
            excess: self.excess.clone(),
            indexes: self.indexes.iter().enumerate().map(keep).collect(),
        }
    }

    /// Returns a copy in which all nodes are ready, and nothing runs.
    pub(crate) fn idle(&self) -> Self {
        let nodes = self.nodes.iter().map(|node| Node { free: node.total.clone(), ready: true, ..node.clone() });
        Self::new(self.wants.to_vec(), self.machines.to_vec(), nodes.collect())
    }

    /// Lets jobs strand GPUs on all nodes.
    pub(crate) fn without_reserves(mut self) -> Self {
        self.nodes.iter_mut().for_each(|node| Arc::make_mut(&mut node.gpus).is_reserved = false);
        self
    }

    /// Returns the part of a node that is not used by anything other than jobs.
    pub(crate) fn for_jobs(&self, node: usize) -> &NodeCapacity {
        &self.most[node]
    }

    pub(crate) fn taken_excess(&self, node: usize) -> ResourceAmount {
        self.excess[node]
    }

    fn fill(&mut self) {
        for place in 0..self.nodes.len() {
            for index in 0..self.indexes.len() {
                let bucket = self.bucket(index, place);
                put(self.indexes[index].as_mut(), bucket, place);
            }
        }
    }

    /// Returns the free amount on a node for an index.
    fn bucket(&self, index: usize, place: usize) -> usize {
        let node = &self.nodes[place];
        let Some(machine) = self.machines.get(node.machine) else { return 0 };
        let free = match index.checked_sub(1) {
            None => machine.whole(&node.free.parts),
            Some(want) => machine.supply(want, &node.free.parts),
        };
        (free as usize).min(MAX_INDEXED_DEVICES)
    }

    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    pub(crate) fn node(&self, place: usize) -> &Node {
        &self.nodes[place]
    }

    /// Returns the index for a job, and the number of devices that it needs.
    pub(crate) fn primary_request(&self, shape: &JobShape) -> PrimaryRequest {
        let count = |want: usize| self.wants.get(want).map_or(0, |want| want.count);
        let most = shape.wants.iter().copied().max_by_key(|want| (count(*want), usize::MAX - want));
        most.map_or(PrimaryRequest { index: 0, count: 0 }, |want| PrimaryRequest {
            index: want + 1,
            count: count(want),
        })
    }

    fn buckets(&self, leading: PrimaryRequest) -> &[BTreeSet<usize>] {
        self.indexes.get(leading.index).and_then(Option::as_ref).map_or(&[], Vec::as_slice)
    }

    /// Returns the nodes that probably have enough free devices for this many tasks, those with the fewest first. This
    /// keeps large groups of free devices together.
    pub(crate) fn best_fit_nodes(&self, leading: PrimaryRequest, tasks: u32) -> impl Iterator<Item = usize> {
        let least = (leading.count.saturating_mul(tasks) as usize).min(MAX_INDEXED_DEVICES);
        self.buckets(leading).get(least..).unwrap_or(&[]).iter().flatten().copied()
    }

    /// Returns the nodes that probably have enough free devices for one task, those with the most first.
    pub(crate) fn emptiest_nodes(&self, leading: PrimaryRequest) -> impl Iterator<Item = usize> {
        let least = (leading.count as usize).min(MAX_INDEXED_DEVICES);
        self.buckets(leading).get(least..).unwrap_or(&[]).iter().rev().flatten().copied()
    }

    /// Places as many tasks on a node as fit there, but at most `most`.
    pub(crate) fn place(&self, shape: &JobShape, node: usize, room: &NodeCapacity, most: u32) -> NodePlacement {
        let most = if shape.spread == TaskSpread::OnePerNode { most.min(1) } else { most };
        let mut tasks = shape.each.times_in(&room.amount, most);
        if shape.all_memory && room.amount.memory < self.most[node].amount.memory {
            tasks = 0;
        }

        let mut picks = Vec::new();
        let mut parts = Vec::new();
        if !shape.wants.is_empty() {
            let mut free = room.parts.clone();
            let machine = self.machines.get(self.nodes[node].machine);
            let bound = tasks;
            tasks = (0..bound)
                .take_while(|task| {
                    machine.is_some_and(|machine| machine.take(&shape.wants, *task, &mut free, &mut picks))
                })
                .fold(0, |count, _| count + 1);
            parts = room.parts.iter().zip(&free).map(|(before, after)| before - after).collect();
        }

        let takes = self.taken_by(shape, node, NodeCapacity { amount: shape.each.times(tasks), parts });
        let stranded = self.stranded_by(shape, node, &takes);
        NodePlacement { node, tasks, takes, picks, stranded }
    }

    /// Returns the part of a node that a job takes if its tasks there have `requested` this.
    pub fn taken_by(&self, shape: &JobShape, node: usize, mut requested: NodeCapacity) -> NodeCapacity {
        if shape.spread == TaskSpread::WholeNodes {
            return self.nodes[node].total.clone();
        }
        if shape.all_memory {
            requested.amount.memory = self.most[node].amount.memory;
        }
        requested
    }

    pub(crate) fn take(&mut self, node: usize, room: &NodeCapacity) {
        self.excess[node] = self.excess[node].plus(&self.excess_in(node, room));

        let free = self.nodes[node].free.minus(room);
        self.set_free(node, free);
    }

    pub(crate) fn release(&mut self, node: usize, room: &NodeCapacity) {
        self.excess[node] = self.excess[node].minus(&self.excess_in(node, room));

        // Limits the result to the node's total, in case the records are wrong.
        let free = self.nodes[node].free.plus(room).component_min(&self.most[node]);
        self.set_free(node, free);
    }

    /// Reserves the resources of running jobs. Ignores nodes that no longer exist.
    pub(crate) fn take_all(&mut self, on: &[NodePlacement]) {
        let known = self.nodes.len();
        for placement in on.iter().filter(|placement| placement.node < known) {
            self.take(placement.node, &placement.takes);
        }
    }

    pub(crate) fn release_all(&mut self, on: &[NodePlacement]) {
        let known = self.nodes.len();
        for placement in on.iter().filter(|placement| placement.node < known) {
            self.release(placement.node, &placement.takes);
        }
    }

    fn set_free(&mut self, place: usize, free: NodeCapacity) {
        if free.parts == self.nodes[place].free.parts {
            self.nodes[place].free = free;
            return;
        }
        let kept: Vec<usize> = (0..self.indexes.len()).filter(|index| self.indexes[*index].is_some()).collect();
        let before: Vec<usize> = kept.iter().map(|index| self.bucket(*index, place)).collect();
        self.nodes[place].free = free;
        for (index, old) in kept.into_iter().zip(before) {
            let new = self.bucket(index, place);
            if old != new {
                if let Some(set) = self.indexes[index].as_mut().and_then(|buckets| buckets.get_mut(old)) {
                    set.remove(&place);
                }
                put(self.indexes[index].as_mut(), new, place);
            }
        }
    }
}

fn put(index: Option<&mut FreeResourceIndex>, bucket: usize, place: usize) {
    let Some(buckets) = index else { return };
    if buckets.len() <= bucket {
        buckets.resize(bucket + 1, BTreeSet::new());
    }
    buckets[bucket].insert(place);
}
