//! Snapshots: a container's own directories on top of an image's layers.

use std::io::{BufReader, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fs_err as fs;
use hoist_oci::{Digest, ImageId};
use hoist_registry::Error;
use rustix::fs::{CWD, RenameFlags, renameat_with, syncfs};

use super::built::write_layer;
use super::export::WRITE_BUFFER_BYTES;
use super::{ImageStore, Snapshot, blocking};
use crate::overlay::{OverlayDirs, mount_detached};
use crate::quota;
use crate::store::{LayerDirs, LayerPaths, sync_tree};
use crate::unpack::{UnpackOptions, unpack};

impl ImageStore {
    /// Creates the directories of a container on top of an image. Fast, because it copies nothing.
    #[hoist_toolbox::boxed]
    pub async fn prepare(&self, container_id: &str, image: &ImageId) -> Result<Snapshot, Error> {
        check_id(container_id)?;
        let inner = &self.inner;
        let _no_collection = inner.collecting.read().await;
        let state = inner.state.view();
        let record = state.images.get(image).ok_or_else(|| Error::NotFound(image.to_string()))?;
        let lower = record.chain.last().map(|top| self.layer_paths(top)).transpose()?.unwrap_or_default();
        let base = record.chain.last().and_then(|top| state.layers.get(top)).map_or("scratch", |l| l.dir.as_str());
        let dir = inner.dirs.container(container_id);
        match fs::create_dir(&dir) {
            Ok(()) => {}
            Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists => {
                return Err(Error::SnapshotExists(container_id.to_owned()));
            }
            Err(e) => return Err(Error::io("create", dir, e)),
        }
        match fill(&dir, base, lower.first().map(PathBuf::as_path)) {
            Ok((upper, work)) => Ok(Snapshot { lower, upper, work }),
            Err(error) => {
                inner.dirs.discard(&dir)?;
                Err(error)
            }
        }
    }

    /// Returns the layer directories of an image that a container mounts, the topmost first. From the first call on,
    /// they exist as long as the container does, even if the image is removed.
    #[hoist_toolbox::boxed]
    pub async fn hold_mounted_image(&self, container_id: &str, image: &ImageId) -> Result<Vec<PathBuf>, Error> {
        check_id(container_id)?;
        let _no_collection = self.inner.collecting.read().await;
        let state = self.inner.state.view();
        let dir = self.inner.dirs.mounted_images(container_id);
        let link = dir.join(image.to_string());
        if let Some(name) = LayerDirs::linked_layer(&link)? {
            if let Some((top, _)) = state.layers.iter().find(|(_, layer)| layer.dir == name) {
                return self.layer_paths(top);
            }
            // The layers were lost in a power failure; the image may have been pulled again.
            fs::remove_file(&link).map_err(|e| Error::io("remove", &link, e))?;
        }
        let record = state.images.get(image).ok_or_else(|| Error::NotFound(image.to_string()))?;
        let layers = record.chain.last().map(|top| self.layer_paths(top)).transpose()?.unwrap_or_default();
        if let Some(top) = layers.first().and_then(|top| top.file_name()) {
            fs::create_dir_all(&dir).and_then(|()| symlink(top, &link)).map_err(|e| Error::io("create", &link, e))?;
        }
        Ok(layers)
    }

    /// Limits the size of a new container's own files.
    ///
    /// # Errors
    /// [`Error::NoQuota`] if the file system does not support quotas.
    #[hoist_toolbox::boxed]
    pub async fn limit_snapshot(&self, container_id: &str, bytes: u64) -> Result<(), Error> {
        let Snapshot { upper, work, .. } = self.find_snapshot(container_id)?;
        let (dir, id) = (self.inner.dirs.container(container_id), container_id.to_owned());
        blocking(move || quota::limit(&dir, &[&upper, &work], &id, bytes)).await
    }

    /// Syncs a container's own files to the disk after it has run on a volatile mount.
    ///
    /// # Errors
    /// Fails if the container has no snapshot, or if the disk reports an error.
    #[hoist_toolbox::boxed]
    pub async fn sync_snapshot(&self, container_id: &str) -> Result<(), Error> {
        let upper = self.find_snapshot(container_id)?.upper;
        blocking(move || sync_tree(&upper)).await
    }

    /// Writes a container's own files as an uncompressed layer. They must not change in the meantime.
    ///
    /// # Errors
    /// [`Error::NoSnapshot`]; if a file cannot be read, or the disk is full.
    #[hoist_toolbox::boxed]
    pub async fn pack_snapshot(&self, container_id: &str, file: PathBuf) -> Result<(), Error> {
        let upper = self.find_snapshot(container_id)?.upper;
        blocking(move || {
            let mut out = fs::File::create(&file).map_err(|e| Error::io("create", &file, e))?;
            write_layer(&LayerPaths { own: upper, base: None }, &mut out).map(drop)
        })
        .await
    }

    /// Adds the files that [`ImageStore::pack_snapshot`] has written to a new container.
    ///
    /// # Errors
    /// [`Error::NoSnapshot`]; if the file is not a layer, or the disk is full.
    #[hoist_toolbox::boxed]
    pub async fn unpack_snapshot(&self, container_id: &str, file: PathBuf) -> Result<(), Error> {
        let upper = self.find_snapshot(container_id)?.upper;
        blocking(move || {
            let root = fs::File::open(&upper).map_err(|e| Error::io("open", &upper, e))?;
            let layer = fs::File::open(&file).map_err(|e| Error::io("open", &file, e))?;
            let options = UnpackOptions { whiteouts: true, ..UnpackOptions::default() };
            unpack(root.file().as_fd(), BufReader::with_capacity(WRITE_BUFFER_BYTES, layer), &options)
                .map(drop)
                .map_err(|e| e.into_error(file.display().to_string(), &upper))
        })
        .await
    }

    /// Replaces the files of a container that has never run by those of an uncompressed layer. They are on the disk when
    /// this returns; after a failure, the container is unchanged.
    ///
    /// # Errors
    /// [`Error::NoSnapshot`]; if the stream is not a whole layer, or the disk is full.
    pub async fn replace_snapshot(&self, container_id: &str, layer: impl Read + Send + 'static) -> Result<(), Error> {
        let upper = self.find_snapshot(container_id)?.upper;
        let dirs = Arc::clone(&self.inner.dirs);
        blocking(move || {
            let staging = upper.with_file_name(format!("fs-{}", hoist_proto::id::number()));
            let filled = fill_like(&staging, &upper, layer).and_then(|root| {
                let swapped = renameat_with(CWD, &staging, CWD, &upper, RenameFlags::EXCHANGE);
                swapped.and_then(|()| syncfs(root.file())).map_err(|e| Error::io("replace", &upper, e.into()))
            });
            filled.and(dirs.discard(&staging))
        })
        .await
    }

    /// Returns a container's directories.
    #[hoist_toolbox::boxed]
    pub async fn snapshot(&self, container_id: &str) -> Result<Snapshot, Error> {
        self.find_snapshot(container_id)
    }

    /// Returns the containers that have directories.
    #[hoist_toolbox::boxed]
    pub async fn snapshots(&self) -> Result<Vec<String>, Error> {
        Ok(self.inner.dirs.list()?.1)
    }

    pub(super) fn find_snapshot(&self, container_id: &str) -> Result<Snapshot, Error> {
        check_id(container_id)?;
        let dir = self.inner.dirs.container(container_id);
        if !dir.join("base").is_symlink() {
            return Err(Error::NoSnapshot(container_id.to_owned()));
        }
        let lower = match self.top_layer(container_id)? {
            Some(top) => self.layer_paths(&top)?,
            None => Vec::new(),
        };
        Ok(Snapshot { lower, upper: dir.join("fs"), work: dir.join("work") })
    }

    /// Returns the topmost layer of a container's image; `None` if it has no layers.
    pub(super) fn top_layer(&self, container_id: &str) -> Result<Option<Digest>, Error> {
        let Some(name) = self.inner.dirs.base(container_id)? else { return Ok(None) };
        let state = self.inner.state.view();
        let top = state.layers.iter().find(|(_, layer)| layer.dir == name).map(|(chain, _)| chain.clone());
        top.map(Some).ok_or_else(|| Error::NoSnapshot(format!("{container_id} (its image's layers are gone)")))
    }

    /// Returns the directories of a layer and of those below it, the topmost first.
    pub(super) fn layer_paths(&self, top: &Digest) -> Result<Vec<PathBuf>, Error> {
        let state = self.inner.state.view();
        let lineage = state.lineage(top).ok_or_else(|| Error::invalid(format!("layer {}", top.short()), "is gone"))?;
        Ok(self.inner.dirs.stack(lineage.iter().map(|(_, layer)| layer.dir.as_str())))
    }

    /// Removes a container's directories; succeeds if there are none.
    #[hoist_toolbox::boxed]
    pub async fn remove_snapshot(&self, container_id: &str) -> Result<(), Error> {
        check_id(container_id)?;
        let inner = &self.inner;
        let used = inner.dirs.used_by(container_id)?;
        let dir = inner.dirs.container(container_id);
        quota::remove_limit(&dir);
        inner.dirs.discard(&dir)?;
        // The name can be reused at once; the caller need not wait until all files are removed.
        Arc::clone(&inner.dirs).empty_trash_in_background();
        // The image may have been removed while the container was still using its layers.
        let state = inner.state.view();
        let orphaned = used.into_iter().any(|base| {
            let chain = state.layers.iter().find(|(_, l)| l.dir == base).map(|(c, _)| c);
            chain.is_some_and(|c| !state.images.values().any(|i| i.chain.contains(c)))
        });
        if orphaned {
            self.collect().await?;
        }
        Ok(())
    }

    /// Returns the size in bytes of the container's own files, and of everything it sees (Docker's `SizeRw` and
    /// `SizeRootFs`).
    #[hoist_toolbox::boxed]
    pub async fn snapshot_size(&self, container_id: &str) -> Result<(u64, u64), Error> {
        let snapshot = self.find_snapshot(container_id)?;
        let state = self.inner.state.view();
        let layers: u64 = match self.top_layer(container_id)? {
            Some(top) => state.lineage(&top).unwrap_or_default().iter().map(|(_, l)| l.size).sum(),
            None => 0,
        };
        let own = blocking(move || crate::archive::tree_size(&snapshot.upper)).await?;
        Ok((own, own + layers))
    }

    /// Returns a detached mount of a container's merged file tree, which ends when the descriptor is closed. For a
    /// running container, use its own mount namespace (`/proc/<pid>/root`) instead.
    #[hoist_toolbox::boxed]
    pub async fn mount(&self, container_id: &str, writable: bool) -> Result<OwnedFd, Error> {
        let snapshot = self.find_snapshot(container_id)?;
        let scratch = self.inner.dirs.root().join("trash");
        blocking(move || {
            if writable {
                snapshot.allow_mount()?;
            }
            let Snapshot { mut lower, upper, work } = snapshot;
            if writable {
                return mount_detached(
                    &OverlayDirs { lower: &lower, upper: Some((&upper, &work)), volatile: false },
                    &scratch,
                );
            }
            lower.insert(0, upper);
            mount_detached(&OverlayDirs { lower: &lower, upper: None, volatile: false }, &scratch)
        })
        .await
    }

    /// Returns a detached, read-only mount of an image's merged file tree; `None` for an image without layers.
    #[hoist_toolbox::boxed]
    pub async fn mount_image(&self, image: &ImageId) -> Result<Option<OwnedFd>, Error> {
        let state = self.inner.state.view();
        let record = state.images.get(image).ok_or_else(|| Error::NotFound(image.to_string()))?;
        let Some(top) = record.chain.last() else { return Ok(None) };
        let (lower, scratch) = (self.layer_paths(top)?, self.inner.dirs.root().join("trash"));
        blocking(move || {
            mount_detached(&OverlayDirs { lower: &lower, upper: None, volatile: false }, &scratch).map(Some)
        })
        .await
    }
}

impl Snapshot {
    /// Removes the mark with which overlayfs refuses directories after a volatile mount. The mark guards against files
    /// that a power failure has damaged; no container with such a mount uses its files after one.
    ///
    /// # Errors
    /// If the mark cannot be removed.
    pub fn allow_mount(&self) -> Result<(), Error> {
        let mark = self.work.join("work/incompat");
        match std::fs::remove_dir_all(&mark) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(Error::io("remove", mark, e)),
            _ => Ok(()),
        }
    }
}

/// Creates the contents of a container's directory. The link to its base comes last, because it makes the directory
/// valid.
fn fill(dir: &Path, base: &str, top: Option<&Path>) -> Result<(PathBuf, PathBuf), Error> {
    let (upper, work) = (dir.join("fs"), dir.join("work"));
    for path in [&upper, &work] {
        fs::create_dir(path).map_err(|e| Error::io("create", path, e))?;
    }
    let (mode, owner) = match top {
        Some(top) => {
            let look = fs::metadata(top).map_err(|e| Error::io("look at", top, e))?;
            (look.mode() & 0o7777, (look.uid(), look.gid()))
        }
        None => (0o755, (0, 0)),
    };
    // Give the root directory the image's attributes: in a merged tree, those of the topmost directory apply.
    let made = fs::metadata(&upper).map_err(|e| Error::io("look at", &upper, e))?;
    if owner != (made.uid(), made.gid()) {
        std::os::unix::fs::chown(&upper, Some(owner.0), Some(owner.1))
            .map_err(|e| Error::io("set the owner of", &upper, e))?;
    }
    fs::set_permissions(&upper, PermissionsExt::from_mode(mode))
        .map_err(|e| Error::io("set the mode of", &upper, e))?;
    fs::set_permissions(dir, PermissionsExt::from_mode(0o700)).map_err(|e| Error::io("set the mode of", dir, e))?;
    let link = dir.join("base");
    symlink(base, &link).map_err(|e| Error::io("create", link, e))?;
    Ok((upper, work))
}

/// Creates a directory with the owner and mode of another one, and unpacks a layer into it.
fn fill_like(dir: &Path, like: &Path, layer: impl Read + Send) -> Result<fs::File, Error> {
    let create = || {
        let look = fs::metadata(like)?;
        fs::create_dir(dir)?;
        std::os::unix::fs::chown(dir, Some(look.uid()), Some(look.gid()))?;
        fs::set_permissions(dir, look.permissions())?;
        fs::File::open(dir)
    };
    let root = create().map_err(|e| Error::io("create", dir, e))?;
    let mut layer = BufReader::with_capacity(WRITE_BUFFER_BYTES, layer);
    let options = UnpackOptions { whiteouts: true, ..UnpackOptions::default() };
    unpack(root.file().as_fd(), &mut layer, &options)
        .map_err(|e| e.into_error("a container's files".to_owned(), dir))?;
    // The sender reports its own failure at the end of the stream.
    std::io::copy(&mut layer, &mut std::io::sink()).map_err(|e| Error::io("receive the files of", dir, e))?;
    Ok(root)
}

/// Checks that an id can be used as a directory name.
fn check_id(id: &str) -> Result<(), Error> {
    let good = !id.is_empty()
        && id.len() <= 128
        && id.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'))
        && !id.starts_with('.');
    if good { Ok(()) } else { Err(Error::invalid(format!("container id {id:?}"), "contains invalid characters")) }
}
