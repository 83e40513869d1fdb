//! Waiting and running jobs.

use crate::{Account, DevicePick, Millis, NO_END_TIME, NodeCapacity, NodeInventory, ResourceAmount};

/// The requirements of a job. Jobs with the same requirements share one shape, so that results for one of them apply to
/// all.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct JobShape {
    /// The number of tasks. Either all of them start together, or none.
    pub tasks: u32,
    /// The resources that each task needs, except for devices.
    pub each: ResourceAmount,
    /// The devices that each task needs, as indices into [`NodeInventory::wants`].
    pub wants: Vec<usize>,
    pub spread: TaskSpread,
    /// Whether the job takes all memory of its nodes.
    pub all_memory: bool,
    /// The index of the partition in [`crate::PassInput::partitions`].
    pub partition: usize,
    /// The nodes on which the job may run, by their index in [`crate::NodeInventory`]; `None` means all nodes of the
    /// partition.
    pub eligible: Option<std::sync::Arc<Vec<bool>>>,
    /// Whether only a reservation that has begun keeps the job off a node. A replica has no end, and cannot leave its
    /// data, so a reservation weeks ahead would keep it from starting anywhere.
    pub ignores_later_bookings: bool,
}

impl JobShape {
    /// Returns the number of devices of all tasks together, including parts of devices as fractions.
    pub fn devices(&self, lab: &NodeInventory) -> f64 {
        let each: f64 = self.wanted(lab).map(|want| f64::from(want.count) * want.weight).sum();
        each * f64::from(self.tasks)
    }

    fn wanted<'a>(&'a self, lab: &'a NodeInventory) -> impl Iterator<Item = &'a crate::DeviceDemand> {
        self.wants.iter().filter_map(|want| lab.wants.get(*want))
    }

    /// Describes the needs of a number of tasks: `2 gpu, 4 CPUs, 16 GiB`.
    pub fn describe(&self, lab: &NodeInventory, tasks: u32) -> String {
        let mut parts: Vec<String> =
            self.wanted(lab).map(|want| want.describe(want.count.saturating_mul(tasks))).collect();
        parts.extend(self.each.times(tasks).describe());
        parts.extend(self.all_memory.then(|| "all memory of a node".to_owned()));
        if parts.is_empty() { "no resources".to_owned() } else { parts.join(", ") }
    }
}

/// How a job's tasks are distributed over nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum TaskSpread {
    /// On as few nodes as possible.
    #[default]
    Packed,
    /// All on one node.
    OneNode,
    /// Each task on a separate node, which other jobs may use as well.
    OnePerNode,
    /// Each task on a separate node, which no other job uses.
    WholeNodes,
}

/// A waiting job, or several that differ only in their ids. `I` is the type of an id.
#[derive(Debug, Clone)]
pub struct WaitingJob<I> {
    /// The id of the first job.
    pub id: I,
    /// The number of jobs; at least one.
    pub count: u32,
    pub account: Account,
    /// Jobs with a higher priority come first.
    pub priority: i32,
    pub submitted: Millis,
    /// The index of the job's shape in [`crate::PassInput::shapes`].
    pub shape: usize,
    /// The time limit of the job; `None` means no limit.
    pub limit: Option<Millis>,
    /// The reason why the job cannot start, regardless of free resources: it is held, depends on another job, or has a
    /// start time.
    pub blocked: Option<String>,
    pub array: Option<ArrayLimit<I>>,
    /// The node with the job's checkpoint, by its index in [`crate::NodeInventory`]. The job starts there if it fits, but does
    /// not wait for this node.
    pub home: Option<usize>,
    /// The last pass has kept the resources of jobs that are being stopped for this one.
    pub is_given_way: bool,
    /// Whether the job may exceed its quotas, and gives way to others in return.
    pub preemptible: bool,
}

/// An array of similar jobs, with a limit on how many run at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArrayLimit<I> {
    pub of: I,
    /// The maximum number of jobs running at once; 0 means no limit.
    pub at_once: u32,
}

/// The tasks of a job on one node.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodePlacement {
    /// The node's index in [`crate::NodeInventory`].
    pub node: usize,
    pub tasks: u32,
    /// The resources that the tasks use on the node.
    pub takes: NodeCapacity,
    /// The devices of each task.
    pub picks: Vec<DevicePick>,
    /// The number of further GPUs whose CPUs or memory the tasks take.
    pub stranded: f64,
}

/// A running job.
#[derive(Debug, Clone)]
pub struct RunningJob<I> {
    pub id: I,
    pub account: Account,
    pub priority: i32,
    pub started: Millis,
    pub limit: Option<Millis>,
    pub shape: usize,
    pub on: Vec<NodePlacement>,
    /// Whether the job was preempted and is being stopped.
    pub leaving: bool,
    pub preemptible: bool,
    pub array: Option<ArrayLimit<I>>,
}

impl<I> RunningJob<I> {
    /// Returns the latest time by which the job will have ended.
    pub fn end(&self) -> Millis {
        self.limit.map_or(NO_END_TIME, |limit| self.started.saturating_add(limit))
    }
}
