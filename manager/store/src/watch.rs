//! Reports changes as they are committed.

use std::sync::Arc;

use tokio::sync::broadcast::{self, error::RecvError, error::TryRecvError};

use crate::{AnyRecord, Record};

/// Everything that one committed write changed.
#[derive(Debug)]
pub struct Commit {
    /// The index of the write.
    pub index: u64,
    pub events: Vec<RecordEvent>,
}

/// One record created, changed or removed.
#[derive(Debug, Clone)]
pub struct RecordEvent {
    /// The record as it was; `None` when it is new.
    pub before: Option<AnyRecord>,
    /// The record as it is now; `None` when it was removed.
    pub after: Option<AnyRecord>,
}

impl RecordEvent {
    /// Returns the record before and after, if it is of kind `T`.
    #[expect(clippy::type_complexity, reason = "a pair of optional records is clearer than a type alias")]
    pub fn of<T: Record>(&self) -> Option<(Option<&Arc<T>>, Option<&Arc<T>>)> {
        let before = self.before.as_ref().map(|object| T::unwrap(object));
        let after = self.after.as_ref().map(|object| T::unwrap(object));
        match (before.flatten(), after.flatten()) {
            (None, None) => None,
            both => Some(both),
        }
    }
}

/// Why a watcher woke.
#[derive(Debug, Clone)]
pub enum WatchWakeup {
    /// These writes were committed since the last time, in order.
    Commits(Vec<Arc<Commit>>),
    /// The watcher fell behind the commit buffer, or the tables were replaced: read everything again.
    Resync,
    /// The store is gone.
    Closed,
}

/// The stream of commits that follows a snapshot.
#[derive(Debug)]
pub struct CommitWatch {
    receiver: broadcast::Receiver<Option<Arc<Commit>>>,
}

impl CommitWatch {
    pub(crate) fn new(receiver: broadcast::Receiver<Option<Arc<Commit>>>) -> Self {
        Self { receiver }
    }

    /// Waits for the next commit, and returns all commits that are available by then.
    ///
    /// Cancel-safe: commits that were not returned are returned by the next call.
    pub async fn next(&mut self) -> WatchWakeup {
        let mut commits = Vec::new();
        match self.receiver.recv().await {
            Ok(Some(commit)) => commits.push(commit),
            Ok(None) | Err(RecvError::Lagged(_)) => return self.resync(),
            Err(RecvError::Closed) => return WatchWakeup::Closed,
        }
        loop {
            match self.receiver.try_recv() {
                Ok(Some(commit)) => commits.push(commit),
                Ok(None) | Err(TryRecvError::Lagged(_)) => return self.resync(),
                Err(TryRecvError::Empty | TryRecvError::Closed) => return WatchWakeup::Commits(commits),
            }
        }
    }

    /// Whether [`Self::next`] has returned everything that was committed up to now.
    pub fn is_up_to_date(&self) -> bool {
        self.receiver.is_empty()
    }

    /// Discards pending commits: a watcher that reads everything again sees their effects.
    fn resync(&mut self) -> WatchWakeup {
        loop {
            match self.receiver.try_recv() {
                Ok(_) | Err(TryRecvError::Lagged(_)) => {}
                Err(TryRecvError::Empty | TryRecvError::Closed) => return WatchWakeup::Resync,
            }
        }
    }
}
