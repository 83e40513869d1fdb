//! Writes selected files below a directory of a tree.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use hoist_toolbox::ids::{AvailableIds, RecordedOwner};
use hoist_toolbox::rooted_path;
use rustix::fs::{
    AtFlags, FileType, Gid, Mode, OFlags, Stat, Timespec, Timestamps, Uid, XattrFlags, mkdirat, openat, statat,
    unlinkat,
};
use rustix::io::Errno;

use super::hash::read_link;
use super::mode::ModeChange;
use super::root::ConfinedRoot;
use super::select::{FileSelection, SelectedFileKind, SelectedItem};
use super::share::{DeferredFile, MIN_SHARED_FILE_BYTES, copy_file_data};
use crate::BuildError;

/// The maximum number of open directories in a destination.
const MAX_OPEN_DIRS: usize = 32;

/// The destination of files, and the attributes that they get there.
#[derive(Debug, Clone, Default)]
pub(crate) struct CopyDestination {
    /// The absolute path in the tree.
    pub path: PathBuf,
    /// Whether the destination has a trailing slash.
    pub directory: bool,
    /// Whether a source directory is copied itself, with its owner and mode. `COPY` only copies its contents.
    pub whole: bool,
    /// The owner of all files; `None` keeps the sources' owners.
    pub owner: Option<(u32, u32)>,
    pub mode: Option<ModeChange>,
    /// The owner and mode by path of directories that the tree does not show, but that will be below it.
    pub below: HashMap<PathBuf, (u32, u32, u32)>,
    /// Whether extended attributes are copied.
    pub xattrs: bool,
    /// Timestamps are clamped to this time, in seconds since 1970.
    pub latest: Option<i64>,
    /// Whether large files are left empty if the source's own can be used: see [`share`].
    pub share: bool,
}

/// A destination that files are being written to.
pub(crate) struct DestinationWriter<'a> {
    root: &'a ConfinedRoot,
    to: &'a CopyDestination,
    /// The last component of the destination, after following the links before it.
    name: Option<PathBuf>,
    base: PathBuf,
    /// The open directories from the base downwards: the path relative to the base, and the descriptor.
    open: Vec<(PathBuf, OwnedFd)>,
    /// The times that directories get once everything below them is written.
    times: Vec<(PathBuf, Timestamps)>,
    /// The first path written for each file that has several hard links.
    links: HashMap<(u64, u64), PathBuf>,
    /// The reverse of `links`.
    linked: HashMap<PathBuf, (u64, u64)>,
    left: Vec<DeferredFile>,
}

/// Copies a selection.
///
/// # Errors
/// If a file cannot be read or written, or an existing one cannot be replaced.
pub(crate) fn copy(
    from: &ConfinedRoot,
    selection: &FileSelection,
    root: &ConfinedRoot,
    to: &CopyDestination,
    canceled: &dyn Fn() -> bool,
) -> Result<Vec<DeferredFile>, BuildError> {
    let rename = selection.single_file && !to.directory && !root.is_dir(&to.path);
    let mut into = DestinationWriter::new(root, to, rename, selection)?;
    for item in &selection.items {
        if canceled() {
            return Err(BuildError::Canceled);
        }
        let target = if rename { into.new_name()? } else { item.target.clone() };
        into.item(from, item, &target)?;
    }
    let left = std::mem::take(&mut into.left);
    into.finish()?;
    Ok(left)
}

/// Writes one file with the given contents; `name` is its name if the destination is a directory.
///
/// # Errors
/// If the file cannot be written, or an existing one cannot be replaced.
pub(crate) fn write_inline(
    root: &ConfinedRoot,
    to: &CopyDestination,
    name: &str,
    content: &[u8],
    mode: u32,
    time: i64,
) -> Result<(), BuildError> {
    write_one(root, to, name, mode, time, &|file| {
        let mut rest = content;
        while !rest.is_empty() {
            match rustix::io::write(file, rest) {
                Ok(n) => rest = &rest[n..],
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    })
}

/// Like [`write_inline`], with the contents of an open file.
///
/// # Errors
/// See [`write_inline`].
pub(crate) fn write_file(
    root: &ConfinedRoot,
    to: &CopyDestination,
    name: &str,
    content: &OwnedFd,
    mode: u32,
    time: i64,
) -> Result<(), BuildError> {
    write_one(root, to, name, mode, time, &|file| copy_file_data(content, file))
}

fn write_one(
    root: &ConfinedRoot,
    to: &CopyDestination,
    name: &str,
    mode: u32,
    time: i64,
    fill: &dyn Fn(&OwnedFd) -> io::Result<()>,
) -> Result<(), BuildError> {
    let rename = !to.directory && !root.is_dir(&to.path);
    let empty = FileSelection { single_file: true, ..FileSelection::default() };
    let mut into = DestinationWriter::new(root, to, rename, &empty)?;
    let target = if rename { into.new_name()? } else { file_name(Path::new(name))? };
    let parent = into.dir(Path::new(""))?;
    let fail = |error: io::Error| BuildError::io("write", to.path.join(&target), error);
    let file = into.create(&parent, target.as_os_str())?;
    fill(&file).map_err(fail)?;
    let (uid, gid) = to.owner.unwrap_or((0, 0));
    let mode = to.mode.as_ref().map_or(mode, |change| change.apply(mode, false));
    set_owner(&file, (uid, gid))
        .and_then(|()| rustix::fs::fchmod(&file, Mode::from_raw_mode(mode)))
        .and_then(|()| rustix::fs::futimens(&file, &into.limited(time, 0)))
        .map_err(|error| fail(error.into()))?;
    into.finish()
}

/// Creates a directory and its missing parents.
///
/// # Errors
/// If something other than a directory exists on the path.
pub(crate) fn make_dirs(root: &ConfinedRoot, path: &Path, owner: (u32, u32)) -> Result<(), BuildError> {
    let to =
        CopyDestination { path: path.to_owned(), directory: true, owner: Some(owner), ..CopyDestination::default() };
    DestinationWriter::new(root, &to, false, &FileSelection::default())?.finish()
}

/// Sets a file's owner and group. Where all files belong to one user, also records the ownership for the image.
fn set_owner(file: &OwnedFd, (uid, gid): (u32, u32)) -> Result<(), Errno> {
    rustix::fs::fchown(file, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))?;
    if AvailableIds::is_single_id() {
        let noted = RecordedOwner { uid, gid, mode: None }.record(file);
        noted.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
    }
    Ok(())
}

fn file_name(path: &Path) -> Result<PathBuf, BuildError> {
    path.file_name()
        .map(PathBuf::from)
        .ok_or_else(|| BuildError::Request(format!("{} is a directory, not the name of a file", path.display())))
}

impl<'a> DestinationWriter<'a> {
    /// Opens the destination, creating it and its missing parents.
    pub(crate) fn new(
        root: &'a ConfinedRoot,
        to: &'a CopyDestination,
        rename: bool,
        selection: &FileSelection,
    ) -> Result<Self, BuildError> {
        // An existing file is replaced where it really is, and a link to a missing path leads to that path.
        let wanted =
            root.resolve_allowing_missing(&to.path).map_err(|error| BuildError::io("open", &to.path, error))?;
        let base = if rename { wanted.parent().unwrap_or(Path::new("")).to_owned() } else { wanted.clone() };
        let mut into = Self {
            root,
            to,
            name: wanted.file_name().map(PathBuf::from),
            base: PathBuf::new(),
            open: Vec::new(),
            times: Vec::new(),
            links: HashMap::new(),
            linked: HashMap::new(),
            left: Vec::new(),
        };
        let contents = selection.items.first().filter(|item| item.target.as_os_str().is_empty());
        let dir = into.make(&base, contents)?;
        into.base = base;
        into.open.push((PathBuf::new(), dir));
        Ok(into)
    }

    /// Returns the new name of a single file, if the destination is its name.
    fn new_name(&self) -> Result<PathBuf, BuildError> {
        let missing = || format!("{} is a directory, not the name of a file", self.to.path.display());
        self.name.clone().ok_or_else(|| BuildError::Request(missing()))
    }

    /// Opens a directory of the tree, and creates it if it is missing; `contents` is the source directory whose
    /// contents are copied there.
    fn make(&mut self, path: &Path, contents: Option<&SelectedItem>) -> Result<OwnedFd, BuildError> {
        let fail = |error: io::Error| match error.raw_os_error() {
            Some(20) => BuildError::Request(format!("cannot copy to /{}: it is not a directory", path.display())),
            _ => BuildError::io("open the directory", Path::new("/").join(path), error),
        };
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        let mut missing = Vec::new();
        let mut at = path.to_owned();
        let mut dir = loop {
            match self.root.open(&at, flags) {
                Ok(dir) => break dir,
                Err(error) if error.kind() == io::ErrorKind::NotFound && !at.as_os_str().is_empty() => {
                    missing.push(at.file_name().unwrap_or_default().to_owned());
                    at.pop();
                }
                Err(error) => return Err(fail(error)),
            }
        };
        while let Some(name) = missing.pop() {
            mkdirat(&dir, &name, Mode::from_raw_mode(0o755)).map_err(|error| fail(error.into()))?;
            at.push(&name);
            dir = openat(&dir, &name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())
                .map_err(|error| fail(error.into()))?;
            let contents = contents.filter(|_| missing.is_empty());
            if let Some(item) = contents.filter(|_| self.to.whole) {
                self.set_dir_attributes(&dir, item, at.clone())?;
                continue;
            }
            let (uid, gid) = self.to.owner.unwrap_or((0, 0));
            let chmod = self.to.mode.as_ref().filter(|_| contents.is_some());
            let new = (uid, gid, chmod.map_or(0o755, |change| change.apply(0o755, true)));
            let (uid, gid, mode) = self.to.below.get(&at).copied().unwrap_or(new);
            set_owner(&dir, (uid, gid))
                .and_then(|()| rustix::fs::fchmod(&dir, Mode::from_raw_mode(mode)))
                .map_err(|error| fail(error.into()))?;
            if let Some(latest) = self.to.latest {
                self.times.push((at.clone(), self.limited(latest, 0)));
            }
        }
        Ok(dir)
    }

    /// Opens a directory below the base that was written before.
    fn dir(&mut self, path: &Path) -> Result<OwnedFd, BuildError> {
        while let Some((open, _)) = self.open.last() {
            if path.starts_with(open) {
                break;
            }
            self.open.pop();
        }
        let Some((open, fd)) = self.open.last() else {
            return Err(BuildError::Engine("the destination directory of a copy is not open".into()));
        };
        let fail = |error: Errno| BuildError::io("open the directory", self.base.join(path), error);
        let mut dir = fd.try_clone().map_err(|error| BuildError::io("open the directory", path, error))?;
        let mut at = open.clone();
        let rest: Vec<_> = path.strip_prefix(open).unwrap_or(path).iter().map(OsStr::to_owned).collect();
        let mut more = Vec::new();
        for name in rest {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            dir = openat(&dir, &name, flags, Mode::empty()).map_err(fail)?;
            at.push(&name);
            more.push((at.clone(), dir.try_clone().map_err(|error| BuildError::io("open", &at, error))?));
        }
        self.open.extend(more);
        // Closed directories are reopened from the base when they are needed.
        if self.open.len() > MAX_OPEN_DIRS {
            self.open.drain(1..self.open.len() + 1 - MAX_OPEN_DIRS);
        }
        Ok(dir)
    }

    fn item(&mut self, from: &ConfinedRoot, item: &SelectedItem, target: &Path) -> Result<(), BuildError> {
        let Some(name) = target.file_name() else {
            // The contents of a directory are copied to the base, which exists.
            return Ok(());
        };
        let parent = self.dir(target.parent().unwrap_or(Path::new("")))?;
        // A file that is copied over another one replaces it.
        self.left.retain(|left| left.target != target);
        if let Some(replaced) = self.linked.remove(target) {
            self.links.remove(&replaced);
        }
        let place = Path::new("/").join(&self.base).join(target);
        let fail = |error: Errno| BuildError::io("write", &place, error);
        match item.kind {
            SelectedFileKind::Directory => {
                match mkdirat(&parent, name, Mode::from_raw_mode(0o700)) {
                    Ok(()) => {}
                    Err(Errno::EXIST) => {
                        let there = statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW).map_err(fail)?;
                        if FileType::from_raw_mode(there.st_mode) != FileType::Directory {
                            return Err(BuildError::Request(format!(
                                "cannot copy a directory to {}: it is not a directory",
                                place.display()
                            )));
                        }
                        // A directory that is only a parent of the requested files stays unchanged.
                        if item.above {
                            return Ok(());
                        }
                    }
                    Err(error) => return Err(fail(error)),
                }
                let dir = self.dir(target)?;
                if self.to.xattrs {
                    self.xattrs(from, item, &dir)?;
                }
                self.set_dir_attributes(&dir, item, self.base.join(target))
            }
            SelectedFileKind::File => self.file(from, item, &parent, name, target),
            SelectedFileKind::Symlink => {
                let link = read_link(from, item)?;
                self.clear(&parent, name)?;
                rustix::fs::symlinkat(OsStr::from_bytes(&link), &parent, name).map_err(fail)?;
                let (uid, gid) = self.owner(item);
                let flags = AtFlags::SYMLINK_NOFOLLOW;
                rustix::fs::chownat(&parent, name, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)), flags)
                    .and_then(|()| rustix::fs::utimensat(&parent, name, &self.item_times(&item.stat), flags))
                    .map_err(fail)
            }
            SelectedFileKind::Node => {
                self.clear(&parent, name)?;
                let kind = FileType::from_raw_mode(item.stat.st_mode);
                rustix::fs::mknodat(&parent, name, kind, Mode::from_raw_mode(0o600), item.stat.st_rdev)
                    .map_err(fail)?;
                let (uid, gid) = self.owner(item);
                let flags = AtFlags::SYMLINK_NOFOLLOW;
                rustix::fs::chownat(&parent, name, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)), flags)
                    .and_then(|()| {
                        rustix::fs::chmodat(&parent, name, Mode::from_raw_mode(self.mode(item)), AtFlags::empty())
                    })
                    .and_then(|()| rustix::fs::utimensat(&parent, name, &self.item_times(&item.stat), flags))
                    .map_err(fail)
            }
        }
    }

    fn file(
        &mut self,
        from: &ConfinedRoot,
        item: &SelectedItem,
        parent: &OwnedFd,
        name: &OsStr,
        target: &Path,
    ) -> Result<(), BuildError> {
        let place = Path::new("/").join(&self.base).join(target);
        let fail = |error: Errno| BuildError::io("write", &place, error);
        let identity = (item.stat.st_dev, item.stat.st_ino);
        if item.stat.st_nlink > 1
            && self.to.xattrs
            && let Some(first) = self.links.get(&identity).cloned()
        {
            self.clear(parent, name)?;
            let above = self.dir(first.parent().unwrap_or(Path::new("")))?;
            let first = first.file_name().unwrap_or_default();
            return rustix::fs::linkat(&above, first, parent, name, AtFlags::empty()).map_err(fail);
        }
        let source = from
            .open(&item.source, OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK)
            .map_err(|error| BuildError::io("read", &item.source, error))?;
        let file = self.create(parent, name)?;
        let (uid, gid) = self.owner(item);
        let as_it_is = self.to.share
            && item.stat.st_size >= MIN_SHARED_FILE_BYTES
            && (uid, gid, self.mode(item)) == (item.stat.st_uid, item.stat.st_gid, item.stat.st_mode & 0o7777)
            && self.to.latest.is_none_or(|latest| item.stat.st_mtime < latest)
            // A file that is copied twice must not be the same file twice in one layer.
            && self.left.iter().all(|left| left.identity != identity);
        let above = self.base.join(target.parent().unwrap_or(Path::new("")));
        let as_it_is = if as_it_is { self.root.resolve(&above).ok() } else { None };
        let as_it_is = as_it_is.map(|above| rooted_path::relative(&above).join(name));
        if as_it_is.is_none() {
            copy_file_data(&source, &file).map_err(|error| BuildError::io("write", &place, error))?;
        }
        if self.to.xattrs {
            self.xattrs(from, item, &file)?;
        }
        set_owner(&file, (uid, gid)).map_err(fail)?;
        rustix::fs::fchmod(&file, Mode::from_raw_mode(self.mode(item))).map_err(fail)?;
        let times = self.item_times(&item.stat);
        rustix::fs::futimens(&file, &times).map_err(fail)?;
        if let Some(place) = as_it_is {
            self.left.push(DeferredFile { source, identity, target: target.to_owned(), place, times });
        }
        if item.stat.st_nlink > 1 {
            self.links.insert(identity, target.to_owned());
            self.linked.insert(target.to_owned(), identity);
        }
        Ok(())
    }

    /// Creates an empty file, replacing an existing one.
    fn create(&self, parent: &OwnedFd, name: &OsStr) -> Result<OwnedFd, BuildError> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let open = || openat(parent, name, flags, Mode::from_raw_mode(0o600));
        match open() {
            Err(Errno::EXIST) => {
                self.clear(parent, name)?;
                open()
            }
            other => other,
        }
        .map_err(|error| BuildError::io("create", self.base.join(name), error))
    }

    /// Removes what exists at a path, unless it is a directory.
    fn clear(&self, parent: &OwnedFd, name: &OsStr) -> Result<(), BuildError> {
        match unlinkat(parent, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(Errno::ISDIR) => Err(BuildError::Request(format!(
                "cannot copy a file to {}: it is a directory",
                Path::new("/").join(&self.base).join(name).display()
            ))),
            Err(error) => Err(BuildError::io("replace", self.base.join(name), error)),
        }
    }

    /// Sets the owner and mode of a new directory; its times are set at the end.
    fn set_dir_attributes(&mut self, dir: &OwnedFd, item: &SelectedItem, path: PathBuf) -> Result<(), BuildError> {
        let (uid, gid) = self.owner(item);
        set_owner(dir, (uid, gid))
            .and_then(|()| rustix::fs::fchmod(dir, Mode::from_raw_mode(self.mode(item))))
            .map_err(|error| BuildError::io("write", &path, error))?;
        self.times.push((path, self.item_times(&item.stat)));
        Ok(())
    }

    fn owner(&self, item: &SelectedItem) -> (u32, u32) {
        self.to.owner.unwrap_or((item.stat.st_uid, item.stat.st_gid))
    }

    fn mode(&self, item: &SelectedItem) -> u32 {
        let mode = item.stat.st_mode & 0o7777;
        self.to
            .mode
            .as_ref()
            .filter(|_| !item.above)
            .map_or(mode, |change| change.apply(mode, item.kind == SelectedFileKind::Directory))
    }

    fn item_times(&self, stat: &Stat) -> Timestamps {
        self.limited(stat.st_mtime, stat.st_mtime_nsec as i64)
    }

    fn limited(&self, seconds: i64, nanos: i64) -> Timestamps {
        let time = match self.to.latest {
            Some(latest) if seconds >= latest => Timespec { tv_sec: latest, tv_nsec: 0 },
            _ => Timespec { tv_sec: seconds, tv_nsec: nanos },
        };
        Timestamps { last_access: time, last_modification: time }
    }

    fn xattrs(&self, from: &ConfinedRoot, item: &SelectedItem, to: &OwnedFd) -> Result<(), BuildError> {
        let fail = |error: io::Error| BuildError::io("copy the attributes of", &item.source, error);
        let flags = if item.kind == SelectedFileKind::Directory { OFlags::DIRECTORY } else { OFlags::NONBLOCK };
        let source = from.open(&item.source, OFlags::RDONLY | OFlags::NOFOLLOW | flags).map_err(fail)?;
        let mut list = vec![0; 4096];
        let length = loop {
            match rustix::fs::flistxattr(&source, &mut list[..]) {
                Ok(length) => break length,
                Err(Errno::RANGE) if list.len() < 1 << 20 => list.resize(list.len() * 4, 0),
                Err(Errno::NOTSUP) => return Ok(()),
                Err(error) => return Err(fail(error.into())),
            }
        };
        for name in list[..length].split(|byte| *byte == 0) {
            let own =
                [&b"trusted.overlay."[..], b"user.overlay.", b"user.hoist.", b"security.selinux", b"security.ima"];
            if name.is_empty() || own.iter().any(|prefix| name.starts_with(prefix)) {
                continue;
            }
            let mut value = vec![0; 64 << 10];
            let Ok(length) = rustix::fs::fgetxattr(&source, OsStr::from_bytes(name), &mut value[..]) else { continue };
            match rustix::fs::fsetxattr(to, OsStr::from_bytes(name), &value[..length], XattrFlags::empty()) {
                Ok(()) | Err(Errno::NOTSUP) => {}
                Err(error) => return Err(fail(error.into())),
            }
        }
        Ok(())
    }

    /// Sets the times of the directories, now that nothing more is written below them.
    fn finish(self) -> Result<(), BuildError> {
        for (path, times) in self.times.iter().rev() {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW;
            let dir = self.root.open(path, flags).map_err(|error| BuildError::io("open", path, error))?;
            rustix::fs::futimens(&dir, times).map_err(|error| BuildError::io("write", path, error))?;
        }
        Ok(())
    }
}
