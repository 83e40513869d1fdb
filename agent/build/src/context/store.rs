//! Stores build contexts between builds, so that the next build of the same directory transfers only the changes.

use std::{
    collections::BTreeMap,
    io::Read,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use hoist_toolbox::json;
use hoist_toolbox::{AtomicWrite, CleanUp};
use sha2::{Digest, Sha256};

use super::{ContextDiff, ContextError, ContextManifest, EntryKind, tree};

/// Maximum number of unused trees that are kept per client directory. There can be several because concurrent builds
/// may see different files.
const MAX_SPARE_TREES: usize = 2;

/// Trees of directories that have not been built for this long are removed.
const UNUSED_TREE_TTL: Duration = Duration::from_hours(14 * 24);

/// All stored trees. Clones share one store.
#[derive(Clone, Debug)]
pub struct ContextStore {
    inner: Arc<ContextStoreInner>,
}

#[derive(Debug)]
struct ContextStoreInner {
    root: PathBuf,
    trees: Mutex<BTreeMap<u64, StoredContext>>,
}

#[derive(Debug)]
struct StoredContext {
    key: String,
    manifest: Arc<ContextManifest>,
    /// The number of builds that use the tree.
    users: usize,
    /// Whether a build is updating the tree.
    changing: bool,
    last_used: SystemTime,
}

/// A lease on a tree that a build uses. The tree does not change until the lease is dropped.
#[derive(Debug)]
pub struct ContextLease {
    store: ContextStore,
    id: u64,
    path: PathBuf,
}

/// A context whose files have not all been received yet.
#[derive(Debug)]
pub struct IncomingContext {
    store: ContextStore,
    id: u64,
    manifest: Arc<ContextManifest>,
    change: ContextDiff,
    done: bool,
}

impl ContextStore {
    /// Opens the store, and removes trees that were being modified when the previous daemon exited.
    ///
    /// # Errors
    /// If a directory cannot be created or read.
    pub fn open(root: &Path) -> Result<Self, ContextError> {
        std::fs::create_dir_all(root).map_err(ContextError::io("make", root))?;
        let mut trees = BTreeMap::new();
        for entry in std::fs::read_dir(root).map_err(ContextError::io("list", root))? {
            let path = entry.map_err(ContextError::io("list", root))?.path();
            let id = path.file_name().and_then(|name| name.to_str()).and_then(|name| name.parse::<u64>().ok());
            match (id, read_state(&path)) {
                (Some(id), Some(tree)) => drop(trees.insert(id, tree)),
                _ => remove(&path)?,
            }
        }
        let store = Self { inner: Arc::new(ContextStoreInner { root: root.to_owned(), trees: Mutex::new(trees) }) };
        store.collect(|tree| tree.last_used.elapsed().is_ok_and(|age| age > UNUSED_TREE_TTL))?;
        Ok(store)
    }

    fn trees(&self) -> MutexGuard<'_, BTreeMap<u64, StoredContext>> {
        self.inner.trees.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn home(&self, id: u64) -> PathBuf {
        self.inner.root.join(id.to_string())
    }

    /// Begins an update to the current contents of a client's directory, which `key` identifies. Blocks on the disk.
    ///
    /// # Errors
    /// If the manifest has paths outside the tree, or the disk is full.
    pub fn begin(&self, key: &str, manifest: ContextManifest) -> Result<IncomingContext, ContextError> {
        manifest.validate()?;
        let manifest = Arc::new(manifest);
        let complete = !manifest.entries.iter().any(|entry| matches!(entry.kind, EntryKind::File { stamp: 0, .. }));
        let (id, change) = {
            let mut trees = self.trees();
            let same =
                |tree: &StoredContext| tree.key == key && !tree.changing && complete && *tree.manifest == *manifest;
            let shared = trees.iter().find(|(_, tree)| same(tree)).map(|(id, _)| *id);
            let free = || trees.iter().find(|(_, tree)| tree.key == key && !tree.changing && tree.users == 0);
            let id = match shared.or_else(|| free().map(|(id, _)| *id)) {
                Some(id) => id,
                None => {
                    let id = trees.keys().next_back().map_or(1, |last| last + 1);
                    let manifest = Arc::default();
                    let key = key.to_owned();
                    let last_used = SystemTime::now();
                    trees.insert(id, StoredContext { key, manifest, users: 0, changing: false, last_used });
                    id
                }
            };
            let tree = trees.get_mut(&id).expect("the id was found or created above, and the lock is held");
            let change = manifest.change_from(&tree.manifest);
            tree.users += 1;
            tree.changing = !change.is_nothing();
            tree.last_used = SystemTime::now();
            (id, change)
        };
        let incoming = IncomingContext { store: self.clone(), id, manifest, change, done: false };
        if !incoming.change.is_nothing() {
            let home = self.home(id);
            let root = home.join("tree");
            std::fs::create_dir_all(&root).map_err(ContextError::io("make", &root))?;
            // Without this file, the tree is discarded after a crash.
            match std::fs::remove_file(home.join("state")) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(ContextError::io("remove", &home)(error));
                }
                _ => {}
            }
            tree::prepare(&root, &incoming.manifest, &incoming.change)?;
        }
        Ok(incoming)
    }

    /// Returns the size in bytes of the trees that no build uses.
    pub fn reclaimable(&self) -> u64 {
        self.trees().values().filter(|tree| tree.users == 0).map(|tree| tree.manifest.size()).sum()
    }

    /// Removes all trees that no build uses; returns the size of their files in bytes.
    ///
    /// # Errors
    /// If a tree cannot be removed.
    pub fn prune(&self) -> Result<u64, ContextError> {
        self.collect(|_| true)
    }

    fn collect(&self, unwanted: impl Fn(&StoredContext) -> bool) -> Result<u64, ContextError> {
        let mut freed = 0;
        let mut trees = self.trees();
        let gone: Vec<u64> =
            trees.iter().filter(|(_, tree)| tree.users == 0 && unwanted(tree)).map(|(id, _)| *id).collect();
        for id in gone {
            remove(&self.home(id))?;
            freed += trees.remove(&id).map_or(0, |tree| tree.manifest.size());
        }
        Ok(freed)
    }

    /// Ends one use of a tree. Removes the tree if it is `broken`, or else the directory's unused trees beyond
    /// [`MAX_SPARE_TREES`].
    fn release(&self, id: u64, broken: bool) {
        let mut trees = self.trees();
        let Some(tree) = trees.get_mut(&id) else { return };
        tree.users = tree.users.saturating_sub(1);
        let key = tree.key.clone();
        if broken {
            trees.remove(&id);
            remove(&self.home(id)).or_warn("remove a build context", id);
            return;
        }
        let idle: Vec<u64> =
            trees.iter().filter(|(_, tree)| tree.key == key && tree.users == 0).map(|(id, _)| *id).collect();
        for id in idle.iter().take(idle.len().saturating_sub(MAX_SPARE_TREES)) {
            trees.remove(id);
            remove(&self.home(*id)).or_warn("remove a build context", id);
        }
    }
}

impl IncomingContext {
    /// Returns the files whose content the store lacks, as indices into the manifest.
    pub fn missing(&self) -> Vec<u32> {
        self.change.files.iter().map(|index| *index as u32).collect()
    }

    /// Receives the files in the format that [`write_files`](super::write_files) writes. Blocks.
    ///
    /// # Errors
    /// If the stream ends early or contains unexpected files, or the disk is full. The tree is then removed.
    pub fn receive(mut self, from: &mut impl Read) -> Result<ContextLease, ContextError> {
        let home = self.store.home(self.id);
        let root = home.join("tree");
        let manifest = Arc::clone(&self.manifest);
        if self.change.is_nothing() {
            return Ok(self.finished(manifest, root));
        }
        let mut kept = (*manifest).clone();
        // This buffer is larger than those of the readers, so that large files bypass them and are not copied twice.
        let mut buffer = vec![0; 512 << 10];
        for expected in self.change.files.iter().map(|index| *index as u32).chain([u32::MAX]) {
            let mut number = [0; 4];
            let next = || manifest.entries.get(expected as usize).map_or("the end", |entry| &entry.path);
            read(from, &mut number, next)?;
            let index = u32::from_be_bytes(number);
            if index != expected {
                return Err(ContextError::Stream(format!("received file {index}, but expected {expected}")));
            }
            if index == u32::MAX {
                break;
            }
            let mut length = [0; 8];
            read(from, &mut length, next)?;
            let length = u64::from_be_bytes(length);
            let entry = &mut kept.entries[index as usize];
            tree::write_file(&root, entry, length, from, &mut buffer)?;
            // The file changed after it was listed. Keep what has arrived, and request the file again in the next
            // build.
            if let EntryKind::File { size, stamp } = &mut entry.kind
                && *size != length
            {
                (*size, *stamp) = (length, 0);
            }
        }
        tree::finish(&root, &kept, &self.change)?;
        write_state(&home, &self.store, self.id, &kept)?;
        Ok(self.finished(Arc::new(kept), root))
    }

    fn finished(&mut self, manifest: Arc<ContextManifest>, path: PathBuf) -> ContextLease {
        self.done = true;
        let mut trees = self.store.trees();
        if let Some(tree) = trees.get_mut(&self.id) {
            if !self.change.is_nothing() {
                tree.manifest = manifest;
                tree.changing = false;
            }
            tree.last_used = SystemTime::now();
        }
        drop(trees);
        let _ = std::fs::create_dir_all(&path);
        ContextLease { store: self.store.clone(), id: self.id, path }
    }
}

impl Drop for IncomingContext {
    fn drop(&mut self) {
        if !self.done {
            self.store.release(self.id, !self.change.is_nothing());
        }
    }
}

impl ContextLease {
    /// Returns the tree's directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for ContextLease {
    fn drop(&mut self) {
        self.store.release(self.id, false);
    }
}

/// Fills `into`. `next` names the part that is expected, for the error if the stream ends early.
fn read<'a>(from: &mut impl Read, into: &mut [u8], next: impl FnOnce() -> &'a str) -> Result<(), ContextError> {
    from.read_exact(into).map_err(|error| match error.kind() {
        std::io::ErrorKind::UnexpectedEof => ContextError::Cut(next().to_owned()),
        _ => ContextError::io("receive", Path::new(next()))(error),
    })
}

fn remove(path: &Path) -> Result<(), ContextError> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotADirectory => {
            std::fs::remove_file(path).map_err(ContextError::io("remove", path))
        }
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(ContextError::io("remove", path)(error)),
        _ => Ok(()),
    }
}

/// The format of the file beside a tree. Its first line contains this name and the digest of the rest, which is the key
/// and the manifest.
const CONTEXT_STATE_FORMAT: &str = "hoist-context-1";

fn write_state(home: &Path, store: &ContextStore, id: u64, manifest: &ContextManifest) -> Result<(), ContextError> {
    let key = store.trees().get(&id).map(|tree| tree.key.clone()).unwrap_or_default();
    let body = serde_json::to_vec(&(key, manifest)).map_err(|error| ContextError::Manifest(error.to_string()))?;
    let mut text = format!("{CONTEXT_STATE_FORMAT} {}\n", digest(&body)).into_bytes();
    text.extend_from_slice(&body);
    let state = home.join("state");
    AtomicWrite::PUBLIC.durable(false).write(&state, &text).map_err(ContextError::io("write", &state))
}

fn read_state(home: &Path) -> Option<StoredContext> {
    let text = std::fs::read(home.join("state")).ok()?;
    let end = text.iter().position(|byte| *byte == b'\n')?;
    let (head, body) = (text.get(..end)?, text.get(end + 1..)?);
    if head != format!("{CONTEXT_STATE_FORMAT} {}", digest(body)).as_bytes() {
        return None;
    }
    let (key, manifest): (String, ContextManifest) = json::from_slice(body).ok()?;
    let last_used = home.join("state").metadata().ok()?.modified().ok()?;
    Some(StoredContext { key, manifest: Arc::new(manifest), users: 0, changing: false, last_used })
}

fn digest(bytes: &[u8]) -> String {
    hoist_toolbox::hex(&Sha256::digest(bytes))
}
