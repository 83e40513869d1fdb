//! Finds directories below a root without ever leaving it.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::rc::Rc;

use rustix::fs::{Mode, OFlags, ResolveFlags, mkdirat, openat2};
use rustix::io::Errno;

/// The number of directories to keep open. Archives are sorted by directory, so nearly every entry finds its parent
/// here.
const MAX_CACHED_DIRS: usize = 64;

/// A root that paths cannot lead out of: they are relative to it, and symbolic links are resolved inside it.
pub struct SafeRoot<'a> {
    root: BorrowedFd<'a>,
    open: HashMap<Vec<u8>, Rc<OwnedFd>>,
}

impl<'a> SafeRoot<'a> {
    /// Uses an open directory as the root.
    pub fn new(root: BorrowedFd<'a>) -> SafeRoot<'a> {
        SafeRoot { root, open: HashMap::new() }
    }

    /// Opens a file below the root; follows the last component unless `flags` contains `NOFOLLOW`.
    pub fn open(&self, path: &[u8], flags: OFlags) -> io::Result<OwnedFd> {
        let path: &[u8] = if path.is_empty() { b"." } else { path };
        let mut tries = 0;
        loop {
            let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
            match openat2(self.root, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve) {
                // The kernel returns these errors if a component of the path was renamed during the lookup.
                Err(Errno::AGAIN | Errno::INTR) if tries < 100 => tries += 1,
                other => return other.map_err(io::Error::from),
            }
        }
    }

    /// Opens a directory, or returns it from those that are kept open.
    pub fn dir(&mut self, path: &[u8]) -> io::Result<Rc<OwnedFd>> {
        if let Some(fd) = self.open.get(path) {
            return Ok(Rc::clone(fd));
        }
        let fd = Rc::new(self.open(path, OFlags::RDONLY | OFlags::DIRECTORY)?);
        if self.open.len() >= MAX_CACHED_DIRS {
            self.open.clear();
        }
        self.open.insert(path.to_vec(), Rc::clone(&fd));
        Ok(fd)
    }

    /// Opens a directory, and creates it and its missing parents. `made` is called for each one that is created.
    pub fn ensure_dir(&mut self, path: &[u8], made: &mut dyn FnMut(&[u8])) -> io::Result<Rc<OwnedFd>> {
        // Start at the deepest existing directory. This is a loop, because malicious names can be very deep.
        let mut missing = Vec::new();
        let mut at = path;
        let mut dir = loop {
            match self.dir(at) {
                Ok(fd) => break fd,
                Err(e) if e.kind() == io::ErrorKind::NotFound && !at.is_empty() => {
                    let (parent, name) = split(at);
                    missing.push((at, name));
                    at = parent;
                }
                Err(e) => return Err(e),
            }
        };
        while let Some((path, name)) = missing.pop() {
            match mkdirat(dir.as_fd(), name, Mode::from_raw_mode(0o755)) {
                Ok(()) => made(path),
                Err(Errno::EXIST) => {}
                Err(e) => return Err(e.into()),
            }
            dir = self.dir(path)?;
        }
        Ok(dir)
    }

    /// Closes the directories that are kept open, because one of them may have been replaced.
    pub fn clear_dir_cache(&mut self) {
        self.open.clear();
    }
}

/// Splits a clean path into its directory and its last component.
pub(super) fn split(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|b| *b == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (b"", path),
    }
}

/// Returns the path without empty components, `.` and `..`, relative and without slashes at its ends; `None` if `..`
/// leads above the start.
pub(super) fn clean(path: &[u8]) -> Option<Vec<u8>> {
    let mut parts: Vec<&[u8]> = Vec::new();
    for part in path.split(|b| *b == b'/') {
        match part {
            b"" | b"." => {}
            b".." => {
                parts.pop()?;
            }
            name => parts.push(name),
        }
    }
    Some(parts.join(&b'/'))
}
