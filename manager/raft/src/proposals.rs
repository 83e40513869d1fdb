//! Proposals whose callers wait for the outcome.
//!
//! A proposal does not end with its leader's term: the next leader commits the entry if it has it. A leader that was only
//! held up for a moment is often that next leader. So the caller waits until the log shows what became of the entry.

use hoist_store::ProposeError;
use raft::eraftpb::Entry;

use crate::waiter::ProposalWaiter;

/// How many ticks a caller waits after the term has ended: enough for several elections.
const MAX_TICKS_AFTER_TERM: u64 = 75;

/// The proposals of one node that have been neither applied nor given up.
#[derive(Debug, Default)]
pub(crate) struct PendingProposals {
    /// These are few, as the store proposes one batch at a time.
    waiting: Vec<PendingProposal>,
}

#[derive(Debug)]
struct PendingProposal {
    term: u64,
    /// Every manager numbers its own proposals, so the number is ambiguous without the term.
    number: u64,
    waiter: ProposalWaiter,
    ticks_after_term: u64,
}

impl PendingProposals {
    pub(crate) fn begin(&mut self, term: u64, number: u64, waiter: ProposalWaiter) {
        self.waiting.push(PendingProposal { term, number, waiter, ticks_after_term: 0 });
    }

    /// Answers the entry's caller, and those of earlier terms: terms only grow along the log, so their entries will not come.
    pub(crate) fn applied(&mut self, entry: &Entry) {
        let is_its_proposal = |proposal: &mut PendingProposal| {
            proposal.term == entry.term && *entry.context == proposal.number.to_be_bytes()
        };
        for proposal in self.waiting.extract_if(.., is_its_proposal) {
            proposal.answer(Ok(entry.index));
        }

        for overtaken in self.waiting.extract_if(.., |proposal| proposal.term < entry.term) {
            overtaken.answer(Err(ProposeError::Dropped));
        }
    }

    /// Gives up the proposals that no later leader has decided in time. `led_term` is the term that this node leads.
    pub(crate) fn tick(&mut self, led_term: Option<u64>) {
        for proposal in self.waiting.iter_mut().filter(|proposal| led_term != Some(proposal.term)) {
            proposal.ticks_after_term += 1;
        }

        for overdue in self.waiting.extract_if(.., |proposal| proposal.ticks_after_term > MAX_TICKS_AFTER_TERM) {
            overdue.answer(Err(ProposeError::Dropped));
        }
    }

    pub(crate) fn fail(&mut self, err: &ProposeError) {
        for proposal in self.waiting.drain(..) {
            proposal.answer(Err(err.clone()));
        }
    }
}

impl PendingProposal {
    fn answer(self, outcome: Result<u64, ProposeError>) {
        // A caller that has stopped waiting does not need the answer.
        let _ = self.waiter.send(outcome);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::{self, error::TryRecvError};

    use super::*;

    fn propose(proposals: &mut PendingProposals, term: u64) -> oneshot::Receiver<Result<u64, ProposeError>> {
        let (waiter, answer) = oneshot::channel();
        proposals.begin(term, 1, waiter);
        answer
    }

    #[test]
    fn an_entry_of_a_later_term_ends_the_wait_even_if_it_has_the_same_number() {
        let mut proposals = PendingProposals::default();
        let mut answer = propose(&mut proposals, 5);
        let entry = |term| Entry { term, index: 9, context: 1_u64.to_be_bytes().to_vec().into(), ..Entry::default() };

        proposals.applied(&entry(4));
        assert_eq!(answer.try_recv(), Err(TryRecvError::Empty));

        proposals.applied(&entry(6));
        assert_eq!(answer.try_recv(), Ok(Err(ProposeError::Dropped)));
    }

    #[test]
    fn the_wait_is_limited_only_once_the_term_has_ended() {
        let mut proposals = PendingProposals::default();
        let mut answer = propose(&mut proposals, 5);

        (0..2 * MAX_TICKS_AFTER_TERM).for_each(|_| proposals.tick(Some(5)));
        (0..MAX_TICKS_AFTER_TERM).for_each(|_| proposals.tick(None));
        assert_eq!(answer.try_recv(), Err(TryRecvError::Empty));

        proposals.tick(Some(6));
        assert_eq!(answer.try_recv(), Ok(Err(ProposeError::Dropped)));
    }
}
