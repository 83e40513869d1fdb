//! Chooses the jobs that are stopped to make room for another one: as few and as unimportant as possible.

use crate::{JobShape, NodeInventory, NodePlacement, RunningJob, place::PlacementRules};

/// The indices of the jobs to stop, and the nodes for the new one.
pub(crate) struct PreemptionVictims {
    pub(crate) jobs: Vec<usize>,
    pub(crate) on: Vec<NodePlacement>,
}

/// Finds room for a job by stopping some of the `candidates`, which are indices into `running`, the least important
/// first.
pub(crate) fn victims<I>(
    lab: &NodeInventory,
    shape: &JobShape,
    rules: &PlacementRules<'_>,
    running: &[RunningJob<I>],
    candidates: &[usize],
) -> Option<PreemptionVictims> {
    let leading = lab.primary_request(shape);
    let after = |count: usize| {
        let mut lab = lab.with_single_index(leading);
        for place in &candidates[..count] {
            lab.release_all(&running[*place].on);
        }
        rules.find(&lab, shape)
    };

    let mut on = after(candidates.len())?;
    let mut low = 0;
    let mut high = candidates.len();
    while low < high {
        let middle = low + (high - low) / 2;
        match after(middle) {
            Some(found) => (high, on) = (middle, found),
            None => low = middle + 1,
        }
    }

    let jobs = needed(lab.with_single_index(leading), shape, running, &candidates[..high], &on);
    Some(PreemptionVictims { jobs, on })
}

/// Returns the candidates that really have to be stopped on the chosen nodes.
fn needed<I>(
    mut lab: NodeInventory,
    shape: &JobShape,
    running: &[RunningJob<I>],
    candidates: &[usize],
    on: &[NodePlacement],
) -> Vec<usize> {
    let touches =
        |place: &usize| running[*place].on.iter().any(|theirs| on.iter().any(|ours| ours.node == theirs.node));
    let mut going: Vec<usize> = candidates.iter().copied().filter(touches).collect();
    for place in &going {
        lab.release_all(&running[*place].on);
    }

    let fits = |lab: &NodeInventory| {
        on.iter().all(|ours| {
            ours.takes.fits(&lab.node(ours.node).free)
                && lab.stranded_by(shape, ours.node, &ours.takes) <= ours.stranded
        })
    };
    // Spare the most important candidates first.
    for index in (0..going.len()).rev() {
        let theirs = &running[going[index]].on;
        lab.take_all(theirs);
        if fits(&lab) {
            going.remove(index);
        } else {
            lab.release_all(theirs);
        }
    }
    going
}
