//! Measures and removes single directories of a container's own layer. The container controls that layer, so no symbolic
//! link in it is followed.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use hoist_registry::Error;
use rustix::fs::{Mode, OFlags, ResolveFlags};

use super::{ImageStore, Snapshot};

impl Snapshot {
    /// Returns the bytes that a directory of the container's own layer occupies on the disk. Blocks.
    pub fn disk_usage(&self, dir: &str) -> std::io::Result<u64> {
        self.open_own_dir(dir).map_or(Ok(0), |dir| crate::archive::allocated_size(dir.as_fd()))
    }

    fn open_own_dir(&self, dir: &str) -> Option<OwnedFd> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let upper = rustix::fs::open(&self.upper, flags, Mode::empty()).ok()?;

        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        rustix::fs::openat2(upper, dir.trim_start_matches('/'), flags, Mode::empty(), resolve).ok()
    }
}

impl ImageStore {
    /// Undoes the changes of a stopped container in a directory, and frees the space in the background. Returns whether
    /// there were any.
    pub fn discard_changes(&self, snapshot: &Snapshot, dir: &str) -> Result<bool, Error> {
        if snapshot.open_own_dir(dir).is_none() {
            return Ok(false);
        }

        self.inner.dirs.discard(&snapshot.upper.join(dir.trim_start_matches('/')))?;
        Arc::clone(&self.inner.dirs).empty_trash_in_background();
        Ok(true)
    }
}
