//! Sorts the queue by the priorities of partitions and of jobs, then by fair share, then by age.
//!
//! The project that has used the least of its share comes first, and within a project, the user who has used the least.
//! Each job that is placed in the order counts as usage, so that users also take turns within one pass.

mod turns;

use std::{cmp::Reverse, collections::BTreeMap};

use self::turns::FairTurns;
use crate::{JobShape, Millis, NodeInventory, PassInput, Preemption, QueuePolicy, WaitingJob};

/// The assumed duration of a job without a time limit.
const ASSUMED_JOB_DURATION: Millis = 3_600_000;
/// The fair-share weight of a CPU, relative to a device.
const CPU_SHARE_WEIGHT: f64 = 1.0 / 32.0;

/// Returns how much a job counts towards fair shares: its devices, and a little for its CPUs.
fn weight(shape: &JobShape, lab: &NodeInventory) -> f64 {
    let processors = shape.each.nano_cpus as f64 / 1e9 * f64::from(shape.tasks);
    (shape.devices(lab) + processors * CPU_SHARE_WEIGHT).max(0.01)
}

/// Returns a job's priority, which increases while it waits.
pub(crate) fn aged_priority<I>(job: &WaitingJob<I>, now: Millis, policy: &QueuePolicy) -> i32 {
    let steps = now.saturating_sub(job.submitted).checked_div(policy.aging).unwrap_or(0);
    job.priority.saturating_add(i32::try_from(steps).unwrap_or(i32::MAX).min(policy.aging_steps))
}

/// One of the jobs that an entry of [`PassInput::waiting`] stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct QueuePosition {
    /// The index of the entry.
    pub(crate) place: usize,
    /// The number of the entry's jobs before this one.
    pub(crate) offset: u32,
}

/// Receives the waiting jobs in the order in which they should start.
pub(crate) trait QueueVisitor {
    fn consider(&mut self, at: QueuePosition);

    /// Returns for how many jobs of an entry, from this one on, the outcome is known until another job is considered.
    fn decided(&self, at: QueuePosition) -> u32;

    /// Takes jobs whose outcome is known. Such jobs of different entries come in any order.
    fn skip(&mut self, at: QueuePosition, count: u32);
}

/// What counts before the fair share, the most important first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct QueueLevel {
    is_given_way: bool,
    partition: i32,
    rank: i32,
    aged: i32,
}

/// Visits the regular or the preemptible waiting jobs.
pub(crate) fn visit_in_order<I>(input: &PassInput<'_, I>, preemptible: bool, visitor: &mut dyn QueueVisitor) {
    let PassInput { waiting, usages, now, policy, .. } = *input;
    let weights: Vec<f64> = input.shapes.iter().map(|shape| weight(shape, &input.lab)).collect();
    // Sums of whole numbers are exact, whether jobs are added one by one or all at once.
    let cost = |job: &WaitingJob<I>| weights[job.shape] * job.limit.unwrap_or(ASSUMED_JOB_DURATION) as f64;
    let costs: Vec<f64> = waiting.iter().map(|job| cost(job).round().max(1.0)).collect();

    let mut levels: BTreeMap<Reverse<QueueLevel>, Vec<usize>> = BTreeMap::new();
    for (place, job) in waiting.iter().enumerate().filter(|(_, job)| job.preemptible == preemptible) {
        let partition = input.partition_of(job.shape);
        let aged = aged_priority(job, now, policy);
        // Age does not take a job past one that could preempt it. An old job would otherwise take back the resources
        // that it has just given up, again and again.
        let rank = if partition.preemption == Preemption::Requeue { job.priority } else { aged };

        // Room goes to the job for which it was made. If another one could reserve it, the victims would be backfilled
        // there and preempted again, without end.
        let level = QueueLevel { is_given_way: job.is_given_way, partition: partition.priority, rank, aged };
        levels.entry(Reverse(level)).or_default().push(place);
    }

    // The usage that was added in this pass, for all priorities.
    let mut usages = usages.clone();
    for (_, mut places) in levels {
        places.sort_by_key(|place| (waiting[*place].submitted, *place));
        if policy.fair {
            FairTurns::new(&places, waiting, &costs, &usages).visit(visitor, &mut usages);
        } else {
            places.into_iter().for_each(|place| visit_entry(place, waiting[place].count, visitor));
        }
    }
}

fn visit_entry(place: usize, count: u32, visitor: &mut dyn QueueVisitor) {
    let mut at = QueuePosition { place, offset: 0 };

    while at.offset < count {
        let decided = visitor.decided(at);
        match decided {
            0 => visitor.consider(at),
            _ => visitor.skip(at, decided),
        }
        at.offset += decided.max(1);
    }
}
