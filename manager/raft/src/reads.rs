//! Reads that see everything that was acknowledged before them, on any manager.
//!
//! The leader replies with its commit index at the time of the request, once a majority of the managers has confirmed
//! that it still leads. The read continues when that index has been applied here (section 6.4 of Ongaro's dissertation
//! on Raft). A request or its reply may be lost, with a message or with a leader, so it is repeated until there is a
//! reply or no caller is waiting.

use std::collections::BTreeMap;

use hoist_proto::id;
use hoist_store::ProposeError;

use crate::waiter::ProposalWaiter;

/// How many ticks to wait before a read-index request is repeated.
const READ_RETRY_TICKS: u64 = 3;

/// The pending linearizable reads of one node.
#[derive(Debug)]
pub(crate) struct PendingReads {
    /// A random value for each start. Leaders distinguish read-index requests only by their bytes, including those of
    /// other managers and of earlier runs.
    life: u64,
    next: u64,
    /// Reads that wait for the leader's answer, with the tick at which it was last asked.
    asked: BTreeMap<u64, (u64, ProposalWaiter)>,
    /// Reads that wait until this index has been applied.
    behind: Vec<(u64, ProposalWaiter)>,
}

impl PendingReads {
    pub(crate) fn new() -> Self {
        Self { life: id::number(), next: 0, asked: BTreeMap::new(), behind: Vec::new() }
    }

    /// Registers a read, and returns the read-index request for the leader.
    pub(crate) fn begin(&mut self, waiter: ProposalWaiter, tick: u64) -> Vec<u8> {
        self.next += 1;
        self.asked.insert(self.next, (tick, waiter));
        self.question(self.next)
    }

    /// Returns the read-index requests that have to be repeated.
    pub(crate) fn due_for_retry(&mut self, tick: u64) -> Vec<Vec<u8>> {
        self.asked.retain(|_, (_, waiter)| !waiter.is_closed());
        let late = self.asked.iter_mut().filter(|(_, (since, _))| tick - *since >= READ_RETRY_TICKS);
        let late: Vec<u64> = late
            .map(|(id, (since, _))| {
                *since = tick;
                *id
            })
            .collect();
        late.into_iter().map(|id| self.question(id)).collect()
    }

    /// Handles the leader's response: all entries up to `index` are committed.
    pub(crate) fn handle_read_index(&mut self, question: &[u8], index: u64) {
        let id = question.strip_prefix(&self.life.to_be_bytes()).and_then(|id| <[u8; 8]>::try_from(id).ok());
        if let Some((_, waiter)) = id.and_then(|id| self.asked.remove(&u64::from_be_bytes(id))) {
            self.behind.push((index, waiter));
        }
    }

    /// Completes the reads whose index has been applied.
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
    fn read_completes_once_the_read_index_is_applied() {
        let mut reads = PendingReads::new();
        let (sender, mut answer) = oneshot::channel();
        let question = reads.begin(sender, 10);
        assert!(reads.due_for_retry(12).is_empty());
        assert_eq!(reads.due_for_retry(13), std::slice::from_ref(&question));
        assert!(reads.due_for_retry(14).is_empty());
        // A response to a request from an earlier run is ignored.
        let mut other = question.clone();
        other[0] ^= 1;
        reads.handle_read_index(&other, 3);
        reads.handle_read_index(&question, 7);
        reads.applied(6);
        assert!(answer.try_recv().is_err());
        reads.applied(7);
        assert_eq!(answer.try_recv().unwrap(), Ok(7));
    }

    #[test]
    fn abandoned_reads_are_not_retried() {
        let mut reads = PendingReads::new();
        let (sender, answer) = oneshot::channel();
        reads.begin(sender, 0);
        drop(answer);
        assert!(reads.due_for_retry(100).is_empty());
        assert!(reads.asked.is_empty());
    }
}
