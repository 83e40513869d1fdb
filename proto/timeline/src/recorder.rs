//! Takes entries to the log and to the journal.

use std::sync::{Arc, PoisonError, RwLock};

use crate::Entry;

static RECORDER: RwLock<Option<Arc<dyn Recorder>>> = RwLock::new(None);

/// Keeps entries.
pub trait Recorder: Send + Sync {
    /// Accepts an entry. It must not wait for a disk or a peer, because callers may hold locks.
    fn accept(&self, entry: Entry);
}

/// Sets where this process's entries go. Until then, they are only logged.
pub fn set_recorder(recorder: Arc<dyn Recorder>) {
    *RECORDER.write().unwrap_or_else(PoisonError::into_inner) = Some(recorder);
}

impl Entry {
    /// Logs the entry, and adds it to the timeline. Never call it inside a transaction, which may be a dry run or fail.
    pub fn record(self) {
        // Fields are quoted, so a user's text cannot pose as another line of the log.
        tracing::info!(
            kind = self.kind.name(),
            cause = self.cause,
            user = self.user,
            token = self.token,
            address = self.address,
            project = self.project,
            node = self.node,
            container = self.log.as_ref().and_then(|log| log.container.as_deref()),
            "{} {}",
            self.subject.escape_debug(),
            self.what.escape_debug()
        );

        if let Some(recorder) = &*RECORDER.read().unwrap_or_else(PoisonError::into_inner) {
            recorder.accept(self);
        }
    }
}
