//! The store itself: two copies of the tables, and the order in which they change.

use std::{
    collections::HashSet,
    io,
    path::Path,
    sync::{
        Arc, Mutex, OnceLock, PoisonError, RwLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use hoist_proto::{clock::SharedClock, protocol::Protocol};
use tokio::sync::{Notify, broadcast};

use crate::{
    Commit, CommitWatch, DecodeError, ProposeError, Proposer, RecordChange, RecordKind, StoreError, Tables, Tx,
    batch::{InFlightBatch, TransactionBatch},
    shelf::Shelf,
    snapshot::decode_snapshot,
    tx::RecordKey,
};

/// How many commits a slow watcher may fall behind before it has to read everything again.
const MAX_WATCH_BACKLOG: usize = 1024;
/// The maximum number of changes that wait to be proposed together.
const MAX_BATCH_CHANGES: usize = 4000;
/// Versions from here on belong to changes that are not committed yet.
const FIRST_PROVISIONAL_VERSION: u64 = 1 << 62;

/// The replicated tables. Cheap to clone: all clones are the same store.
#[derive(Clone)]
pub struct Store {
    pub(crate) inner: Arc<StoreInner>,
}

pub(crate) struct StoreInner {
    clock: SharedClock,
    /// The newest protocol version that this manager supports.
    spoken: Protocol,
    pub(crate) proposer: OnceLock<Arc<dyn Proposer>>,
    /// The committed tables, which readers see.
    committed: RwLock<CommittedTables>,
    pub(crate) working: tokio::sync::Mutex<WorkingTables>,
    /// Records that were committed since the last transaction began.
    stale: Mutex<StaleKeys>,
    commits: broadcast::Sender<Option<Arc<Commit>>>,
    /// The number of upcoming commits of which watchers are not notified: see [`Store::drop_notifications`].
    lost: AtomicU32,
    /// Notified when a batch has been taken to be proposed.
    pub(crate) room: Notify,
    pub(crate) done: Mutex<CommitStats>,
}

/// Counts of what a store has committed since it was created.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct CommitStats {
    /// Transactions that changed something.
    pub transactions: u64,
    /// The number of log writes that these transactions needed.
    pub writes: u64,
    /// The total duration of the log writes.
    pub seconds: f64,
}

/// The tables that transactions see: what is committed, and what earlier transactions wrote and is being committed.
#[derive(Default)]
pub(crate) struct WorkingTables {
    tables: Tables,
    /// Transactions that wait to be proposed together.
    pub(crate) open: TransactionBatch,
    /// The transactions that are being committed.
    pub(crate) in_flight: Option<InFlightBatch>,
    /// Whether a task is already proposing the open batches.
    pub(crate) committing: bool,
    transactions: u64,
}

impl WorkingTables {
    /// Whether all changes in the working tables are committed.
    fn is_settled(&self) -> bool {
        self.in_flight.is_none() && self.open.is_empty()
    }
}

#[derive(Default)]
struct CommittedTables {
    tables: Tables,
    index: u64,
}

#[derive(Default)]
struct StaleKeys {
    keys: HashSet<RecordKey>,
    everything: bool,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("index", &self.index()).finish_non_exhaustive()
    }
}

impl Store {
    /// Creates a store with empty tables. Nothing can be written before [`Store::serve`].
    pub fn new(clock: SharedClock) -> Self {
        Self::with_protocol(clock, Protocol::NEWEST)
    }

    /// Like `new`, for a manager that is limited to an earlier version of the cluster's protocol.
    pub fn with_protocol(clock: SharedClock, spoken: Protocol) -> Self {
        Self {
            inner: Arc::new(StoreInner {
                clock,
                spoken,
                proposer: OnceLock::new(),
                committed: RwLock::default(),
                working: tokio::sync::Mutex::default(),
                stale: Mutex::default(),
                commits: broadcast::channel(MAX_WATCH_BACKLOG).0,
                lost: AtomicU32::new(0),
                room: Notify::new(),
                done: Mutex::default(),
            }),
        }
    }

    /// Keeps what is [shelved](crate::Shelved) in this directory from now on, instead of in memory.
    ///
    /// # Errors
    /// Fails if no file can be created there.
    pub fn shelve_in(&self, dir: &Path) -> io::Result<()> {
        let shelf = Shelf::create_in(dir)?;
        self.inner.committed.write().unwrap_or_else(PoisonError::into_inner).tables.shelf = Some(shelf);
        Ok(())
    }

    /// Sets the proposer that commits changes; only the first call counts.
    pub fn serve(&self, proposer: Arc<dyn Proposer>) {
        if self.inner.proposer.set(proposer).is_err() {
            tracing::warn!("the store already has a proposer");
        }
    }

    /// Returns the clock that timestamps the store's writes.
    pub fn clock(&self) -> &SharedClock {
        &self.inner.clock
    }

    /// Returns the newest version of the cluster's protocol that this manager supports.
    pub fn supported_protocol(&self) -> Protocol {
        self.inner.spoken
    }

    /// Returns counts of what was committed through this store.
    pub fn commits(&self) -> CommitStats {
        *self.inner.done.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the index of the last write that was applied.
    pub fn index(&self) -> u64 {
        self.read(|committed| committed.index)
    }

    /// Waits until the write at this index has been applied here.
    pub async fn applied(&self, index: u64) {
        let ((), mut watch) = self.watch(|_| ());
        while self.index() < index {
            // A write that changes no record does not wake the watcher.
            let _ = tokio::time::timeout(Duration::from_millis(10), watch.next()).await;
        }
    }

    /// Reads the committed tables. Keep it short, as writes have to wait.
    pub fn view<R>(&self, read: impl FnOnce(&Tables) -> R) -> R {
        self.read(|committed| read(&committed.tables))
    }

    /// Like `view`, but also passes the index of the last write that the tables include.
    pub fn view_at<R>(&self, read: impl FnOnce(&Tables, u64) -> R) -> R {
        self.read(|committed| read(&committed.tables, committed.index))
    }

    /// Waits until `find` returns something. It is called after every commit, so it must be cheap.
    pub async fn wait_for<R>(&self, mut find: impl FnMut(&Tables) -> Option<R>) -> R {
        let (mut found, mut watch) = self.watch(&mut find);
        loop {
            if let Some(found) = found {
                return found;
            }

            // The watch cannot be closed while this store is borrowed.
            watch.next().await;
            found = self.view(&mut find);
        }
    }

    /// Reads the committed tables, and watches everything that is committed afterwards.
    pub fn watch<R>(&self, read: impl FnOnce(&Tables) -> R) -> (R, CommitWatch) {
        self.read(|committed| {
            // `apply` publishes while it holds the write lock, so that no commit can fall between the two.
            let watch = CommitWatch::new(self.inner.commits.subscribe());
            (read(&committed.tables), watch)
        })
    }

    /// Runs a transaction. If `write` fails, nothing changes; if it writes nothing, nothing is proposed.
    ///
    /// Transactions run one after the other, and each sees what the earlier ones wrote. Those that arrive while others
    /// are being committed are proposed together, in one write of the log. When this returns successfully,
    /// [`Store::view`] shows what was written.
    pub async fn update<R: Send, E: From<StoreError> + Send>(
        &self,
        write: impl FnOnce(&mut Tx<'_>) -> Result<R, E> + Send,
    ) -> Result<R, E> {
        let (mut write, mut result) = (Some(write), None);
        let mut once = |tx: &mut Tx<'_>| write.take().is_some_and(|write| result.insert(write(tx)).is_ok());
        self.transact(&mut once).await?;
        result.expect("a transaction without an error has run")
    }

    /// Like [`Self::update`], but discards the changes.
    pub async fn try_out<R: Send>(&self, write: impl FnOnce(&mut Tx<'_>) -> R + Send) -> Result<R, StoreError> {
        let mut write = Some(write);
        let mut result = None;
        let mut once = |tx: &mut Tx<'_>| {
            result = write.take().map(|write| write(tx));
            false
        };
        self.transact(&mut once).await?;
        Ok(result.expect("a transaction without an error has run"))
    }

    /// The part of [`Self::update`] that is compiled once. `write` returns whether its changes count.
    #[hoist_toolbox::boxed]
    async fn transact(&self, write: &mut (dyn FnMut(&mut Tx<'_>) -> bool + Send)) -> Result<(), StoreError> {
        if self.inner.proposer.get().is_none() {
            return Err(StoreError::Propose(ProposeError::Stopped));
        }
        let mut working = self.with_room().await;
        let base = self.freshen(&mut working);
        working.transactions += 1;
        let version = FIRST_PROVISIONAL_VERSION + working.transactions;
        let committed = working.is_settled().then_some(base);
        let mut tx = Tx::new(&mut working.tables, self.inner.clock.now(), version, committed);
        if !write(&mut tx) {
            return Ok(());
        }
        let changes = tx.into_changes();
        // A transaction that writes nothing may have read changes that are not committed yet, and has to wait for them.
        if changes.is_empty() && working.is_settled() {
            return Ok(());
        }
        let committed = working.open.add(base, changes);
        if !std::mem::replace(&mut working.committing, true) {
            tokio::spawn(self.clone().commit());
        }
        drop(working);
        let outcome = committed.await.unwrap_or(Err(ProposeError::Dropped));
        outcome.map_err(StoreError::Propose)
    }

    /// Returns the working copy once the open batch has room.
    async fn with_room(&self) -> tokio::sync::MutexGuard<'_, WorkingTables> {
        loop {
            let room = self.inner.room.notified();
            tokio::pin!(room);
            // From here on no notification is missed.
            room.as_mut().enable();
            let working = self.inner.working.lock().await;
            if working.open.len() < MAX_BATCH_CHANGES {
                return working;
            }
            drop(working);
            room.await;
        }
    }

    /// Applies committed changes to the tables and notifies the watchers. Called by the proposer, in the order of the
    /// log.
    pub fn apply(&self, index: u64, changes: Vec<RecordChange>) {
        let mut committed = self.inner.committed.write().unwrap_or_else(PoisonError::into_inner);
        self.mark(changes.iter().map(RecordChange::key));
        let events: Vec<_> = changes.into_iter().filter_map(|change| committed.tables.apply(index, change)).collect();
        committed.index = index;
        let lose = |left: u32| left.checked_sub(1);
        if events.is_empty() || self.inner.lost.try_update(Ordering::Relaxed, Ordering::Relaxed, lose).is_ok() {
            return;
        }
        // It is not an error if nobody is watching.
        let _ = self.inner.commits.send(Some(Arc::new(Commit { index, events })));
    }

    /// Drops the watchers' notifications for the next commits. For simulations, which check that the loops recover.
    pub fn drop_notifications(&self, commits: u32) {
        self.inner.lost.store(commits, Ordering::Relaxed);
    }

    /// Replaces the tables by those of a snapshot; watchers are told to read everything again.
    pub fn restore(&self, snapshot: &[u8]) -> Result<u64, DecodeError> {
        let shelf = self.view(|tables| tables.shelf.clone());
        let (tables, index) = decode_snapshot(snapshot, self.inner.spoken, shelf)?;
        let mut committed = self.inner.committed.write().unwrap_or_else(PoisonError::into_inner);
        *committed = CommittedTables { tables, index };
        self.inner.stale.lock().unwrap_or_else(PoisonError::into_inner).everything = true;
        let _ = self.inner.commits.send(None);
        Ok(index)
    }

    fn read<R>(&self, read: impl FnOnce(&CommittedTables) -> R) -> R {
        read(&self.inner.committed.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn mark<'a>(&self, keys: impl Iterator<Item = (RecordKind, &'a str)>) {
        let mut stale = self.inner.stale.lock().unwrap_or_else(PoisonError::into_inner);
        if !stale.everything {
            stale.keys.extend(keys.map(|(kind, id)| (kind, id.to_owned())));
        }
    }

    /// Drops what a batch wrote into the working copy: the next transaction sees what is committed.
    pub(crate) fn forget(&self, keys: HashSet<RecordKey>) {
        self.inner.stale.lock().unwrap_or_else(PoisonError::into_inner).keys.extend(keys);
    }

    /// Brings the working copy up to date with what is committed, except for records that are still being committed;
    /// returns the index up to which it includes the log.
    fn freshen(&self, working: &mut WorkingTables) -> u64 {
        self.read(|committed| {
            // Taken while `apply` and `restore` cannot write: whatever is marked later is also applied later.
            let mut stale = self.inner.stale.lock().unwrap_or_else(PoisonError::into_inner);
            if working.in_flight.as_ref().is_some_and(|batch| batch.is_applied(&committed.tables)) {
                working.in_flight = None;
            }
            if stale.everything && working.is_settled() {
                *stale = StaleKeys::default();
                working.tables = committed.tables.clone();
                return committed.index;
            }
            let on_its_way = |key: &RecordKey| {
                working.open.has(key) || working.in_flight.as_ref().is_some_and(|batch| batch.keys.contains(key))
            };
            let mut later = HashSet::new();
            for key in stale.keys.drain() {
                if on_its_way(&key) {
                    later.insert(key);
                } else {
                    working.tables.copy_from(&committed.tables, key.0, &key.1);
                }
            }
            stale.keys = later;
            committed.index
        })
    }
}

#[cfg(test)]
pub(crate) mod tests;
