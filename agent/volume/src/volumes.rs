//! The public API for volumes.

mod checkpoints;
mod claims;
mod deletion;
mod import;
mod moves;
mod restores;
mod staging;
mod timeline;
mod trash;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hoist_proto::clock::{Clock, SystemClock};
use hoist_proto::id::ContainerId;
use hoist_proto::label;
use hoist_proto::spec::{BackupPolicy, VolumeMove, VolumeSpec};
use hoist_toolbox::json;
use hoist_toolbox::{AtomicWrite, CleanUp};
use rustix::fs::{Mode, OFlags, ResolveFlags};
use tokio::sync::Notify;

use crate::ledger::Ledger;
use crate::model::{Volume, VolumeRecord};
use crate::{Error, InitialVolumeCopy, local};

pub use claims::{Absence, PendingClaim};
pub use import::ReservedSpace;
pub use moves::FetchProgress;
pub use staging::StagingDirectory;

const VOLUME_RECORD_FILE: &str = "volume.json";
const VOLUME_DATA_DIR: &str = "_data";
/// The suffix of a volume's directory while it is being removed.
const REMOVED_SUFFIX: &str = ".removed";
/// The suffix of the directory of an unfinished copy.
const INCOMING_SUFFIX: &str = ".incoming";
/// Docker's label, by which its tools recognise an anonymous volume.
const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";

/// The volumes of one data root. Clones share them. Calls only block on the file system.
#[derive(Clone)]
pub struct VolumeStore {
    inner: Arc<VolumeStoreInner>,
}

struct VolumeStoreInner {
    root: PathBuf,
    entries: Mutex<BTreeMap<String, VolumeEntry>>,
    moves: Mutex<moves::MovesInProgress>,
    restores: restores::RestoresInProgress,
    ledger: Ledger,
    reserved_bytes: AtomicU64,
    keeps_deleted: AtomicBool,
    trash_filled: Notify,
    /// The bytes of the deleted volumes that have been measured, by id.
    trash_sizes: Mutex<BTreeMap<String, u64>>,
}

struct VolumeEntry {
    volume: Volume,
    /// Containers that use the volume, running or not.
    users: Arc<BTreeSet<String>>,
    /// The running containers among `users`.
    running: BTreeSet<String>,
    /// How often a container has mounted it since the daemon started.
    mounts: u64,
    /// What has been given to the volume's directory since it was last without running containers.
    permissions_given: Vec<DirectoryPermissions>,
}

/// The owner and mode that an image has for a volume's directory, or for a `subpath` of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryPermissions {
    pub subpath: Option<String>,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
}

impl VolumeStore {
    /// Finds all volumes below `data_root`. If a volume's record is damaged, for example by a power failure during its
    /// creation, it is kept as a named volume without options: its files are never deleted.
    ///
    /// # Errors
    /// Fails if the directory cannot be used.
    pub fn open(data_root: &Path) -> Result<Self, Error> {
        let root = data_root.join("volumes");
        fs_err::create_dir_all(&root)?;
        let mut entries = BTreeMap::new();
        for dir in fs_err::read_dir(&root)? {
            let dir = dir?;
            let (Ok(name), true) = (dir.file_name().into_string(), dir.file_type()?.is_dir()) else { continue };
            if name.starts_with('.') {
                continue;
            }
            let Some(volume) = load(&root, &name) else {
                // The volume's creation or removal was interrupted; it contains no data.
                let _ = std::fs::remove_file(dir.path().join(VOLUME_RECORD_FILE));
                let _ = std::fs::remove_dir(dir.path());
                continue;
            };
            entries.insert(name, VolumeEntry::new(volume));
        }

        let inner = VolumeStoreInner {
            root,
            entries: Mutex::new(entries),
            moves: Mutex::default(),
            restores: restores::RestoresInProgress::default(),
            ledger: Ledger::open(data_root),
            reserved_bytes: AtomicU64::new(0),
            keeps_deleted: AtomicBool::new(true),
            trash_filled: Notify::new(),
            trash_sizes: Mutex::default(),
        };
        let store = Self { inner: Arc::new(inner) };
        store.complete_interrupted_restores()?;
        store.remove_leftovers()?;
        Ok(store)
    }

    /// Reads a volume from the disk again.
    fn reload(&self, name: &str) {
        let mut entries = self.entries();
        match (load(&self.inner.root, name), entries.get_mut(name)) {
            (Some(volume), Some(entry)) => entry.volume = volume,
            (Some(volume), None) => drop(entries.insert(name.to_owned(), VolumeEntry::new(volume))),
            (None, _) => drop(entries.remove(name)),
        }
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<String, VolumeEntry>> {
        self.inner.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks a definition as far as that is possible without creating and mounting the volume.
    ///
    /// # Errors
    /// Fails if the spec is invalid, or binds a directory that does not exist.
    pub fn check_definition(spec: &VolumeSpec) -> Result<(), Error> {
        check_driver(spec)?;
        check_settings(&spec.labels, &spec.driver_options)?;
        local::check_bound_directory(&spec.driver_options)
    }

    /// Like [`Self::create`], for a volume that is needed but was not asked for: it never stands in for a claimed one.
    ///
    /// # Errors
    /// [`Error::Missing`], and those of [`Self::create`].
    pub fn ensure(&self, spec: VolumeSpec) -> Result<Volume, Error> {
        self.check_claimed_volume(&spec.name)?;
        self.create(spec)
    }

    /// Creates a volume, or returns the existing one of this name. An empty name creates an anonymous one.
    ///
    /// # Errors
    /// Fails if the spec is invalid; [`Error::Exists`] if the existing volume has other options.
    pub fn create(&self, spec: VolumeSpec) -> Result<Volume, Error> {
        check_driver(&spec)?;
        let anonymous = spec.name.is_empty();
        // Services must go on mounting a volume that an earlier release has accepted.
        if self.inspect(&spec.name).is_err() {
            check_settings(&spec.labels, &spec.driver_options)?;
        }
        let name = if anonymous { ContainerId::random().to_string() } else { valid_name(&spec.name)?.to_owned() };
        let mut entries = self.entries();
        if let Some(entry) = entries.get(&name) {
            if !spec.driver_options.is_empty() && spec.driver_options != entry.volume.options {
                return Err(Error::Exists(name));
            }
            return Ok(entry.seen());
        }
        // Its disk may have been mounted since the daemon started.
        if let Some(volume) = load(&self.inner.root, &name) {
            entries.insert(name, VolumeEntry::new(volume.clone()));
            return Ok(volume);
        }
        let mut volume = new_volume(name.clone(), spec);
        volume.anonymous = anonymous;
        if anonymous {
            volume.labels.insert(ANONYMOUS_LABEL.into(), String::new());
        }
        let dir = self.inner.root.join(&name);
        volume.mountpoint = dir.join(VOLUME_DATA_DIR);
        if let Err(error) = write(&dir, &volume) {
            deletion::erase(&dir).or_warn("remove an incomplete volume", &dir);
            return Err(error.into());
        }
        let entry = VolumeEntry::new(volume);
        let seen = entry.seen();
        entries.insert(name, entry);
        Ok(seen)
    }

    /// Gives a volume those of the labels that say how it is moved and backed up, in place of its own. Returns whether
    /// that has changed anything.
    ///
    /// # Errors
    /// Fails if they are invalid, or could have no effect.
    pub fn change_settings(&self, name: &str, labels: &BTreeMap<String, String>) -> Result<bool, Error> {
        let mut entries = self.entries();
        let entry = entries.get_mut(name).ok_or_else(|| Error::NotFound(name.into()))?;
        check_settings(labels, &entry.volume.options)?;

        let mut spec = VolumeSpec { labels: entry.volume.labels.clone(), ..VolumeSpec::default() };
        spec.take_settings(labels);
        if spec.labels == entry.volume.labels {
            return Ok(false);
        }
        if let Some(project) = spec.labels.get(label::PROJECT) {
            return Err(Error::Invalid(format!(
                "volume {name} belongs to project {project}; set x-hoist-backup or x-hoist-move in its file"
            )));
        }

        let changed = Volume { labels: spec.labels, ..entry.volume.clone() };
        write(&self.inner.root.join(name), &changed)?;
        entry.volume = changed;
        Ok(true)
    }

    /// Returns one volume.
    ///
    /// # Errors
    /// Fails with [`Error::NotFound`].
    pub fn inspect(&self, name: &str) -> Result<Volume, Error> {
        self.entries().get(name).map(VolumeEntry::seen).ok_or_else(|| Error::NotFound(name.into()))
    }

    /// Returns all volumes, sorted by name.
    pub fn list(&self) -> Vec<Volume> {
        self.entries().values().map(VolumeEntry::seen).collect()
    }

    /// Records that a container uses the volume, running or not.
    ///
    /// # Errors
    /// Fails with [`Error::NotFound`].
    pub fn acquire(&self, name: &str, container: &str) -> Result<(), Error> {
        let mut entries = self.entries();
        let entry = entries.get_mut(name).ok_or_else(|| Error::NotFound(name.into()))?;
        Arc::make_mut(&mut entry.users).insert(container.into());
        Ok(())
    }

    /// Records that a container no longer uses the volume.
    pub fn release(&self, name: &str, container: &str) {
        if let Some(entry) = self.entries().get_mut(name) {
            Arc::make_mut(&mut entry.users).remove(container);
            entry.running.remove(container);
        }
    }

    /// Mounts the volume for a container that starts; returns the path of its files.
    ///
    /// # Errors
    /// Fails with [`Error::Mount`].
    pub fn mount(&self, name: &str, container: &str) -> Result<PathBuf, Error> {
        let mut entries = self.entries();
        let entry = entries.get_mut(name).ok_or_else(|| Error::NotFound(name.into()))?;
        self.check_not_sealed(name)?;
        local::mount(name, &entry.volume.options, &entry.volume.mountpoint)?;
        // The volume may have been away on another node since the container was created.
        Arc::make_mut(&mut entry.users).insert(container.into());
        if entry.running.is_empty() {
            entry.permissions_given.clear();
        }
        entry.running.insert(container.into());
        entry.mounts += 1;
        Ok(entry.volume.mountpoint.clone())
    }

    /// Releases the volume after a container has stopped. Returns whether the container had mounted it.
    ///
    /// # Errors
    /// Fails if the kernel refuses to unmount it.
    pub fn unmount(&self, name: &str, container: &str) -> Result<bool, Error> {
        let mut entries = self.entries();
        let Some(entry) = entries.get_mut(name) else { return Ok(false) };
        if !entry.running.remove(container) {
            return Ok(false);
        }
        if entry.running.is_empty() && !entry.volume.options.is_empty() {
            local::unmount(&entry.volume.mountpoint)?;
        }
        Ok(true)
    }

    /// Waits until no initial copy into a mounted volume is in progress, and repairs an interrupted one. If the volume
    /// (or its `subpath`) is then empty, returns the exclusive guard for populating it.
    ///
    /// # Errors
    /// Fails if the volume's files cannot be read or changed.
    pub fn first_copy(&self, name: &str, subpath: Option<&str>) -> Result<Option<InitialVolumeCopy>, Error> {
        let (dir, data) = (self.inner.root.join(name), self.inspect(name)?.mountpoint);
        let whole = InitialVolumeCopy::begin(&dir, &data)?;
        match subpath {
            Some(sub) if whole.is_none() => Ok(InitialVolumeCopy::begin_in(&dir, open_subpath(&data, sub)?)?),
            // In an empty volume, only the copy itself can create the subpath.
            _ => Ok(whole),
        }
    }

    /// Records that an empty volume is to get an image's permissions. Returns `false` if it has got the same ones while it
    /// has been in use: a running container may have changed them since, and setting them again would undo that.
    pub fn note_permissions(&self, name: &str, permissions: DirectoryPermissions) -> bool {
        let mut entries = self.entries();
        let Some(entry) = entries.get_mut(name) else { return true };

        let is_new = !entry.permissions_given.contains(&permissions);
        if is_new {
            entry.permissions_given.push(permissions);
        }
        is_new
    }

    /// Returns the ids of the containers that have the volume mounted.
    pub fn running_users(&self, name: &str) -> BTreeSet<String> {
        self.entries().get(name).map(|entry| entry.running.clone()).unwrap_or_default()
    }

    /// Returns a number that changes whenever a container mounts the volume.
    pub fn mount_count(&self, name: &str) -> u64 {
        self.entries().get(name).map_or(0, |entry| entry.mounts)
    }

    /// Returns a volume whose files are in its own directory.
    ///
    /// # Errors
    /// Fails if there is no such volume, or if it mounts something else.
    pub fn inspect_stored(&self, name: &str) -> Result<Volume, Error> {
        let volume = self.inspect(name)?;
        if volume.options.is_empty() {
            Ok(volume)
        } else {
            Err(Error::Invalid(format!("volume {name} has driver options, so its files are not stored by Hoist")))
        }
    }

    /// Returns the volume's size on disk, in bytes.
    ///
    /// # Errors
    /// Fails if the files cannot be read.
    pub fn size(&self, name: &str) -> Result<u64, Error> {
        Ok(disk_usage(&self.inspect(name)?.mountpoint)?)
    }
}

impl VolumeEntry {
    fn new(volume: Volume) -> Self {
        Self { volume, users: Arc::default(), running: BTreeSet::new(), mounts: 0, permissions_given: Vec::new() }
    }

    fn check_unmounted(&self) -> Result<(), Error> {
        let users: Vec<String> = self.running.iter().map(|id| id.get(..12).unwrap_or(id).to_owned()).collect();
        if users.is_empty() { Ok(()) } else { Err(Error::InUse { name: self.volume.name.clone(), users }) }
    }

    fn seen(&self) -> Volume {
        Volume { users: self.users.clone(), ..self.volume.clone() }
    }
}

fn check_driver(spec: &VolumeSpec) -> Result<(), Error> {
    if !matches!(spec.driver.as_str(), "" | "local") {
        return Err(Error::NoDriver(spec.driver.clone()));
    }
    local::validate(&spec.driver_options)
}

/// Resolves a path inside `root`; symbolic links cannot lead out of it.
///
/// # Errors
/// [`Error::Invalid`] if it leads out of `root` or does not exist.
pub fn subpath(root: &Path, sub: &str) -> Result<PathBuf, Error> {
    use std::os::fd::AsRawFd;
    let found = open_subpath(root, sub)?;
    Ok(fs_err::read_link(format!("/proc/self/fd/{}", found.as_raw_fd()))?)
}

fn open_subpath(root: &Path, sub: &str) -> Result<std::os::fd::OwnedFd, Error> {
    let dir = rustix::fs::open(root, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
        .map_err(|error| Error::Invalid(format!("cannot open {}: {error}", root.display())))?;
    let flags = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    rustix::fs::openat2(&dir, sub, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), flags).map_err(|error| {
        let why = match error {
            rustix::io::Errno::XDEV => "path concatenation escapes the base directory".to_owned(),
            error => error.to_string(),
        };
        Error::Invalid(format!("cannot access path {sub:?} of {}: {why}", root.display()))
    })
}

fn read_record(dir: &Path) -> Option<Volume> {
    let bytes = std::fs::read(dir.join(VOLUME_RECORD_FILE)).ok()?;
    Some(json::from_slice::<VolumeRecord>(&bytes).ok()?.volume)
}

/// Reads a volume from its directory; `None` if that has no files of one.
fn load(root: &Path, name: &str) -> Option<Volume> {
    let dir = root.join(name);
    let mountpoint = Some(dir.join(VOLUME_DATA_DIR)).filter(|data| data.is_dir())?;

    let without_record = || {
        let record = dir.join(VOLUME_RECORD_FILE);
        if record.exists() {
            hoist_toolbox::damage::report(&record, "the volume keeps its files, but has lost its labels and options");
        }

        // Its service would otherwise get a new one at the next update.
        let anonymous = record.exists() && name.parse::<ContainerId>().is_ok();
        Volume { identity: None, anonymous, ..new_volume(name.to_owned(), VolumeSpec::default()) }
    };
    let volume = read_record(&dir).unwrap_or_else(without_record);
    Some(Volume { name: name.to_owned(), mountpoint, ..volume })
}

fn new_volume(name: String, spec: VolumeSpec) -> Volume {
    Volume {
        name,
        driver: "local".into(),
        options: spec.driver_options,
        labels: spec.labels,
        created: SystemClock.now(),
        anonymous: false,
        identity: Some(hoist_toolbox::hex(&hoist_toolbox::random::<16>())),
        generation: 0,
        mountpoint: PathBuf::new(),
        users: Arc::default(),
    }
}

/// Refuses a schedule that would never run.
fn check_settings(labels: &BTreeMap<String, String>, options: &BTreeMap<String, String>) -> Result<(), Error> {
    let invalid = |why: String| Error::Invalid(format!("invalid labels {}*: {why}", BackupPolicy::LABEL_PREFIX));
    VolumeMove::is_on_drain(labels).map_err(|error| Error::Invalid(error.to_string()))?;

    let policy = BackupPolicy::of_labels(labels).map_err(invalid)?;
    if policy.to.is_some() && !options.is_empty() {
        return Err(invalid(
            "a volume with driver options cannot be backed up, as Hoist does not store its files".into(),
        ));
    }
    Ok(())
}

fn valid_name(name: &str) -> Result<&str, Error> {
    let mut bytes = name.bytes();
    let good = bytes.next().is_some_and(|b| b.is_ascii_alphanumeric())
        && name.len() > 1
        && bytes.all(|b| b.is_ascii_alphanumeric() || b"_.-".contains(&b));
    if good && name.len() <= 255 {
        Ok(name)
    } else {
        Err(Error::Invalid(format!("invalid volume name {name:?}: only [a-zA-Z0-9][a-zA-Z0-9_.-]+ is allowed")))
    }
}

/// Returns whether the labels include `key` or `key=value`.
fn has_label(labels: &BTreeMap<String, String>, wanted: &str) -> bool {
    match wanted.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|v| v == value),
        None => labels.contains_key(wanted),
    }
}

fn write(dir: &Path, volume: &Volume) -> std::io::Result<()> {
    fs_err::create_dir_all(dir.join(VOLUME_DATA_DIR))?;
    let text = serde_json::to_vec(&VolumeRecord { version: 1, volume: volume.clone() })?;
    // Private, because options may contain a server's password. Durable, because a volume that loses its options in a
    // power failure would show files of another file system.
    AtomicWrite::PRIVATE.write(&dir.join(VOLUME_RECORD_FILE), &text)
}

fn disk_usage(dir: &Path) -> std::io::Result<u64> {
    use std::os::unix::fs::MetadataExt;
    let mut bytes = 0;
    for entry in fs_err::read_dir(dir)? {
        let entry = entry?;
        let meta = entry.metadata()?;
        bytes += if meta.is_dir() { disk_usage(&entry.path())? } else { meta.blocks() * 512 };
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests;
