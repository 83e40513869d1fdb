//! Compares a copy with its source. This also finds the changes that were made to the source during the copy.

use std::{
    collections::HashMap,
    ffi::CStr,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::FileExt,
    },
    path::Path,
    sync::atomic::Ordering,
};

use rustix::fs::{FileType, Statx};

use super::{
    CopyError, CopyProgress, failed,
    node::{self, InodeId, Node},
    workers::{self, FilePair, SubmitFile},
};

/// Two buffers of this size stay in the CPU's cache.
const BUFFER_BYTES: u64 = 128 << 10;

/// Checks that both trees have the same names, contents, links and attributes. Access times are not compared.
///
/// # Errors
/// [`CopyError::Differs`] names the first difference.
pub fn verify_tree(source: &Path, target: &Path, progress: &CopyProgress) -> Result<(), CopyError> {
    progress.is_verifying.store(true, Ordering::Relaxed);
    let from = node::open_root(source).map_err(failed("open", source))?;
    let to = node::open_root(target).map_err(failed("open", target))?;
    workers::run(
        |pair| compare_contents(pair, progress),
        |submit| {
            TreeVerifier { links: HashMap::new(), submit, progress }.directory(from.as_fd(), to.as_fd(), source, 0)
        },
    )
}

struct TreeVerifier<'a> {
    /// The copy of each file that has several names.
    links: HashMap<InodeId, InodeId>,
    submit: SubmitFile<'a>,
    progress: &'a CopyProgress,
}

impl TreeVerifier<'_> {
    fn directory(
        &mut self,
        from: BorrowedFd<'_>,
        to: BorrowedFd<'_>,
        path: &Path,
        depth: usize,
    ) -> Result<(), CopyError> {
        let names = node::list(from, path, depth)?;
        require(names == node::list(to, path, depth)?, "list of files", path)?;
        for name in names {
            self.progress.check()?;
            let path = node::join(path, &name);
            let stat = Node::Named(from, &name).stat().map_err(failed("examine", &path))?;
            let copy = Node::Named(to, &name).stat().map_err(failed("examine the copy of", &path))?;
            require(node::kind(&stat) == node::kind(&copy), "type", &path)?;
            if node::has_links(&stat)
                && let Some(first) = self.links.insert(node::inode(&stat), node::inode(&copy))
            {
                require(first == node::inode(&copy), "hard links", &path)?;
            } else if matches!(node::kind(&stat), FileType::Directory | FileType::RegularFile) {
                let source = node::open(from, &name, &stat).map_err(failed("open", &path))?;
                let target = node::open(to, &name, &copy).map_err(failed("open the copy of", &path))?;
                if node::kind(&stat) == FileType::Directory {
                    self.directory(source.as_fd(), target.as_fd(), &path, depth + 1)?;
                } else {
                    require(stat.stx_size == copy.stx_size, "size", &path)?;
                    (self.submit)(FilePair { source, target, stat, path })?;
                }
            } else {
                compare_special(from, to, &name, &stat, &path)?;
            }
        }
        compare_attributes(Node::Open(from), Node::Open(to), path)
    }
}

fn require(is_equal: bool, property: &'static str, path: &Path) -> Result<(), CopyError> {
    if is_equal { Ok(()) } else { Err(CopyError::Differs { path: path.to_owned(), property }) }
}

fn compare_special(
    from: BorrowedFd<'_>,
    to: BorrowedFd<'_>,
    name: &CStr,
    stat: &Statx,
    path: &Path,
) -> Result<(), CopyError> {
    if node::kind(stat) == FileType::Symlink {
        let link = |dir| rustix::fs::readlinkat(dir, name, Vec::new()).map_err(failed("read", path));
        require(link(from.as_fd())? == link(to.as_fd())?, "target", path)?;
    }
    compare_attributes(Node::Named(from, name), Node::Named(to, name), path)
}

fn compare_attributes(source: Node<'_>, target: Node<'_>, path: &Path) -> Result<(), CopyError> {
    let read =
        |node: Node<'_>| node.stat().and_then(|stat| Ok((stat, node.xattrs()?))).map_err(failed("examine", path));
    let ((ours, our_xattrs), (copy, copied_xattrs)) = (read(source)?, read(target)?);
    require((ours.stx_uid, ours.stx_gid) == (copy.stx_uid, copy.stx_gid), "owner", path)?;
    require(ours.stx_mode == copy.stx_mode, "mode", path)?;
    require((ours.stx_rdev_major, ours.stx_rdev_minor) == (copy.stx_rdev_major, copy.stx_rdev_minor), "device", path)?;
    require(our_xattrs == copied_xattrs, "extended attributes", path)?;
    // Some file systems store only whole seconds.
    let is_same_fraction = copy.stx_mtime.tv_nsec == 0 || ours.stx_mtime.tv_nsec == copy.stx_mtime.tv_nsec;
    require(ours.stx_mtime.tv_sec == copy.stx_mtime.tv_sec && is_same_fraction, "modification time", path)
}

fn compare_contents(pair: &FilePair, progress: &CopyProgress) -> Result<(), CopyError> {
    let FilePair { source, target, stat, path } = pair;
    // What is a hole in both files need not be read.
    let mut ranges = node::data_ranges(source, stat.stx_size).map_err(failed("read", path))?;
    ranges.extend(node::data_ranges(target, stat.stx_size).map_err(failed("read the copy of", path))?);
    ranges.sort_by_key(|range| range.start);
    let capacity = BUFFER_BYTES.min(stat.stx_size) as usize;
    let (mut expected, mut found, mut offset) = (vec![0; capacity], vec![0; capacity], 0);
    for range in ranges {
        offset = range.start.max(offset);
        while offset < range.end {
            progress.check()?;
            let length = BUFFER_BYTES.min(range.end - offset);
            let (expected, found) = (&mut expected[..length as usize], &mut found[..length as usize]);
            source.read_exact_at(expected, offset).map_err(failed("read", path))?;
            target.read_exact_at(found, offset).map_err(failed("read the copy of", path))?;
            require(expected == found, "content", path)?;
            progress.verified.fetch_add(length, Ordering::Relaxed);
            offset += length;
        }
    }
    compare_attributes(Node::Open(source.as_fd()), Node::Open(target.as_fd()), path)
}
