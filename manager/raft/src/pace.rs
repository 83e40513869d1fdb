//! Lengthens the election timeout while elections fail.
//!
//! Each vote waits for a disk. The usual timeout replaces a leader within a second, but on disks that take as long, every
//! election would be overtaken by the next one.

/// A term whose leader did not last for this many ticks counts as a failed election.
const SHORT_TERM_TICKS: u64 = 75;
/// After this many ticks with the same leader, the failure count decreases by one.
const FAILURE_DECAY_TICKS: u64 = 7_500;
/// A single split vote is normal. Each further failure doubles the timeout, up to 16 times the usual one.
const MAX_ELECTION_FAILURES: u32 = 5;

/// Decides on which ticks raft's own clock advances.
#[derive(Debug)]
pub(crate) struct ElectionBackoff {
    term: u64,
    /// For how many ticks the term has had a leader.
    led: u64,
    failures: u32,
}

impl ElectionBackoff {
    pub(crate) fn new(term: u64) -> Self {
        Self { term, led: SHORT_TERM_TICKS, failures: 0 }
    }

    /// Records one tick; returns the number of ticks per raft tick.
    pub(crate) fn tick(&mut self, term: u64, has_leader: bool) -> u64 {
        if term != self.term {
            if self.led < SHORT_TERM_TICKS {
                self.failures = (self.failures + 1).min(MAX_ELECTION_FAILURES);
            } else if self.failures == 1 {
                self.failures = 0;
            }
            (self.term, self.led) = (term, 0);
        }
        if has_leader {
            self.led += 1;
            if self.led.is_multiple_of(FAILURE_DECAY_TICKS) {
                self.failures = self.failures.saturating_sub(1);
            }
        }
        1 << self.failures.saturating_sub(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_elections_lengthen_the_timeout_until_a_leader_lasts() {
        let mut pace = ElectionBackoff::new(1);
        let factors: Vec<u64> = (2..10).map(|term| pace.tick(term, false)).collect();
        assert_eq!(factors, [1, 1, 2, 4, 8, 16, 16, 16]);
        assert_eq!((0..4 * FAILURE_DECAY_TICKS).map(|_| pace.tick(9, true)).last(), Some(1));
    }

    #[test]
    fn stable_leaders_keep_the_default_election_timeout() {
        let mut pace = ElectionBackoff::new(1);
        assert!((2..20).all(|term| (0..SHORT_TERM_TICKS).all(|_| pace.tick(term, true) == 1)));
    }
}
