//! Reads that see everything that was acknowledged before them, on any manager.
//!
//! The leader answers how far the log was committed when it was asked, once a majority of the managers has confirmed
//! that it still leads. The read continues when that much has been applied here (section 6.4 of Ongaro's dissertation
//! on Raft). A question or its answer may be lost, with a message or with a leader, so it is repeated until there is an
//! answer or nobody waits any longer.

use std::collections::BTreeMap;

use hoist_proto::id;
use hoist_store::ProposeError;

use crate::node::Waiter;

/// How many ticks to wait before a question is repeated.
const AGAIN: u64 = 3;

/// The reads of one node.
#[derive(Debug)]
pub(crate) struct Reads {
    /// Random per start. Leaders tell questions apart only by their bytes, including those of other managers and of
    /// earlier runs.
    life: u64,
    next: u64,
    /// Reads that wait for the leader's answer, with the tick at which it was last asked.
    asked: BTreeMap<u64, (u64, Waiter)>,
    /// Reads that wait until this index has been applied.
    behind: Vec<(u64, Waiter)>,
}

impl Reads {
    pub(crate) fn new() -> Self {
        Self { life: id::number(), next: 0, asked: BTreeMap::new(), behind: Vec::new() }
    }

    /// Registers a read, and returns the question for the leader.
    pub(crate) fn begin(&mut self, waiter: Waiter, tick: u64) -> Vec<u8> {
        self.next += 1;
        self.asked.insert(self.next, (tick, waiter));
        self.question(self.next)
    }

    /// Returns the questions that have to be repeated.
    pub(crate) fn again(&mut self, tick: u64) -> Vec<Vec<u8>> {
        self.asked.retain(|_, (_, waiter)| !waiter.is_closed());
        let late = self.asked.iter_mut().filter(|(_, (since, _))| tick - *since >= AGAIN);
        let late: Vec<u64> = late
            .map(|(id, (since, _))| {
                *since = tick;
                *id
            })
            .collect();
        late.into_iter().map(|id| self.question(id)).collect()
    }

    /// Takes the leader's answer: everything up to `index` was committed.
    pub(crate) fn answered(&mut self, question: &[u8], index: u64) {
        let id = question.strip_prefix(&self.life.to_be_bytes()).and_then(|id| <[u8; 8]>::try_from(id).ok());
        if let Some((_, waiter)) = id.and_then(|id| self.asked.remove(&u64::from_be_bytes(id))) {
            self.behind.push((index, waiter));
        }
    }

    /// Completes the reads that wait for no more than what has been applied.
    pub(crate) fn applied(&mut self, applied: u64) {
        for (index, waiter) in self.behind.extract_if(.., |(index, _)| *index <= applied) {
            // A caller that has stopped waiting does not need the answer.
            let _ = waiter.send(Ok(index));
        }
    }

    /// Fails all reads.
    pub(crate) fn fail(&mut self, err: &ProposeError) {
        let asked = std::mem::take(&mut self.asked).into_values().map(|(_, waiter)| waiter);
        for waiter in asked.chain(std::mem::take(&mut self.behind).into_iter().map(|(_, waiter)| waiter)) {
            let _ = waiter.send(Err(err.clone()));
        }
    }

    fn question(&self, id: u64) -> Vec<u8> {
        [self.life.to_be_bytes(), id.to_be_bytes()].concat()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn a_read_goes_on_when_what_the_leader_said_is_applied() {
        let mut reads = Reads::new();
        let (sender, mut answer) = oneshot::channel();
        let question = reads.begin(sender, 10);
        assert!(reads.again(12).is_empty());
        assert_eq!(reads.again(13), std::slice::from_ref(&question));
        assert!(reads.again(14).is_empty());
        // An answer to a question from an earlier run is ignored.
        let mut other = question.clone();
        other[0] ^= 1;
        reads.answered(&other, 3);
        reads.answered(&question, 7);
        reads.applied(6);
        assert!(answer.try_recv().is_err());
        reads.applied(7);
        assert_eq!(answer.try_recv().unwrap(), Ok(7));
    }

    #[test]
    fn who_has_gone_is_not_asked_for() {
        let mut reads = Reads::new();
        let (sender, answer) = oneshot::channel();
        reads.begin(sender, 0);
        drop(answer);
        assert!(reads.again(100).is_empty());
        assert!(reads.asked.is_empty());
    }
}
