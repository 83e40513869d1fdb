//! Finds the changes in a container's files compared to its image.

use std::collections::HashSet;
use std::ffi::CString;
use std::os::fd::OwnedFd;

use hoist_registry::Error;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::{ChangeKind, FileChange, ImageStore, Snapshot, blocking};
use crate::overlay::{OverlayDirs, is_opaque, mount_detached};
use crate::unpack::lossy;

impl ImageStore {
    /// Returns the changes in a container's files compared to its image.
    #[hoist_toolbox::boxed]
    pub async fn diff(&self, container_id: &str) -> Result<Vec<FileChange>, Error> {
        let snapshot = self.find_snapshot(container_id)?;
        let scratch = self.inner.dirs.root().join("trash");
        blocking(move || {
            let Snapshot { lower, upper, .. } = snapshot;
            let below = if lower.is_empty() {
                None
            } else {
                Some(mount_detached(&OverlayDirs { lower: &lower, upper: None, volatile: false }, &scratch)?)
            };
            let own = rustix::fs::open(&upper, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
                .map_err(|e| Error::io("open", &upper, e.into()))?;
            let mut changes = Vec::new();
            compare(own, below, &mut changes).map_err(|e| Error::io("compare", &upper, e.into()))?;
            changes.sort_by(|a, b| a.path.cmp(&b.path));
            Ok(changes)
        })
        .await
    }
}

/// A directory of the container, and the image's directory with the same path.
struct DiffDirectory {
    own: OwnedFd,
    below: Option<OwnedFd>,
    path: String,
    left: Vec<CString>,
}

const OPEN_DIR_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Compares two trees; uses a loop, because the directories of a container can be deeply nested.
fn compare(own: OwnedFd, below: Option<OwnedFd>, changes: &mut Vec<FileChange>) -> Result<(), Errno> {
    let mut levels = vec![enter(own, below, String::new(), changes)?];
    while let Some(level) = levels.last_mut() {
        let Some(child) = level.left.pop() else {
            levels.pop();
            continue;
        };
        let dir = match rustix::fs::openat(&level.own, &child, OPEN_DIR_FLAGS, Mode::empty()) {
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => continue,
            other => other?,
        };
        let below =
            level.below.as_ref().and_then(|b| rustix::fs::openat(b, &child, OPEN_DIR_FLAGS, Mode::empty()).ok());
        let path = format!("{}/{}", level.path, lossy(child.to_bytes()));
        levels.push(enter(dir, below, path, changes)?);
    }
    Ok(())
}

/// Compares the contents of one directory, and lists its subdirectories.
fn enter(
    own: OwnedFd,
    below: Option<OwnedFd>,
    path: String,
    changes: &mut Vec<FileChange>,
) -> Result<DiffDirectory, Errno> {
    let mut left = Vec::new();
    let mut here = HashSet::new();
    for entry in Dir::read_from(&own)? {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        here.insert(name.to_bytes().to_vec());
        let shown = format!("{path}/{}", lossy(name.to_bytes()));
        let stat = match rustix::fs::statat(&own, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => continue,
            other => other?,
        };
        let was = below.as_ref().and_then(|b| rustix::fs::statat(b, name, AtFlags::SYMLINK_NOFOLLOW).ok());
        let kind = FileType::from_raw_mode(stat.st_mode);
        let is_dir = kind == FileType::Directory;
        if is_dir {
            left.push(name.to_owned());
        }
        let change = match &was {
            Some(_) if kind == FileType::CharacterDevice && stat.st_rdev == 0 => ChangeKind::Deleted,
            None if kind == FileType::CharacterDevice && stat.st_rdev == 0 => continue,
            None => ChangeKind::Added,
            Some(was) if is_dir || differs(was, &stat) => ChangeKind::Modified,
            Some(_) => continue,
        };
        changes.push(FileChange { path: shown, kind: change });
    }
    // Everything that an opaque directory does not contain itself is deleted.
    if let Some(below) = &below
        && is_opaque(&own)
    {
        for entry in Dir::read_from(below)? {
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            if !matches!(name, b"." | b"..") && !here.contains(name) {
                changes.push(FileChange { path: format!("{path}/{}", lossy(name)), kind: ChangeKind::Deleted });
            }
        }
        // Nothing of the image is visible below this directory either.
        return Ok(DiffDirectory { own, below: None, path, left });
    }
    Ok(DiffDirectory { own, below, path, left })
}

/// Returns whether a file has changed. Overlayfs copies a file up before it is known whether it will change, so the
/// copy may be identical.
fn differs(a: &Stat, b: &Stat) -> bool {
    (a.st_mode, a.st_uid, a.st_gid, a.st_rdev, a.st_size, a.st_mtime, a.st_mtime_nsec)
        != (b.st_mode, b.st_uid, b.st_gid, b.st_rdev, b.st_size, b.st_mtime, b.st_mtime_nsec)
}
