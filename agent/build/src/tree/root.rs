//! An open directory that paths cannot escape from.

use std::ffi::{OsStr, OsString};
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};

use hoist_toolbox::ids::{AvailableIds, RecordedOwner};
use hoist_toolbox::rooted_path;
use rustix::fs::{CWD, Dir, FileType, Mode, OFlags, ResolveFlags, Stat, openat, openat2};
use rustix::io::Errno;

/// The size limit for files such as `/etc/passwd`. They are small, so a larger one is treated as malicious.
const MAX_SMALL_FILE_BYTES: u64 = 8 << 20;

/// The maximum number of symbolic links to follow, the same as the kernel's.
const MAX_SYMLINK_HOPS: usize = 40;

/// A root directory: paths are relative to it, and symbolic links are resolved inside it.
pub(crate) struct ConfinedRoot {
    fd: OwnedFd,
}

/// Returns a file's attributes with the owner that its image gives it, where all files belong to one user. The file is
/// `name` in the directory `at`, or without a name `at` itself.
pub(crate) fn as_in_image(at: &OwnedFd, name: Option<&OsStr>, mut stat: Stat) -> Stat {
    if let Some(noted) = AvailableIds::is_single_id().then(|| RecordedOwner::read_at(at, name)).flatten() {
        (stat.st_uid, stat.st_gid) = (noted.uid, noted.gid);
    }
    stat
}

impl ConfinedRoot {
    pub(crate) fn new(fd: OwnedFd) -> Self {
        Self { fd }
    }

    /// Opens a directory of the host as a root.
    pub(crate) fn at(path: &Path) -> io::Result<Self> {
        let fd = openat(CWD, path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Self { fd })
    }

    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    pub(crate) fn into_fd(self) -> OwnedFd {
        self.fd
    }

    /// Opens a file below the root; follows the last component unless `flags` contains `NOFOLLOW`.
    pub(crate) fn open(&self, path: &Path, flags: OFlags) -> io::Result<OwnedFd> {
        let path = relative(path);
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        let mut tries = 0;
        loop {
            match openat2(&self.fd, &path, flags | OFlags::CLOEXEC, Mode::empty(), resolve) {
                // The kernel returns these errors if a component of the path was renamed during the lookup.
                Err(Errno::AGAIN | Errno::INTR) if tries < 100 => tries += 1,
                other => return other.map_err(io::Error::from),
            }
        }
    }

    /// Returns the attributes of a file; follows a symbolic link at the end of the path.
    pub(crate) fn stat(&self, path: &Path) -> io::Result<Stat> {
        self.look(path, OFlags::PATH)
    }

    /// Returns the attributes of a file; does not follow a symbolic link at the end of the path.
    pub(crate) fn lstat(&self, path: &Path) -> io::Result<Stat> {
        self.look(path, OFlags::PATH | OFlags::NOFOLLOW)
    }

    fn look(&self, path: &Path, flags: OFlags) -> io::Result<Stat> {
        let file = self.open(path, flags)?;
        let stat = rustix::fs::fstat(&file)?;
        Ok(as_in_image(&file, None, stat))
    }

    /// Returns the target of a symbolic link.
    pub(crate) fn read_link(&self, path: &Path) -> io::Result<OsString> {
        let link = self.open(path, OFlags::PATH | OFlags::NOFOLLOW)?;
        Ok(OsString::from_vec(rustix::fs::readlinkat(&link, "", Vec::new())?.into_bytes()))
    }

    /// Returns whether the path is a directory.
    pub(crate) fn is_dir(&self, path: &Path) -> bool {
        self.stat(path).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Directory)
    }

    /// Returns the path without symbolic links, relative to the root.
    ///
    /// # Errors
    /// If the path does not exist.
    pub(crate) fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        let place = |fd: &OwnedFd| std::fs::read_link(format!("/proc/self/fd/{}", fd.as_raw_fd()));
        let (own, found) = (place(&self.fd)?, place(&self.open(path, OFlags::PATH)?)?);
        // In a detached mount, the kernel reports the root as "/".
        Ok(found.strip_prefix(&own).map_or_else(|_| relative(&found), Path::to_owned))
    }

    /// Returns where a path leads, whether or not it exists: all links, even the last one, are followed within the
    /// root.
    ///
    /// # Errors
    /// If there are more links than the kernel would follow.
    pub(crate) fn resolve_allowing_missing(&self, path: &Path) -> io::Result<PathBuf> {
        if let Ok(real) = self.resolve(path) {
            return Ok(rooted_path::relative(&real));
        }
        let mut left: Vec<OsString> = rooted_path::relative(path).iter().rev().map(OsStr::to_owned).collect();
        let (mut place, mut links) = (PathBuf::new(), 0);
        while let Some(part) = left.pop() {
            if part == ".." {
                place.pop();
                continue;
            }
            place.push(&part);
            let Ok(target) = self.read_link(&place) else { continue };
            links += 1;
            if links > MAX_SYMLINK_HOPS {
                return Err(Errno::LOOP.into());
            }
            place.pop();
            if Path::new(&target).is_absolute() {
                place = PathBuf::new();
            }
            let parts = Path::new(&target).components().rev();
            left.extend(
                parts
                    .filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir))
                    .map(|part| part.as_os_str().to_owned()),
            );
        }
        Ok(place)
    }

    /// Returns the contents of a small file, or `None` if it does not exist.
    pub(crate) fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        match self.open(path, OFlags::RDONLY | OFlags::NONBLOCK) {
            Ok(fd) => {
                let mut bytes = Vec::new();
                std::fs::File::from(fd).take(MAX_SMALL_FILE_BYTES).read_to_end(&mut bytes)?;
                Ok(Some(bytes))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Returns the names in an open directory, sorted by bytes.
pub(crate) fn names(dir: impl AsFd) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if name != b"." && name != b".." {
            names.push(OsString::from_vec(name.to_vec()));
        }
    }
    names.sort_by(|a, b| a.as_bytes().cmp(b.as_bytes()));
    Ok(names)
}

/// Returns the path without leading slashes, `.` and `..` (which never leads above the root); `.` if nothing is left.
pub(crate) fn relative(path: &Path) -> PathBuf {
    let clean = rooted_path::relative(path);
    if clean.as_os_str().is_empty() { PathBuf::from(".") } else { clean }
}
