//! Copies a tree of files exactly: owners, modes, times, hard and symbolic links, extended attributes, holes, devices,
//! pipes and sockets.
//!
//! [`measure`] finds the size, [`copy_tree`] copies, and [`verify_tree`] compares the copy with its source. Containers
//! control the source, so it is walked by descriptors and links are never followed. It is only read.
//!
//! [`TreeSender`] copies a tree that is in use, in several passes, each of which sends only the blocks that have changed.
//! A [`TreeManifest`] describes a copy, so that a later one can leave out what has not changed.

mod blocks;
mod change_time;
mod manifest;
mod message;
mod node;
mod receive;
mod send;
mod survey;
mod verify;
mod workers;
mod write;

use std::{
    collections::HashSet,
    io,
    os::fd::{AsFd, BorrowedFd},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use rustix::fs::FileType;

use self::node::Node;
pub(crate) use self::write::copy_attributes;
pub use self::{
    change_time::SyncPoint,
    manifest::{CopiedFiles, Lookalikes, TreeManifest},
    receive::receive_tree,
    send::TreeSender,
    survey::{TreeContent, dig_holes, survey},
    verify::verify_tree,
    write::{clone_tree, copy_file, copy_tree},
};

/// The maximum depth of a tree. Each level holds two descriptors.
const MAX_DEPTH: usize = 400;

/// The reason why a tree was not copied. Paths are those in the source.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// A file operation failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The kernel's error.
        #[source]
        source: io::Error,
    },
    /// The stream between the sender and the receiver has failed.
    #[error("the transfer was interrupted")]
    Stream(#[source] io::Error),
    /// The copy is not equal to its source.
    #[error("the copy of {} differs in its {property}; stop what writes to it and copy it again", path.display())]
    Differs {
        /// The file.
        path: PathBuf,
        /// What differs.
        property: &'static str,
    },
    /// The tree is too deep.
    #[error("cannot copy {}: it is nested in more than {MAX_DEPTH} directories", .0.display())]
    TooDeep(PathBuf),
    /// [`CopyProgress::cancel`] was called.
    #[error("the copy was cancelled")]
    Cancelled,
}

/// Returns a function that adds the operation and the path to an error.
fn failed<E: Into<io::Error>>(action: &'static str, path: &Path) -> impl Fn(E) -> CopyError {
    move |source| CopyError::Io { action, path: path.to_owned(), source: source.into() }
}

/// The progress of a copy, which other threads can read and cancel.
#[derive(Debug, Default)]
pub struct CopyProgress {
    total: AtomicU64,
    copied: AtomicU64,
    verified: AtomicU64,
    steps: AtomicU64,
    is_verifying: AtomicBool,
    is_cancelled: AtomicBool,
}

impl CopyProgress {
    /// Returns whether all files are copied, and are now being compared and written to the disk.
    pub fn is_verifying(&self) -> bool {
        self.is_verifying.load(Ordering::Relaxed)
    }

    /// Returns the finished and the total number of bytes of the current phase.
    pub fn bytes(&self) -> (u64, u64) {
        let done = if self.is_verifying() { &self.verified } else { &self.copied };
        let total = self.total.load(Ordering::Relaxed);
        (done.load(Ordering::Relaxed).min(total), total)
    }

    /// Returns a number that grows with every file and block, also those that need not be copied.
    pub fn steps(&self) -> u64 {
        self.steps.load(Ordering::Relaxed)
    }

    /// Makes the copy fail soon.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    /// Sets the number of bytes that are to be copied.
    pub fn set_total(&self, bytes: u64) {
        self.total.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn check(&self) -> Result<(), CopyError> {
        self.steps.fetch_add(1, Ordering::Relaxed);
        if self.is_cancelled.load(Ordering::Relaxed) { Err(CopyError::Cancelled) } else { Ok(()) }
    }
}

/// The size and the age of a tree.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TreeSummary {
    /// The number of files of any kind below the root.
    pub files: u64,
    /// The space that the files use on the disk; a file with several links counts once.
    pub bytes: u64,
    /// The newest change time of any file, in seconds and nanoseconds.
    last_change: (i64, u32),
}

impl TreeSummary {
    /// Returns a text that changes when a file of the tree is created, modified or removed.
    pub fn fingerprint(&self) -> String {
        // Without the size, which changes when the file system allocates blocks for earlier writes.
        format!("{}-{}.{:09}", self.files, self.last_change.0, self.last_change.1)
    }
}

/// Measures the tree below a directory, which may be in use.
///
/// # Errors
/// Fails if a directory cannot be read.
pub fn measure(root: &Path) -> Result<TreeSummary, CopyError> {
    let dir = node::open_root(root).map_err(failed("open", root))?;
    let stat = Node::Open(dir.as_fd()).stat().map_err(failed("examine", root))?;
    let mut summary = TreeSummary { last_change: (stat.stx_ctime.tv_sec, stat.stx_ctime.tv_nsec), files: 0, bytes: 0 };
    add_directory(dir.as_fd(), root, 0, &mut summary, &mut HashSet::new())?;
    Ok(summary)
}

fn add_directory(
    dir: BorrowedFd<'_>,
    path: &Path,
    depth: usize,
    summary: &mut TreeSummary,
    linked: &mut HashSet<node::InodeId>,
) -> Result<(), CopyError> {
    for name in node::list(dir, path, depth)? {
        let path = node::join(path, &name);
        let stat = match Node::Named(dir, &name).stat() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            stat => stat.map_err(failed("examine", &path))?,
        };
        summary.files += 1;
        summary.last_change = summary.last_change.max((stat.stx_ctime.tv_sec, stat.stx_ctime.tv_nsec));
        if !node::has_links(&stat) || linked.insert(node::inode(&stat)) {
            summary.bytes += stat.stx_blocks * 512;
        }
        if node::kind(&stat) == FileType::Directory {
            let child = match node::open(dir, &name, &stat) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                child => child.map_err(failed("open", &path))?,
            };
            add_directory(child.as_fd(), &path, depth + 1, summary, linked)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod manifest_tests;
#[cfg(test)]
mod passes_tests;
