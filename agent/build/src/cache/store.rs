//! The database of the build cache.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hoist_toolbox::json;
use redb::{Database, Durability, ReadableTable, ReadableTableMetadata, TableDefinition};
use serde::{Deserialize, Serialize};

use super::behind::{self, Behind, Waiting};
use super::lease::Lease;
use super::legacy;
use super::tree::{Link, Live, Records, SavedLink};
use crate::{BuildError, LayerDigest};

/// The records of steps by key.
pub(super) const RECORDS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("records");
/// The links of their trees by id.
pub(super) const LINKS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("links");
pub(super) const ALIASES: TableDefinition<'_, &str, &str> = TableDefinition::new("aliases");
pub(super) const LAYERS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("layers");
/// Maps the identity of a file (device, inode, size, changes) to the digest of its content.
pub(super) const FILES: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("files");

/// The maximum number of file digests. Beyond it all are deleted, after which files must be read again.
const FILES_MAX: u64 = 2_000_000;
/// The memory that the database may use.
const MEMORY: usize = 16 << 20;
/// How long changes are collected before they are written together.
const GATHER: Duration = Duration::from_secs(1);

/// The record of a step.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    /// The id of the last link of its tree.
    pub tree: String,
    /// The layer that this step has created.
    pub own: Option<String>,
    /// The keys of the steps that it is based on.
    pub parents: Vec<String>,
    /// `regular`, `source.local`, `exec.cachemount`.
    pub kind: String,
    pub description: String,
    /// The size of its own layer in bytes.
    pub size: u64,
    /// Seconds since 1970.
    pub created_at: i64,
    pub last_used_at: i64,
    pub uses: u64,
    /// The duration of the step in milliseconds.
    pub took: u64,
}

/// The build cache of one builder.
pub(crate) struct Cache {
    pub(super) behind: Arc<Behind>,
    writer: Option<JoinHandle<()>>,
    /// Layers that current builds use.
    in_use: Arc<Mutex<HashMap<String, usize>>>,
    /// The trees that current builds use.
    live: Live,
}

pub(crate) fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs().cast_signed())
}

/// Changes the database; the change survives a power failure.
pub(super) fn transact<T>(
    db: &Database,
    change: impl FnOnce(&redb::WriteTransaction) -> Result<T, redb::Error>,
) -> Result<T, redb::Error> {
    let mut txn = db.begin_write()?;
    txn.set_durability(Durability::Immediate)?;
    let value = change(&txn)?;
    txn.commit()?;
    Ok(value)
}

/// Opens or creates the database with all its tables, and adds the steps from an earlier daemon's journal.
fn begin(path: &Path) -> Result<Database, redb::Error> {
    let db = Database::builder().set_cache_size(MEMORY).create(path)?;
    let noted = behind::recover(path);
    transact(&db, |txn| {
        txn.open_table(RECORDS)?;
        txn.open_table(LINKS)?;
        legacy::convert_all(txn)?;
        for step in &noted {
            let Some(links) = &step.links else {
                legacy::convert(txn, &step.key, step.record.as_bytes())?;
                continue;
            };
            txn.open_table(RECORDS)?.insert(step.key.as_str(), step.record.as_bytes())?;
            for link in links {
                let Ok(bytes) = serde_json::to_vec(link) else { continue };
                txn.open_table(LINKS)?.insert(link.id().as_str(), bytes.as_slice())?;
            }
        }
        txn.open_table(ALIASES)?;
        txn.open_table(LAYERS)?;
        let files = txn.open_table(FILES)?;
        if files.len()? > FILES_MAX {
            drop(files);
            txn.delete_table(FILES)?;
            txn.open_table(FILES)?;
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

impl Cache {
    /// Opens the database. A damaged one is set aside: everything in it can be built again.
    pub(crate) fn open(path: &Path) -> Result<Self, BuildError> {
        Self::open_with(path, GATHER)
    }

    fn open_with(path: &Path, gather: Duration) -> Result<Self, BuildError> {
        let failed = |error: String| BuildError::Cache { path: path.display().to_string(), message: error };
        let db = match begin(path) {
            Ok(db) => db,
            Err(error) if is_in_use(&error) => return Err(failed("another daemon uses it".into())),
            Err(error) if is_full(&error) => return Err(failed(error.to_string())),
            Err(error) => {
                let aside = path.with_extension("damaged");
                tracing::warn!(%error, path = %path.display(), "the build cache is damaged: starting with an empty one");
                fs_err::rename(path, &aside).map_err(|error| BuildError::io("set aside", path, error))?;
                begin(path).map_err(|error| failed(error.to_string()))?
            }
        };
        behind::recovered(path);
        let behind = Arc::new(Behind::new(db, path.to_owned(), gather));
        let theirs = Arc::clone(&behind);
        let writer = std::thread::Builder::new().name("build-cache".into()).spawn(move || theirs.run());
        let writer = writer.map_err(|error| failed(format!("cannot start a thread: {error}")))?;
        Ok(Self { behind, writer: Some(writer), in_use: Arc::default(), live: Live::default() })
    }

    fn error(&self, error: impl std::fmt::Display) -> BuildError {
        self.behind.error(error)
    }

    /// Waits until everything so far would survive a power failure.
    #[cfg(test)]
    pub(crate) fn settle(&self) {
        self.behind.settle();
    }

    pub(crate) fn lease(&self) -> Lease {
        Lease::new(Arc::clone(&self.in_use))
    }

    /// Returns a step's link on top of the tree that the step is based on.
    pub(crate) fn link(&self, key: &str, own: Option<String>, created_at: i64, below: Option<Arc<Link>>) -> Arc<Link> {
        let saved =
            SavedLink { key: key.to_owned(), own, created_at, below: below.as_ref().map(|below| below.id.clone()) };
        self.live.link(saved, below)
    }

    /// Returns the current record of a step.
    fn step(&self, waiting: &Waiting, key: &str) -> Result<Option<Record>, BuildError> {
        match waiting.step(key) {
            Some(bytes) => Ok(bytes.as_deref().and_then(parse)),
            None => {
                self.behind.read(|txn| Ok(txn.open_table(RECORDS)?.get(key)?.and_then(|bytes| parse(bytes.value()))))
            }
        }
    }

    /// Returns the tree with this id; `None` if a part of it is missing.
    fn tree(&self, waiting: &Waiting, id: &str) -> Result<Option<Arc<Link>>, BuildError> {
        self.behind.read(|txn| {
            let links = txn.open_table(LINKS)?;
            self.live.tree(id, |id| match waiting.link(id) {
                Some(bytes) => Ok(bytes.as_deref().and_then(parse)),
                None => Ok(links.get(id)?.and_then(|bytes| parse(bytes.value()))),
            })
        })
    }

    /// Returns the record for a step's key.
    pub(crate) fn record(&self, key: &str) -> Result<Option<Record>, BuildError> {
        self.step(&self.behind.waiting(), key)
    }

    /// Returns the record for a step's key, and its tree. The lease holds the tree's layers before anything can remove
    /// them.
    pub(crate) fn find(&self, key: &str, lease: &Lease) -> Result<Option<(Record, Arc<Link>)>, BuildError> {
        let (record, tree) = {
            let waiting = self.behind.waiting();
            let Some(record) = self.step(&waiting, key)? else { return Ok(None) };
            let Some(tree) = self.tree(&waiting, &record.tree)? else { return Ok(None) };
            (record, tree)
        };
        lease.hold(&tree);
        // The record may have been removed since it was read.
        Ok(self.record(key)?.is_some().then_some((record, tree)))
    }

    /// Stores the record of a step and its tree, replacing the previous one with that key. It survives the end of the
    /// daemon.
    pub(crate) fn put(&self, key: &str, record: Record, tree: &Link) -> Result<(), BuildError> {
        let record = Record { tree: tree.id.clone(), ..record };
        let bytes = serde_json::to_vec(&record).map_err(|error| self.error(error))?;
        // The other links were stored with the steps below. Only merged layers belong to no step, and they are at the
        // bottom of a tree, directly below the next step.
        let links: Vec<SavedLink> = tree.down().take(2).map(Link::saved).collect();
        self.behind.journal(key, &bytes, &links).map_err(|error| self.error(error))
    }

    /// Counts one more use of these steps.
    pub(crate) fn used(&self, keys: &[String]) -> Result<(), BuildError> {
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
        if let Some(key) = self.behind.waiting().alias(definition) {
            return Ok(Some(key.clone()));
        }
        self.behind.read(|txn| Ok(txn.open_table(ALIASES)?.get(definition)?.map(|key| key.value().to_owned())))
    }

    pub(crate) fn put_alias(&self, definition: &str, key: &str) {
        self.behind.change(|waiting| waiting.fresh.aliases.insert(definition.to_owned(), key.to_owned()));
    }

    /// Returns the digest of a layer's archive.
    pub(crate) fn layer(&self, name: &str) -> Result<Option<LayerDigest>, BuildError> {
        if let Some(bytes) = self.behind.waiting().layer(name) {
            return Ok(bytes.as_deref().and_then(parse));
        }
        self.behind.read(|txn| Ok(txn.open_table(LAYERS)?.get(name)?.and_then(|bytes| parse(bytes.value()))))
    }

    pub(crate) fn put_layer(&self, name: &str, digest: &LayerDigest) -> Result<(), BuildError> {
        let bytes = serde_json::to_vec(digest).map_err(|error| self.error(error))?;
        self.behind.change(|waiting| waiting.fresh.layers.insert(name.to_owned(), Some(bytes)));
        Ok(())
    }

    /// Returns all records with their trees.
    pub(crate) fn all(&self) -> Result<Records, BuildError> {
        self.all_of(&self.behind.waiting())
    }

    fn all_of(&self, waiting: &Waiting) -> Result<Records, BuildError> {
        let (mut steps, mut links) = self.behind.read(|txn| Ok((read(txn, RECORDS)?, read(txn, LINKS)?)))?;
        for changes in [&*waiting.writing, &waiting.fresh] {
            apply(&mut steps, &changes.steps);
            apply(&mut links, &changes.links);
        }
        Ok(Records { steps: steps.into_iter().collect(), links })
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
    pub(crate) fn forget(&self, keys: &[String]) -> Result<Vec<String>, BuildError> {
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
    pub(crate) fn forget_layers(&self, names: &[String]) {
        self.behind.change(|waiting| {
            waiting.fresh.layers.extend(names.iter().map(|name| (name.clone(), None)));
        });
    }

    /// Returns whether a build uses this layer.
    pub(crate) fn is_in_use(&self, layer: &str) -> bool {
        self.in_use.lock().unwrap_or_else(PoisonError::into_inner).contains_key(layer)
    }
}

impl Drop for Cache {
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
    fn put(cache: &Cache, key: &str) {
        let link = cache.link(key, Some(key.to_owned()), 0, None);
        cache.put(key, Record { own: Some(key.to_owned()), ..Record::default() }, &link).unwrap();
    }

    /// Returns a database from the time when its journal contained three steps, and that journal.
    fn interrupted(dir: &Path) -> (std::path::PathBuf, Vec<u8>) {
        let (path, later) = (dir.join("cache.redb"), dir.join("later.redb"));
        let cache = Cache::open_with(&path, Duration::from_secs(3600)).unwrap();
        std::fs::copy(&path, &later).unwrap();
        for key in ["one", "two", "three"] {
            put(&cache, key);
        }
        let journal = std::fs::read(path.with_extension("journal")).unwrap();
        (later, journal)
    }

    fn keys(path: &Path) -> Vec<String> {
        let cache = Cache::open(path).unwrap();
        let all = cache.all().unwrap();
        for (key, record) in &all.steps {
            let (found, tree) = cache.find(key, &cache.lease()).unwrap().unwrap();
            assert_eq!((&found, record.own.as_ref(), tree.own.as_ref()), (record, Some(key), Some(key)));
        }
        all.steps.into_keys().collect()
    }

    /// A daemon is killed before it has written anything: the next one finds the recorded steps.
    #[test]
    fn what_was_noted_is_not_lost_with_the_daemon() {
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
    fn a_torn_journal_is_read_up_to_where_it_is_torn() {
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
            let found: Vec<String> = behind::recover(&path).into_iter().map(|step| step.key).collect();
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
            let found: Vec<String> = behind::recover(&path).into_iter().map(|step| step.key).collect();
            assert_eq!(found, ["one"], "{what}");
        }
        // A line that a full disk has cut off does not spoil the next one.
        let mut full = journal[..whole[1] - 4].to_vec();
        full.extend_from_slice(&journal[whole[1] + 1..]);
        std::fs::write(path.with_extension("journal"), full).unwrap();
        assert_eq!(keys(&path), ["one", "three"]);
    }

    #[test]
    fn a_step_takes_the_same_room_however_many_are_below_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cache.redb");
        let cache = Cache::open_with(&path, Duration::from_secs(3600)).unwrap();
        let (mut top, mut sizes) = (None, Vec::new());
        for number in 1000..3000 {
            let key = number.to_string();
            let tree = cache.link(&key, Some(key.clone()), 0, top);
            cache.put(&key, Record::default(), &tree).unwrap();
            sizes.push(std::fs::metadata(path.with_extension("journal")).unwrap().len());
            top = Some(tree);
        }
        assert_eq!(sizes[1999] - sizes[1998], sizes[2] - sizes[1]);
        // Without its last steps, the tree below is still whole, and what only they had is gone.
        drop(top);
        let last: Vec<String> = (2000..3000).map(|number| number.to_string()).collect();
        assert_eq!(cache.forget(&last).unwrap().len(), 1000);
        assert_eq!(cache.layers().unwrap().len(), 1000);
        assert_eq!(cache.find("1999", &cache.lease()).unwrap().unwrap().1.down().count(), 1000);
        assert_eq!(cache.layers().unwrap().len(), 1000);
    }

    #[test]
    fn what_is_written_is_what_was_known_before() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cache.redb");
        let cache = Cache::open_with(&path, Duration::from_secs(3600)).unwrap();
        let known = |cache: &Cache| {
            let keys: Vec<String> = cache.all().unwrap().steps.into_keys().collect();
            let uses = cache.find("used", &cache.lease()).unwrap().map(|(record, _)| record.uses);
            (keys, uses, cache.alias("a").unwrap(), cache.layer("kept").unwrap().is_some())
        };
        let digest = LayerDigest { diff_id: hoist_oci::Digest::of(b"d"), archive: 1, files: 1, blobs: BTreeMap::new() };
        for key in ["used", "held", "gone"] {
            put(&cache, key);
            cache.put_layer(key, &digest).unwrap();
        }
        cache.settle();
        assert!(!path.with_extension("journal").exists() && !path.with_extension("journal.old").exists());
        let lease = cache.lease();
        cache.find("held", &lease).unwrap();
        let all = ["used", "held", "gone"].map(str::to_owned);
        assert_eq!(cache.forget(&all[1..]).unwrap(), ["gone"]);
        cache.put_layer("kept", &digest).unwrap();
        cache.put_alias("a", "b");
        cache.used(&all).unwrap();
        let before = known(&cache);
        assert_eq!(before, (vec!["held".to_owned(), "used".to_owned()], Some(1), Some("b".to_owned()), true));
        drop(lease);
        drop(cache);
        assert_eq!(known(&Cache::open(&path).unwrap()), before);
    }
}
