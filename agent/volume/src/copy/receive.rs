//! Applies one pass of a [`TreeSender`](super::TreeSender). Whatever that sends, nothing outside the root is touched.

use std::{
    ffi::{CStr, CString},
    fs::File,
    io::{self, Read},
    num::NonZeroU64,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::FileExt,
    },
    path::Path,
};

use rustix::{
    fs::{Advice, AtFlags, FileType, Mode, OFlags},
    io::Errno,
};

use super::{
    CopyError, failed,
    message::{BLOCK_BYTES, Message},
    node::{self, Attributes, Node},
};

/// The disk starts to write a file after this many bytes, so that the final sync has little to wait for.
const EARLY_WRITEBACK_BYTES: u64 = 8 << 20;

/// Updates the directory `root`, which no other process may use. It is empty before the first pass.
///
/// # Errors
/// Fails if the stream ends early, or a file cannot be written.
pub fn receive_tree(root: &Path, stream: &mut dyn Read) -> Result<(), CopyError> {
    let dir = node::open_root(root).map_err(failed("open", root))?;
    TreeReceiver { root: dir.as_fd(), stream, buffer: vec![0; BLOCK_BYTES] }.directory(dir.as_fd(), Path::new("."), 0)
}

struct TreeReceiver<'a> {
    root: BorrowedFd<'a>,
    stream: &'a mut dyn Read,
    buffer: Vec<u8>,
}

fn unexpected() -> CopyError {
    CopyError::Stream(io::ErrorKind::InvalidData.into())
}

fn checked(name: &CStr) -> Result<&CStr, CopyError> {
    let is_plain = !matches!(name.to_bytes(), b"" | b"." | b"..") && !name.to_bytes().contains(&b'/');
    if is_plain { Ok(name) } else { Err(unexpected()) }
}

fn open_directory(parent: BorrowedFd<'_>, name: &CStr) -> Result<File, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(parent, name, flags, Mode::empty()).map(File::from)
}

/// Removes an entry with everything below it, if it exists.
fn remove(dir: BorrowedFd<'_>, name: &CStr, path: &Path) -> Result<(), CopyError> {
    match rustix::fs::unlinkat(dir, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(Errno::ISDIR) => {
            let inner = open_directory(dir, name).map_err(failed("open", path))?;
            node::list(inner.as_fd(), path, 0)?.iter().try_for_each(|name| remove(inner.as_fd(), name, path))?;
            rustix::fs::unlinkat(dir, name, AtFlags::REMOVEDIR).map_err(failed("remove", path))
        }
        Err(error) => Err(failed("remove", path)(error)),
    }
}

fn finish(node: Node<'_>, attributes: &Attributes, path: &Path) -> Result<(), CopyError> {
    node.remove_xattrs().map_err(failed("copy the extended attributes of", path))?;
    node.set_attributes(attributes, path)
}

impl TreeReceiver<'_> {
    fn directory(&mut self, dir: BorrowedFd<'_>, path: &Path, depth: usize) -> Result<(), CopyError> {
        let Message::Entries(names) = Message::read(self.stream)? else { return Err(unexpected()) };
        for gone in node::list(dir, path, depth)?.iter().filter(|name| names.binary_search(name).is_err()) {
            remove(dir, gone, &node::join(path, gone))?;
        }
        loop {
            match Message::read(self.stream)? {
                Message::End(attributes) => return finish(Node::Open(dir), &attributes, path),
                Message::Directory(name) => {
                    let path = node::join(path, checked(&name)?);
                    let inner = open_directory(dir, &name).or_else(|_| {
                        remove(dir, &name, &path)?;
                        rustix::fs::mkdirat(dir, &name, Mode::RWXU)
                            .and_then(|()| open_directory(dir, &name))
                            .map_err(failed("copy", &path))
                    })?;
                    self.directory(inner.as_fd(), &path, depth + 1)?;
                }
                Message::File { name, is_new, size } => {
                    self.file(dir, checked(&name)?, is_new, size, &node::join(path, &name))?
                }
                Message::HardLink { name, first } => {
                    self.hard_link(dir, checked(&name)?, &first, &node::join(path, &name))?
                }
                Message::Special { name, link, device: (major, minor), attributes } => {
                    let path = node::join(path, checked(&name)?);
                    remove(dir, &name, &path)?;
                    match (link, attributes.kind()) {
                        (Some(link), FileType::Symlink) => rustix::fs::symlinkat(&link, dir, &name),
                        (_, kind) => {
                            rustix::fs::mknodat(dir, &name, kind, Mode::empty(), rustix::fs::makedev(major, minor))
                        }
                    }
                    .map_err(failed("copy", &path))?;
                    finish(Node::Named(dir, &name), &attributes, &path)?;
                }
                Message::Entries(_) | Message::Block { .. } => return Err(unexpected()),
            }
        }
    }

    fn file(
        &mut self,
        dir: BorrowedFd<'_>,
        name: &CStr,
        is_new: bool,
        size: u64,
        path: &Path,
    ) -> Result<(), CopyError> {
        let mut flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        if is_new {
            remove(dir, name, path)?;
            flags |= OFlags::CREATE | OFlags::EXCL;
        } else if node::kind(&Node::Named(dir, name).stat().map_err(failed("examine", path))?) != FileType::RegularFile
        {
            return Err(unexpected());
        }
        let file =
            File::from(rustix::fs::openat(dir, name, flags, Mode::RUSR | Mode::WUSR).map_err(failed("copy", path))?);
        file.set_len(size).map_err(failed("copy", path))?;
        let mut advised = 0;
        loop {
            let (offset, length) = match Message::read(self.stream)? {
                Message::Block { offset, length } => (offset, length),
                Message::End(attributes) => return finish(Node::Open(file.as_fd()), &attributes, path),
                _ => return Err(unexpected()),
            };
            let block = self.buffer.get_mut(..length).ok_or_else(unexpected)?;
            self.stream.read_exact(block).map_err(CopyError::Stream)?;
            file.write_all_at(block, offset).map_err(failed("write", path))?;
            if offset.saturating_sub(advised) >= EARLY_WRITEBACK_BYTES {
                // It is only advice.
                let _ = rustix::fs::fadvise(&file, advised, NonZeroU64::new(offset - advised), Advice::DontNeed);
                advised = offset;
            }
        }
    }

    fn hard_link(&self, dir: BorrowedFd<'_>, name: &CStr, first: &[CString], path: &Path) -> Result<(), CopyError> {
        let (first, parents) = first.split_last().ok_or_else(unexpected)?;
        let mut parent = open_directory(self.root, c".").map_err(failed("copy the hard link", path))?;
        for name in parents {
            parent = open_directory(parent.as_fd(), checked(name)?).map_err(failed("copy the hard link", path))?;
        }
        remove(dir, name, path)?;
        rustix::fs::linkat(&parent, checked(first)?, dir, name, AtFlags::empty())
            .map_err(failed("copy the hard link", path))
    }
}
