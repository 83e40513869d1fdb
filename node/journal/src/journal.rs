//! The daemon's handle of its journal, and the loop that writes it.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_proto::clock::{SharedClock, Timestamp};
use hoist_timeline::{Entry, Recorder};
use hoist_toolbox::{blocking, chain};
use tokio::{
    sync::{Mutex as AsyncMutex, Notify, futures::Notified},
    time::sleep,
};

use crate::{
    error::JournalError,
    limits::JournalLimits,
    line::{Batch, Stamp},
    queue::{EntryQueue, loss_entry, shorten},
    select::{Page, Selection},
    store::Store,
};

/// The entries of a burst share a sync, so that the journal does not compete with containers for the disk.
const SYNC_PAUSE: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_secs(10);
const EXPIRY_INTERVAL: Duration = Duration::from_hours(1);
/// The file is rewritten for its age once an entry has expired this long ago.
const EXPIRY_SLACK: Duration = Duration::from_hours(24);

/// A node's journal. Clones share it.
#[derive(Clone)]
pub struct Journal(Arc<JournalInner>);

struct JournalInner {
    directory: PathBuf,
    node: String,
    limits: JournalLimits,
    clock: SharedClock,
    queue: Mutex<EntryQueue>,
    /// `None` until the file has been read.
    store: Arc<AsyncMutex<Option<Store>>>,
    membership: Mutex<Membership>,
    /// An earlier reading of the clock. Entries are only deleted for their age if they had expired by then, so that a
    /// clock which jumps ahead for a while destroys nothing.
    earlier_time: Mutex<Timestamp>,
    failure: Mutex<Option<String>>,
    changed: Notify,
}

#[derive(Clone)]
enum Membership {
    /// The daemon is starting or locked, so what the file says still holds.
    AsStored,
    Known(Option<String>),
}

impl Recorder for Journal {
    fn accept(&self, mut entry: Entry) {
        if entry.node.is_none() && entry.log.as_ref().is_some_and(|log| log.container.is_some()) {
            entry.node = Some(self.0.node.clone());
        }
        shorten(&mut entry);

        lock(&self.0.queue).push(entry);
        self.0.changed.notify_waiters();
    }
}

impl Journal {
    /// Returns the journal of the node with this name. It does not touch the disk yet.
    pub fn new(data_root: &Path, node: String, limits: JournalLimits, clock: SharedClock) -> Self {
        Self(Arc::new(JournalInner {
            directory: data_root.join("timeline"),
            node,
            limits,
            clock,
            queue: Mutex::default(),
            store: Arc::default(),
            membership: Mutex::new(Membership::AsStored),
            earlier_time: Mutex::new(Timestamp::MIN),
            failure: Mutex::default(),
            changed: Notify::new(),
        }))
    }

    /// Writes new entries and deletes old ones. It never returns.
    #[hoist_toolbox::boxed]
    pub async fn run(self) {
        tokio::join!(self.keep_writing(), self.keep_syncing(), self.keep_expiring());
    }

    /// Writes without waiting for the next sync, so that entries survive a daemon that is killed.
    async fn keep_writing(&self) {
        loop {
            let changed = self.changed();
            let inner = self.0.clone();

            match self.with_store(move |store| inner.write(store)).await {
                Ok(()) => changed.await,
                // The next sync reports it.
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn keep_syncing(&self) {
        loop {
            let changed = self.changed();
            let written = self.flush().await;
            self.report(written.as_ref().err());

            if written.is_ok() {
                sleep(SYNC_PAUSE).await;
                changed.await;
            } else {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn keep_expiring(&self) {
        loop {
            let earlier_time = self.0.clock.now();
            sleep(EXPIRY_INTERVAL).await;

            if let Err(error) = self.expire(earlier_time).await {
                tracing::warn!(error = chain(&error), "cannot delete the timeline's old entries");
            }
        }
    }

    pub(crate) async fn expire(&self, earlier_time: Timestamp) -> Result<(), JournalError> {
        *lock(&self.0.earlier_time) = earlier_time;
        let expiry = self.0.confirmed_expiry();
        let overdue = expiry.checked_sub(EXPIRY_SLACK).unwrap_or(Timestamp::MIN);
        let max_size = self.0.limits.max_size;

        self.with_store(
            move |store| if store.has_entries_before(overdue)? { store.compact(max_size, expiry) } else { Ok(()) },
        )
        .await
    }

    fn report(&self, error: Option<&JournalError>) {
        let failure = error.map(|error| format!("{}; new entries are kept in memory meanwhile", chain(error)));
        let previous = std::mem::replace(&mut *lock(&self.0.failure), failure.clone());

        match (previous, failure) {
            (None, Some(failure)) => tracing::error!("{failure}"),
            (Some(_), None) => tracing::info!("the timeline's journal can be written again"),
            _ => {}
        }
    }

    /// Returns why the journal cannot be written, as long as that lasts.
    pub fn failure(&self) -> Option<String> {
        lock(&self.0.failure).clone()
    }

    /// Returns a future that is ready once entries may have been added after this call.
    pub fn changed(&self) -> Notified<'_> {
        self.0.changed.notified()
    }

    /// Brings all accepted entries to the disk.
    ///
    /// # Errors
    /// Fails if the file cannot be read or written. The entries then stay in memory.
    #[hoist_toolbox::boxed]
    pub async fn flush(&self) -> Result<(), JournalError> {
        loop {
            let inner = self.0.clone();
            let write = move |store: &mut Store| {
                let is_all = store.file().has_room() || lock(&inner.queue).is_empty();
                inner.write(store)?;
                Ok((store.take_unsynced(), is_all))
            };
            let (unsynced, is_all) = self.with_store(write).await?;

            if let Some(file) = unsynced {
                blocking(move || file.sync_data()).await.map_err(JournalError::Write)?;
            }
            if is_all {
                return Ok(());
            }
        }
    }

    /// Sets the cluster that the node is in from now on; `None` if it is standalone.
    pub fn set_cluster(&self, cluster: Option<String>) {
        *lock(&self.0.membership) = Membership::Known(cluster);
        self.0.changed.notify_waiters();
    }

    /// Returns the newest rows of a selection.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    #[hoist_toolbox::boxed]
    pub async fn page(&self, selection: Selection) -> Result<Page, JournalError> {
        let expiry = self.0.limits.expiry(self.0.clock.now());
        let selection = Selection { since: selection.since.max(Some(expiry)), ..selection };

        self.with_store(move |store| store.page(&selection)).await
    }

    /// Returns the records after a stamp that a peer in this cluster may have.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    #[hoist_toolbox::boxed]
    pub async fn export(&self, after: Option<Stamp>, cluster: String) -> Result<Batch, JournalError> {
        self.with_store(move |store| store.export(after, &cluster)).await
    }

    /// Returns the stamp after which a peer's next records are to be requested.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    #[hoist_toolbox::boxed]
    pub async fn stamp_of(&self, peer: String) -> Result<Option<Stamp>, JournalError> {
        self.with_store(move |store| Ok(store.stamp_of(&peer))).await
    }

    /// Adds what a peer has exported after a stamp. Records that were here before are skipped.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or if there is room neither on the disk nor in memory.
    #[hoist_toolbox::boxed]
    pub async fn import(&self, peer: String, after: Option<Stamp>, batch: Batch) -> Result<(), JournalError> {
        if batch.is_empty() {
            return Ok(());
        }

        let inner = self.0.clone();
        self.with_store(move |store| {
            if !store.file().has_room() {
                inner.write(store)?;
            }

            // This runs even if the caller has given up waiting.
            inner.changed.notify_waiters();
            store.import(peer, after, batch)
        })
        .await
    }

    /// Forgets how far the journals of all other peers have been copied. Their entries stay.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    #[hoist_toolbox::boxed]
    pub async fn retain_peers(&self, peers: BTreeSet<String>) -> Result<(), JournalError> {
        self.with_store(move |store| {
            store.retain_peers(|peer| peers.contains(peer));
            Ok(())
        })
        .await
    }

    /// Runs work on the store, which has all accepted entries by then. A slow disk occupies one thread at most.
    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Store) -> Result<T, JournalError> + Send + 'static,
    ) -> Result<T, JournalError> {
        let mut held = self.0.store.clone().lock_owned().await;
        let inner = self.0.clone();

        blocking(move || {
            let mut store = inner.open(held.take())?;
            let result = inner.take_queue(&mut store).and_then(|()| work(&mut store));

            if matches!(result, Err(JournalError::Changed)) {
                // The next call reads the file again.
                store.write(u64::MAX, Timestamp::MIN)?;
            } else {
                *held = Some(store);
            }
            result
        })
        .await
    }
}

impl JournalInner {
    fn write(&self, store: &mut Store) -> Result<(), JournalError> {
        store.write(self.limits.max_size, self.confirmed_expiry())
    }

    fn confirmed_expiry(&self) -> Timestamp {
        self.limits.expiry(self.clock.now().min(*lock(&self.earlier_time)))
    }

    /// Returns the open store if it still matches its file, and reads the file otherwise.
    fn open(&self, open: Option<Store>) -> Result<Store, JournalError> {
        match open {
            Some(store) if !store.file().was_wiped() => return Ok(store),
            Some(_) => self.record_loss("its journal was deleted or cut short"),
            None => {}
        }

        let store = Store::open(&self.directory)?;
        match store.damaged_lines() {
            0 => {}
            1 => self.record_loss("1 line of its journal was damaged"),
            count => self.record_loss(&format!("{count} lines of its journal were damaged")),
        }
        Ok(store)
    }

    fn record_loss(&self, cause: &str) {
        tracing::warn!(cause, directory = %self.directory.display(), "this node has lost entries of the timeline");

        lock(&self.queue).push(loss_entry(self.clock.now(), &self.node).because(cause));
        self.changed.notify_waiters();
    }

    fn take_queue(&self, store: &mut Store) -> Result<(), JournalError> {
        let membership = lock(&self.membership).clone();
        if let Membership::Known(Some(cluster)) = &membership {
            store.set_cluster(Some(cluster.clone()))?;
        }

        while store.file().has_room() {
            let Some(entry) = lock(&self.queue).pop(&self.node) else { break };
            store.record(entry)?;
        }

        // Entries that were waiting when the node left its cluster still belong to that.
        if matches!(membership, Membership::Known(None)) { store.set_cluster(None) } else { Ok(()) }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
