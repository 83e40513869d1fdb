//! Decides which of one recipient's messages is sent next, and when.
//!
//! Messages are sent in rounds. A round begins with the oldest, so the order is kept after an outage. If that fails, the
//! round goes on with those that were tried least, so a message that always fails holds up no other.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use hoist_proto::spec::OutgoingMessage;
use tokio::time::Instant;

use super::error::Verdict;

const FIRST_RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_mins(5);
const MAX_RETRY_AFTER: Duration = Duration::from_hours(1);
/// After this many failures, a round only sends messages that were never tried.
const MAX_ROUND_FAILURES: usize = 3;
/// Until a message has failed this often, later ones about its subject wait for it.
const ORDERED_ATTEMPTS: u32 = 3;
/// A message is at fault if, this many times, another one was delivered between two of its failures.
const MAX_OVERTAKINGS: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Schedule {
    phase: Phase,
    /// The last delay; the next one is twice as long.
    delay: Duration,
    deliveries: u64,
    /// By the message's id.
    failures: BTreeMap<String, Failures>,
    failed_in_round: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Ready,
    Sending,
    /// The next round begins at this time, or with a new message.
    BetweenRounds(Instant),
    /// Nothing is sent before this time.
    Paused(Instant),
}

#[derive(Debug, Default)]
struct Failures {
    count: u32,
    overtakings: u32,
    /// [`Schedule::deliveries`] at the last failure.
    deliveries: u64,
}

/// What becomes of a message that has failed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Kept,
    Dropped,
}

impl Schedule {
    pub(super) fn is_sending(&self) -> bool {
        self.phase == Phase::Sending
    }

    pub(super) fn has_failures(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Ends a delay, because the recipient was changed or has passed a test.
    pub(super) fn resume(&mut self) {
        self.delay = Duration::ZERO;
        if !self.is_sending() {
            self.begin_round();
        }
    }

    /// Returns the message to send now. Its result must be reported before there is another.
    pub(super) fn next<'a>(&mut self, waiting: &[&'a OutgoingMessage], now: Instant) -> Option<&'a OutgoingMessage> {
        let candidates = self.candidates(waiting);
        let has_new = candidates.iter().any(|message| self.attempts(message) == 0);
        match self.phase {
            Phase::Ready => {}
            Phase::Sending => return None,
            Phase::Paused(until) if now < until => return None,
            Phase::BetweenRounds(until) if now < until && !has_new => return None,
            // The round goes on, or a message that always fails could use up a rate limit.
            Phase::Paused(_) => {}
            Phase::BetweenRounds(_) => self.begin_round(),
        }

        let mut remaining = candidates.into_iter().filter(|message| !self.failed_in_round.contains(&message.id));
        let next = match self.failed_in_round.len() {
            0 => remaining.next(),
            1..MAX_ROUND_FAILURES => remaining.min_by_key(|message| self.attempts(message)),
            _ => remaining.find(|message| self.attempts(message) == 0),
        };
        self.phase = if next.is_some() { Phase::Sending } else { Phase::BetweenRounds(now + self.longer_delay()) };
        next
    }

    pub(super) fn delivered(&mut self) {
        self.phase = Phase::Ready;
        self.delay = Duration::ZERO;
        self.deliveries += 1;
    }

    pub(super) fn failed(&mut self, id: &str, verdict: Verdict, now: Instant) -> Fate {
        self.phase = Phase::Ready;
        match verdict {
            Verdict::GiveUp => Fate::Dropped,
            Verdict::Unavailable(asked) => {
                let asked = asked.map(|delay| delay.clamp(FIRST_RETRY_DELAY, MAX_RETRY_AFTER));
                self.phase = Phase::Paused(now + asked.unwrap_or_else(|| self.longer_delay()));
                Fate::Kept
            }
            Verdict::Unclear => self.count_failure(id, now),
        }
    }

    /// Forgets a message that has left the outbox.
    pub(super) fn forget(&mut self, id: &str) {
        self.failures.remove(id);
        self.failed_in_round.remove(id);
    }

    fn count_failure(&mut self, id: &str, now: Instant) -> Fate {
        if self.failures.is_empty() {
            // A single failure is no reason to change the order.
            self.phase = Phase::Paused(now + FIRST_RETRY_DELAY);
        } else {
            self.failed_in_round.insert(id.to_owned());
        }

        let failures = self.failures.entry(id.to_owned()).or_default();
        if failures.count == 0 {
            self.delay = FIRST_RETRY_DELAY;
        } else if failures.deliveries < self.deliveries {
            failures.overtakings += 1;
        }
        failures.count += 1;
        failures.deliveries = self.deliveries;

        if failures.overtakings < MAX_OVERTAKINGS { Fate::Kept } else { Fate::Dropped }
    }

    /// Returns the messages that need not wait for an earlier one about their subject.
    fn candidates<'a>(&self, waiting: &[&'a OutgoingMessage]) -> Vec<&'a OutgoingMessage> {
        let mut held_subjects = BTreeSet::new();
        let mut candidates = Vec::new();
        for &message in waiting {
            if !held_subjects.contains(&message.notice.subject) {
                candidates.push(message);
            }
            if self.attempts(message) < ORDERED_ATTEMPTS {
                held_subjects.insert(&message.notice.subject);
            }
        }
        candidates
    }

    fn attempts(&self, message: &OutgoingMessage) -> u32 {
        self.failures.get(&message.id).map_or(0, |failures| failures.count)
    }

    fn begin_round(&mut self) {
        self.phase = Phase::Ready;
        self.failed_in_round.clear();
    }

    fn longer_delay(&mut self) -> Duration {
        self.delay = (self.delay * 2).clamp(FIRST_RETRY_DELAY, MAX_RETRY_DELAY);
        self.delay
    }
}
