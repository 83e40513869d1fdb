//! Reads and sets the properties of one file, without following links.

use std::{
    collections::BTreeMap,
    ffi::{CStr, CString, OsStr},
    fs::File,
    io,
    ops::Range,
    os::{
        fd::{AsFd, AsRawFd, BorrowedFd},
        unix::ffi::OsStrExt,
    },
    path::{Path, PathBuf},
};

use rustix::{
    fs::{
        AtFlags, Dir, FileType, Gid, Mode, OFlags, SeekFrom, Statx, StatxFlags, Timespec, Timestamps, Uid, XattrFlags,
    },
    io::Errno,
};
use serde::{Deserialize, Serialize};

use super::{CopyError, MAX_DEPTH, failed};

/// Attributes that the machine's security policy sets for the place of a file, and that do not move with it.
const EXCLUDED_XATTRS: [&[u8]; 3] = [b"security.selinux", b"security.ima", b"security.evm"];

/// The kernel's limit for a value, and for the list of a file's names.
const MAX_XATTR_BYTES: usize = 64 << 10;

/// The device's major and minor number, and the inode's number.
pub(super) type InodeId = (u32, u32, u64);

/// All that a file has besides its content.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Attributes {
    owner: u32,
    group: u32,
    mode: u16,
    /// Of the last access and of the last modification, in seconds and nanoseconds.
    times: [(i64, u32); 2],
    xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Attributes {
    pub fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.mode.into())
    }
}

#[derive(Clone, Copy)]
pub(super) enum Node<'a> {
    /// A directory or a regular file.
    Open(BorrowedFd<'a>),
    /// A name in a directory, for files that must not be opened: links, devices, pipes and sockets.
    Named(BorrowedFd<'a>, &'a CStr),
}

impl Node<'_> {
    pub fn stat(self) -> io::Result<Statx> {
        Ok(match self {
            Self::Open(fd) => rustix::fs::statx(fd, c"", AtFlags::EMPTY_PATH, StatxFlags::BASIC_STATS),
            Self::Named(dir, name) => rustix::fs::statx(dir, name, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::BASIC_STATS),
        }?)
    }

    /// Returns the extended attributes, which include ACLs and capabilities.
    pub fn xattrs(self) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
        let names = read_sized(|buffer| match self {
            Self::Open(fd) => rustix::fs::flistxattr(fd, buffer),
            Self::Named(dir, name) => rustix::fs::llistxattr(proc_path(dir, name), buffer),
        });
        let names = match names {
            Err(Errno::NOTSUP) => Vec::new(),
            names => names?,
        };
        let mut xattrs = BTreeMap::new();
        for key in names.split(|byte| *byte == 0).filter(|key| !key.is_empty() && !EXCLUDED_XATTRS.contains(key)) {
            let value = read_sized(|buffer| match self {
                Self::Open(fd) => rustix::fs::fgetxattr(fd, key, buffer),
                Self::Named(dir, name) => rustix::fs::lgetxattr(proc_path(dir, name), key, buffer),
            })?;
            xattrs.insert(key.to_vec(), value);
        }
        Ok(xattrs)
    }

    /// Gives this file the owner, attributes, mode and times of `source`. Its content must be complete.
    pub fn take_attributes(self, source: Node<'_>, stat: &Statx, path: &Path) -> Result<(), CopyError> {
        self.set_attributes(&source.attributes(stat).map_err(failed("read the extended attributes of", path))?, path)
    }

    /// `stat` describes this file.
    pub fn attributes(self, stat: &Statx) -> io::Result<Attributes> {
        let times = [stat.stx_atime, stat.stx_mtime].map(|time| (time.tv_sec, time.tv_nsec));
        Ok(Attributes {
            owner: stat.stx_uid,
            group: stat.stx_gid,
            mode: stat.stx_mode,
            times,
            xattrs: self.xattrs()?.into_iter().collect(),
        })
    }

    /// Removes the extended attributes of an earlier pass, and the ACLs that a new file has inherited.
    pub fn remove_xattrs(self) -> io::Result<()> {
        for key in self.xattrs()?.into_keys() {
            match self {
                Self::Open(fd) => rustix::fs::fremovexattr(fd, key),
                Self::Named(dir, name) => rustix::fs::lremovexattr(proc_path(dir, name), key),
            }?;
        }
        Ok(())
    }

    pub fn set_attributes(self, attributes: &Attributes, path: &Path) -> Result<(), CopyError> {
        // The owner comes first, because changing it clears the setuid bit and the capabilities.
        let (owner, group) = (Some(Uid::from_raw(attributes.owner)), Some(Gid::from_raw(attributes.group)));
        match self {
            Self::Open(fd) => rustix::fs::fchown(fd, owner, group),
            Self::Named(dir, name) => rustix::fs::chownat(dir, name, owner, group, AtFlags::SYMLINK_NOFOLLOW),
        }
        .map_err(failed("copy the owner of", path))?;
        for (key, value) in &attributes.xattrs {
            let (key, flags) = (key.as_slice(), XattrFlags::empty());
            match self {
                Self::Open(fd) => rustix::fs::fsetxattr(fd, key, value, flags),
                Self::Named(dir, name) => rustix::fs::lsetxattr(proc_path(dir, name), key, value, flags),
            }
            .map_err(failed("copy the extended attributes of", path))?;
        }
        let mode = Mode::from_raw_mode(attributes.mode.into());
        match self {
            Self::Open(fd) => rustix::fs::fchmod(fd, mode),
            Self::Named(..) if attributes.kind() == FileType::Symlink => Ok(()),
            Self::Named(dir, name) => rustix::fs::chmodat(dir, name, mode, AtFlags::empty()),
        }
        .map_err(failed("copy the mode of", path))?;
        let [last_access, last_modification] =
            attributes.times.map(|(tv_sec, nanos)| Timespec { tv_sec, tv_nsec: nanos.into() });
        let times = Timestamps { last_access, last_modification };
        match self {
            Self::Open(fd) => rustix::fs::futimens(fd, &times),
            Self::Named(dir, name) => rustix::fs::utimensat(dir, name, &times, AtFlags::SYMLINK_NOFOLLOW),
        }
        .map_err(failed("copy the times of", path))
    }
}

/// Returns a path for the calls for extended attributes, which do not take a directory's descriptor.
fn proc_path(dir: BorrowedFd<'_>, name: &CStr) -> PathBuf {
    join(Path::new(&format!("/proc/self/fd/{}", dir.as_raw_fd())), name)
}

/// Reads an attribute's value, or the list of names. Few need the large buffer.
fn read_sized(call: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> Result<Vec<u8>, Errno> {
    let read = |size: usize| {
        let mut value = vec![0; size];
        let length = call(&mut value)?;
        value.truncate(length);
        Ok(value)
    };
    match read(256) {
        Err(Errno::RANGE) => read(MAX_XATTR_BYTES),
        value => value,
    }
}

pub(super) fn kind(stat: &Statx) -> FileType {
    FileType::from_raw_mode(stat.stx_mode.into())
}

pub(super) fn inode(stat: &Statx) -> InodeId {
    (stat.stx_dev_major, stat.stx_dev_minor, stat.stx_ino)
}

/// Returns whether a file has more than one name.
pub(super) fn has_links(stat: &Statx) -> bool {
    stat.stx_nlink > 1 && kind(stat) != FileType::Directory
}

pub(super) fn join(path: &Path, name: &CStr) -> PathBuf {
    path.join(OsStr::from_bytes(name.to_bytes()))
}

/// Opens the top of a tree. Its path is trusted, and may contain links.
pub(super) fn open_root(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    without_atime(flags, |flags| rustix::fs::open(path, flags, Mode::empty()).map(File::from))
}

/// Opens the directory or regular file that `stat` describes, for reading.
pub(super) fn open(dir: BorrowedFd<'_>, name: &CStr, stat: &Statx) -> io::Result<File> {
    let mut flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    flags.set(OFlags::DIRECTORY, kind(stat) == FileType::Directory);
    let file = without_atime(flags, |flags| rustix::fs::openat(dir, name, flags, Mode::empty()).map(File::from))?;
    if kind(&Node::Open(file.as_fd()).stat()?) != kind(stat) {
        return Err(io::Error::other("it was replaced by another kind of file"));
    }
    Ok(file)
}

/// Opens a file so that reading does not change its access time, if this process has the right to.
fn without_atime(flags: OFlags, open: impl Fn(OFlags) -> Result<File, Errno>) -> io::Result<File> {
    match open(flags | OFlags::NOATIME) {
        Err(Errno::PERM) => Ok(open(flags)?),
        file => Ok(file?),
    }
}

/// Returns the sorted names in a directory at this depth of its tree.
pub(super) fn list(dir: BorrowedFd<'_>, path: &Path, depth: usize) -> Result<Vec<CString>, CopyError> {
    if depth > MAX_DEPTH {
        return Err(CopyError::TooDeep(path.to_owned()));
    }
    let mut names = Vec::new();
    for entry in Dir::read_from(dir).map_err(failed("list", path))? {
        let name = entry.map_err(failed("list", path))?.file_name().to_owned();
        if !matches!(name.to_bytes(), b"." | b"..") {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}

/// Returns the parts of a file's first `size` bytes that are not holes.
pub(super) fn data_ranges(file: &File, size: u64) -> io::Result<Vec<Range<u64>>> {
    let (mut ranges, mut offset) = (Vec::new(), 0);
    while offset < size {
        let start = match rustix::fs::seek(file, SeekFrom::Data(offset)) {
            Err(Errno::NXIO) => break,
            start => start?,
        };
        offset = rustix::fs::seek(file, SeekFrom::Hole(start))?.max(start + 1);
        ranges.push(start.min(size)..offset.min(size));
    }
    Ok(ranges)
}
