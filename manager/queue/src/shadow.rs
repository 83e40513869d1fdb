//! Finds out when the first job can start, and what may run until then.

use crate::{
    JobShape, Millis, NO_END_TIME, NodeInventory, NodePlacement,
    place::{BackfillReservation, PlacementRules},
};

/// A time at which a job releases resources.
pub(crate) struct ResourceRelease<'a> {
    pub(crate) at: Millis,
    pub(crate) on: &'a [NodePlacement],
}

/// Finds the earliest time at which a job fits, and reserves its nodes from then on.
///
/// Returns `None` if it would not fit even if all jobs had ended.
pub(crate) fn hold(
    lab: &NodeInventory,
    shape: &JobShape,
    rules: &PlacementRules<'_>,
    limit: Option<Millis>,
    releases: &[ResourceRelease<'_>],
) -> Option<(Vec<NodePlacement>, BackfillReservation)> {
    let at_after = |count: usize| count.checked_sub(1).map_or(rules.now, |last| releases[last].at);
    let leading = lab.primary_request(shape);
    let lab_after = |count: usize| {
        let mut lab = lab.with_single_index(leading);
        for release in &releases[..count] {
            lab.release_all(release.on);
        }
        lab
    };
    let fits = |count: usize| {
        let lab = lab_after(count);
        let now = at_after(count);
        let end = limit.map_or(NO_END_TIME, |limit| now.saturating_add(limit));
        let rules = PlacementRules { now, end, ..*rules };
        rules.find(&lab, shape).map(|on| (lab, on))
    };
    let at_last = fits(releases.len())?;
    // The free resources only increase over time, so a binary search finds the earliest time.
    let (mut low, mut high) = (0, releases.len());
    while low < high {
        let middle = low + (high - low) / 2;
        if fits(middle).is_some() {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    let (lab_then, on) = fits(low).unwrap_or(at_last);
    let from = at_after(low);
    let spare = on
        .iter()
        .map(|placement| (placement.node, lab_then.node(placement.node).free.minus(&placement.takes)))
        .collect();
    Some((on, BackfillReservation { from, spare }))
}
