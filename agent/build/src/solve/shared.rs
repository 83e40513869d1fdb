//! State shared by all builds of one builder.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::Semaphore;

use super::{CacheMounts, no_cache::NoCacheReruns};
use crate::cache::{BuildCacheStore, ListingStore};

/// The state that all builds share.
pub(crate) struct SharedBuilderState<W> {
    /// The directory for files that exist only during a build.
    pub scratch: PathBuf,
    pub worker: W,
    pub cache: BuildCacheStore,
    pub listings: ListingStore,
    pub mounts: CacheMounts,
    /// Limits how many steps run at once.
    pub(super) places: Semaphore,
    /// The locks of steps that are being run, by key.
    turns: Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>,
    pub(super) reruns: NoCacheReruns,
}

impl<W> SharedBuilderState<W> {
    pub(crate) fn new(
        worker: W,
        cache: BuildCacheStore,
        listings: ListingStore,
        scratch: PathBuf,
        mounts: CacheMounts,
        places: usize,
    ) -> Self {
        Self {
            scratch,
            worker,
            cache,
            listings,
            mounts,
            places: Semaphore::new(places),
            turns: Mutex::default(),
            reruns: NoCacheReruns::default(),
        }
    }

    /// Returns the lock for the step with this key. Its holder runs the step; others wait and then use the result.
    pub(super) fn step_lock(&self, key: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(turn) = turns.get(key).and_then(Weak::upgrade) {
            return turn;
        }
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = Arc::default();
        turns.insert(key.to_owned(), Arc::downgrade(&turn));
        turn
    }
}
