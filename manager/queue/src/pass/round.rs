//! Takes the waiting jobs of one standing through a pass.
//!
//! The jobs of an entry are alike. If one of them waits without changing the pass, so do the next ones, for the same
//! reason, until another job changes it. They are only counted.

use std::{collections::HashMap, hash::Hash, ops::Range};

use super::SchedulingPass;
use crate::{
    PendingEntry, PendingReason,
    forecast::MAX_FORECAST_JOBS,
    order::{QueuePosition, QueueVisitor, visit_in_order},
};

/// Jobs that still wait after a round.
pub(super) struct RoundStay<I> {
    pub(super) at: QueuePosition,
    pub(super) entry: PendingEntry<I>,
}

impl<I> RoundStay<I> {
    fn offsets(&self) -> Range<u32> {
        self.at.offset..self.at.offset + self.entry.count
    }

    fn is_continued_by(&self, next: &Self) -> bool
    where
        I: Eq,
    {
        let PendingEntry { reason, expected, .. } = &self.entry;

        self.offsets().end == next.at.offset
            && (reason, expected) == (&next.entry.reason, &next.entry.expected)
            && !matches!(reason, PendingReason::GivenWay(_))
    }
}

/// Joins the consecutive jobs of an entry that have the same outcome. A job for which others give way stays apart.
pub(super) fn join_stays<I: Eq>(stays: impl Iterator<Item = RoundStay<I>>) -> Vec<PendingEntry<I>> {
    let mut joined: Vec<RoundStay<I>> = Vec::new();
    let mut last_of_entry: HashMap<usize, usize> = HashMap::new();

    for stay in stays {
        let last = last_of_entry.get(&stay.at.place).map(|last| &mut joined[*last]);
        match last.filter(|last| last.is_continued_by(&stay)) {
            Some(last) => last.entry.count += stay.entry.count,
            None => {
                last_of_entry.insert(stay.at.place, joined.len());
                joined.push(stay);
            }
        }
    }
    joined.into_iter().map(|stay| stay.entry).collect()
}

/// The jobs that take part in a round.
pub(super) enum RoundMembers {
    Regular,
    Preemptible,
    /// Some of the preemptible jobs: their sorted offsets, by the index of their entry.
    Borrowers(HashMap<usize, Vec<Range<u32>>>),
}

impl RoundMembers {
    pub(super) fn borrowers<I>(stays: &[RoundStay<I>]) -> Self {
        let mut offsets: HashMap<usize, Vec<Range<u32>>> = HashMap::new();
        for stay in stays {
            offsets.entry(stay.at.place).or_default().push(stay.offsets());
        }
        Self::Borrowers(offsets)
    }
}

/// A number of consecutive jobs of an entry.
enum Stretch {
    Members(u32),
    Others(u32),
}

/// An outcome that the following jobs of the entry share.
#[derive(Clone, Copy)]
struct RepeatedStay {
    /// The index in [`Round::stays`].
    stay: usize,
    /// The number of changes of the pass for which it holds; `None` if no change affects it.
    changes: Option<u64>,
}

pub(super) struct Round<'p, 'a, I> {
    pass: &'p mut SchedulingPass<'a, I>,
    members: RoundMembers,
    stays: Vec<RoundStay<I>>,
    /// By the index of the entry.
    repeats: Vec<Option<RepeatedStay>>,
    /// How many more jobs of each partition may get an expected start, for which they need stays of their own.
    forecasts_left: Vec<usize>,
}

impl<'p, 'a, I: Clone + Eq + Hash + Ord> Round<'p, 'a, I> {
    /// Considers the members, and returns those that still wait.
    pub(super) fn run(pass: &'p mut SchedulingPass<'a, I>, members: RoundMembers) -> Vec<RoundStay<I>> {
        let input = pass.input;
        let is_regular = matches!(members, RoundMembers::Regular);
        let forecasts = if is_regular && input.policy.forecast { MAX_FORECAST_JOBS } else { 0 };

        let repeats = vec![None; input.waiting.len()];
        let forecasts_left = vec![forecasts; input.partitions.len()];
        let mut round = Self { pass, members, stays: Vec::new(), repeats, forecasts_left };
        visit_in_order(input, !is_regular, &mut round);
        round.stays
    }

    fn stretch_from(&self, at: QueuePosition) -> Stretch {
        let rest = self.pass.input.waiting[at.place].count - at.offset;
        let RoundMembers::Borrowers(borrowers) = &self.members else { return Stretch::Members(rest) };

        let ranges = borrowers.get(&at.place).map_or(&[][..], Vec::as_slice);
        match ranges.get(ranges.partition_point(|range| range.end <= at.offset)) {
            Some(range) if range.contains(&at.offset) => Stretch::Members(range.end - at.offset),
            Some(range) => Stretch::Others(range.start - at.offset),
            None => Stretch::Others(rest),
        }
    }

    /// Returns the index of the stay that also applies to this job.
    fn repeated_stay(&self, at: QueuePosition) -> Option<usize> {
        let RepeatedStay { stay, changes } = self.repeats[at.place]?;
        let holds = changes.is_none_or(|changes| changes == self.pass.changes);

        (holds && self.stays[stay].offsets().end == at.offset).then_some(stay)
    }
}

impl<I: Clone + Eq + Hash + Ord> QueueVisitor for Round<'_, '_, I> {
    fn consider(&mut self, at: QueuePosition) {
        let input = self.pass.input;
        let job = &input.waiting[at.place];
        let id = (self.pass.id_at)(at.place, at.offset);
        let changes = self.pass.changes;
        let Err((reason, expected)) = self.pass.consider(job, &id) else { return };

        let stay = self.stays.len();
        let forecasts_left = &mut self.forecasts_left[input.shapes[job.shape].partition];
        self.repeats[at.place] = match reason {
            PendingReason::Blocked(_) | PendingReason::ArrayFull(_) => Some(RepeatedStay { stay, changes: None }),
            PendingReason::Behind(_) if *forecasts_left > 0 => {
                *forecasts_left -= 1;
                None
            }
            _ => Some(RepeatedStay { stay, changes: Some(changes) }),
        };
        self.stays.push(RoundStay { at, entry: PendingEntry { id, count: 1, reason, expected } });
    }

    fn decided(&self, at: QueuePosition) -> u32 {
        match self.stretch_from(at) {
            Stretch::Members(count) => self.repeated_stay(at).map_or(0, |_| count),
            Stretch::Others(count) => count,
        }
    }

    fn skip(&mut self, at: QueuePosition, count: u32) {
        if let Stretch::Members(_) = self.stretch_from(at)
            && let Some(stay) = self.repeated_stay(at)
        {
            self.stays[stay].entry.count += count;
        }
    }
}
