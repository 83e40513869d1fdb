//! Writes that survive a power failure, and a way to determine afterwards which ones did.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use fs_err as fs;
use hoist_toolbox::AtomicWrite;
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// Replaces a file atomically: after a power failure, it is either the old or the new one.
pub(crate) fn write_atomically(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    replace_file(path, bytes, true)
}

/// Replaces a file atomically for other processes; with `durable`, also in case of a power failure.
pub(crate) fn replace_file(path: &Path, bytes: &[u8], durable: bool) -> Result<(), Error> {
    AtomicWrite::PRIVATE.durable(durable).write(path, bytes).map_err(|e| Error::io("write", path, e))
}

/// Syncs the whole file system that contains `path` to its disk.
pub(crate) fn sync_file_system(path: &Path) -> Result<(), Error> {
    let dir = fs::File::open(path).map_err(|e| Error::io("open", path, e))?;
    rustix::fs::syncfs(dir.file()).map_err(|e| Error::io("write", path, e.into()))
}

/// A boot of the machine and a mounted file system. As long as both stay the same, written data can be read back even
/// if it never reached the disk. Records that were made before a sync are therefore only trusted in the same epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MountEpoch {
    boot: String,
    device: u64,
}

impl MountEpoch {
    /// Returns the current epoch of the file system that contains `path`.
    pub(crate) fn now(path: &Path) -> Result<MountEpoch, Error> {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id")
            .map_err(|e| Error::io("read", "/proc/sys/kernel/random/boot_id", e))?;
        let device = fs::metadata(path).map_err(|e| Error::io("look at", path, e))?.dev();
        Ok(MountEpoch { boot: boot.trim().to_owned(), device })
    }
}
