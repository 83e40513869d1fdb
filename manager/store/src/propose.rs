//! The interface through which changes are committed.

use std::{
    future::Future,
    pin::Pin,
    sync::atomic::{AtomicU64, Ordering},
};

use crate::{ProposeError, RecordChange, Store};

/// A proposal under way; returns the index at which it was committed and applied.
pub type Proposal<'a> = Pin<Box<dyn Future<Output = Result<u64, ProposeError>> + Send + 'a>>;

/// Commits changes. When the proposal succeeds, [`Store::apply`] has been called with them.
pub trait Proposer: Send + Sync + 'static {
    /// Proposes a list that is committed as a whole or not at all. `base` is the index up to which the tables included
    /// the log when the changes were computed. Changes computed from tables that lack other committed writes are
    /// refused.
    fn propose(&self, base: u64, changes: Vec<RecordChange>) -> Proposal<'_>;
}

/// Commits at once, in memory: for tests and simulations.
#[derive(Debug)]
pub struct InMemoryProposer {
    store: Store,
    index: AtomicU64,
}

impl InMemoryProposer {
    /// Returns a store that commits to itself.
    pub fn store(clock: hoist_proto::clock::SharedClock) -> Store {
        let store = Store::new(clock);
        store.serve(std::sync::Arc::new(Self { store: store.clone(), index: AtomicU64::new(0) }));
        store
    }
}

impl Proposer for InMemoryProposer {
    fn propose(&self, _: u64, changes: Vec<RecordChange>) -> Proposal<'_> {
        let index = self.index.fetch_add(1, Ordering::SeqCst) + 1;
        self.store.apply(index, changes);
        Box::pin(std::future::ready(Ok(index)))
    }
}
