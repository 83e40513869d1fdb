//! Walks a tree by descriptors and writes one entry of the archive after another.

use std::collections::{HashMap, HashSet, VecDeque};
use std::ffi::{CStr, CString};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use hoist_toolbox::ids::{AvailableIds, HOIST_XATTR_PREFIX, RecordedOwner};
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::holes::{PieceReader, data_pieces};
use super::{ArchiveError, ArchiveOptions};
use crate::overlay::is_opaque;
use crate::tarball::{TarEntry, TarEntryKind, TarTimestamp, TarWriter};
use crate::unpack::{SafeRoot, lossy};

/// Attributes that belong to the file system or the machine rather than to the file.
const EXCLUDED_XATTRS: [&[u8]; 6] = [
    b"trusted.overlay.",
    b"user.overlay.",
    b"security.selinux",
    b"security.ima",
    b"security.evm",
    HOIST_XATTR_PREFIX.as_bytes(),
];

/// The names and values of extended attributes.
type Xattrs = Vec<(Vec<u8>, Vec<u8>)>;

/// A directory that is being walked, and the names that are left in it.
struct WalkDirectory {
    dir: OwnedFd,
    name: Vec<u8>,
    left: Vec<CString>,
}

/// The maximum number of open directories; for further ancestors, only the names are kept.
const MAX_OPEN_DIRS: usize = 64;

/// A closed directory: its device and inode, its name, and the names that are left in it.
type ClosedDirectory = ((u64, u64), Vec<u8>, Vec<CString>);

/// The directories from the top to the current one. Descriptors do not run out, however deep the tree is.
struct DirectoryStack {
    closed: Vec<ClosedDirectory>,
    open: VecDeque<WalkDirectory>,
}

impl DirectoryStack {
    fn from(top: WalkDirectory) -> DirectoryStack {
        DirectoryStack { closed: Vec::new(), open: VecDeque::from([top]) }
    }

    fn down(&mut self, level: WalkDirectory) -> Result<(), Errno> {
        self.open.push_back(level);
        if self.open.len() > MAX_OPEN_DIRS
            && let Some(far) = self.open.pop_front()
        {
            let stat = rustix::fs::fstat(&far.dir)?;
            self.closed.push(((stat.st_dev, stat.st_ino), far.name, far.left));
        }
        Ok(())
    }

    /// Leaves a directory, and opens its parent again if that was closed.
    fn up(&mut self) -> Result<(), Errno> {
        let Some(done) = self.open.pop_back().filter(|_| self.open.is_empty()) else { return Ok(()) };
        let Some((which, name, left)) = self.closed.pop() else { return Ok(()) };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let dir = rustix::fs::openat(&done.dir, "..", flags, Mode::empty())?;
        let stat = rustix::fs::fstat(&dir)?;
        // A directory was moved in the meantime.
        if (stat.st_dev, stat.st_ino) != which {
            return Err(Errno::STALE);
        }
        self.open.push_back(WalkDirectory { dir, name, left });
        Ok(())
    }
}

pub(super) struct ArchiveWalker<'a, W> {
    options: &'a ArchiveOptions,
    writer: &'a mut TarWriter<W>,
    links: HashMap<(u64, u64), Vec<u8>>,
    /// The total size of the files that were written.
    pub(super) file_bytes: u64,
}

impl<'a, W: Write> ArchiveWalker<'a, W> {
    pub(super) fn new(options: &'a ArchiveOptions, writer: &'a mut TarWriter<W>) -> ArchiveWalker<'a, W> {
        ArchiveWalker { options, writer, links: HashMap::new(), file_bytes: 0 }
    }

    pub(super) fn tree(&mut self, root: BorrowedFd<'_>, path: &Path) -> Result<(), ArchiveError> {
        let path = path.as_os_str().as_bytes();
        let safe = SafeRoot::new(root);
        let fail = |action| move |source: io::Error| ArchiveError::Read { action, path: lossy(path), source };
        let flags = if self.options.follow { OFlags::PATH } else { OFlags::PATH | OFlags::NOFOLLOW };
        let top = safe.open(path, flags).map_err(fail("open"))?;
        let stat = rustix::fs::fstat(&top).map_err(|e| fail("look at")(e.into()))?;
        let name = self.options.name.clone();
        if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
            let name = if name.is_empty() { b"file".to_vec() } else { name };
            return self.single(&top, &stat, name);
        }
        let dir = rustix::fs::openat(&top, ".", OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
            .map_err(|e| fail("open")(e.into()))?;
        if !self.options.without_root {
            self.directory(&dir, &stat, &name)?;
        }
        self.descend(level(dir, name)?)
    }

    /// Writes one child and everything below it.
    pub(super) fn subtree(&mut self, parent: BorrowedFd<'_>, child: &CStr, name: Vec<u8>) -> Result<(), ArchiveError> {
        self.child(parent, child, name)?.map_or(Ok(()), |directory| self.descend(directory))
    }

    /// Writes everything below a directory.
    fn descend(&mut self, top: WalkDirectory) -> Result<(), ArchiveError> {
        let path = lossy(&top.name);
        let mut way = DirectoryStack::from(top);
        while let Some(level) = way.open.back_mut() {
            let moved = if let Some(child) = level.left.pop() {
                let name = join(&level.name, child.to_bytes());
                match self.child(level.dir.as_fd(), &child, name)? {
                    Some(next) => way.down(next),
                    None => Ok(()),
                }
            } else {
                way.up()
            };
            moved.map_err(|e| ArchiveError::Read { action: "walk through", path: path.clone(), source: e.into() })?;
        }
        Ok(())
    }

    /// Writes one child; returns a directory, which must then be walked.
    fn child(
        &mut self,
        parent: BorrowedFd<'_>,
        child: &CStr,
        name: Vec<u8>,
    ) -> Result<Option<WalkDirectory>, ArchiveError> {
        let path = &name;
        let fail = |action| move |e: Errno| ArchiveError::Read { action, path: lossy(path), source: e.into() };
        let stat = match rustix::fs::statat(parent, child, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => stat,
            // The file was removed in the meantime.
            Err(Errno::NOENT) => return Ok(None),
            Err(e) => return Err(fail("look at")(e)),
        };
        let kind = FileType::from_raw_mode(stat.st_mode);
        let has_no_data = kind == FileType::Symlink || kind == FileType::RegularFile && stat.st_size == 0;
        if has_no_data && self.options.left_out.contains(&name) {
            return Ok(None);
        }
        if self.options.whiteouts {
            if child.to_bytes().starts_with(b".wh.") {
                tracing::warn!(path = %lossy(&name), "skipping a file: in a layer, its name would be read as a whiteout");
                return Ok(None);
            }
            if kind == FileType::CharacterDevice && stat.st_rdev == 0 {
                return self.whiteout(&name, child.to_bytes(), &stat).map(|()| None);
            }
        }
        match kind {
            FileType::Directory => {
                let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let dir = match rustix::fs::openat(parent, child, flags, Mode::empty()) {
                    Ok(dir) => dir,
                    Err(Errno::NOENT) => return Ok(None),
                    Err(e) => return Err(fail("open")(e)),
                };
                self.directory(&dir, &stat, &name)?;
                level(dir, name).map(Some)
            }
            FileType::RegularFile if stat.st_nlink > 1 && self.hard_link(&stat, &name)? => Ok(None),
            FileType::RegularFile => {
                let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
                let file = match rustix::fs::openat(parent, child, flags, Mode::empty()) {
                    Ok(file) => file,
                    Err(Errno::NOENT) => return Ok(None),
                    Err(e) => return Err(fail("open")(e)),
                };
                let stat = rustix::fs::fstat(&file).map_err(fail("look at"))?;
                if FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile {
                    self.file(file, &stat, name)?;
                }
                Ok(None)
            }
            // A socket has no meaning without the process that created it.
            FileType::Socket | FileType::Unknown => Ok(None),
            _ => {
                let node = match rustix::fs::openat(
                    parent,
                    child,
                    OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC,
                    Mode::empty(),
                ) {
                    Ok(node) => node,
                    Err(Errno::NOENT) => return Ok(None),
                    Err(e) => return Err(fail("open")(e)),
                };
                let stat = rustix::fs::fstat(&node).map_err(fail("look at"))?;
                self.single(&node, &stat, name).map(|()| None)
            }
        }
    }

    /// Writes a file that is not a directory, given by an `O_PATH` descriptor.
    fn single(&mut self, node: &OwnedFd, stat: &Stat, name: Vec<u8>) -> Result<(), ArchiveError> {
        let fail = |action| {
            let path = lossy(&name);
            move |e: Errno| ArchiveError::Read { action, path, source: e.into() }
        };
        let by_proc = format!("/proc/self/fd/{}", node.as_raw_fd());
        let kind = match FileType::from_raw_mode(stat.st_mode) {
            FileType::RegularFile => {
                let file =
                    rustix::fs::open(by_proc, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).map_err(fail("open"))?;
                return self.file(file, stat, name);
            }
            FileType::Symlink => TarEntryKind::Symlink,
            FileType::CharacterDevice => TarEntryKind::CharDevice,
            FileType::BlockDevice => TarEntryKind::BlockDevice,
            FileType::Fifo => TarEntryKind::Fifo,
            _ => return Ok(()),
        };
        let mut entry = describe(&name, kind, stat);
        if kind == TarEntryKind::Symlink {
            entry.link = rustix::fs::readlinkat(node, "", Vec::new()).map_err(fail("read"))?.into_bytes();
        } else {
            entry.xattrs = xattrs_by_path(&by_proc).map_err(fail("read the attributes of"))?;
        }
        self.writer.append(&entry, &mut io::empty()).map_err(ArchiveError::Write)
    }

    fn file(&mut self, file: OwnedFd, stat: &Stat, name: Vec<u8>) -> Result<(), ArchiveError> {
        let mut entry = describe(&name, TarEntryKind::File, stat);
        own(&mut entry, &file);
        entry.size = u64::try_from(stat.st_size).unwrap_or(0);
        entry.xattrs = self.xattrs(&file, &name)?;
        self.file_bytes += entry.size;

        let file = std::fs::File::from(file);
        if self.options.keeps_holes && stat.st_blocks.saturating_mul(512) < stat.st_size {
            let pieces = data_pieces(&file, entry.size);
            let mut data = PieceReader { file: &file, pieces: pieces.iter().copied().collect() };
            return self.writer.append_sparse(&entry, &pieces, &mut data).map_err(ArchiveError::Write);
        }

        // If the file shrinks in the meantime, it is padded, because the header has already specified its size.
        let mut data = file.chain(io::repeat(0));
        self.writer.append(&entry, &mut data).map_err(ArchiveError::Write)
    }

    fn directory(&mut self, dir: &OwnedFd, stat: &Stat, name: &[u8]) -> Result<(), ArchiveError> {
        self.directory_entry(dir, stat, name, self.options.whiteouts && is_opaque(dir))
    }

    /// Writes a directory, and with `opaque` the mark that it hides the contents of lower layers.
    pub(super) fn directory_entry(
        &mut self,
        dir: &OwnedFd,
        stat: &Stat,
        name: &[u8],
        opaque: bool,
    ) -> Result<(), ArchiveError> {
        let shown: &[u8] = if name.is_empty() { b"./" } else { name };
        let mut entry = describe(shown, TarEntryKind::Directory, stat);
        own(&mut entry, dir);
        entry.xattrs = self.xattrs(dir, name)?;
        self.writer.append(&entry, &mut io::empty()).map_err(ArchiveError::Write)?;
        if opaque {
            let mark = TarEntry {
                mode: 0o600,
                mtime: entry.mtime,
                ..TarEntry::new(join(name, b".wh..wh..opq"), TarEntryKind::File, 0o600)
            };
            self.writer.append(&mark, &mut io::empty()).map_err(ArchiveError::Write)?;
        }
        Ok(())
    }

    fn whiteout(&mut self, name: &[u8], child: &[u8], stat: &Stat) -> Result<(), ArchiveError> {
        let parent = &name[..name.len() - child.len()];
        let hidden = [parent, b".wh.", child].concat();
        let entry = TarEntry {
            mtime: describe(b"", TarEntryKind::File, stat).mtime,
            ..TarEntry::new(hidden, TarEntryKind::File, 0o600)
        };
        self.writer.append(&entry, &mut io::empty()).map_err(ArchiveError::Write)
    }

    /// Writes a hard link if the file is already in the archive under another name.
    fn hard_link(&mut self, stat: &Stat, name: &[u8]) -> Result<bool, ArchiveError> {
        let file = (stat.st_dev, stat.st_ino);
        let Some(first) = self.links.get(&file) else {
            self.links.insert(file, name.to_vec());
            return Ok(false);
        };
        let mut entry = describe(name, TarEntryKind::HardLink, stat);
        entry.link = first.clone();
        self.writer.append(&entry, &mut io::empty()).map_err(ArchiveError::Write)?;
        Ok(true)
    }

    fn xattrs(&self, fd: &OwnedFd, name: &[u8]) -> Result<Xattrs, ArchiveError> {
        let fail =
            |e: Errno| ArchiveError::Read { action: "read the attributes of", path: lossy(name), source: e.into() };
        let names = list(|buffer| rustix::fs::flistxattr(fd, buffer)).map_err(fail)?;
        let moved = |n: &&[u8]| matches!(*n, b"trusted.overlay.redirect" | b"trusted.overlay.metacopy");
        if self.options.whiteouts && names.split(|b| *b == 0).any(|n| moved(&n)) {
            return Err(ArchiveError::Redirected(lossy(name)));
        }
        collect(&names, |key, buffer| rustix::fs::fgetxattr(fd, key, buffer)).map_err(fail)
    }
}

/// Returns the total size of the files below an open directory.
pub(super) fn size(root: BorrowedFd<'_>, size_of: fn(&Stat) -> i64) -> io::Result<u64> {
    let mut total = 0u64;
    let mut counted = HashSet::new();
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut enter = |dir: OwnedFd| -> io::Result<WalkDirectory> {
        let left = measure(&dir, size_of, &mut counted, &mut total)?;
        Ok(WalkDirectory { dir, name: Vec::new(), left })
    };
    let mut way = DirectoryStack::from(enter(rustix::fs::openat(root, ".", flags, Mode::empty())?)?);
    while let Some(level) = way.open.back_mut() {
        let Some(child) = level.left.pop() else {
            way.up()?;
            continue;
        };
        if let Ok(next) = rustix::fs::openat(&level.dir, &child, flags, Mode::empty()) {
            way.down(enter(next)?)?;
        }
    }
    Ok(total)
}

/// Adds the sizes of the files in one directory, and returns its subdirectories.
fn measure(
    dir: &OwnedFd,
    size_of: fn(&Stat) -> i64,
    counted: &mut HashSet<(u64, u64)>,
    total: &mut u64,
) -> io::Result<Vec<CString>> {
    let mut dirs = Vec::new();
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        let Ok(stat) = rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) else { continue };
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => dirs.push(name.to_owned()),
            _ if stat.st_nlink == 1 || counted.insert((stat.st_dev, stat.st_ino)) => {}
            _ => continue,
        }
        *total += u64::try_from(size_of(&stat)).unwrap_or(0);
    }
    Ok(dirs)
}

fn level(dir: OwnedFd, name: Vec<u8>) -> Result<WalkDirectory, ArchiveError> {
    let mut left = list_names(&dir, &name)?;
    // Names are taken from the end.
    left.reverse();
    Ok(WalkDirectory { dir, name, left })
}

/// Returns the names in a directory, sorted so that the archive does not depend on the file system's order.
pub(super) fn list_names(dir: &OwnedFd, name: &[u8]) -> Result<Vec<CString>, ArchiveError> {
    let fail = |e: Errno| ArchiveError::Read { action: "list", path: lossy(name), source: e.into() };
    let mut names = Vec::new();
    for entry in Dir::read_from(dir).map_err(fail)? {
        let entry = entry.map_err(fail)?;
        if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
            names.push(entry.file_name().to_owned());
        }
    }
    names.sort();
    Ok(names)
}

pub(super) fn join(parent: &[u8], name: &[u8]) -> Vec<u8> {
    if parent.is_empty() || parent.ends_with(b"/") { [parent, name].concat() } else { [parent, b"/", name].concat() }
}

fn describe(name: &[u8], kind: TarEntryKind, stat: &Stat) -> TarEntry {
    let mut entry = TarEntry::new(name, kind, stat.st_mode & 0o7777);
    (entry.uid, entry.gid) = (stat.st_uid.into(), stat.st_gid.into());
    entry.mtime = TarTimestamp { secs: stat.st_mtime, nanos: stat.st_mtime_nsec as u32 };
    if matches!(kind, TarEntryKind::CharDevice | TarEntryKind::BlockDevice) {
        (entry.major, entry.minor) = (rustix::fs::major(stat.st_rdev), rustix::fs::minor(stat.st_rdev));
    }
    entry
}

/// Sets an entry's owner to the one recorded for the image, for hosts where all files belong to one user.
fn own(entry: &mut TarEntry, file: &OwnedFd) {
    let Some(noted) = AvailableIds::is_single_id().then(|| RecordedOwner::read(file)).flatten() else { return };
    (entry.uid, entry.gid) = (noted.uid.into(), noted.gid.into());
    // A mode that was changed since then takes precedence.
    if let Some(mode) = noted.mode.filter(|mode| hoist_toolbox::ids::deletable(*mode) == entry.mode) {
        entry.mode = mode;
    }
}

fn xattrs_by_path(path: &str) -> Result<Xattrs, Errno> {
    let names = list(|buffer| rustix::fs::listxattr(path, buffer))?;
    collect(&names, |key, buffer| rustix::fs::getxattr(path, key, buffer))
}

/// Returns the names of the attributes, each with a final NUL.
fn list(read: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> Result<Vec<u8>, Errno> {
    // This buffer is large enough for most files, which have few attributes or none.
    let mut names = vec![0u8; 512];
    match grow(&mut names, 64 * 1024, read) {
        Err(Errno::NOTSUP) => Ok(Vec::new()),
        other => other.map(|()| names),
    }
}

fn collect(names: &[u8], read: impl Fn(&[u8], &mut [u8]) -> Result<usize, Errno>) -> Result<Xattrs, Errno> {
    let mut found = Vec::new();
    for name in names.split(|b| *b == 0).filter(|n| !n.is_empty()) {
        if EXCLUDED_XATTRS.iter().any(|out| name.starts_with(out)) {
            continue;
        }
        let mut value = vec![0u8; 256];
        match grow(&mut value, 64 * 1024, |buffer| read(name, buffer)) {
            Ok(()) => found.push((name.to_vec(), value)),
            Err(Errno::NODATA) => {}
            Err(e) => return Err(e),
        }
    }
    Ok(found)
}

fn grow(buffer: &mut Vec<u8>, limit: usize, read: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> Result<(), Errno> {
    loop {
        match read(buffer) {
            Ok(n) => {
                buffer.truncate(n);
                return Ok(());
            }
            Err(Errno::RANGE) if buffer.len() < limit => buffer.resize(limit, 0),
            Err(e) => return Err(e),
        }
    }
}
