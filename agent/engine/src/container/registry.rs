//! All containers, by id and by name.
//!
//! A node keeps the containers of finished jobs for days, so those are *shelved*: their handles are dropped, and read
//! from the disk again when a call names them. A handle is only dropped while nothing else holds it, so a container
//! never has two.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use hoist_proto::id::ContainerId;
use tokio::sync::Notify;

use super::dirs::ContainerDirs;
use super::handle::{ContainerHandle, is_recent_exit};
use super::packed_id::PackedId;
use super::shelf::{Shelf, read_shelved};
use crate::record::links;
use crate::{EngineError, Result};

/// After this many containers were read from the disk, unused ones are shelved at once. That bounds the memory of a
/// call that visits them all.
const MAX_READS_BETWEEN_SWEEPS: usize = 128;

/// All containers. A name is reserved before its container exists, so that two concurrent creates cannot use the same
/// one.
pub(crate) struct ContainerRegistry {
    pub dirs: ContainerDirs,
    inner: RwLock<ContainerIndexes>,
    /// The number of reads since the last sweep. It is locked during a read and during a sweep, so that a container
    /// cannot be changed and shelved again while its earlier files are being read. Locked before `inner`.
    reads: Mutex<usize>,
    /// Signals that a reserved name has got its container, or is free again.
    reservation_ended: Notify,
}

/// Each container is either loaded or on the shelf.
#[derive(Default)]
struct ContainerIndexes {
    loaded: BTreeMap<PackedId, Arc<ContainerHandle>>,
    shelf: Shelf,
    by_name: HashMap<Box<str>, PackedId>,
}

impl ContainerIndexes {
    fn contains(&self, id: PackedId) -> bool {
        self.loaded.contains_key(&id) || self.shelf.get(id).is_some()
    }

    /// Returns the first two containers whose ids begin with a text.
    fn with_prefix(&self, prefix: &str) -> (Option<PackedId>, Option<PackedId>) {
        let Some((lowest, highest)) = PackedId::with_prefix(prefix) else { return (None, None) };
        let loaded = self.loaded.range(lowest..=highest).map(|(id, _)| *id);
        let mut matching = loaded.chain(self.shelf.ids_between(lowest, highest));
        (matching.next(), matching.next())
    }

    /// Returns the dropped handles, so that the caller frees them after the lock.
    fn shelve_unused(&mut self) -> Vec<Arc<ContainerHandle>> {
        // Only `loaded` hands out handles, so the count cannot rise meanwhile.
        let is_unused = |handle: &Arc<ContainerHandle>| Arc::strong_count(handle) == 1 && handle.can_be_shelved();
        let ids: Vec<PackedId> =
            self.loaded.iter().filter(|(_, handle)| is_unused(handle)).map(|(id, _)| *id).collect();

        let unused: Vec<_> = ids.iter().filter_map(|id| self.loaded.remove(id)).collect();
        unused.iter().for_each(|handle| self.shelf.insert(handle));
        unused
    }
}

impl ContainerRegistry {
    pub(crate) fn new(dirs: ContainerDirs) -> Self {
        Self { dirs, inner: RwLock::default(), reads: Mutex::default(), reservation_ended: Notify::new() }
    }

    fn read(&self) -> std::sync::RwLockReadGuard<'_, ContainerIndexes> {
        self.inner.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> std::sync::RwLockWriteGuard<'_, ContainerIndexes> {
        self.inner.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Finds a container by name, id or unambiguous prefix of an id; a leading slash makes no difference. A shelved one
    /// is read from the disk.
    pub(crate) fn find(&self, name: &str) -> Result<Arc<ContainerHandle>> {
        let id = self.find_id(name)?;
        let loaded = self.read().loaded.get(&id).cloned();
        match loaded {
            Some(handle) => Ok(handle),
            None => self.load(id)?.ok_or_else(|| EngineError::NoSuchContainer(name.to_owned())),
        }
    }

    /// Like [`find`](Self::find), but does not read the container.
    pub(crate) fn resolve(&self, name: &str) -> Result<ContainerId> {
        Ok(self.find_id(name)?.unpack())
    }

    fn find_id(&self, name: &str) -> Result<PackedId> {
        let plain = name.strip_prefix('/').unwrap_or(name);
        let missing = || EngineError::NoSuchContainer(name.to_owned());
        if plain.is_empty() {
            return Err(missing());
        }

        if let Some((holder, alias)) = plain.split_once('/') {
            // `name/alias` is the name that another container's link gives to this one.
            let holder = self.find(holder).map_err(|_| missing())?.record();
            let (_, to) = links(&holder.spec).find(|(known, _)| *known == alias).ok_or_else(missing)?;
            return if to.contains('/') { Err(missing()) } else { self.find_id(to).map_err(|_| missing()) };
        }

        let maps = self.read();
        let whole_id = plain.parse().ok().map(|id| PackedId::of(&id));
        let named = maps.by_name.get(plain).copied();
        if let Some(id) = whole_id.into_iter().chain(named).find(|id| maps.contains(*id)) {
            return Ok(id);
        }

        match maps.with_prefix(plain) {
            (None, _) => Err(missing()),
            (Some(id), None) => Ok(id),
            (Some(_), Some(_)) => Err(EngineError::Ambiguous(name.to_owned())),
        }
    }

    /// Takes a container from the shelf; `None` if it has been removed meanwhile.
    fn load(&self, id: PackedId) -> Result<Option<Arc<ContainerHandle>>> {
        let mut reads = self.reads.lock().unwrap_or_else(PoisonError::into_inner);
        {
            let maps = self.read();
            if maps.shelf.get(id).is_none() {
                return Ok(maps.loaded.get(&id).cloned());
            }
        }

        if *reads == MAX_READS_BETWEEN_SWEEPS {
            let _unused = self.write().shelve_unused();
            *reads = 0;
        }
        *reads += 1;
        let handle = Arc::new(read_shelved(&self.dirs, &id.unpack())?);

        let mut maps = self.write();
        let Some(shelved) = maps.shelf.remove(id) else { return Ok(None) };
        handle.cell().exited = shelved.exited;
        maps.loaded.insert(id, handle.clone());
        Ok(Some(handle))
    }

    /// Shelves the containers of finished jobs that nothing uses now. Blocks.
    pub(crate) fn shelve_finished_jobs(&self) {
        self.loaded().iter().for_each(|handle| handle.flush_if_dormant());

        let mut reads = self.reads.lock().unwrap_or_else(PoisonError::into_inner);
        let _unused = self.write().shelve_unused();
        *reads = 0;
    }

    /// Returns all containers but the shelved ones, which have exited, and have neither links, claims nor a service's log.
    pub(crate) fn loaded(&self) -> Vec<Arc<ContainerHandle>> {
        self.read().loaded.values().cloned().collect()
    }

    /// Returns the loaded containers, and what `query` finds on the shelf at the same moment.
    pub(crate) fn loaded_and_shelved<T>(&self, query: impl FnOnce(&Shelf) -> T) -> (Vec<Arc<ContainerHandle>>, T) {
        let maps = self.read();
        (maps.loaded.values().cloned().collect(), query(&maps.shelf))
    }

    pub(crate) fn contains(&self, id: &ContainerId) -> bool {
        self.read().contains(PackedId::of(id))
    }

    /// Returns whether a container exists, and is not that of a job that finished a while ago.
    pub(crate) fn is_reported(&self, id: &ContainerId) -> bool {
        let id = PackedId::of(id);
        let maps = self.read();
        let Some(handle) = maps.loaded.get(&id).cloned() else {
            return maps.shelf.get(id).is_some_and(|shelved| is_recent_exit(shelved.exited));
        };

        drop(maps);
        handle.cell().is_reported()
    }

    /// Reserves a name; generates one if it is empty.
    pub(crate) fn reserve(&self, name: &str, id: &ContainerId) -> Result<String> {
        let mut maps = self.write();
        let name = if name.is_empty() {
            friendly_name(id, |name| maps.by_name.contains_key(name))
        } else {
            valid(name)?.to_owned()
        };
        if let Some(holder) = maps.by_name.get(name.as_str()).map(|holder| holder.unpack()) {
            return Err(EngineError::Conflict(format!(
                "Conflict. The container name \"/{name}\" is already in use by container \"{holder}\": \
                 remove or rename that container to be able to use its name"
            )));
        }
        maps.by_name.insert(name.as_str().into(), PackedId::of(id));
        Ok(name)
    }

    pub(crate) fn release_name(&self, name: &str, id: &ContainerId) {
        let mut maps = self.write();
        if maps.by_name.get(name) == Some(&PackedId::of(id)) {
            maps.by_name.remove(name);
            self.reservation_ended.notify_waiters();
        }
    }

    pub(crate) fn insert(&self, handle: Arc<ContainerHandle>) {
        self.write().loaded.insert(PackedId::of(&handle.id), handle);
        self.reservation_ended.notify_waiters();
    }

    /// Adds a container that an earlier engine has left. That of a finished job goes straight to the shelf.
    pub(crate) fn insert_recovered(&self, handle: ContainerHandle) {
        // A start that was interrupted has left a run directory, and maybe a process.
        if !handle.run_dir.exists() {
            handle.flush_if_dormant();
            if handle.can_be_shelved() {
                return self.write().shelf.insert(&handle);
            }
        }
        self.insert(Arc::new(handle));
    }

    /// Returns the container with this name, unless it is shelved. If it is being created, waits for the outcome of that.
    pub(crate) async fn await_holder(&self, name: &str) -> Option<Arc<ContainerHandle>> {
        loop {
            let ended = self.reservation_ended.notified();
            {
                let maps = self.read();
                let id = maps.by_name.get(name)?;
                if maps.contains(*id) {
                    return maps.loaded.get(id).cloned();
                }
            }
            ended.await;
        }
    }

    pub(crate) fn remove(&self, handle: &ContainerHandle) {
        let name = handle.record().name.clone();
        self.release_name(&name, &handle.id);
        self.write().loaded.remove(&PackedId::of(&handle.id));
    }

    /// Removes a container without reading it, and returns its name; `None` unless it is shelved.
    pub(crate) fn remove_shelved(&self, id: &ContainerId) -> Option<String> {
        let id = PackedId::of(id);
        let mut maps = self.write();
        maps.shelf.remove(id)?;

        let (name, _) = maps.by_name.extract_if(|_, holder| *holder == id).next()?;
        Some(name.into())
    }
}

fn valid(name: &str) -> Result<&str> {
    let plain = name.strip_prefix('/').unwrap_or(name);
    let mut bytes = plain.bytes();
    let good = bytes.next().is_some_and(|b| b.is_ascii_alphanumeric())
        && plain.len() > 1
        && bytes.all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b));
    if good && plain.len() <= 255 {
        Ok(plain)
    } else {
        Err(EngineError::InvalidParameter(format!(
            "invalid container name {name:?}: only [a-zA-Z0-9][a-zA-Z0-9_.-]+ is allowed"
        )))
    }
}

/// Generates a name from an adjective and a thing found on a building site, both chosen by the id. Appends more of the
/// id if the name is taken.
pub fn friendly_name(id: &ContainerId, is_taken: impl FnOnce(&str) -> bool) -> String {
    const NAME_ADJECTIVES: [&str; 32] = [
        "able", "amber", "brave", "bright", "calm", "clever", "cosy", "eager", "early", "fair", "fast", "fond",
        "gentle", "glad", "golden", "grand", "happy", "jolly", "keen", "kind", "light", "lucky", "mellow", "merry",
        "neat", "noble", "proud", "quiet", "steady", "sunny", "swift", "warm",
    ];
    const NAME_NOUNS: [&str; 32] = [
        "anchor", "arch", "barrow", "beam", "block", "boom", "bridge", "cable", "chain", "clamp", "crane", "derrick",
        "girder", "hook", "jack", "jib", "ladder", "lever", "lift", "mast", "pallet", "pillar", "plank", "pulley",
        "ramp", "rope", "sling", "tackle", "tower", "truss", "wheel", "winch",
    ];
    let digits: Vec<usize> = id.as_str().bytes().map(|b| char::from(b).to_digit(16).unwrap_or(0) as usize).collect();
    let pick = |at: usize| digits[at] * 16 + digits[at + 1];
    let name = format!("{}_{}", NAME_ADJECTIVES[pick(0) % 32], NAME_NOUNS[pick(2) % 32]);
    if is_taken(&name) { format!("{name}_{}", &id.as_str()[4..10]) } else { name }
}
