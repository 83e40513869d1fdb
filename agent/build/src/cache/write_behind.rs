//! Writes changes to the disk in the background. No build waits for a disk: new entries are visible at once, and a
//! separate thread writes them.
//!
//! Steps are also written to an unsynced journal beside the database, so that they survive a daemon exit. After a power
//! failure, a partly written line is detected by its digest. A step is only usable with its layers, and layers that
//! were not synced are not used.

use std::collections::HashMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hoist_toolbox::json;
use hoist_toolbox::{DiskReservation, hex};
use redb::{Database, ReadableDatabase};
use sha2::{Digest, Sha256};

use super::schema::{ALIASES_TABLE, FILE_DIGESTS_TABLE, LAYERS_TABLE, LINKS_TABLE, RECORDS_TABLE, transact};
use super::tree::SavedLink;
use crate::BuildError;

/// A failed write is repeated after this time.
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// New values; `None` means that the entry is deleted.
#[derive(Default)]
pub(super) struct CacheChanges {
    pub steps: HashMap<String, Option<Vec<u8>>>,
    pub links: HashMap<String, Option<Vec<u8>>>,
    pub aliases: HashMap<String, String>,
    pub layers: HashMap<String, Option<Vec<u8>>>,
    pub files: HashMap<[u8; 56], [u8; 32]>,
}

impl CacheChanges {
    fn is_nothing(&self) -> bool {
        let entries = [&self.steps, &self.links, &self.layers];
        entries.iter().all(|changes| changes.is_empty()) && self.aliases.is_empty() && self.files.is_empty()
    }

    fn write(&self, txn: &redb::WriteTransaction) -> Result<(), redb::Error> {
        for (table, changes) in [(RECORDS_TABLE, &self.steps), (LINKS_TABLE, &self.links), (LAYERS_TABLE, &self.layers)]
        {
            let mut table = txn.open_table(table)?;
            for (key, value) in changes {
                match value {
                    Some(value) => drop(table.insert(key.as_str(), value.as_slice())?),
                    None => drop(table.remove(key.as_str())?),
                }
            }
        }
        let mut aliases = txn.open_table(ALIASES_TABLE)?;
        for (definition, key) in &self.aliases {
            aliases.insert(definition.as_str(), key.as_str())?;
        }
        let mut files = txn.open_table(FILE_DIGESTS_TABLE)?;
        for (identity, digest) in &self.files {
            files.insert(identity.as_slice(), digest.as_slice())?;
        }
        Ok(())
    }

    /// Puts back changes that could not be written; newer ones take precedence.
    fn merge_older(&mut self, older: &Self) {
        for (newer, older) in
            [(&mut self.steps, &older.steps), (&mut self.links, &older.links), (&mut self.layers, &older.layers)]
        {
            for (key, value) in older {
                newer.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
        for (key, value) in &older.aliases {
            self.aliases.entry(key.clone()).or_insert_with(|| value.clone());
        }
        for (key, value) in &older.files {
            self.files.entry(*key).or_insert(*value);
        }
    }
}

/// The changes that readers must check before the database.
#[derive(Default)]
pub(super) struct PendingWrites {
    pub fresh: CacheChanges,
    /// The changes that are being written.
    pub writing: Arc<CacheChanges>,
    journal: Option<fs_err::File>,
    stop: bool,
    /// Whether a call waits for everything to be written.
    urgent: bool,
}

impl PendingWrites {
    pub(super) fn step(&self, key: &str) -> Option<&Option<Vec<u8>>> {
        self.fresh.steps.get(key).or_else(|| self.writing.steps.get(key))
    }

    pub(super) fn link(&self, id: &str) -> Option<&Option<Vec<u8>>> {
        self.fresh.links.get(id).or_else(|| self.writing.links.get(id))
    }

    pub(super) fn alias(&self, definition: &str) -> Option<&String> {
        self.fresh.aliases.get(definition).or_else(|| self.writing.aliases.get(definition))
    }

    pub(super) fn layer(&self, name: &str) -> Option<&Option<Vec<u8>>> {
        self.fresh.layers.get(name).or_else(|| self.writing.layers.get(name))
    }

    pub(super) fn file(&self, identity: &[u8; 56]) -> Option<&[u8; 32]> {
        self.fresh.files.get(identity).or_else(|| self.writing.files.get(identity))
    }
}

/// The database, and the changes that are not in it yet.
pub(super) struct WriteBehindDatabase {
    pub db: Database,
    pub path: PathBuf,
    /// Declared after the database, which truncates its file when it is closed.
    room: Mutex<Option<DiskReservation>>,
    waiting: Mutex<PendingWrites>,
    /// Signals new changes, and that everything is written.
    changed: Condvar,
    /// How long changes are collected before they are written together.
    gather: Duration,
}

impl WriteBehindDatabase {
    pub(super) fn new(db: Database, path: PathBuf, gather: Duration) -> Self {
        let room = Mutex::new(DiskReservation::open(&path));
        Self { db, path, room, waiting: Mutex::default(), changed: Condvar::new(), gather }
    }

    pub(super) fn lock_pending(&self) -> MutexGuard<'_, PendingWrites> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records changes, which every reader sees from now on.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut PendingWrites) -> T) -> T {
        let value = change(&mut self.lock_pending());
        self.changed.notify_all();
        value
    }

    /// Records a step and links of its tree in the journal, so that a later daemon finds them.
    pub(super) fn journal(&self, key: &str, record: &[u8], links: &[SavedLink]) -> std::io::Result<()> {
        let mut waiting = self.lock_pending();
        let file = match &mut waiting.journal {
            Some(file) => file,
            none => {
                let path = journal_path(&self.path);
                none.insert(fs_err::OpenOptions::new().append(true).create(true).open(path)?)
            }
        };
        let body = serde_json::to_vec(&(key, String::from_utf8_lossy(record), links))?;
        // Start with a newline, so that a partial line left by a full disk does not corrupt this line.
        let mut line = vec![b'\n'];
        line.extend_from_slice(digest(&body).as_bytes());
        line.push(b' ');
        line.extend_from_slice(&body);
        line.push(b'\n');
        file.write_all(&line)?;
        waiting.fresh.steps.insert(key.to_owned(), Some(record.to_vec()));
        for link in links {
            waiting.fresh.links.insert(link.id(), Some(serde_json::to_vec(link)?));
        }
        drop(waiting);
        self.changed.notify_all();
        Ok(())
    }

    /// Waits until all changes so far are on the disk.
    #[cfg(test)]
    pub(super) fn wait_until_written(&self) {
        let mut waiting = self.lock_pending();
        // Changes that are recorded later are not urgent.
        waiting.urgent = !waiting.fresh.is_nothing();
        self.changed.notify_all();
        let busy = |waiting: &mut PendingWrites| !(waiting.fresh.is_nothing() && waiting.writing.is_nothing());
        drop(self.changed.wait_while(waiting, busy));
    }

    /// Makes [`WriteBehindDatabase::run`] return once everything is written.
    pub(super) fn stop(&self) {
        self.lock_pending().stop = true;
        self.changed.notify_all();
    }

    /// Writes changes until it is stopped.
    pub(super) fn run(&self) {
        let mut waiting = self.lock_pending();
        loop {
            let idle = |waiting: &mut PendingWrites| waiting.fresh.is_nothing() && !waiting.stop;
            waiting = self.changed.wait_while(waiting, idle).unwrap_or_else(PoisonError::into_inner);
            let calm = |waiting: &mut PendingWrites| !waiting.stop && !waiting.urgent;
            waiting = pause(self.changed.wait_timeout_while(waiting, self.gather, calm));
            waiting.urgent = false;
            if waiting.fresh.is_nothing() {
                return;
            }
            let batch = Arc::new(std::mem::take(&mut waiting.fresh));
            waiting.writing = Arc::clone(&batch);
            // Changes from now on belong to the next batch. If the journal of an earlier batch that could not be
            // written still exists, the current one is added to it.
            waiting.journal = None;
            let (journal, old) = (journal_path(&self.path), old_journal_path(&self.path));
            let set_aside = old.exists() || !journal.exists() || fs_err::rename(&journal, &old).is_ok();
            drop(waiting);
            let written = transact(&self.db, |txn| batch.write(txn));
            if let Some(room) = &mut *self.room.lock().unwrap_or_else(PoisonError::into_inner) {
                room.renew();
            }
            waiting = self.lock_pending();
            waiting.writing = Arc::default();
            match written {
                Ok(()) if set_aside => drop(fs_err::remove_file(&old)),
                Ok(()) => {}
                Err(error) => {
                    tracing::warn!(%error, path = %self.path.display(), "cannot write the build cache");
                    waiting.fresh.merge_older(&batch);
                    if waiting.stop {
                        return;
                    }
                    let patient = |waiting: &mut PendingWrites| !waiting.stop;
                    waiting = pause(self.changed.wait_timeout_while(waiting, WRITE_RETRY_DELAY, patient));
                }
            }
            self.changed.notify_all();
        }
    }

    /// Reads from the database.
    pub(super) fn read<T>(
        &self,
        look: impl FnOnce(&redb::ReadTransaction) -> Result<T, redb::Error>,
    ) -> Result<T, BuildError> {
        let work = || -> Result<T, redb::Error> { look(&self.db.begin_read()?) };
        work().map_err(|error| self.error(error))
    }

    pub(super) fn error(&self, error: impl std::fmt::Display) -> BuildError {
        BuildError::Cache { path: self.path.display().to_string(), message: error.to_string() }
    }
}

type TimedWaitResult<'a> = (MutexGuard<'a, PendingWrites>, std::sync::WaitTimeoutResult);

fn pause<'a>(waited: Result<TimedWaitResult<'a>, PoisonError<TimedWaitResult<'a>>>) -> MutexGuard<'a, PendingWrites> {
    waited.unwrap_or_else(PoisonError::into_inner).0
}

fn journal_path(db: &Path) -> PathBuf {
    db.with_extension("journal")
}

fn old_journal_path(db: &Path) -> PathBuf {
    db.with_extension("journal.old")
}

/// A step in the journal.
#[derive(Debug)]
pub(super) struct JournaledStep {
    pub key: String,
    pub record: String,
    /// `None` in the journals of earlier releases, whose records contain their whole trees.
    pub links: Option<Vec<SavedLink>>,
}

impl JournaledStep {
    fn parse(body: &[u8]) -> Option<Self> {
        if let Ok((key, record, links)) = json::from_slice(body) {
            return Some(Self { key, record, links: Some(links) });
        }
        let (key, record) = json::from_slice(body).ok()?;
        Some(Self { key, record, links: None })
    }
}

/// Returns the steps that an earlier daemon has recorded but not written to the database; leaves out incomplete ones.
pub(super) fn recover(db: &Path) -> Vec<JournaledStep> {
    let mut found = Vec::new();
    for path in [old_journal_path(db), journal_path(db)] {
        let bytes = fs_err::read(&path).unwrap_or_default();
        for line in bytes.split(|byte| *byte == b'\n') {
            let Some((head, body)) = line.split_at_checked(64) else { continue };
            let Some(body) = body.strip_prefix(b" ") else { continue };
            if head == digest(body).as_bytes() {
                found.extend(JournaledStep::parse(body));
            }
        }
    }
    found
}

/// Removes the journals once their contents are in the database.
pub(super) fn remove_journals(db: &Path) {
    for path in [old_journal_path(db), journal_path(db)] {
        drop(fs_err::remove_file(&path));
    }
}

fn digest(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}
