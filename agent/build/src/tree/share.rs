//! Transfers the contents of files: shares them with the source if possible, and copies them otherwise.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Mode, OFlags, Timespec, Timestamps, openat};
use rustix::io::Errno;

use super::root::ConfinedRoot;
use crate::BuildError;

/// A file whose contents are not written yet.
pub(crate) struct DeferredFile {
    pub source: OwnedFd,
    pub identity: (u64, u64),
    /// The file's path in the selection.
    pub target: PathBuf,
    /// The file's path relative to the tree's root, without links.
    pub place: PathBuf,
    pub times: Timestamps,
}

/// The minimum size in bytes of a file that is shared; smaller files are quick to copy.
pub(super) const MIN_SHARED_FILE_BYTES: i64 = 1 << 20;

/// Replaces the empty files that were left: by links to their sources, so that nothing is written, or else by copies.
/// `layer` is the directory that the tree was written to, which is no longer part of a mount.
///
/// # Errors
/// If a file cannot be written.
pub(crate) fn share(left: &[DeferredFile], layer: &Path) -> Result<(), BuildError> {
    let root = ConfinedRoot::at(layer).map_err(|error| BuildError::io("open", layer, error))?;
    for DeferredFile { source, place, times, .. } in left {
        let fail = |error: io::Error| BuildError::io("write", Path::new("/").join(place), error);
        let parent =
            root.open(place.parent().unwrap_or(Path::new("")), OFlags::RDONLY | OFlags::DIRECTORY).map_err(fail)?;
        let name = place.file_name().unwrap_or_default();
        let before = rustix::fs::fstat(&parent).map_err(|error| fail(error.into()))?;
        // Link under a temporary name first, so that the empty file is removed only when its replacement exists.
        let fresh = OsStr::new(".hoist-shared");
        let linked = rustix::fs::linkat(source, "", &parent, fresh, AtFlags::EMPTY_PATH)
            .and_then(|()| rustix::fs::renameat(&parent, fresh, &parent, name));
        match linked {
            Ok(()) => {}
            Err(_) => {
                let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let file = openat(&parent, name, flags, Mode::empty()).map_err(|error| fail(error.into()))?;
                copy_file_data(source, &file).map_err(fail)?;
                rustix::fs::futimens(&file, times).map_err(|error| fail(error.into()))?;
            }
        }
        let own = Timestamps {
            last_access: Timespec { tv_sec: before.st_atime as _, tv_nsec: before.st_atime_nsec as _ },
            last_modification: Timespec { tv_sec: before.st_mtime as _, tv_nsec: before.st_mtime_nsec as _ },
        };
        rustix::fs::futimens(&parent, &own).map_err(|error| fail(error.into()))?;
    }
    Ok(())
}

/// Copies data in the cheapest way that the file systems support: by sharing blocks, inside the kernel, or through a
/// buffer.
pub(super) fn copy_file_data(from: &OwnedFd, to: &OwnedFd) -> io::Result<()> {
    const COPY_CHUNK_BYTES: usize = 64 << 20;
    if rustix::fs::ioctl_ficlone(to.as_fd(), from.as_fd()).is_ok() {
        return Ok(());
    }
    let mut copied = 0u64;
    loop {
        match rustix::fs::copy_file_range(from, None, to, None, COPY_CHUNK_BYTES) {
            Ok(0) => break,
            Ok(n) => copied += n as u64,
            Err(Errno::INTR) => {}
            Err(Errno::XDEV | Errno::NOSYS | Errno::INVAL | Errno::OPNOTSUPP | Errno::PERM) if copied == 0 => break,
            Err(error) => return Err(error.into()),
        }
    }
    let mut buffer = vec![0; 256 << 10];
    loop {
        // Some kernel file systems report files as empty until they are read.
        let n = match rustix::io::read(from, &mut buffer[..]) {
            Ok(0) => return Ok(()),
            Ok(n) => n,
            Err(Errno::INTR) => continue,
            Err(error) => return Err(error.into()),
        };
        let mut rest = &buffer[..n];
        while !rest.is_empty() {
            match rustix::io::write(to, rest) {
                Ok(n) => rest = &rest[n..],
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}
