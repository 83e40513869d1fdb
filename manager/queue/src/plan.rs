//! The input and the result of a pass.

use std::fmt;

use crate::{
    AccountUsages, JobCost, JobShape, JobStanding, Millis, NodeBooking, NodeInventory, NodePlacement, Partition,
    QueuePolicy, Quotas, RunningJob, WaitingJob,
};

/// The input of a pass.
#[derive(Debug, Clone)]
pub struct PassInput<'a, I> {
    pub now: Millis,
    /// The nodes, without the resources that jobs use.
    pub lab: NodeInventory,
    /// The partitions, each with its nodes by their index in the node inventory.
    pub partitions: &'a [(Partition, Vec<bool>)],
    pub shapes: &'a [JobShape],
    pub waiting: &'a [WaitingJob<I>],
    pub running: &'a [RunningJob<I>],
    pub usages: &'a AccountUsages,
    pub quotas: &'a Quotas,
    pub bookings: &'a [NodeBooking],
    pub policy: &'a QueuePolicy,
}

impl<'a, I> PassInput<'a, I> {
    pub(crate) fn partition_of(&self, shape: usize) -> &'a Partition {
        &self.partitions[self.shapes[shape].partition].0
    }
}

/// The decisions of a pass.
#[derive(Debug, Clone)]
pub struct QueuePlan<I> {
    pub starts: Vec<PlannedStart<I>>,
    /// The preempted jobs, each with the job that replaces it.
    pub preempt: Vec<(I, I)>,
    /// The jobs that still wait, in the order of the queue.
    pub stays: Vec<PendingEntry<I>>,
    /// The current standing of the preemptible jobs that keep running.
    pub standings: Vec<(I, JobStanding)>,
}

/// A job that starts.
#[derive(Debug, Clone, PartialEq)]
pub struct PlannedStart<I> {
    pub id: I,
    pub on: Vec<NodePlacement>,
    /// Whether the job is backfilled: it fills a gap, and so starts before a job that is ahead of it.
    pub backfilled: bool,
    pub cost: JobCost,
    pub standing: JobStanding,
}

/// A job that still waits, or consecutive jobs of one [`WaitingJob`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingEntry<I> {
    /// The id of the first job.
    pub id: I,
    pub count: u32,
    pub reason: PendingReason<I>,
    /// The job's expected start time, if it can be predicted.
    pub expected: Option<Millis>,
}

/// The reason why a job waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PendingReason<I> {
    /// The job cannot start regardless of free resources: it is held, or is waiting for another job or its start time.
    Blocked(String),
    /// The job's array has reached its limit of concurrently running jobs.
    ArrayFull(u32),
    Quota(String),
    /// The job is the first in its partition, and does not fit for this reason.
    First(String),
    /// Lower-priority jobs are being preempted for this job; lists those that have not been notified yet.
    GivenWay(Vec<I>),
    /// The free resources are too small, or reserved for the job ahead.
    Behind(I),
}

/// The text of [`PendingReason::GivenWay`]. A job's record keeps it until the next pass, also under a new leader.
pub const GIVEN_WAY_REASON: &str = "lower-priority jobs are being preempted for it";

impl<I: fmt::Display> fmt::Display for PendingReason<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blocked(why) | Self::Quota(why) | Self::First(why) => f.write_str(why),
            Self::ArrayFull(most) => write!(f, "its array runs at most {most} at once"),
            Self::GivenWay(_) => f.write_str(GIVEN_WAY_REASON),
            Self::Behind(first) => write!(f, "behind {first}: resources are in use or reserved"),
        }
    }
}
