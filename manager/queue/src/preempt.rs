//! Chooses the jobs that are stopped for one with a higher priority: as few as possible, first those with the lowest
//! priority, and of these the ones that have started last.

use std::cmp::Reverse;

use crate::{
    JobShape, NodeCapacity, NodeInventory, NodePlacement, RunningJob,
    place::{BackfillReservation, PlacementRules},
};

/// The indices of the jobs to stop, and the nodes that are reserved for the new one.
pub(crate) struct PreemptionVictims {
    pub(crate) jobs: Vec<usize>,
    pub(crate) hold: BackfillReservation,
}

/// Finds room for a job with this `priority` among jobs of its partition that have a lower one, and have run for
/// `min_run`.
pub(crate) fn victims<I>(
    lab: &NodeInventory,
    shapes: &[JobShape],
    shape: &JobShape,
    rules: &PlacementRules<'_>,
    priority: i32,
    min_run: crate::Millis,
    running: &[RunningJob<I>],
) -> Option<PreemptionVictims> {
    let leading = lab.primary_request(shape);
    let mut lab = lab.with_single_index(leading);
    for job in running.iter().filter(|job| job.leaving) {
        lab.release_all(&job.on);
    }
    let mut lower: Vec<usize> = running
        .iter()
        .enumerate()
        .filter(|(_, job)| !job.leaving && job.priority < priority && shapes[job.shape].partition == shape.partition)
        .filter(|(_, job)| min_run == 0 || job.started.saturating_add(min_run) <= rules.now)
        .map(|(place, _)| place)
        .collect();
    lower.sort_by_key(|place| (running[*place].priority, Reverse(running[*place].started)));
    let after = |count: usize| {
        let mut lab = lab.with_single_index(leading);
        for place in &lower[..count] {
            lab.release_all(&running[*place].on);
        }
        rules.find(&lab, shape)
    };
    after(lower.len())?;
    let (mut low, mut high) = (0, lower.len());
    while low < high {
        let middle = low + (high - low) / 2;
        if after(middle).is_some() {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    let on = after(low)?;
    let jobs = needed(&lab, running, &lower[..low], &on);
    Some(PreemptionVictims { jobs, hold: keep(&lab, running, &lower[..low], &on, rules.now) })
}

/// Returns the candidate jobs that really have to be stopped on the chosen nodes.
fn needed<I>(lab: &NodeInventory, running: &[RunningJob<I>], lower: &[usize], on: &[NodePlacement]) -> Vec<usize> {
    let touches =
        |place: &usize| running[*place].on.iter().any(|theirs| on.iter().any(|ours| ours.node == theirs.node));
    let mut going: Vec<usize> = lower.iter().copied().filter(touches).collect();
    let fits = |going: &[usize]| {
        on.iter().all(|placement| {
            let back = given_back(running, going, placement.node);
            placement.takes.fits(&lab.node(placement.node).free.plus(&back))
        })
    };
    // Spare the most important candidates first.
    for index in (0..going.len()).rev() {
        let spared = going.remove(index);
        if !fits(&going) {
            going.insert(index, spared);
        }
    }
    going
}

fn given_back<I>(running: &[RunningJob<I>], going: &[usize], node: usize) -> NodeCapacity {
    going
        .iter()
        .flat_map(|place| &running[*place].on)
        .filter(|placement| placement.node == node)
        .fold(NodeCapacity::default(), |sum, placement| sum.plus(&placement.takes))
}

/// Returns a reservation, so that no job that ends later than this time can take the resources.
fn keep<I>(
    lab: &NodeInventory,
    running: &[RunningJob<I>],
    lower: &[usize],
    on: &[NodePlacement],
    now: crate::Millis,
) -> BackfillReservation {
    let spare = on
        .iter()
        .map(|placement| {
            let free = lab.node(placement.node).free.plus(&given_back(running, lower, placement.node));
            (placement.node, free.minus(&placement.takes))
        })
        .collect();
    BackfillReservation { from: now, spare }
}
