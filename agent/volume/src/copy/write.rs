//! Writes the copy of a tree.

use std::{
    collections::HashMap,
    ffi::CStr,
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    num::NonZeroU64,
    os::fd::{AsFd, BorrowedFd},
    path::{Path, PathBuf},
    sync::atomic::Ordering,
};

use rustix::fs::{Advice, AtFlags, FileType, Mode, OFlags, Statx};

use super::{
    CopyError, CopyProgress,
    change_time::SyncPoint,
    failed,
    manifest::{CopiedContent, CopiedFile, CopiedFiles},
    node::{self, InodeId, Node},
    workers::{self, FilePair, SubmitFile},
};

/// The amount of data between two reports of progress.
const CHUNK_BYTES: u64 = 16 << 20;
/// The disk starts to write chunks of at least this size at once. Smaller ones are written faster together.
const EARLY_WRITEBACK_BYTES: u64 = 1 << 20;

/// Copies the contents and the attributes of the directory `source` to the empty directory `target`, which no other
/// process may use.
///
/// # Errors
/// Fails at the first file that cannot be copied, and leaves `target` incomplete.
pub fn copy_tree(source: &Path, target: &Path, progress: &CopyProgress) -> Result<(), CopyError> {
    write_tree(source, target, &mut |_, _, _| {}, progress)
}

/// Like [`copy_tree`], and returns what the copy has. `synced` is of the source's file system.
///
/// # Errors
/// The same errors as [`copy_tree`].
pub fn clone_tree(
    source: &Path,
    target: &Path,
    synced: Option<SyncPoint>,
    progress: &CopyProgress,
) -> Result<CopiedFiles, CopyError> {
    let mut copied = CopiedFiles::default();
    let mut note = |path: &Path, stat: &Statx, first: Option<&Path>| match first {
        Some(first) => copied.links.push((path.to_owned(), source.join(first))),
        None => drop(copied.files.insert(path.to_owned(), CopiedFile::new(stat, synced, CopiedContent::Unread))),
    };

    write_tree(source, target, &mut note, progress)?;
    Ok(copied)
}

/// Gets the path of each regular file and hard link; for a link also the first name, relative to the root.
type NoteFile<'a> = &'a mut dyn FnMut(&Path, &Statx, Option<&Path>);

fn write_tree(source: &Path, target: &Path, note: NoteFile<'_>, progress: &CopyProgress) -> Result<(), CopyError> {
    let from = node::open_root(source).map_err(failed("open", source))?;
    let to = node::open_root(target).map_err(failed("open", target))?;
    // Otherwise all files would inherit the ACL of the target's parent. Usually there is none to remove.
    for acl in ["system.posix_acl_default", "system.posix_acl_access"] {
        let _ = rustix::fs::fremovexattr(&to, acl);
    }
    workers::run(
        |pair| fill(pair, progress),
        |submit| {
            let mut writer = TreeWriter { source, target: to.as_fd(), links: HashMap::new(), submit, note, progress };
            writer.directory(from.as_fd(), to.as_fd(), source, 0)
        },
    )
}

/// Copies one regular file to a new path.
///
/// # Errors
/// Fails if it cannot be read or written.
pub fn copy_file(from: &Path, to: &Path, progress: &CopyProgress) -> Result<(), CopyError> {
    let source = File::open(from).map_err(failed("open", from))?;
    let stat = Node::Open(source.as_fd()).stat().map_err(failed("examine", from))?;
    let target = File::create_new(to).map_err(failed("copy", from))?;
    fill(&FilePair { source, target, stat, path: from.to_owned() }, progress)
}

/// Gives a directory the owner, mode and attributes of another one.
pub(crate) fn copy_attributes(from: &Path, to: &Path) -> Result<(), CopyError> {
    let source = node::open_root(from).map_err(failed("open", from))?;
    let stat = Node::Open(source.as_fd()).stat().map_err(failed("examine", from))?;
    let target = node::open_root(to).map_err(failed("open", to))?;
    Node::Open(target.as_fd()).take_attributes(Node::Open(source.as_fd()), &stat, to)
}

struct TreeWriter<'a> {
    source: &'a Path,
    target: BorrowedFd<'a>,
    /// The first name of each file that has several, relative to the root.
    links: HashMap<InodeId, PathBuf>,
    submit: SubmitFile<'a>,
    note: NoteFile<'a>,
    progress: &'a CopyProgress,
}

impl TreeWriter<'_> {
    fn directory(
        &mut self,
        from: BorrowedFd<'_>,
        to: BorrowedFd<'_>,
        path: &Path,
        depth: usize,
    ) -> Result<(), CopyError> {
        let own = Node::Open(from).stat().map_err(failed("examine", path))?;
        for name in node::list(from, path, depth)? {
            self.progress.check()?;
            let path = node::join(path, &name);
            let stat = Node::Named(from, &name).stat().map_err(failed("examine", &path))?;
            if node::kind(&stat) == FileType::Directory {
                let source = node::open(from, &name, &stat).map_err(failed("open", &path))?;
                rustix::fs::mkdirat(to, &name, Mode::RWXU).map_err(failed("copy", &path))?;
                let target = node::open(to, &name, &stat).map_err(failed("copy", &path))?;
                self.directory(source.as_fd(), target.as_fd(), &path, depth + 1)?;
            } else {
                self.file(from, to, &name, &stat, path)?;
            }
        }
        // Last, because new entries change the time, and would inherit a default ACL.
        Node::Open(to).take_attributes(Node::Open(from), &own, path)
    }

    fn file(
        &mut self,
        from: BorrowedFd<'_>,
        to: BorrowedFd<'_>,
        name: &CStr,
        stat: &Statx,
        path: PathBuf,
    ) -> Result<(), CopyError> {
        if node::has_links(stat) {
            if let Some(first) = self.links.get(&node::inode(stat)) {
                (self.note)(&path, stat, Some(first));
                let linked = rustix::fs::linkat(self.target, first, to, name, AtFlags::empty());
                return linked.map_err(failed("copy the hard link", &path));
            }
            self.links.insert(node::inode(stat), path.strip_prefix(self.source).unwrap_or(&path).to_owned());
        }
        match node::kind(stat) {
            FileType::RegularFile => {
                let source = node::open(from, name, stat).map_err(failed("open", &path))?;
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
                let target =
                    rustix::fs::openat(to, name, flags, Mode::RUSR | Mode::WUSR).map_err(failed("copy", &path))?;
                (self.note)(&path, stat, None);
                return (self.submit)(FilePair { source, target: File::from(target), stat: *stat, path });
            }
            FileType::Symlink => {
                rustix::fs::readlinkat(from, name, Vec::new()).and_then(|link| rustix::fs::symlinkat(&link, to, name))
            }
            kind => {
                let device = rustix::fs::makedev(stat.stx_rdev_major, stat.stx_rdev_minor);
                rustix::fs::mknodat(to, name, kind, Mode::empty(), device)
            }
        }
        .map_err(failed("copy", &path))?;
        Node::Named(to, name).take_attributes(Node::Named(from, name), stat, &path)
    }
}

/// Copies the content and the attributes of a regular file.
fn fill(pair: &FilePair, progress: &CopyProgress) -> Result<(), CopyError> {
    let FilePair { source, target, stat, path } = pair;
    let mut written = 0;
    for range in node::data_ranges(source, stat.stx_size).map_err(failed("read", path))? {
        written = range.start;
        while written < range.end {
            progress.check()?;
            let length = CHUNK_BYTES.min(range.end - written);
            copy_range(source, target, written, length).map_err(failed("copy", path))?;
            progress.copied.fetch_add(length, Ordering::Relaxed);
            written += length;
        }
    }
    if written < stat.stx_size {
        target.set_len(stat.stx_size).map_err(failed("copy", path))?;
    }
    Node::Open(target.as_fd()).take_attributes(Node::Open(source.as_fd()), stat, path)
}

fn copy_range(mut source: &File, mut target: &File, offset: u64, length: u64) -> io::Result<()> {
    source.seek(SeekFrom::Start(offset))?;
    target.seek(SeekFrom::Start(offset))?;
    // This copies inside the kernel, and shares the blocks on file systems that can.
    io::copy(&mut source.take(length), &mut target)?;
    if length >= EARLY_WRITEBACK_BYTES {
        // Starts the writeback, so that the final sync has less to wait for. It is only advice.
        let _ = rustix::fs::fadvise(target, offset, NonZeroU64::new(length), Advice::DontNeed);
    }
    Ok(())
}
