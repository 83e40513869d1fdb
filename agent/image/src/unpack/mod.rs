//! Unpacks tar streams to directories, and writes nothing outside them.
//!
//! The kernel resolves every path below a root descriptor (`openat2` with `RESOLVE_IN_ROOT`), the last component is
//! never followed, and names that lead above the root are refused. This is safe for malicious archives, and for trees
//! that a malicious process modifies at the same time, as in a running container.
//!
//! Layers are written in overlayfs' own format: a whiteout is a character device 0/0, and an opaque directory has the
//! attribute `trusted.overlay.opaque`.

mod remove;
mod root;
mod write;

use std::io::{self, BufRead};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};

use crate::tarball::{TarError, TarReader};

pub use remove::remove_tree;
pub use root::SafeRoot;
use write::EntryWriter;

/// Options for unpacking.
#[derive(Debug, Clone, Default)]
pub struct UnpackOptions {
    /// Whether names with `.wh.` are whiteouts, as in image layers, instead of ordinary names.
    pub whiteouts: bool,
    /// The directory below the root that the archive's names are relative to; if empty, the root itself.
    pub base: PathBuf,
    /// Refuses to replace a directory by anything else, or anything else by a directory.
    pub no_overwrite_dir_non_dir: bool,
    /// The owner and group of all files, instead of those in the archive.
    pub owner: Option<(u32, u32)>,
}

/// A summary of what was unpacked.
#[derive(Debug, Clone, Default)]
pub struct UnpackSummary {
    /// The total size of the files in bytes.
    pub size: u64,
    /// The number of entries in the archive.
    pub entries: u64,
    /// Without it, the archive may have been cut off between two entries.
    pub has_end_marker: bool,
    /// Directories that the archive requires but does not describe. They were created with mode 0755, owned by root.
    pub implicit_dirs: Vec<Vec<u8>>,
}

/// Why an archive cannot be unpacked.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// The archive is damaged or truncated.
    #[error(transparent)]
    Tar(#[from] TarError),
    /// A name leads out of the root.
    #[error("entry {0:?} would be written outside of the root")]
    Outside(String),
    /// A hard link leads to a file outside the root.
    #[error("hard link {entry:?} to {target:?} leads outside of the root")]
    LinkOutside {
        /// The name of the link.
        entry: String,
        /// The target of the link.
        target: String,
    },
    /// A whiteout has no name, or names its own directory or the parent.
    #[error("entry {0:?} is not a valid whiteout")]
    Whiteout(String),
    /// A character device 0/0 would hide files of lower layers, for which archives must use whiteouts.
    #[error("entry {0:?} is a character device 0:0")]
    ZeroDevice(String),
    /// An owner or group id is too large.
    #[error("entry {0:?} has a user or group ID that is out of range")]
    Owner(String),
    /// A directory already exists there, and must not be replaced.
    #[error("cannot overwrite directory {0:?} with non-directory")]
    OverDirectory(String),
    /// Something other than a directory already exists there, and must not be replaced.
    #[error("cannot overwrite non-directory {0:?} with directory")]
    OverNonDirectory(String),
    /// A system call failed.
    #[error("cannot {action} {path:?}")]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// The entry's name.
        path: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
}

impl UnpackError {
    /// Returns whether the disk is full.
    pub fn is_disk_full(&self) -> bool {
        match self {
            UnpackError::Io { source, .. } => {
                matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
            }
            _ => false,
        }
    }

    /// Returns the error for a layer that could not be unpacked to `root`; a full disk has its own variant.
    pub(crate) fn into_error(self, layer: impl Into<String>, root: &Path) -> hoist_registry::Error {
        if self.is_disk_full() {
            return hoist_registry::Error::DiskFull { path: root.to_owned() };
        }
        hoist_registry::Error::Unpack { layer: layer.into(), source: Box::new(self) }
    }

    fn io(action: &'static str, path: &[u8], source: impl Into<io::Error>) -> UnpackError {
        UnpackError::Io { action, path: lossy(path), source: source.into() }
    }
}

pub(crate) fn lossy(path: &[u8]) -> String {
    String::from_utf8_lossy(&path[..path.len().min(512)]).into_owned()
}

/// Unpacks an archive below `root`, and reads the stream to its end. Files that were already written stay if it fails.
///
/// Runs in a separate thread, because that needs its own umask.
pub fn unpack(
    root: BorrowedFd<'_>,
    reader: impl BufRead + Send,
    options: &UnpackOptions,
) -> Result<UnpackSummary, UnpackError> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("unpack".into());
        let work = thread.spawn_scoped(scope, || {
            private_umask().map_err(|e| UnpackError::io("prepare a thread to unpack", b"archive", e))?;
            run(root, reader, options)
        });
        match work.map_err(|e| UnpackError::io("start a thread to unpack", b"archive", e))?.join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}

fn run(root: BorrowedFd<'_>, reader: impl BufRead, options: &UnpackOptions) -> Result<UnpackSummary, UnpackError> {
    let mut tar = TarReader::new(reader);
    let mut writer = EntryWriter::new(SafeRoot::new(root), options);
    while let Some(entry) = tar.next_entry()? {
        writer.entry(entry, &mut tar)?;
    }
    let done = UnpackSummary { has_end_marker: tar.has_end_marker(), ..writer.finish()? };
    drain(tar.into_inner())?;
    Ok(done)
}

/// Reads the rest of the stream: archives may be padded, and the stream's hash must cover all of it.
fn drain(mut reader: impl BufRead) -> Result<(), UnpackError> {
    loop {
        let n = match reader.fill_buf() {
            Ok([]) => return Ok(()),
            Ok(buffer) => buffer.len(),
            Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
            Err(e) => return Err(TarError::Io(e).into()),
        };
        reader.consume(n);
    }
}

/// Gives this thread its own umask and clears it, so that files get exactly the requested modes.
fn private_umask() -> io::Result<()> {
    // SAFETY: CLONE_FS only separates this thread's umask and working directory from those of the other threads; it
    // affects neither descriptors nor memory.
    unsafe { rustix::thread::unshare_unsafe(rustix::thread::UnshareFlags::FS) }?;
    rustix::process::umask(rustix::fs::Mode::empty());
    Ok(())
}

#[cfg(test)]
mod tests;
