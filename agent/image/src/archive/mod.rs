//! Writes directories as tar streams: for copying out of containers, exporting and committing.
//!
//! Owners, modes, times to the nanosecond, hard links, devices, pipes and extended attributes are preserved. Links are
//! not followed and nothing outside the root is opened, so it is safe for trees that change while they are read.

mod holes;
mod patched;
mod walk;

use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use fs_err as fs;
use hoist_registry::Error;
use rustix::fs::{FileType, Stat};

use crate::tarball::TarWriter;

/// Options for writing an archive.
#[derive(Debug, Clone, Default)]
pub struct ArchiveOptions {
    /// The name of the tree's root in the archive; if it is empty, the contents are at the top of the archive.
    pub name: Vec<u8>,
    /// Whether the root's own entry is left out, so that unpacking does not change the destination directory.
    pub without_root: bool,
    /// Whether overlayfs' marks for deleted files become whiteouts, as in image layers.
    pub whiteouts: bool,
    /// Whether to follow the path itself if it is a symbolic link (inside the root). Links below it are never followed.
    pub follow: bool,
    /// Whether the holes of sparse files are left out. Not every reader of layers supports that.
    pub keeps_holes: bool,
    /// The names in the archive of files that are left out as long as they are empty or symbolic links.
    pub left_out: std::collections::HashSet<Vec<u8>>,
}

/// The reason why a tree cannot be archived.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// A file in the tree cannot be read.
    #[error("cannot {action} {path:?}")]
    Read {
        /// The operation, as a verb.
        action: &'static str,
        /// The file's path below the root.
        path: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The archive cannot be written.
    #[error("cannot write the archive")]
    Write(#[source] io::Error),
    /// Overlayfs was mounted with an option whose marks cannot be represented in layers.
    #[error("{0:?} was moved by overlayfs itself (redirect_dir or metacopy), which cannot be stored in a layer")]
    Redirected(String),
}

/// Writes the file at `path` below `root`, everything below it, and the end of the archive.
pub fn archive<W: Write>(
    root: BorrowedFd<'_>,
    path: &Path,
    options: &ArchiveOptions,
    mut writer: W,
) -> Result<W, ArchiveError> {
    write(root, path, options, &mut writer)?;
    Ok(writer)
}

/// This function is not generic, so that it is compiled once and not for every kind of writer.
fn write(
    root: BorrowedFd<'_>,
    path: &Path,
    options: &ArchiveOptions,
    writer: &mut dyn Write,
) -> Result<(), ArchiveError> {
    let mut writer = TarWriter::new(writer);
    walk::ArchiveWalker::new(options, &mut writer).tree(root, path)?;
    writer.finish().map(drop).map_err(ArchiveError::Write)
}

/// Writes a layer, or a patch merged with its base. Returns the total size of the files.
pub(crate) fn archive_layer(
    root: &OwnedFd,
    base: Option<&OwnedFd>,
    writer: &mut dyn Write,
) -> Result<u64, ArchiveError> {
    let options = ArchiveOptions { whiteouts: true, ..ArchiveOptions::default() };
    let mut writer = TarWriter::new(writer);

    let mut walker = walk::ArchiveWalker::new(&options, &mut writer);
    match base {
        Some(base) => walker.patched(root, base, b"")?,
        None => walker.tree(root.as_fd(), Path::new(""))?,
    }
    let size = walker.file_bytes;

    writer.finish().map_err(ArchiveError::Write)?;
    Ok(size)
}

/// Returns the total size of the files below a directory; a file with several links counts once.
pub(crate) fn tree_size(path: &Path) -> Result<u64, Error> {
    let root = fs::File::open(path).map_err(|e| Error::io("open", path, e))?;
    let length = |stat: &Stat| if FileType::from_raw_mode(stat.st_mode).is_file() { stat.st_size } else { 0 };
    walk::size(root.file().as_fd(), length).map_err(|e| Error::io("measure", path, e))
}

/// Returns the space that the files and directories below a directory occupy on the disk.
pub(crate) fn allocated_size(root: BorrowedFd<'_>) -> io::Result<u64> {
    walk::size(root, |stat| stat.st_blocks.saturating_mul(512))
}

#[cfg(test)]
mod tests;
