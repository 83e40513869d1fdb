//! The directories of layers and containers. Their names are as short as possible, because the options of an overlay
//! mount must fit into a page.

use std::collections::HashSet;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use fs_err as fs;
use hoist_oci::Digest;
use hoist_registry::Error;
use hoist_toolbox::ids::RecordedOwner;
use rustix::fs::{AtFlags, Gid, Mode, OFlags, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;

use super::patches::{own_name, patch_base, patch_name};
use super::spread_subdirectories;
use crate::unpack::{SafeRoot, remove_tree};

/// Returns the chain ids of layers, oldest first: each identifies a layer together with all those below it.
pub(crate) fn chain_ids(diff_ids: &[Digest]) -> Vec<Digest> {
    let mut chain: Vec<Digest> = Vec::with_capacity(diff_ids.len());
    for diff_id in diff_ids {
        let id = match chain.last() {
            None => diff_id.clone(),
            Some(parent) => Digest::of(format!("{parent} {diff_id}").as_bytes()),
        };
        chain.push(id);
    }
    chain
}

/// The directories below `snapshots/`.
pub(crate) struct LayerDirs {
    root: PathBuf,
    next: AtomicU64,
    filling: Mutex<HashSet<String>>,
    /// Held while the trash is emptied in the background: many threads would all walk through the same directories.
    emptying: tokio::sync::Mutex<()>,
}

impl LayerDirs {
    /// Opens the directories and creates missing ones.
    pub(crate) fn open(root: PathBuf) -> Result<LayerDirs, Error> {
        // Images contain setuid programs, which other users of the machine must not be able to reach.
        for sub in ["", "l", "p", "c", "held", "work", "trash"] {
            let dir = root.join(sub);
            fs::create_dir_all(&dir).map_err(|e| Error::io("create", &dir, e))?;
            fs::set_permissions(&dir, std::os::unix::fs::PermissionsExt::from_mode(0o700))
                .map_err(|e| Error::io("set the mode of", &dir, e))?;
        }
        // Remove what an interrupted build has left there.
        let work = root.join("work");
        let dir = fs::File::open(&work).map_err(|e| Error::io("open", &work, e))?;
        for name in names(&work)? {
            remove_tree(dir.file().as_fd(), name.as_bytes()).map_err(|e| Error::io("remove", work.join(&name), e))?;
        }
        for sub in ["l", "p", "c"] {
            spread_subdirectories(&root.join(sub));
        }
        // Directories in the trash get their names from the same counter.
        let taken = [names(&root.join("l"))?, names(&root.join("p"))?, names(&root.join("trash"))?].concat();
        let highest = taken.iter().filter_map(|n| u64::from_str_radix(own_name(n), 36).ok()).max().unwrap_or(0);
        Ok(LayerDirs {
            root,
            next: AtomicU64::new(highest + 1),
            filling: Mutex::default(),
            emptying: Default::default(),
        })
    }

    /// Makes sure that new directories do not get a name from the records, even if the files for that name are gone.
    pub(crate) fn reserve_names<'n>(&self, recorded: impl Iterator<Item = &'n str>) {
        let highest = recorded.filter_map(|name| u64::from_str_radix(own_name(name), 36).ok()).max().unwrap_or(0);
        self.next.fetch_max(highest + 1, Ordering::Relaxed);
    }

    /// Returns the directory that contains all others.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the directory of a layer. That of a patch has only a part of the layer's files.
    pub(crate) fn layer(&self, name: &str) -> PathBuf {
        self.root.join(if patch_base(name).is_some() { "p" } else { "l" }).join(name)
    }

    /// Returns overlayfs' work directory while a layer is being filled.
    pub(crate) fn work(&self, name: &str) -> PathBuf {
        self.root.join("work").join(name)
    }

    /// Returns the directory of a container.
    pub(crate) fn container(&self, id: &str) -> PathBuf {
        self.root.join("c").join(id)
    }

    /// Creates an empty layer directory. It counts as a leftover until a record names it.
    pub(crate) fn create(self: &Arc<Self>) -> Result<NewLayer, Error> {
        self.create_named(base36(self.next.fetch_add(1, Ordering::Relaxed)))
    }

    /// Like [`LayerDirs::create`], for a patch on `base`.
    pub(crate) fn create_patch(self: &Arc<Self>, base: &str) -> Result<NewLayer, Error> {
        let own = base36(self.next.fetch_add(1, Ordering::Relaxed));
        self.create_named(patch_name(&own, base))
    }

    fn create_named(self: &Arc<Self>, name: String) -> Result<NewLayer, Error> {
        let path = self.layer(&name);
        // Register the name before the directory exists: a concurrent collection removes directories that are neither
        // recorded nor being filled.
        self.filling.lock().unwrap_or_else(PoisonError::into_inner).insert(name.clone());
        let new = NewLayer { dirs: Arc::clone(self), name, keep: false };
        fs::create_dir(&path).map_err(|e| Error::io("create", &path, e))?;
        fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o755))
            .map_err(|e| Error::io("set the mode of", &path, e))?;
        Ok(new)
    }

    /// Returns whether this layer directory is still being filled.
    pub(crate) fn is_being_filled(&self, name: &str) -> bool {
        self.filling.lock().unwrap_or_else(PoisonError::into_inner).contains(name)
    }

    /// Returns the existing layer directories and container directories.
    pub(crate) fn list(&self) -> Result<(Vec<String>, Vec<String>), Error> {
        let layers = [names(&self.root.join("l"))?, names(&self.root.join("p"))?].concat();
        Ok((layers, names(&self.root.join("c"))?))
    }

    /// Returns the directory names of the layers that containers use.
    pub(crate) fn used_by_containers(&self) -> Result<HashSet<String>, Error> {
        let mut used = HashSet::new();
        for id in names(&self.root.join("c"))? {
            used.extend(self.used_by(&id)?);
        }
        Ok(used)
    }

    /// Returns the topmost layers of a container's image and of the images that it mounts.
    pub(crate) fn used_by(&self, container: &str) -> Result<Vec<String>, Error> {
        let mut used = Vec::from_iter(self.base(container)?);
        let dir = self.mounted_images(container);
        let links = match fs::read_dir(&dir) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(used),
            links => links.map_err(|e| Error::io("list", &dir, e))?,
        };
        for link in links {
            used.extend(Self::linked_layer(&link.map_err(|e| Error::io("list", &dir, e))?.path())?);
        }
        Ok(used)
    }

    /// Returns the directory with a link to the topmost layer of each image that a container mounts.
    pub(crate) fn mounted_images(&self, container: &str) -> PathBuf {
        self.container(container).join("mounted")
    }

    /// Returns the layer that a container is based on. It is stored as the target of a symbolic link, which is never
    /// partly written.
    pub(crate) fn base(&self, container: &str) -> Result<Option<String>, Error> {
        Self::linked_layer(&self.container(container).join("base"))
    }

    /// Returns the layer that a link names; `None` if there is no such link.
    pub(crate) fn linked_layer(link: &Path) -> Result<Option<String>, Error> {
        match fs::read_link(link) {
            Ok(target) => Ok(Some(target.to_string_lossy().into_owned()).filter(|t| t != "scratch")),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(Error::io("read", link, e)),
        }
    }

    /// Moves a directory (`l/…`, `c/…`) away at once; [`LayerDirs::empty_trash`] removes its contents.
    pub(crate) fn discard(&self, path: &Path) -> Result<(), Error> {
        let place = self.root.join("trash").join(base36(self.next.fetch_add(1, Ordering::Relaxed)));
        match fs::rename(path, &place) {
            Ok(()) => Ok(()),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(e) => Err(Error::io("remove", path, e)),
        }
    }

    /// Removes the contents of discarded directories.
    pub(crate) fn empty_trash(&self) -> Result<(), Error> {
        let trash = self.root.join("trash");
        let dir = fs::File::open(&trash).map_err(|e| Error::io("open", &trash, e))?;
        for name in names(&trash)? {
            remove_tree(dir.file().as_fd(), name.as_bytes()).map_err(|e| Error::io("remove", trash.join(&name), e))?;
        }
        Ok(())
    }

    /// Starts emptying the trash, and only logs a failure.
    pub(crate) fn empty_trash_in_background(self: Arc<Self>) {
        tokio::spawn(async move {
            let (_alone, dirs) = (self.emptying.lock().await, Arc::clone(&self));
            if let Err(error) = hoist_toolbox::blocking(move || dirs.empty_trash()).await {
                tracing::warn!(%error, "cannot remove discarded files");
            }
        });
    }

    /// Gives directories that a layer's archive does not describe the attributes that they have in the layers below.
    pub(crate) fn fix_implicit_dirs(&self, layer: &Path, implicit: &[Vec<u8>], below: &[PathBuf]) -> Result<(), Error> {
        if implicit.is_empty() || below.is_empty() {
            return Ok(());
        }
        let open = |path: &Path| {
            rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
                .map_err(|e| Error::io("open", path, e.into()))
        };
        let target = open(layer)?;
        let sources = below.iter().map(|p| open(p)).collect::<Result<Vec<_>, _>>()?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW;
        for path in implicit {
            let Ok(to) = SafeRoot::new(target.as_fd()).open(path, flags) else { continue };
            if let Some(from) = sources.iter().find_map(|s| SafeRoot::new(s.as_fd()).open(path, flags).ok()) {
                copy_dir_metadata(&from, &to).map_err(|e| Error::io("set the owner and mode of", layer, e.into()))?;
            }
        }
        Ok(())
    }
}

/// Copies owner, mode, times and security attributes of a directory.
pub(super) fn copy_dir_metadata(from: &OwnedFd, to: &OwnedFd) -> rustix::io::Result<()> {
    let stat = rustix::fs::fstat(from)?;
    rustix::fs::fchown(to, Some(Uid::from_raw(stat.st_uid)), Some(Gid::from_raw(stat.st_gid)))?;
    rustix::fs::fchmod(to, Mode::from_raw_mode(stat.st_mode & 0o7777))?;
    for name in ["system.posix_acl_access", "system.posix_acl_default"] {
        let mut value = vec![0u8; 4096];
        if let Ok(n) = rustix::fs::fgetxattr(from, name, &mut value[..]) {
            rustix::fs::fsetxattr(to, name, &value[..n], XattrFlags::empty())?;
        }
    }
    if let Some(noted) = RecordedOwner::read(from) {
        noted.record(to).map_err(|e| Errno::from_io_error(&e).unwrap_or(Errno::IO))?;
    }
    let times = Timestamps {
        last_access: Timespec { tv_sec: stat.st_atime as _, tv_nsec: stat.st_atime_nsec as _ },
        last_modification: Timespec { tv_sec: stat.st_mtime as _, tv_nsec: stat.st_mtime_nsec as _ },
    };
    rustix::fs::utimensat(to, ".", &times, AtFlags::empty())
}

/// A layer directory that is being filled; it is removed unless it is kept.
pub(crate) struct NewLayer {
    dirs: Arc<LayerDirs>,
    name: String,
    keep: bool,
}

impl NewLayer {
    /// Returns the directory.
    pub(crate) fn path(&self) -> PathBuf {
        self.dirs.layer(&self.name)
    }

    /// Returns the directory's name, for the layer's record.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Keeps the directory, because a record now names it.
    pub(crate) fn keep(mut self) {
        self.keep = true;
    }
}

impl Drop for NewLayer {
    fn drop(&mut self) {
        self.dirs.filling.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.name);
        if self.keep {
            return;
        }
        let removed = self.dirs.discard(&self.path()).and_then(|()| self.dirs.empty_trash());
        if let Err(error) = removed {
            tracing::warn!(%error, "cannot remove an unfinished layer");
        }
    }
}

pub(super) fn names(dir: &Path) -> Result<Vec<String>, Error> {
    let entries = fs::read_dir(dir).map_err(|e| Error::io("list", dir, e))?;
    let mut names = Vec::new();
    for entry in entries {
        names.push(entry.map_err(|e| Error::io("list", dir, e))?.file_name().to_string_lossy().into_owned());
    }
    Ok(names)
}

fn base36(mut n: u64) -> String {
    let mut text = Vec::new();
    loop {
        text.push(b"0123456789abcdefghijklmnopqrstuvwxyz"[(n % 36) as usize] as char);
        n /= 36;
        if n == 0 {
            return text.iter().rev().collect();
        }
    }
}
