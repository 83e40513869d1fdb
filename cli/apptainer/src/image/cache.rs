//! The caller's cache of downloaded layers and unpacked images. Each image is unpacked once per node.
//!
//! An image is unpacked to a temporary directory, which is renamed when it is complete. A lock makes other processes
//! that need the same image wait.

use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use fs_err as fs;
use hoist_image::{Algorithm, DigestHasher};
use rustix::fs::{FlockOperation, flock};

use super::in_use::is_used;
use crate::console;
use crate::failure::{ApptainerError, ErrorContext, Result};
use crate::settings::variable;

/// The type numbers of file systems that are shared by several machines or slow with many small files.
const SHARED_FILESYSTEM_TYPES: [(u64, &str); 16] = [
    (0x6969, "NFS"),
    (0x0bd0_0bd0, "Lustre"),
    (0x4750_4653, "GPFS"),
    (0xaad7_aaea, "PanFS"),
    (0x1983_0326, "BeeGFS"),
    (0x00c3_6400, "CephFS"),
    (0x5346_414f, "AFS"),
    (0x6b41_4653, "AFS"),
    (0x2003_0528, "OrangeFS"),
    (0xff53_4d42, "CIFS"),
    (0xfe53_4d42, "SMB"),
    (0x517b, "SMB"),
    (0x0102_1997, "9P"),
    (0x6573_5546, "FUSE"),
    (0x0117_2119, "GFS2"),
    (0x7461_636f, "OCFS2"),
];

/// The kind of a cache entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ImageCacheEntryKind {
    /// An unpacked image.
    Image,
    /// A downloaded layer.
    Blob,
}

#[derive(Debug)]
pub(crate) struct ImageCacheEntry {
    pub kind: ImageCacheEntryKind,
    pub path: PathBuf,
    pub size: u64,
    pub used: SystemTime,
}

/// The directory of the cache.
#[derive(Debug, Clone)]
pub(crate) struct ImageCache {
    tmpdir: Option<PathBuf>,
    root: PathBuf,
}

/// Returns the name of a file system that several machines share; `None` for a local one.
fn shared_type(path: &Path) -> Option<&'static str> {
    let existing = path.ancestors().find(|path| path.exists())?;
    let number = rustix::fs::statfs(existing).ok()?.f_type as u64 & 0xffff_ffff;
    SHARED_FILESYSTEM_TYPES.iter().find(|(known, _)| *known == number).map(|(_, name)| *name)
}

impl ImageCache {
    /// Opens the cache in `APPTAINER_CACHEDIR` or in the home directory. If the home directory is not on a local disk,
    /// uses a directory in `/var/tmp` instead.
    pub fn open() -> Result<ImageCache> {
        if let Some(directory) = variable("CACHEDIR") {
            let root = std::path::absolute(directory)?.join("cache");
            fs::create_dir_all(&root).doing(|| "cannot create the cache (APPTAINER_CACHEDIR)".into())?;
            return Ok(ImageCache { tmpdir: None, root });
        }
        let home = std::env::var_os("HOME").filter(|home| !home.is_empty()).map(PathBuf::from);
        let usual = home.map(|home| home.join(".apptainer/cache"));
        if let Some(root) = usual {
            match shared_type(&root) {
                Some(name) => {
                    console::verbose(format!("{} is on {name}: unpacking images in /var/tmp", root.display()))
                }
                None => match fs::create_dir_all(&root) {
                    Ok(()) => return Ok(ImageCache { tmpdir: None, root }),
                    Err(error) => console::verbose(format!("{error}: unpacking images in /var/tmp")),
                },
            }
        }
        let user = rustix::process::getuid().as_raw();
        let root = PathBuf::from(format!("/var/tmp/apptainer-cache-{user}"));
        match std::fs::DirBuilder::new().mode(0o700).create(&root) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                return Err(error)
                    .doing(|| format!("cannot create the cache in {}; set APPTAINER_CACHEDIR", root.display()));
            }
            _ => {}
        }
        // Any user can create files in /var/tmp, so the directory may belong to another user.
        let found = fs::symlink_metadata(&root)?;
        if !found.is_dir() || found.uid() != user || found.mode() & 0o022 != 0 {
            return Err(ApptainerError::new(format!(
                "{} does not belong to you, or others can write to it; set APPTAINER_CACHEDIR to another directory",
                root.display()
            )));
        }
        Ok(ImageCache { tmpdir: None, root })
    }

    /// Returns the directory for downloaded layers.
    pub fn blobs(&self) -> PathBuf {
        self.root.join("blob")
    }

    /// Returns whether a directory is an unpacked image in the cache, which must not be changed.
    pub fn contains(&self, path: &Path) -> bool {
        std::fs::canonicalize(self.images()).is_ok_and(|images| path.starts_with(images))
    }

    fn images(&self) -> PathBuf {
        self.root.join("rootfs")
    }

    /// Locks the downloads, so that no layer is downloaded twice at the same time.
    pub fn lock_blobs(&self) -> Result<fs::File> {
        fs::create_dir_all(self.blobs())?;
        lock(&self.blobs().join("lock"), FlockOperation::LockExclusive, "download images")
    }

    /// Sets the directory for temporary files, as `--tmpdir` does.
    pub fn with_tmpdir(self, tmpdir: Option<&Path>) -> Result<ImageCache> {
        Ok(ImageCache { tmpdir: tmpdir.map(std::path::absolute).transpose()?, ..self })
    }

    /// Creates a directory that is removed with the returned value, for files during a build.
    pub fn temporary(&self) -> Result<BuildTempDir> {
        let asked = self.tmpdir.clone().or_else(|| variable("TMPDIR").map(PathBuf::from));
        // A batch job's directory is removed with the job.
        let of_job = ["SLURM_JOB_ID", "PBS_JOBID", "LSB_JOBID"].iter().any(|name| std::env::var_os(name).is_some());
        let directory = asked.or_else(|| std::env::var_os("TMPDIR").filter(|_| of_job).map(PathBuf::from));
        let directory = directory.unwrap_or_else(|| self.root.join("tmp"));
        fs::create_dir_all(&directory)?;
        remove_abandoned(&directory);
        BuildTempDir::new(&directory)
    }

    /// Returns the directory of an unpacked image, and calls `fill` to create it if it does not exist. The image cannot
    /// be removed until this process ends or executes another program, which has then mounted it.
    pub fn image(&self, key: &str, what: &str, fill: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
        let images = self.images();
        let (place, beside) = (images.join(key), images.join(format!("{key}.lock")));
        fs::create_dir_all(&images)?;
        let mut held = lock(&beside, FlockOperation::LockShared, "unpack this image")?;
        if !place.is_dir() {
            drop(held);
            held = lock(&beside, FlockOperation::LockExclusive, "unpack this image")?;
            if !place.is_dir() {
                console::info(format!("Unpacking {what} to {}", images.display()));
                let part = images.join(format!("{key}.part"));
                remove(&part)?;
                fs::create_dir(&part)?;
                if let Err(error) = fill(&part) {
                    remove(&part)?;
                    return Err(error).doing(|| format!("cannot unpack {what}"));
                }
                fs::rename(&part, &place)?;
            }
            flock(&held, FlockOperation::LockShared)?;
        }
        // Record the time of use for `cache clean --days`.
        let _ = held.file().set_modified(SystemTime::now());
        std::mem::forget(held);
        Ok(place)
    }

    /// Returns the digest of a file. It is cached until the file changes.
    pub fn digest(&self, file: &fs::File) -> Result<String> {
        let found = file.metadata()?;
        let times = [found.mtime(), found.mtime_nsec(), found.ctime(), found.ctime_nsec()];
        let name =
            format!("{}-{}-{}-{}", found.dev(), found.ino(), found.len(), times.map(|t| t.to_string()).join("-"));
        let directory = self.root.join("known");
        if let Ok(digest) = std::fs::read_to_string(directory.join(&name)) {
            return Ok(digest);
        }
        let mut hasher = DigestHasher::new(Algorithm::Sha256);
        hasher.update_reader(file)?;
        let digest = hasher.finish().hex().to_owned();
        fs::create_dir_all(&directory)?;
        hoist_toolbox::AtomicWrite::PRIVATE.durable(false).write(&directory.join(name), digest.as_bytes())?;
        Ok(digest)
    }

    /// Returns whether this is the first call with `name`, so that a hint is shown only once.
    pub fn is_first(&self, name: &str) -> bool {
        fs::OpenOptions::new().write(true).create_new(true).open(self.root.join(name)).is_ok()
    }

    /// Deletes the cached digests of files.
    pub fn forget_digests(&self) -> Result<()> {
        remove(&self.root.join("known"))
    }

    /// Lists everything in the cache.
    pub fn entries(&self) -> Vec<ImageCacheEntry> {
        let mut found = Vec::new();
        let algorithms = ["sha256", "sha512"].map(|name| self.blobs().join(name));
        for (kind, directory) in [(ImageCacheEntryKind::Image, self.images())]
            .into_iter()
            .chain(algorithms.map(|path| (ImageCacheEntryKind::Blob, path)))
        {
            for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                let path = entry.path();
                if path.extension().is_some() {
                    continue;
                }
                let stamp = if kind == ImageCacheEntryKind::Image { path.with_extension("lock") } else { path.clone() };
                let used =
                    std::fs::metadata(stamp).and_then(|found| found.modified()).unwrap_or(SystemTime::UNIX_EPOCH);
                found.push(ImageCacheEntry { kind, size: size(&path), path, used });
            }
        }
        found.sort_by(|one, other| one.path.cmp(&other.path));
        found
    }

    /// Removes images whose unpacking was interrupted.
    pub fn remove_unfinished(&self) -> Result<()> {
        for entry in std::fs::read_dir(self.images()).into_iter().flatten().flatten() {
            let part = entry.path();
            if part.extension().is_none_or(|end| end != "part") {
                continue;
            }
            let beside = part.with_extension("lock");
            let held = fs::OpenOptions::new().create(true).append(true).open(&beside)?;
            if flock(&held, FlockOperation::NonBlockingLockExclusive).is_ok() {
                remove(&part)?;
            }
        }
        Ok(())
    }

    /// Removes an entry unless a container uses it. Returns whether it was removed.
    pub fn remove(&self, entry: &ImageCacheEntry) -> Result<bool> {
        if entry.kind == ImageCacheEntryKind::Blob {
            fs::remove_file(&entry.path)?;
            return Ok(true);
        }
        let beside = entry.path.with_extension("lock");
        let held = fs::OpenOptions::new().create(true).append(true).open(&beside)?;
        if flock(&held, FlockOperation::NonBlockingLockExclusive).is_err() || is_used(&entry.path)? {
            return Ok(false);
        }
        // Once the image is renamed, no other process can find it.
        let part = entry.path.with_extension("part");
        remove(&part)?;
        fs::rename(&entry.path, &part)?;
        remove(&part)?;
        fs::remove_file(&beside)?;
        Ok(true)
    }
}

/// Waits for a lock. `doing` describes what the other process does, for the message.
fn lock(path: &Path, how: FlockOperation, doing: &str) -> Result<fs::File> {
    let at_once = match how {
        FlockOperation::LockShared => FlockOperation::NonBlockingLockShared,
        _ => FlockOperation::NonBlockingLockExclusive,
    };
    loop {
        let file = fs::OpenOptions::new().create(true).append(true).open(path)?;
        if flock(&file, at_once).is_err() {
            console::info(format!("Waiting for another process to {doing}"));
            flock(&file, how).doing(|| format!("cannot lock {}", path.display()))?;
        }
        // If the cache was cleaned meanwhile, the lock file was removed and must be created again.
        if fs::metadata(path).is_ok_and(|found| file.metadata().is_ok_and(|own| own.ino() == found.ino())) {
            return Ok(file);
        }
    }
}

/// The name prefix of temporary directories.
const TEMP_DIR_PREFIX: &str = ".apptainer-build-";
/// The minimum age of an abandoned directory. A running build has locked its directory by then.
const MIN_ABANDONED_AGE: Duration = Duration::from_secs(60);

/// Removes the directories of builds that were killed, which can be large.
fn remove_abandoned(parent: &Path) {
    for entry in std::fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_old = |found: &std::fs::Metadata| {
            let age = found.modified().ok().and_then(|time| time.elapsed().ok());
            found.is_dir()
                && found.uid() == rustix::process::getuid().as_raw()
                && age.is_some_and(|age| age > MIN_ABANDONED_AGE)
        };
        if entry.file_name().as_encoded_bytes().starts_with(TEMP_DIR_PREFIX.as_bytes())
            && entry.metadata().is_ok_and(|found| is_old(&found))
            && let Ok(directory) = fs::File::open(entry.path())
            && flock(&directory, FlockOperation::NonBlockingLockExclusive).is_ok()
        {
            console::verbose(format!("Removing {}, left over from an earlier build", entry.path().display()));
            if let Err(error) = remove(&entry.path()) {
                console::verbose(error.message);
            }
        }
    }
}

/// A directory that is removed on drop.
#[derive(Debug)]
pub(crate) struct BuildTempDir {
    path: PathBuf,
    /// The lock that keeps other builds from treating the directory as abandoned.
    _lock: fs::File,
}

impl BuildTempDir {
    /// Creates a directory that only the caller can enter.
    pub fn new(parent: &Path) -> Result<BuildTempDir> {
        let mut builder = tempfile::Builder::new();
        let made =
            builder.prefix(TEMP_DIR_PREFIX).permissions(std::fs::Permissions::from_mode(0o700)).tempdir_in(parent);
        let made = made.doing(|| format!("cannot create a temporary directory in {}", parent.display()))?;
        let lock = fs::File::open(made.path())?;
        // A failure is harmless: on a file system without directory locks, no build removes another build's directory.
        let _ = flock(&lock, FlockOperation::NonBlockingLockExclusive);
        Ok(BuildTempDir { path: made.keep(), _lock: lock })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for BuildTempDir {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.path) {
            console::warning(error.message);
        }
    }
}

/// Removes a tree if it exists, even if its directories have restrictive modes.
pub(crate) fn remove(path: &Path) -> Result<()> {
    use std::os::fd::AsFd;
    use std::os::unix::ffi::OsStrExt;
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    let parent = fs::File::open(parent)?;
    let parent = parent.file().as_fd();
    let mut result = hoist_image::unpack::remove_tree(parent, name.as_bytes());
    if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        make_accessible(path)?;
        result = hoist_image::unpack::remove_tree(parent, name.as_bytes());
    }
    result.doing(|| format!("cannot remove {}", path.display()))
}

/// Lets the owner read all files of a tree, and change its directories.
pub(crate) fn make_accessible(path: &Path) -> Result<()> {
    let mut left = vec![path.to_owned()];
    while let Some(path) = left.pop() {
        let found = fs::symlink_metadata(&path)?;
        let wanted = if found.is_dir() { 0o700 } else { 0o400 };
        if !found.is_symlink() && found.mode() & wanted != wanted {
            fs::set_permissions(&path, PermissionsExt::from_mode(found.mode() & 0o7777 | wanted))?;
        }
        if found.is_dir() {
            for entry in fs::read_dir(&path)? {
                left.push(entry?.path());
            }
        }
    }
    Ok(())
}

fn size(path: &Path) -> u64 {
    let (mut total, mut left) = (0, vec![path.to_owned()]);
    while let Some(path) = left.pop() {
        let Ok(found) = std::fs::symlink_metadata(&path) else { continue };
        total += found.blocks() * 512;
        if found.is_dir() {
            left.extend(std::fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()));
        }
    }
    total
}

/// Returns whether an entry was not used for this many days.
pub(crate) fn is_older(entry: &ImageCacheEntry, days: u64) -> bool {
    entry.used.elapsed().unwrap_or_default() >= Duration::from_secs(days * 24 * 3600)
}
