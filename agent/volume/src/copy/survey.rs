//! Looks at the content of a tree before a backup, and brings its holes back after a restore.

use std::{
    ffi::CStr,
    fs::File,
    io,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::FileExt,
    },
    path::{Path, PathBuf},
};

use rustix::{
    fs::{FallocateFlags, FileType, Mode, OFlags, Statx},
    io::Errno,
};

use super::{
    CopyError, CopyProgress,
    blocks::{PAGE_BYTES, is_zero},
    failed,
    node::{self, Node},
};

const READ_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TreeContent {
    /// The sum of the regular files' sizes, which unlike their blocks is the same on every file system.
    pub bytes: u64,
    /// A symbolic link whose target is not UTF-8.
    pub odd_link: Option<PathBuf>,
}

/// Anything in a tree but a directory.
struct Leaf<'a> {
    parent: BorrowedFd<'a>,
    name: &'a CStr,
    stat: &'a Statx,
    path: &'a Path,
}

type LeafVisitor<'a> = &'a mut dyn FnMut(Leaf<'_>) -> Result<(), CopyError>;

/// Describes a tree, which may be in use.
///
/// # Errors
/// Fails if a directory cannot be read.
pub fn survey(root: &Path, progress: &CopyProgress) -> Result<TreeContent, CopyError> {
    let mut content = TreeContent::default();
    let dir = node::open_root(root).map_err(failed("open", root))?;

    visit_leaves(dir.as_fd(), root, 0, &mut |leaf| {
        let is_odd = || rustix::fs::readlinkat(leaf.parent, leaf.name, Vec::new()).is_ok_and(|to| to.to_str().is_err());
        match node::kind(leaf.stat) {
            FileType::RegularFile => content.bytes = content.bytes.saturating_add(leaf.stat.stx_size),
            FileType::Symlink if is_odd() => content.odd_link = leaf.path.strip_prefix(root).ok().map(Path::to_owned),
            _ => {}
        }
        progress.check()
    })?;
    Ok(content)
}

/// Turns pages of zeros into holes, in a tree that no other process uses.
///
/// # Errors
/// Fails if a file cannot be read or changed.
pub fn dig_holes(root: &Path, progress: &CopyProgress) -> Result<(), CopyError> {
    let mut buffer = vec![0; READ_BYTES];
    let dir = node::open_root(root).map_err(failed("open", root))?;

    visit_leaves(dir.as_fd(), root, 0, &mut |leaf| {
        if node::kind(leaf.stat) == FileType::RegularFile && leaf.stat.stx_size > PAGE_BYTES as u64 {
            dig_file(&leaf, &mut buffer, progress)?;
        }
        progress.check()
    })
}

fn dig_file(leaf: &Leaf<'_>, buffer: &mut [u8], progress: &CopyProgress) -> Result<(), CopyError> {
    let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let opened = rustix::fs::openat(leaf.parent, leaf.name, flags, Mode::empty());
    let file = File::from(opened.map_err(failed("open", leaf.path))?);
    let attributes = Node::Open(file.as_fd()).attributes(leaf.stat).map_err(failed("examine", leaf.path))?;

    for range in node::data_ranges(&file, leaf.stat.stx_size).map_err(failed("read", leaf.path))? {
        for offset in range.clone().step_by(READ_BYTES) {
            progress.check()?;
            let block = &mut buffer[..(range.end - offset).min(READ_BYTES as u64) as usize];
            file.read_exact_at(block, offset).map_err(failed("read", leaf.path))?;
            punch_zeros(&file, block, offset).map_err(failed("make holes in", leaf.path))?;
        }
    }

    // A hole counts as a write, which changes the time and clears capabilities.
    Node::Open(file.as_fd()).set_attributes(&attributes, leaf.path)
}

fn punch_zeros(file: &File, block: &[u8], mut offset: u64) -> Result<(), Errno> {
    let are_zero: Vec<bool> = block.chunks(PAGE_BYTES).map(is_zero).collect();
    for run in are_zero.chunk_by(|one, next| one == next) {
        let length = (run.len() * PAGE_BYTES) as u64;
        if run[0] {
            match rustix::fs::fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, length) {
                Err(Errno::NOTSUP) => return Ok(()),
                punched => punched?,
            }
        }
        offset += length;
    }
    Ok(())
}

/// Files that vanish meanwhile are left out.
fn visit_leaves(parent: BorrowedFd<'_>, path: &Path, depth: usize, visit: LeafVisitor<'_>) -> Result<(), CopyError> {
    for name in node::list(parent, path, depth)? {
        let path = node::join(path, &name);
        let visited = Node::Named(parent, &name).stat().map_err(failed("examine", &path)).and_then(|stat| {
            if node::kind(&stat) != FileType::Directory {
                return visit(Leaf { parent, name: &name, stat: &stat, path: &path });
            }
            let child = node::open(parent, &name, &stat).map_err(failed("open", &path))?;
            visit_leaves(child.as_fd(), &path, depth + 1, visit)
        });

        match visited {
            Err(CopyError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {}
            visited => visited?,
        }
    }
    Ok(())
}
