//! The database of the build cache.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hoist_toolbox::json;
use redb::{Database, ReadableTable, ReadableTableMetadata, TableDefinition};
use serde::Deserialize;

use super::lease::LayerLease;
use super::legacy;
use super::schema::{
    ALIASES_TABLE, FILE_DIGESTS_TABLE, LAYERS_TABLE, LINKS_TABLE, RECORDS_TABLE, StepRecord, transact,
};
use super::tree::{CacheRecords, LiveLinks, SavedLink, TreeLink};
use super::write_behind::{self, PendingWrites, WriteBehindDatabase};
use crate::{BuildError, LayerDigest};

/// The maximum number of file digests. Beyond it all are deleted, after which files must be read again.
const MAX_FILE_DIGESTS: u64 = 2_000_000;
/// The memory that the database may use.
const DATABASE_CACHE_BYTES: usize = 16 << 20;
/// How long changes are collected before they are written together.
const WRITE_BATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The build cache of one builder.
pub(crate) struct BuildCacheStore {
    pub(super) behind: Arc<WriteBehindDatabase>,
    writer: Option<JoinHandle<()>>,
    /// Layers that current builds use.
    in_use: Arc<Mutex<HashMap<String, usize>>>,
    /// The trees that current builds use.
    live: LiveLinks,
}

pub(crate) fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs().cast_signed())
}

/// Opens or creates the database with all its tables, and adds the steps from an earlier daemon's journal.
fn open_database(path: &Path) -> Result<Database, redb::Error> {
    let db = Database::builder().set_cache_size(DATABASE_CACHE_BYTES).create(path)?;
    let noted = write_behind::recover(path);
    transact(&db, |txn| {
        txn.open_table(RECORDS_TABLE)?;
        txn.open_table(LINKS_TABLE)?;
        legacy::convert_all(txn)?;
        for step in &noted {
            let Some(links) = &step.links else {
                legacy::convert(txn, &step.key, step.record.as_bytes())?;
                continue;
            };
            txn.open_table(RECORDS_TABLE)?.insert(step.key.as_str(), step.record.as_bytes())?;
            for link in links {
                let Ok(bytes) = serde_json::to_vec(link) else { continue };
                txn.open_table(LINKS_TABLE)?.insert(link.id().as_str(), bytes.as_slice())?;
            }
        }
        txn.open_table(ALIASES_TABLE)?;
        txn.open_table(LAYERS_TABLE)?;
        let files = txn.open_table(FILE_DIGESTS_TABLE)?;
        if files.len()? > MAX_FILE_DIGESTS {
            drop(files);
            txn.delete_table(FILE_DIGESTS_TABLE)?;
            txn.open_table(FILE_DIGESTS_TABLE)?;
        }
        Ok(())
    })?;
    Ok(db)
}

/// Returns whether the disk is full. A database has some space reserved for that case, unless an earlier version has
/// created it.
fn is_full(error: &redb::Error) -> bool {
    matches!(error, redb::Error::Io(error) if error.kind() == std::io::ErrorKind::StorageFull)
}

fn is_in_use(error: &redb::Error) -> bool {
    matches!(error, redb::Error::DatabaseAlreadyOpen)
}

impl BuildCacheStore {
    /// Opens the database. A damaged one is set aside: everything in it can be built again.
    pub(crate) fn open(path: &Path) -> Result<Self, BuildError> {
        Self::open_with(path, WRITE_BATCH_INTERVAL)
    }

    fn open_with(path: &Path, gather: Duration) -> Result<Self, BuildError> {
        let failed = |error: String| BuildError::Cache { path: path.display().to_string(), message: error };
        let db = match open_database(path) {
            Ok(db) => db,
            Err(error) if is_in_use(&error) => return Err(failed("another daemon is using the build cache".into())),
            Err(error) if is_full(&error) => return Err(failed(error.to_string())),
            Err(error) => {
                let aside = path.with_extension("damaged");
                hoist_toolbox::damage::report(path, &format!("{error}; builds start with an empty cache"));
                fs_err::rename(path, &aside).map_err(|error| BuildError::io("set aside", path, error))?;
                open_database(path).map_err(|error| failed(error.to_string()))?
            }
        };
        write_behind::remove_journals(path);
        let behind = Arc::new(WriteBehindDatabase::new(db, path.to_owned(), gather));
        let theirs = Arc::clone(&behind);
        let writer = std::thread::Builder::new().name("build-cache".into()).spawn(move || theirs.run());
        let writer = writer.map_err(|error| failed(format!("cannot start a thread: {error}")))?;
        Ok(Self { behind, writer: Some(writer), in_use: Arc::default(), live: LiveLinks::default() })
    }

    fn error(&self, error: impl std::fmt::Display) -> BuildError {
        self.behind.error(error)
    }

    /// Waits until all changes so far are synced to disk.
    #[cfg(test)]
    pub(crate) fn wait_until_durable(&self) {
        self.behind.wait_until_written();
    }

    pub(crate) fn lease(&self) -> LayerLease {
        LayerLease::new(Arc::clone(&self.in_use))
    }

    /// Returns a step's link on top of the tree that the step is based on.
    pub(crate) fn link(
        &self,
        key: &str,
        own: Option<String>,
        created_at: i64,
        below: Option<Arc<TreeLink>>,
    ) -> Arc<TreeLink> {
        let saved =
            SavedLink { key: key.to_owned(), own, created_at, below: below.as_ref().map(|below| below.id.clone()) };
        self.live.link(saved, below)
    }

    /// Returns the current record of a step.
    fn step(&self, waiting: &PendingWrites, key: &str) -> Result<Option<StepRecord>, BuildError> {
        match waiting.step(key) {
            Some(bytes) => Ok(bytes.as_deref().and_then(parse)),
            None => self
                .behind
                .read(|txn| Ok(txn.open_table(RECORDS_TABLE)?.get(key)?.and_then(|bytes| parse(bytes.value())))),
        }
    }

    /// Returns the tree with this id; `None` if a part of it is missing.
    fn tree(&self, waiting: &PendingWrites, id: &str) -> Result<Option<Arc<TreeLink>>, BuildError> {
        self.behind.read(|txn| {
            let links = txn.open_table(LINKS_TABLE)?;
            self.live.tree(id, |id| match waiting.link(id) {
                Some(bytes) => Ok(bytes.as_deref().and_then(parse)),
                None => Ok(links.get(id)?.and_then(|bytes| parse(bytes.value()))),
            })
        })
    }

    /// Returns the record for a step's key.
    pub(crate) fn record(&self, key: &str) -> Result<Option<StepRecord>, BuildError> {
        self.step(&self.behind.lock_pending(), key)
    }

    /// Returns the record for a step's key, and its tree. The lease holds the tree's layers before anything can remove
    /// them.
    pub(crate) fn find(
        &self,
        key: &str,
        lease: &LayerLease,
    ) -> Result<Option<(StepRecord, Arc<TreeLink>)>, BuildError> {
        let (record, tree) = {
            let waiting = self.behind.lock_pending();
            let Some(record) = self.step(&waiting, key)? else { return Ok(None) };
            let Some(tree) = self.tree(&waiting, &record.tree)? else { return Ok(None) };
            (record, tree)
        };
        lease.hold(&tree);
        // The record may have been removed since it was read.
        Ok(self.record(key)?.is_some().then_some((record, tree)))
    }

    /// Stores the record of a step and its tree, replacing the previous one with that key. It survives a daemon exit.
    pub(crate) fn put(&self, key: &str, record: StepRecord, tree: &TreeLink) -> Result<(), BuildError> {
        let record = StepRecord { tree: tree.id.clone(), ..record };
        let bytes = serde_json::to_vec(&record).map_err(|error| self.error(error))?;
        // The other links were stored with the steps below. Only merged layers belong to no step, and they are at the
        // bottom of a tree, directly below the next step.
        let links: Vec<SavedLink> = tree.iter_from_top().take(2).map(TreeLink::saved).collect();
        self.behind.journal(key, &bytes, &links).map_err(|error| self.error(error))
    }

    /// Counts one more use of these steps.
    pub(crate) fn record_use(&self, keys: &[String]) -> Result<(), BuildError> {
        let now = now();
        self.behind.change(|waiting| {
            for key in keys {
                if let Some(mut record) = self.step(waiting, key)? {
                    record.uses += 1;
                    record.last_used_at = now;
                    if let Ok(bytes) = serde_json::to_vec(&record) {
                        waiting.fresh.steps.insert(key.clone(), Some(bytes));
                    }
                }
            }
            Ok(())
        })
    }

    /// Returns the content key that last belonged to a definition key.
    pub(crate) fn alias(&self, definition: &str) -> Result<Option<String>, BuildError> {
        if let Some(key) = self.behind.lock_pending().alias(definition) {
            return Ok(Some(key.clone()));
        }
        self.behind.read(|txn| Ok(txn.open_table(ALIASES_TABLE)?.get(definition)?.map(|key| key.value().to_owned())))
    }

    pub(crate) fn put_alias(&self, definition: &str, key: &str) {
        self.behind.change(|waiting| waiting.fresh.aliases.insert(definition.to_owned(), key.to_owned()));
    }

    /// Returns the digest of a layer's archive.
    pub(crate) fn layer(&self, name: &str) -> Result<Option<LayerDigest>, BuildError> {
        if let Some(bytes) = self.behind.lock_pending().layer(name) {
            return Ok(bytes.as_deref().and_then(parse));
        }
        self.behind.read(|txn| Ok(txn.open_table(LAYERS_TABLE)?.get(name)?.and_then(|bytes| parse(bytes.value()))))
    }

    pub(crate) fn put_layer(&self, name: &str, digest: &LayerDigest) -> Result<(), BuildError> {
        let bytes = serde_json::to_vec(digest).map_err(|error| self.error(error))?;
        self.behind.change(|waiting| waiting.fresh.layers.insert(name.to_owned(), Some(bytes)));
        Ok(())
    }

    /// Returns all records with their trees.
    pub(crate) fn all(&self) -> Result<CacheRecords, BuildError> {
        self.all_of(&self.behind.lock_pending())
    }

    fn all_of(&self, waiting: &PendingWrites) -> Result<CacheRecords, BuildError> {
        let (mut steps, mut links) =
            self.behind.read(|txn| Ok((read(txn, RECORDS_TABLE)?, read(txn, LINKS_TABLE)?)))?;
        for changes in [&*waiting.writing, &waiting.fresh] {
            apply(&mut steps, &changes.steps);
            apply(&mut links, &changes.links);
        }
        Ok(CacheRecords { steps: steps.into_iter().collect(), links })
    }

    /// Returns the layers in the trees of all records and builds, and deletes the links that no tree has any more.
    pub(crate) fn layers(&self) -> Result<HashSet<String>, BuildError> {
        self.behind.change(|waiting| {
            let all = self.all_of(waiting)?;
            let live = self.live.ids();
            let needed = all.reachable(live.iter());
            let mut layers = HashSet::new();
            for (id, link) in &all.links {
                if needed.contains(id.as_str()) {
                    layers.extend(link.own.clone());
                } else {
                    waiting.fresh.links.insert(id.clone(), None);
                }
            }
            Ok(layers)
        })
    }

    /// Deletes records, except those whose layers are in use; returns the deleted keys.
    pub(crate) fn delete_records(&self, keys: &[String]) -> Result<Vec<String>, BuildError> {
        // Held throughout, so that a build that finds a record now notices its deletion.
        let in_use = self.in_use.lock().unwrap_or_else(PoisonError::into_inner);
        self.behind.change(|waiting| {
            let all = self.all_of(waiting)?;
            let busy = all.with_layer(|layer| in_use.contains_key(layer));
            let gone = keys.iter().filter(|key| all.steps.contains_key(*key) && !busy.contains(key.as_str()));
            let gone: Vec<String> = gone.cloned().collect();
            waiting.fresh.steps.extend(gone.iter().map(|key| (key.clone(), None)));
            Ok(gone)
        })
    }

    /// Deletes the digests of layers.
    pub(crate) fn delete_layer_digests(&self, names: &[String]) {
        self.behind.change(|waiting| {
            waiting.fresh.layers.extend(names.iter().map(|name| (name.clone(), None)));
        });
    }

    /// Returns whether a build uses this layer.
    pub(crate) fn is_in_use(&self, layer: &str) -> bool {
        self.in_use.lock().unwrap_or_else(PoisonError::into_inner).contains_key(layer)
    }
}

impl Drop for BuildCacheStore {
    fn drop(&mut self) {
        self.behind.stop();
        if let Some(writer) = self.writer.take() {
            // If the writer has failed, it has already logged the reason.
            let _ = writer.join();
        }
    }
}

fn parse<T: for<'de> Deserialize<'de>>(bytes: &[u8]) -> Option<T> {
    json::from_slice(bytes).ok()
}

/// Returns a table's entries; leaves out damaged ones.
fn read<T: for<'de> Deserialize<'de>>(
    txn: &redb::ReadTransaction,
    table: TableDefinition<'_, &'static str, &'static [u8]>,
) -> Result<HashMap<String, T>, redb::Error> {
    let mut all = HashMap::new();
    for entry in txn.open_table(table)?.iter()? {
        let (key, bytes) = entry?;
        all.extend(parse(bytes.value()).map(|value| (key.value().to_owned(), value)));
    }
    Ok(all)
}

/// Applies changes that are not in the database yet.
fn apply<T: for<'de> Deserialize<'de>>(all: &mut HashMap<String, T>, changes: &HashMap<String, Option<Vec<u8>>>) {
    for (key, bytes) in changes {
        match bytes.as_deref().and_then(parse) {
            Some(value) => drop(all.insert(key.clone(), value)),
            None => drop(all.remove(key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Stores a step whose tree has one layer of the same name.
    fn put(cache: &BuildCacheStore, key: &str) {
        let link = cache.link(key, Some(key.to_owned()), 0, None);
        cache.put(key, StepRecord { own: Some(key.to_owned()), ..StepRecord::default() }, &link).unwrap();
    }

    /// Returns a database from the time when its journal contained three steps, and that journal.
    fn interrupted(dir: &Path) -> (std::path::PathBuf, Vec<u8>) {
        let (path, later) = (dir.join("cache.redb"), dir.join("later.redb"));
        let cache = BuildCacheStore::open_with(&path, Duration::from_hours(1)).unwrap();
        std::fs::copy(&path, &later).unwrap();
        for key in ["one", "two", "three"] {
            put(&cache, key);
        }
        let journal = std::fs::read(path.with_extension("journal")).unwrap();
        (later, journal)
    }

    fn keys(path: &Path) -> Vec<String> {
        let cache = BuildCacheStore::open(path).unwrap();
        let all = cache.all().unwrap();
        for (key, record) in &all.steps {
            let (found, tree) = cache.find(key, &cache.lease()).unwrap().unwrap();
            assert_eq!((&found, record.own.as_ref(), tree.own.as_ref()), (record, Some(key), Some(key)));
        }
        all.steps.into_keys().collect()
    }

    /// A daemon is killed before it has written anything: the next one finds the recorded steps.
    #[test]
    fn journaled_steps_survive_a_daemon_crash() {
        let dir = tempfile::tempdir().unwrap();
        let (path, journal) = interrupted(dir.path());
        std::fs::write(path.with_extension("journal"), &journal).unwrap();
        assert_eq!(keys(&path), ["one", "three", "two"]);
        assert!(!path.with_extension("journal").exists());
        assert_eq!(keys(&path), ["one", "three", "two"]);
    }

    /// After a power failure, the journal may be truncated anywhere, or parts of it may never have reached the disk.
    /// Every complete step before that point is found, and no incomplete one.
    #[test]
    fn torn_journal_yields_only_complete_steps() {
        let dir = tempfile::tempdir().unwrap();
        let (path, journal) = interrupted(dir.path());
        let whole: Vec<usize> = ["one", "two", "three"]
            .map(|key| {
                let at = |text: &str| String::from_utf8_lossy(&journal).find(text).unwrap();
                let start = at(&format!("[\"{key}\""));
                start + journal[start..].iter().position(|byte| *byte == b'\n').unwrap()
            })
            .into();
        for cut in 0..=journal.len() {
            let left = &journal[..cut];
            std::fs::write(path.with_extension("journal"), left).unwrap();
            let found: Vec<String> = write_behind::recover(&path).into_iter().map(|step| step.key).collect();
            let wanted: Vec<&str> = ["one", "two", "three"]
                .into_iter()
                .zip(&whole)
                .filter(|(_, end)| **end <= cut)
                .map(|(key, _)| key)
                .collect();
            assert_eq!(found, wanted, "{cut}");
        }
        let middle = usize::midpoint(whole[0], whole[1]);
        for (what, damage) in [
            ("zeros", &(|bytes: &mut Vec<u8>| bytes[middle..].fill(0)) as &dyn Fn(&mut Vec<u8>)),
            ("garbage", &|bytes| bytes[middle..whole[2] - 3].iter_mut().for_each(|byte| *byte ^= 0x55)),
            ("nothing", &|bytes| bytes.truncate(whole[0])),
        ] {
            let mut left = journal.clone();
            damage(&mut left);
            std::fs::write(path.with_extension("journal"), left).unwrap();
            let found: Vec<String> = write_behind::recover(&path).into_iter().map(|step| step.key).collect();
            assert_eq!(found, ["one"], "{what}");
        }
        // A line that was truncated by a full disk does not corrupt the next line.
        let mut full = journal[..whole[1] - 4].to_vec();
        full.extend_from_slice(&journal[whole[1] + 1..]);
        std::fs::write(path.with_extension("journal"), full).unwrap();
        assert_eq!(keys(&path), ["one", "three"]);
    }

    #[test]
    fn stored_step_size_is_independent_of_tree_depth() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cache.redb");
        let cache = BuildCacheStore::open_with(&path, Duration::from_hours(1)).unwrap();
        let (mut top, mut sizes) = (None, Vec::new());
        for number in 1000..3000 {
            let key = number.to_string();
            let tree = cache.link(&key, Some(key.clone()), 0, top);
            cache.put(&key, StepRecord::default(), &tree).unwrap();
            sizes.push(std::fs::metadata(path.with_extension("journal")).unwrap().len());
            top = Some(tree);
        }
        assert_eq!(sizes[1999] - sizes[1998], sizes[2] - sizes[1]);
        // After the last steps are removed, the tree below is still complete, and what only they referenced is gone.
        drop(top);
        let last: Vec<String> = (2000..3000).map(|number| number.to_string()).collect();
        assert_eq!(cache.delete_records(&last).unwrap().len(), 1000);
        assert_eq!(cache.layers().unwrap().len(), 1000);
        assert_eq!(cache.find("1999", &cache.lease()).unwrap().unwrap().1.iter_from_top().count(), 1000);
        assert_eq!(cache.layers().unwrap().len(), 1000);
    }

    #[test]
    fn reads_are_the_same_before_and_after_a_flush() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cache.redb");
        let cache = BuildCacheStore::open_with(&path, Duration::from_hours(1)).unwrap();
        let known = |cache: &BuildCacheStore| {
            let keys: Vec<String> = cache.all().unwrap().steps.into_keys().collect();
            let uses = cache.find("used", &cache.lease()).unwrap().map(|(record, _)| record.uses);
            (keys, uses, cache.alias("a").unwrap(), cache.layer("kept").unwrap().is_some())
        };
        let digest = LayerDigest { diff_id: hoist_oci::Digest::of(b"d"), archive: 1, files: 1, blobs: BTreeMap::new() };
        for key in ["used", "held", "gone"] {
            put(&cache, key);
            cache.put_layer(key, &digest).unwrap();
        }
        cache.wait_until_durable();
        assert!(!path.with_extension("journal").exists() && !path.with_extension("journal.old").exists());
        let lease = cache.lease();
        cache.find("held", &lease).unwrap();
        let all = ["used", "held", "gone"].map(str::to_owned);
        assert_eq!(cache.delete_records(&all[1..]).unwrap(), ["gone"]);
        cache.put_layer("kept", &digest).unwrap();
        cache.put_alias("a", "b");
        cache.record_use(&all).unwrap();
        let before = known(&cache);
        assert_eq!(before, (vec!["held".to_owned(), "used".to_owned()], Some(1), Some("b".to_owned()), true));
        drop(lease);
        drop(cache);
        assert_eq!(known(&BuildCacheStore::open(&path).unwrap()), before);
    }
}
