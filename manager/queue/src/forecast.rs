//! Predicts when the jobs behind the first one in the queue will start.
//!
//! This simulates the queue from now on. Whenever running jobs reach their time limits, the next waiting job starts if
//! it fits, and no job starts before those ahead of it. So the prediction is correct if all other jobs use their whole
//! time. Jobs that end early and gaps that can be filled make it earlier, and more important jobs make it later.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
};

use crate::{Account, JobShape, Millis, NO_END_TIME, NodeBooking, NodeInventory, NodePlacement, place::PlacementRules};

/// The maximum number of jobs per partition whose start is predicted. Predictions for later jobs would be too uncertain
/// to be worth the time.
pub(crate) const MAX_FORECAST_JOBS: usize = 500;

/// A job that waits until others have ended.
pub(crate) struct ForecastJob<'a> {
    /// The index of the job's entry in the plan.
    pub(crate) stay: usize,
    pub(crate) shape: &'a JobShape,
    pub(crate) account: &'a Account,
    pub(crate) limit: Option<Millis>,
    /// The expected start, if it is known, as for the first job.
    pub(crate) expected: Option<Millis>,
}

/// Simulates the queue of one partition; returns the expected starts with the indices of the plan's entries. `releases`
/// must be sorted by time.
pub(crate) fn forecast(
    mut lab: NodeInventory,
    members: &[bool],
    bookings: &[NodeBooking],
    line: &[ForecastJob<'_>],
    releases: &[(Millis, &[NodePlacement])],
    now: Millis,
) -> Vec<(usize, Millis)> {
    let mut running: VecDeque<(Millis, &[NodePlacement])> = releases.iter().copied().collect();
    let mut starting: BinaryHeap<Reverse<(Millis, usize)>> = BinaryHeap::new();
    let mut placed: Vec<Vec<NodePlacement>> = Vec::new();
    let mut answers = Vec::new();
    let mut time = now;
    for job in line.iter().take(MAX_FORECAST_JOBS) {
        let on = loop {
            let end = job.limit.map_or(NO_END_TIME, |limit| time.saturating_add(limit));
            let rules =
                PlacementRules { members, holds: &[], bookings, account: job.account, now: time, end, affords: None };
            if let Some(on) = rules.find(&lab, job.shape) {
                break on;
            }
            // The next time at which resources become free.
            let of_running = running.front().map_or(NO_END_TIME, |(at, _)| *at);
            let of_starting = starting.peek().map_or(NO_END_TIME, |Reverse((at, _))| *at);
            time = of_running.min(of_starting);
            if time >= NO_END_TIME {
                return answers;
            }
            while let Some((_, on)) = running.front().copied().filter(|(at, _)| *at <= time) {
                running.pop_front();
                lab.release_all(on);
            }
            while starting.peek().is_some_and(|Reverse((at, _))| *at <= time) {
                if let Some(Reverse((_, place))) = starting.pop() {
                    lab.release_all(&placed[place]);
                }
            }
        };
        lab.take_all(&on);
        starting.push(Reverse((job.limit.map_or(NO_END_TIME, |limit| time.saturating_add(limit)), placed.len())));
        placed.push(on);
        answers.push((job.stay, job.expected.map_or(time, |known| known.min(time))));
    }
    answers
}
