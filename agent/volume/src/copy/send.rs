//! Sends a tree that is in use, and later what has changed in it.
//!
//! A file is only skipped if its change time proves that it is as it was sent. Writes through `mmap` set that time only
//! when they make a clean page dirty. So each pass first has all pages written to the disk, and trusts no time that is
//! later than that.

use std::{
    collections::HashMap,
    ffi::{CStr, CString},
    fs::File,
    io::{self, Write},
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::FileExt,
    },
    path::{Path, PathBuf},
    sync::atomic::Ordering,
    time::{Duration, SystemTime},
};

use rustix::{
    fs::{FileType, Statx},
    io::Errno,
};
use sha2::{Digest, Sha256};

use super::{
    CopyError, CopyProgress, failed,
    message::{BLOCK_BYTES, Message},
    node::{self, InodeId, Node},
};

/// ext4, XFS and btrfs. On others, every file is read again in every pass.
const FILE_SYSTEMS_THAT_TRACK_MMAP: [i64; 3] = [0xef53, 0x5846_5342, 0x9123_683e];
/// The kernel's timestamps are coarse, and a write sets them before it has copied its data.
const TIMESTAMP_MARGIN: Duration = Duration::from_secs(2);
pub(super) const PAGE_BYTES: usize = 4096;

/// `None` stands for zeros that the receiver has as a hole.
type BlockDigest = Option<[u8; 16]>;

/// What the receiver has of a file.
#[derive(Debug, Default)]
struct SentFile {
    /// The inode, size and change time with which the file is certain to be the same.
    unchanged_with: Option<(InodeId, u64, i64, u32)>,
    /// By the number of the block. Those that are missing are holes.
    blocks: HashMap<u64, BlockDigest>,
}

/// The sending side of a copy. After a pass has failed, the copy has to begin again with another sender.
#[derive(Debug, Default)]
pub struct TreeSender {
    files: HashMap<PathBuf, SentFile>,
}

impl TreeSender {
    /// Sends what the receiver lacks. The copy is exact if nothing has written to the tree during this pass; only a pass
    /// with `is_last` fails for a file that vanishes.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or the stream cannot be written.
    pub fn send(
        &mut self,
        root: &Path,
        stream: &mut dyn Write,
        is_last: bool,
        progress: &CopyProgress,
    ) -> Result<(), CopyError> {
        let dir = node::open_root(root).map_err(failed("open", root))?;
        let tracks_mmap =
            rustix::fs::fstatfs(&dir).is_ok_and(|found| FILE_SYSTEMS_THAT_TRACK_MMAP.contains(&found.f_type));
        let trusted_before = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(TIMESTAMP_MARGIN);
        let is_clean = !is_last && tracks_mmap && rustix::fs::syncfs(&dir).is_ok();
        let mut pass = Pass {
            before: std::mem::take(&mut self.files),
            after: &mut self.files,
            trusted_before: is_clean.then_some(trusted_before.as_secs() as i64),
            is_last,
            names: Vec::new(),
            links: HashMap::new(),
            buffer: vec![0; BLOCK_BYTES],
            stream,
            progress,
        };
        pass.directory(dir.as_fd(), root)?;
        stream.flush().map_err(CopyError::Stream)
    }
}

struct Pass<'a> {
    before: HashMap<PathBuf, SentFile>,
    after: &'a mut HashMap<PathBuf, SentFile>,
    /// In seconds since 1970.
    trusted_before: Option<i64>,
    is_last: bool,
    /// The path of the current directory below the root.
    names: Vec<CString>,
    /// The first path of each file that has several.
    links: HashMap<InodeId, Vec<CString>>,
    buffer: Vec<u8>,
    stream: &'a mut dyn Write,
    progress: &'a CopyProgress,
}

/// An entry of a directory, examined before anything is sent about it.
enum Entry {
    Opened(File, Statx),
    Unchanged(Statx),
    Described(Message, Statx),
}

fn signature(stat: &Statx) -> Option<(InodeId, u64, i64, u32)> {
    Some((node::inode(stat), stat.stx_size, stat.stx_ctime.tv_sec, stat.stx_ctime.tv_nsec))
}

impl Pass<'_> {
    fn directory(&mut self, dir: BorrowedFd<'_>, path: &Path) -> Result<(), CopyError> {
        let own = Node::Open(dir);
        let attributes = own.stat().and_then(|stat| own.attributes(&stat)).map_err(failed("examine", path))?;
        let names = match node::list(dir, path, self.names.len()) {
            Err(CopyError::Io { source, .. }) if self.has_vanished(&source) => Vec::new(),
            names => names?,
        };
        Message::Entries(names.clone()).write(self.stream)?;
        for name in names {
            self.progress.check()?;
            let path = node::join(path, &name);
            let entry = match self.examine(dir, &name, &path) {
                Err(error) if self.has_vanished(&error) => continue,
                entry => entry.map_err(failed("read", &path))?,
            };
            let (Entry::Opened(_, stat) | Entry::Unchanged(stat) | Entry::Described(_, stat)) = &entry;
            if node::has_links(stat) {
                self.links
                    .entry(node::inode(stat))
                    .or_insert_with(|| [&self.names[..], std::slice::from_ref(&name)].concat());
            }
            match entry {
                Entry::Described(message, _) => message.write(self.stream)?,
                Entry::Unchanged(_) => self.after.extend(self.before.remove_entry(&path)),
                Entry::Opened(inner, stat) if node::kind(&stat) == FileType::Directory => {
                    Message::Directory(name.clone()).write(self.stream)?;
                    self.names.push(name);
                    self.directory(inner.as_fd(), &path)?;
                    self.names.pop();
                }
                Entry::Opened(file, stat) => self.file(&file, name, &stat, path)?,
            }
        }
        Message::End(attributes).write(self.stream)
    }

    /// Returns whether an error only means that a file was removed or replaced meanwhile.
    fn has_vanished(&self, error: &io::Error) -> bool {
        !self.is_last
            && matches!(
                Errno::from_io_error(error),
                None | Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::INVAL)
            )
    }

    fn examine(&self, dir: BorrowedFd<'_>, name: &CStr, path: &Path) -> io::Result<Entry> {
        let named = Node::Named(dir, name);
        let stat = named.stat()?;
        if let Some(first) = self.links.get(&node::inode(&stat)).filter(|_| node::has_links(&stat)) {
            return Ok(Entry::Described(Message::HardLink { name: name.to_owned(), first: first.clone() }, stat));
        }
        match node::kind(&stat) {
            FileType::RegularFile
                if self.before.get(path).is_some_and(|sent| sent.unchanged_with == signature(&stat)) =>
            {
                Ok(Entry::Unchanged(stat))
            }
            FileType::RegularFile | FileType::Directory => {
                let file = node::open(dir, name, &stat)?;
                let stat = Node::Open(file.as_fd()).stat()?;
                Ok(Entry::Opened(file, stat))
            }
            kind => {
                let link =
                    (kind == FileType::Symlink).then(|| rustix::fs::readlinkat(dir, name, Vec::new())).transpose()?;
                let (device, attributes) = ((stat.stx_rdev_major, stat.stx_rdev_minor), named.attributes(&stat)?);
                Ok(Entry::Described(Message::Special { name: name.to_owned(), link, device, attributes }, stat))
            }
        }
    }

    fn file(&mut self, file: &File, name: CString, stat: &Statx, path: PathBuf) -> Result<(), CopyError> {
        let (size, before) = (stat.stx_size, self.before.remove(&path));
        Message::File { name, is_new: before.is_none(), size }.write(self.stream)?;
        let (before, block_bytes) = (before.unwrap_or_default().blocks, BLOCK_BYTES as u64);
        let ranges = node::data_ranges(file, size).map_err(failed("read", &path))?;
        // A block that has become a hole has to be cleared.
        let earlier = before.keys().copied().filter(|number| number * block_bytes < size);
        let mut numbers: Vec<u64> = ranges
            .iter()
            .flat_map(|range| range.start / block_bytes..range.end.div_ceil(block_bytes))
            .chain(earlier)
            .collect();
        numbers.sort_unstable();
        numbers.dedup();
        let mut blocks = HashMap::with_capacity(numbers.len());
        for number in numbers.into_iter().filter(|number| number * block_bytes < size) {
            self.progress.check()?;
            let (offset, sent) = (number * block_bytes, before.get(&number).copied().flatten());
            let block = &mut self.buffer[..(size - offset).min(block_bytes) as usize];
            read_or_zeros(file, block, offset).map_err(failed("read", &path))?;
            let digest =
                if sent.is_none() && is_zero(block) { None } else { Sha256::digest(&*block).first_chunk().copied() };
            if digest != sent {
                send_block(self.stream, block, offset, sent.is_none())?;
            }
            self.progress.copied.fetch_add(block.len() as u64, Ordering::Relaxed);
            blocks.insert(number, digest);
        }
        let is_trusted = self.trusted_before.is_some_and(|before| stat.stx_ctime.tv_sec < before);
        Message::End(Node::Open(file.as_fd()).attributes(stat).map_err(failed("examine", &path))?)
            .write(self.stream)?;
        self.after.insert(path, SentFile { unchanged_with: signature(stat).filter(|_| is_trusted), blocks });
        Ok(())
    }
}

pub(super) fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(PAGE_BYTES).all(|page| page == &[0; PAGE_BYTES][..page.len()])
}

/// A file that is in use may have become shorter.
fn read_or_zeros(file: &File, block: &mut [u8], offset: u64) -> io::Result<()> {
    let mut filled = 0;
    while filled < block.len() {
        match file.read_at(&mut block[filled..], offset + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }
    block[filled..].fill(0);
    Ok(())
}

/// Where the receiver has a hole, pages of zeros are left out, so that they stay holes.
fn send_block(stream: &mut dyn Write, block: &[u8], offset: u64, is_hole: bool) -> Result<(), CopyError> {
    let is_needed: Vec<bool> = block.chunks(PAGE_BYTES).map(|page| !is_hole || !is_zero(page)).collect();
    let mut start = 0;
    for run in is_needed.chunk_by(|a, b| a == b) {
        let end = block.len().min(start + run.len() * PAGE_BYTES);
        if run[0] {
            Message::Block { offset: offset + start as u64, length: end - start }.write(stream)?;
            stream.write_all(&block[start..end]).map_err(CopyError::Stream)?;
        }
        start = end;
    }
    Ok(())
}
