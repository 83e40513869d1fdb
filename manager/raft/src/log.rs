//! The log on disk: one `redb` file with encrypted entries and a few encrypted single records.
//!
//! Everything in one `Ready` is written in one transaction, and its commit is the only moment at which raft waits for
//! the disk. After a power cut, redb falls back to the last complete commit, as if an interrupted write had never
//! begun. Committed data that differs from what was written is reported as [`LogError::Damaged`].

mod entries;

use std::path::{Path, PathBuf};

use hoist_toolbox::DiskReservation;
use hoist_toolbox::json;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot, SnapshotMetadata};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition, TableError, WriteTransaction};
use serde::{Deserialize, Serialize};

use self::entries::EntryCache;
use crate::{LogBootstrap, LogError, SimulatedDisk, seal::RecordCipher};

const ENTRIES_TABLE: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");
const METADATA_TABLE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("singles");
const HARD_STATE_KEY: &str = "hard state";
const CONF_STATE_KEY: &str = "conf state";
const CONF_INDEX_KEY: &str = "conf index";
const IDENTITY_KEY: &str = "identity";
const SNAPSHOT_KEY: &str = "snapshot";

/// Enough for the pages that every write touches. The others are rarely read.
const CACHE_BYTES: usize = 128 << 10;
const LOG_FORMAT_VERSION: u32 = 1;
/// The name of a log that is being created.
const PARTIAL_LOG_FILE: &str = "log.redb.new";

/// Entries, hard state, membership and the last snapshot. All are on disk, and all except the snapshot and the applied
/// entries are also in memory.
pub struct RaftDiskLog {
    path: PathBuf,
    db: Database,
    room: Option<DiskReservation>,
    seal: RecordCipher,
    pub(crate) identity: LogIdentity,
    /// Entries after `base`, without a gap.
    pub(crate) entries: EntryCache,
    /// The size of the entries after the last snapshot, in bytes.
    pub(crate) entry_bytes: usize,
    pub(crate) base: LogPosition,
    pub(crate) hard: HardState,
    pub(crate) conf: ConfState,
    /// The last entry that `conf` includes: the entries up to it must not change `conf` again.
    pub(crate) conf_index: u64,
    pub(crate) snapshot: SnapshotMetadata,
    /// The size of the last snapshot, in bytes.
    pub(crate) snapshot_bytes: usize,
}

/// An entry's position in the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogPosition {
    pub(crate) index: u64,
    pub(crate) term: u64,
}

/// The manager that this log belongs to, and the place where the log begins.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct LogIdentity {
    format: u32,
    /// This manager's raft id.
    pub(crate) id: u64,
    /// The last entry that is no longer in `entries`.
    base: LogPosition,
}

impl std::fmt::Debug for RaftDiskLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log").field("path", &self.path).field("base", &self.base).finish_non_exhaustive()
    }
}

/// The contents of one durable write.
#[derive(Debug, Default)]
pub(crate) struct LogWriteBatch<'a> {
    pub(crate) entries: &'a [Entry],
    pub(crate) hard: Option<&'a HardState>,
    /// A new membership, and the index of the entry that introduced it.
    pub(crate) conf: Option<(&'a ConfState, u64)>,
    pub(crate) snapshot: Option<&'a Snapshot>,
}

impl RaftDiskLog {
    /// Opens the log in `dir`. If no log exists, creates one as specified by `begin`.
    #[cfg(test)]
    pub fn open(dir: &Path, begin: LogBootstrap) -> Result<Self, LogError> {
        Self::open_with(dir, begin, None)
    }

    /// Like `open`, but takes an optional key to use instead of the key file.
    pub fn open_with(dir: &Path, begin: LogBootstrap, key: Option<&[u8; 32]>) -> Result<Self, LogError> {
        fs_err::create_dir_all(dir)?;
        let path = dir.join("log.redb");
        let seal = || match key {
            Some(key) => Ok(RecordCipher::new(key)),
            None => RecordCipher::open(&dir.join("key"), &path),
        };
        if !path.exists() {
            // A power cut may leave an incomplete file. It only gets the log's name once it is a valid database.
            let partial = dir.join(PARTIAL_LOG_FILE);
            match fs_err::remove_file(&partial) {
                Err(err) if err.kind() != std::io::ErrorKind::NotFound => return Err(err.into()),
                _ => {}
            }
            drop(Self::open_file(partial.clone(), seal()?, begin)?);
            fs_err::rename(&partial, &path)?;
        }
        let seal = seal()?;
        // redb trusts pages whose checksum is right, and panics on some whose contents are not.
        let opened =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| Self::open_file(path.clone(), seal, begin)));
        let mut log = opened
            .unwrap_or_else(|_| Err(LogError::Damaged { path, what: "its database pages are inconsistent".into() }))?;
        log.room = DiskReservation::open(&log.path);
        crate::seal::sync_parent(&log.path)?;
        Ok(log)
    }

    /// Opens the log on a disk in memory.
    pub(crate) fn on(disk: &SimulatedDisk, begin: LogBootstrap) -> Result<Self, LogError> {
        let open = |disk: &SimulatedDisk| {
            let db = Database::builder().set_cache_size(CACHE_BYTES).create_with_backend(disk.opened());
            Self::checked(PathBuf::from("disk"), db, RecordCipher::new(&[0; 32]), begin)
        };
        if disk.is_empty() {
            let partial = disk.new_sibling_file();
            let made = open(&partial).map(drop);
            disk.copy_write_limit(&partial);
            made?;
            disk.rename_from(&partial);
        }
        open(disk)
    }

    fn open_file(path: PathBuf, seal: RecordCipher, begin: LogBootstrap) -> Result<Self, LogError> {
        let db = Database::builder().set_cache_size(CACHE_BYTES).create(&path);
        Self::checked(path, db, seal, begin)
    }

    fn checked(
        path: PathBuf,
        opened: Result<Database, redb::DatabaseError>,
        seal: RecordCipher,
        begin: LogBootstrap,
    ) -> Result<Self, LogError> {
        let mut db = opened.map_err(|err| database_error(&path, err))?;
        // redb does not check a file that was closed properly, but a disk can lose data.
        match db.check_integrity() {
            Ok(true) => {}
            Ok(false) => {
                tracing::warn!(path = %path.display(), "the cluster's log was rolled back to its last complete write");
            }
            Err(err) => return Err(database_error(&path, err)),
        }
        Self::from_database(path, db, seal, begin)
    }

    /// Reads the log from an open database, or creates it there.
    fn from_database(path: PathBuf, db: Database, seal: RecordCipher, begin: LogBootstrap) -> Result<Self, LogError> {
        let mut log = Self {
            path,
            db,
            room: None,
            seal,
            identity: LogIdentity { format: LOG_FORMAT_VERSION, id: 1, base: LogPosition::default() },
            entries: EntryCache::empty_after(0),
            entry_bytes: 0,
            base: LogPosition::default(),
            hard: HardState::default(),
            conf: ConfState::default(),
            conf_index: 0,
            snapshot: SnapshotMetadata::default(),
            snapshot_bytes: 0,
        };
        if !log.load()? {
            log.write_initial_records(begin)?;
        }
        Ok(log)
    }

    /// Returns the path of the log's file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the first records.
    fn write_initial_records(&mut self, begin: LogBootstrap) -> Result<(), LogError> {
        let conf = match begin {
            LogBootstrap::Alone | LogBootstrap::Forced => ConfState::from((vec![self.identity.id], vec![])),
            LogBootstrap::Joining(id) => {
                self.identity.id = id;
                ConfState::default()
            }
        };
        let txn = self.begin()?;
        self.put_identity(&txn)?;
        self.put_single(&txn, CONF_STATE_KEY, &encode(&conf))?;
        self.put_single(&txn, HARD_STATE_KEY, &encode(&self.hard))?;
        self.with(txn.open_table(ENTRIES_TABLE), "made")?;
        self.commit(txn)?;
        self.conf = conf;
        Ok(())
    }

    /// Loads the whole log; returns false if the file is new.
    fn load(&mut self) -> Result<bool, LogError> {
        let txn = self.with(self.db.begin_read(), "read")?;
        let singles = match txn.open_table(METADATA_TABLE) {
            Ok(table) => table,
            Err(TableError::TableDoesNotExist(_)) => return Ok(false),
            Err(err) => return Err(self.io(err.into(), "read")),
        };
        let single = |name: &str| -> Result<Option<Vec<u8>>, LogError> {
            match self.with(singles.get(name), "read")? {
                Some(bytes) => self.unseal(name, bytes.value()).map(Some),
                None => Ok(None),
            }
        };
        let required = |name: &str| single(name)?.ok_or_else(|| self.damaged(format!("the entry {name} is missing")));
        let identity: LogIdentity = json::from_slice(&required(IDENTITY_KEY)?)
            .map_err(|err| self.damaged(format!("its {IDENTITY_KEY} is malformed: {err}")))?;
        if identity.format != LOG_FORMAT_VERSION {
            return Err(self.damaged(format!(
                "it has format {}, but this binary supports format {LOG_FORMAT_VERSION}",
                identity.format
            )));
        }
        let hard: HardState = self.decode(HARD_STATE_KEY, &required(HARD_STATE_KEY)?)?;
        let conf: ConfState = self.decode(CONF_STATE_KEY, &required(CONF_STATE_KEY)?)?;
        let conf_index = match single(CONF_INDEX_KEY)? {
            Some(bytes) => json::from_slice(&bytes)
                .map_err(|err| self.damaged(format!("its {CONF_INDEX_KEY} is malformed: {err}")))?,
            // Older versions wrote no index, and made no changes that must not be repeated.
            None => 0,
        };
        let (snapshot, snapshot_bytes) = match single(SNAPSHOT_KEY)? {
            Some(bytes) => (self.decode::<Snapshot>(SNAPSHOT_KEY, &bytes)?.take_metadata(), bytes.len()),
            None => (SnapshotMetadata::default(), 0),
        };
        let mut entries = EntryCache::empty_after(identity.base.index);
        let mut entry_bytes = 0;
        let table = self.with(txn.open_table(ENTRIES_TABLE), "read")?;
        for row in self.with(table.iter(), "read")? {
            let (index, bytes) = self.with(row, "read")?;
            let index = index.value();
            let expected = entries.last_index() + 1;
            if index != expected {
                return Err(self.damaged(format!("entry {expected} is missing (the next one is {index})")));
            }
            if index > snapshot.index {
                entry_bytes += bytes.value().len();
            }
            entries.append(self.decode_entry(index, bytes.value())?);
        }
        let last = entries.last_index();
        if hard.commit < identity.base.index || hard.commit > last {
            return Err(self.damaged(format!(
                "entries up to {} were committed, but it contains only entries {} to {last}",
                hard.commit,
                identity.base.index + 1,
            )));
        }
        if snapshot.index < identity.base.index {
            return Err(self.damaged(format!(
                "entries up to {} were deleted, but the snapshot only covers entries up to {}",
                identity.base.index, snapshot.index
            )));
        }
        drop((table, singles, txn));
        self.base = identity.base;
        self.identity = identity;
        self.hard = hard;
        self.conf = conf;
        self.conf_index = conf_index;
        self.snapshot = snapshot;
        self.snapshot_bytes = snapshot_bytes;
        self.entries = entries;
        self.entry_bytes = entry_bytes;
        Ok(true)
    }

    /// Makes one `Ready` durable.
    pub(crate) fn write(&mut self, write: &LogWriteBatch<'_>) -> Result<(), LogError> {
        let txn = self.begin()?;
        let mut base = self.base;
        if let Some(snapshot) = write.snapshot {
            // A snapshot from the leader replaces everything in the log.
            let metadata = snapshot.get_metadata();
            base = LogPosition { index: metadata.index, term: metadata.term };
            self.remove_entries(&txn, 0, u64::MAX)?;
            self.put_single(&txn, SNAPSHOT_KEY, &encode(snapshot))?;
            self.put_conf(&txn, metadata.get_conf_state(), metadata.index)?;
            self.identity.base = base;
            self.put_identity(&txn)?;
        }
        let mut sizes = 0;
        if let Some(first) = write.entries.first() {
            self.remove_entries(&txn, first.index, u64::MAX)?;
            let mut table = self.with(txn.open_table(ENTRIES_TABLE), "written")?;
            for entry in write.entries {
                let sealed = self.seal.seal(&entry_place(entry.index), &encode(entry));
                sizes += sealed.len();
                self.with(table.insert(entry.index, sealed.as_slice()), "written")?;
            }
        }
        if let Some((conf, index)) = write.conf {
            self.put_conf(&txn, conf, index)?;
        }
        if let Some(hard) = write.hard {
            self.put_single(&txn, HARD_STATE_KEY, &encode(hard))?;
        }
        self.commit(txn)?;

        if let Some(snapshot) = write.snapshot {
            self.snapshot = snapshot.get_metadata().clone();
            self.snapshot_bytes = snapshot.get_data().len();
            self.conf = snapshot.get_metadata().get_conf_state().clone();
            self.conf_index = base.index;
            self.base = base;
            self.entries = EntryCache::empty_after(base.index);
            self.entry_bytes = 0;
        }
        for entry in write.entries {
            self.entries.append(entry.clone());
        }
        self.entry_bytes += sizes;
        if let Some((conf, index)) = write.conf {
            (self.conf, self.conf_index) = (conf.clone(), index);
        }
        if let Some(hard) = write.hard {
            self.hard = hard.clone();
        }
        Ok(())
    }

    /// Stores a snapshot of the tables and deletes the entries up to `keep_from`.
    pub(crate) fn compact(&mut self, snapshot: &Snapshot, keep_from: LogPosition) -> Result<(), LogError> {
        let txn = self.begin()?;
        self.put_single(&txn, SNAPSHOT_KEY, &encode(snapshot))?;
        // The commit index is written lazily; it must not fall behind the entries that are deleted.
        self.put_single(&txn, HARD_STATE_KEY, &encode(&self.hard))?;
        self.identity.base = keep_from;
        self.put_identity(&txn)?;
        self.remove_entries(&txn, 0, keep_from.index)?;
        let entry_bytes = self.entry_bytes_after(&txn, snapshot.get_metadata().index)?;
        self.commit(txn)?;

        self.entries.remove_through(keep_from.index);
        self.entry_bytes = entry_bytes;
        self.base = keep_from;
        self.snapshot = snapshot.get_metadata().clone();
        self.snapshot_bytes = snapshot.get_data().len();
        Ok(())
    }

    fn entry_bytes_after(&self, txn: &WriteTransaction, index: u64) -> Result<usize, LogError> {
        let table = self.with(txn.open_table(ENTRIES_TABLE), "read")?;
        let rows = self.with(table.range(index + 1..), "read")?;
        rows.map(|row| Ok(self.with(row, "read")?.1.value().len())).sum()
    }

    /// Reads the last snapshot from disk; the result is empty if no snapshot was ever taken.
    pub(crate) fn read_snapshot(&self) -> Result<Snapshot, LogError> {
        let txn = self.with(self.db.begin_read(), "read")?;
        let table = self.with(txn.open_table(METADATA_TABLE), "read")?;
        match self.with(table.get(SNAPSHOT_KEY), "read")? {
            Some(bytes) => self.decode(SNAPSHOT_KEY, &self.unseal(SNAPSHOT_KEY, bytes.value())?),
            None => Ok(Snapshot::default()),
        }
    }

    fn begin(&self) -> Result<WriteTransaction, LogError> {
        let mut txn = self.with(self.db.begin_write(), "written")?;
        txn.set_durability(Durability::Immediate).map_err(|err| self.io(err.into(), "written"))?;
        Ok(txn)
    }

    fn commit(&mut self, txn: WriteTransaction) -> Result<(), LogError> {
        self.with(txn.commit(), "written")?;
        if let Some(room) = &mut self.room {
            room.renew();
        }
        Ok(())
    }

    fn put_identity(&self, txn: &WriteTransaction) -> Result<(), LogError> {
        let bytes = serde_json::to_vec(&self.identity).expect("four numbers are valid JSON");
        self.put_single(txn, IDENTITY_KEY, &bytes)
    }

    fn put_conf(&self, txn: &WriteTransaction, conf: &ConfState, index: u64) -> Result<(), LogError> {
        self.put_single(txn, CONF_STATE_KEY, &encode(conf))?;
        self.put_single(txn, CONF_INDEX_KEY, index.to_string().as_bytes())
    }

    fn put_single(&self, txn: &WriteTransaction, name: &str, record: &[u8]) -> Result<(), LogError> {
        let mut table = self.with(txn.open_table(METADATA_TABLE), "written")?;
        self.with(table.insert(name, self.seal.seal(name, record).as_slice()), "written")?;
        Ok(())
    }

    /// Removes the entries from `first` to `last`, both included.
    fn remove_entries(&self, txn: &WriteTransaction, first: u64, last: u64) -> Result<(), LogError> {
        if last <= self.base.index || first > self.last() {
            return Ok(());
        }
        let mut table = self.with(txn.open_table(ENTRIES_TABLE), "written")?;
        self.with(table.retain_in(first..=last, |_, _| false), "written")
    }

    fn unseal(&self, place: &str, bytes: &[u8]) -> Result<Vec<u8>, LogError> {
        self.seal
            .unseal(place, bytes)
            .map_err(|_| self.damaged(format!("{place} cannot be decrypted with the log's key")))
    }

    fn decode<T: protobuf::Message>(&self, what: &str, bytes: &[u8]) -> Result<T, LogError> {
        T::parse_from_bytes(bytes).map_err(|err| self.damaged(format!("its {what} is malformed: {err}")))
    }

    fn damaged(&self, what: String) -> LogError {
        LogError::Damaged { path: self.path.clone(), what }
    }

    fn with<T, E: Into<redb::Error>>(&self, result: Result<T, E>, doing: &'static str) -> Result<T, LogError> {
        result.map_err(|err| self.io(err.into(), doing))
    }

    fn io(&self, err: redb::Error, doing: &'static str) -> LogError {
        redb_error(&self.path, err, doing)
    }
}

fn redb_error(path: &Path, err: redb::Error, doing: &'static str) -> LogError {
    match err {
        redb::Error::Corrupted(what) => LogError::Damaged { path: path.to_owned(), what },
        redb::Error::RepairAborted => {
            LogError::Damaged { path: path.to_owned(), what: "its repair was aborted".into() }
        }
        redb::Error::DatabaseAlreadyOpen => LogError::InUse { path: path.to_owned() },
        // A file cut in the middle of its header ends too early to be a database.
        redb::Error::Io(err)
            if matches!(err.kind(), std::io::ErrorKind::InvalidData | std::io::ErrorKind::UnexpectedEof) =>
        {
            LogError::Damaged { path: path.to_owned(), what: err.to_string() }
        }
        other => LogError::Io { path: path.to_owned(), doing, source: Box::new(other) },
    }
}

fn database_error(path: &Path, err: redb::DatabaseError) -> LogError {
    redb_error(path, err.into(), "opened")
}

fn entry_place(index: u64) -> String {
    format!("entry {index}")
}

fn encode(message: &impl protobuf::Message) -> Vec<u8> {
    message.write_to_bytes().expect("raft's messages have no required fields and writing to memory cannot fail")
}

#[cfg(test)]
mod tests;
