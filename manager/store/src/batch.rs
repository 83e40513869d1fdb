//! Groups transactions, so that one write of the log serves all that arrived in the meantime.

use std::{collections::HashSet, sync::PoisonError, time::Instant};

use tokio::sync::oneshot;

use crate::{ProposeError, Proposer, RecordChange, Store, Tables, tx::RecordKey};

type CommitResult = Result<(), ProposeError>;

/// Transactions that wait to be proposed.
#[derive(Default)]
pub(crate) struct TransactionBatch {
    /// The last log index that the transactions' tables include.
    base: u64,
    members: Vec<BatchedTransaction>,
    keys: HashSet<RecordKey>,
    changes: usize,
}

struct BatchedTransaction {
    changes: Vec<RecordChange>,
    waiter: oneshot::Sender<CommitResult>,
}

impl TransactionBatch {
    /// Adds a transaction that saw the log up to `base` and everything that the transactions before it write.
    pub(crate) fn add(&mut self, base: u64, changes: Vec<RecordChange>) -> oneshot::Receiver<CommitResult> {
        if self.members.is_empty() {
            self.base = base;
        }
        let (waiter, committed) = oneshot::channel();
        self.keys.extend(changes.iter().map(RecordChange::key).map(|(kind, id)| (kind, id.to_owned())));
        self.changes += changes.len();
        self.members.push(BatchedTransaction { changes, waiter });
        committed
    }

    /// Returns the number of changes.
    pub(crate) fn len(&self) -> usize {
        self.changes
    }

    /// Whether the batch has no transactions.
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether one of the transactions writes this record.
    pub(crate) fn has(&self, key: &RecordKey) -> bool {
        self.keys.contains(key)
    }

    fn fail(self, error: &ProposeError) {
        notify_waiters(self.members, &Err(error.clone()));
    }
}

/// Sends the outcome. A caller that has stopped waiting does not need it.
fn notify_waiters(members: Vec<BatchedTransaction>, outcome: &CommitResult) {
    for member in members {
        let _ = member.waiter.send(outcome.clone());
    }
}

/// The batch that is being committed.
pub(crate) struct InFlightBatch {
    pub(crate) keys: HashSet<RecordKey>,
    base: u64,
    /// A record that the batch writes, whose version shows whether the batch has been applied.
    witness: Option<RecordKey>,
}

impl InFlightBatch {
    fn of(batch: &TransactionBatch) -> Self {
        let mut changes = batch.members.iter().flat_map(|member| &member.changes);
        let witness = changes.find_map(|change| match change {
            RecordChange::Put { .. }
            | RecordChange::Move { .. }
            | RecordChange::Status { .. }
            | RecordChange::Job { .. } => {
                let (kind, id) = change.key();
                Some((kind, id.to_owned()))
            }
            RecordChange::Remove { .. } => None,
        });
        Self { keys: batch.keys.clone(), base: batch.base, witness }
    }

    /// Whether these tables include the batch: no other write happens between its base and the batch itself.
    pub(crate) fn is_applied(&self, tables: &Tables) -> bool {
        let version = self.witness.as_ref().and_then(|(kind, id)| tables.version(*kind, id));
        version.is_some_and(|version| version > self.base)
    }
}

impl Store {
    /// Proposes one batch after the other until none is left.
    pub(crate) async fn commit(self) {
        let Some(proposer) = self.inner.proposer.get() else { return };
        loop {
            let batch = {
                let mut working = self.inner.working.lock().await;
                if working.open.is_empty() {
                    working.committing = false;
                    return;
                }
                let batch = std::mem::take(&mut working.open);
                if batch.changes == 0 {
                    // The changes that these transactions read are committed by now.
                    drop(working);
                    notify_waiters(batch.members, &Ok(()));
                    continue;
                }
                working.in_flight = Some(InFlightBatch::of(&batch));
                batch
            };
            self.inner.room.notify_waiters();
            let TransactionBatch { mut base, members, mut keys, .. } = batch;
            let changes = members.iter().flat_map(|member| member.changes.iter().cloned()).collect();
            let (begun, transactions) = (Instant::now(), members.len());
            let mut outcome = proposer.propose(base, changes).await;
            if outcome.is_ok() {
                let mut done = self.inner.done.lock().unwrap_or_else(PoisonError::into_inner);
                done.transactions += transactions as u64;
                done.writes += 1;
                done.seconds += begun.elapsed().as_secs_f64();
            }
            let mut left = members;
            if matches!(outcome, Err(ProposeError::TooLarge { .. })) && left.len() > 1 {
                if let Some(in_flight) = &mut self.inner.working.lock().await.in_flight {
                    // From here on the batch is written in several parts, and the witness would only show that the
                    // first part is applied.
                    in_flight.witness = None;
                }
                (outcome, left) = one_by_one(&**proposer, &mut base, left).await;
            }
            let mut working = self.inner.working.lock().await;
            working.in_flight = None;
            match outcome {
                Ok(index) => {
                    // The only writes between the two indices are those that the open batch's transactions saw.
                    working.open.base = working.open.base.max(index);
                    drop(working);
                    notify_waiters(left, &Ok(()));
                }
                Err(error) => {
                    // The open batch's transactions saw changes that were not committed.
                    let open = std::mem::take(&mut working.open);
                    keys.extend(open.keys.iter().cloned());
                    self.forget(keys);
                    drop(working);
                    self.inner.room.notify_waiters();
                    // The failed proposal's size does not apply to the later transactions, so they get a different
                    // error.
                    let theirs = match &error {
                        ProposeError::TooLarge { .. } => ProposeError::Dropped,
                        other => other.clone(),
                    };
                    notify_waiters(left, &Err(error));
                    open.fail(&theirs);
                }
            }
        }
    }
}

/// Proposes transactions one by one: those that are too large together may fit separately. Returns the last result, and
/// the transactions without a result of their own: those after a failed one saw changes that were not committed.
async fn one_by_one(
    proposer: &dyn Proposer,
    base: &mut u64,
    members: Vec<BatchedTransaction>,
) -> (Result<u64, ProposeError>, Vec<BatchedTransaction>) {
    let mut members = members.into_iter();
    while let Some(member) = members.next() {
        match proposer.propose(*base, member.changes).await {
            Ok(index) => {
                *base = index;
                let _ = member.waiter.send(Ok(()));
            }
            Err(error) => {
                let _ = member.waiter.send(Err(error));
                return (Err(ProposeError::Dropped), members.collect());
            }
        }
    }
    (Ok(*base), Vec::new())
}
