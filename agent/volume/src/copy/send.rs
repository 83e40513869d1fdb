//! Sends a tree that is in use, and later what has changed in it.
//!
//! A file is only skipped if its change time proves that it is as it was sent; `change_time` says when it does.

use std::{
    collections::HashMap,
    ffi::{CStr, CString},
    fs::File,
    io::{self, Write},
    os::fd::{AsFd, BorrowedFd},
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
};

use rustix::{
    fs::{FileType, Statx},
    io::Errno,
};

use super::{
    CopyError, CopyProgress,
    blocks::{self, Digest, PAGE_BYTES, is_zero},
    change_time::{SyncPoint, signature},
    failed,
    manifest::{CopiedContent, CopiedFile, CopiedFiles, TreeManifest},
    message::{BLOCK_BYTES, Message},
    node::{self, InodeId, Node},
};

/// The sending side of a copy. After a pass has failed, the copy has to begin again with another sender.
#[derive(Debug, Default)]
pub struct TreeSender {
    sent: CopiedFiles,
    omitted: Option<Arc<TreeManifest>>,
}

impl TreeSender {
    /// Returns a sender that leaves out the content of the files that are still as in an earlier copy. The receiver gets
    /// holes with their sizes and attributes.
    pub fn omitting(earlier: Arc<TreeManifest>) -> Self {
        Self { sent: CopiedFiles::default(), omitted: Some(earlier) }
    }

    /// Makes the next pass send all that was left out.
    pub fn stop_omitting(&mut self) {
        self.omitted = None;
        for file in self.sent.files.values_mut().filter(|file| file.is_omitted()) {
            file.unchanged_with = None;
        }
    }

    /// Returns what the receiver has after the passes so far.
    pub fn files(&self) -> &CopiedFiles {
        &self.sent
    }

    pub fn into_files(self) -> CopiedFiles {
        self.sent
    }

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
        let mut pass = Pass {
            before: std::mem::take(&mut self.sent).files,
            after: &mut self.sent,
            omitted: self.omitted.as_deref(),
            synced: if is_last { None } else { SyncPoint::create(root) },
            root,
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
    before: HashMap<PathBuf, CopiedFile>,
    after: &'a mut CopiedFiles,
    omitted: Option<&'a TreeManifest>,
    synced: Option<SyncPoint>,
    root: &'a Path,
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
                Entry::Described(message, _) => {
                    if let Message::HardLink { first, .. } = &message {
                        let first = first.iter().fold(self.root.to_owned(), |path, name| node::join(&path, name));
                        self.after.links.push((path, first));
                    }
                    message.write(self.stream)?;
                }
                Entry::Unchanged(_) => self.after.files.extend(self.before.remove_entry(&path)),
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
                if self.before.get(path).is_some_and(|sent| sent.unchanged_with == Some(signature(&stat))) =>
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
        let size = stat.stx_size;
        let before = self.before.remove(&path);
        Message::File { name, is_new: before.is_none(), size }.write(self.stream)?;

        let content = match before.map(|before| before.content) {
            None if self.may_omit(&path, stat) => {
                let bytes = stat.stx_blocks * 512;
                self.progress.copied.fetch_add(bytes, Ordering::Relaxed);
                CopiedContent::Omitted { bytes }
            }
            Some(CopiedContent::Blocks(sent)) => CopiedContent::Blocks(self.changed_blocks(file, size, &sent, &path)?),
            _ => CopiedContent::Blocks(self.changed_blocks(file, size, &HashMap::new(), &path)?),
        };

        let attributes = Node::Open(file.as_fd()).attributes(stat).map_err(failed("examine", &path))?;
        Message::End(attributes).write(self.stream)?;
        self.after.files.insert(path, CopiedFile::new(stat, self.synced, content));
        Ok(())
    }

    /// Another name of a file may be one that the earlier copy does not have.
    fn may_omit(&self, path: &Path, stat: &Statx) -> bool {
        !node::has_links(stat) && self.omitted.is_some_and(|earlier| earlier.has(path, stat))
    }

    /// Sends the blocks that differ from those in `sent`, and returns the digests of all.
    fn changed_blocks(
        &mut self,
        file: &File,
        size: u64,
        sent: &HashMap<u64, Digest>,
        path: &Path,
    ) -> Result<HashMap<u64, Digest>, CopyError> {
        let mut numbers = blocks::with_data(file, size).map_err(failed("read", path))?;
        // A block that has become a hole has to be cleared.
        numbers.extend(sent.keys().filter(|number| blocks::offset(**number) < size));

        let mut digests = HashMap::new();
        for number in numbers {
            self.progress.check()?;
            let block = blocks::read(file, number, size, &mut self.buffer).map_err(failed("read", path))?;
            let digest = blocks::digest(block);
            let earlier = sent.get(&number).copied();

            if digest != earlier {
                send_block(self.stream, block, blocks::offset(number), earlier.is_none())?;
            }
            self.progress.copied.fetch_add(block.len() as u64, Ordering::Relaxed);
            digests.extend(digest.map(|digest| (number, digest)));
        }
        Ok(digests)
    }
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
