//! Walks down a tree with a list of directories instead of a recursive function, and keeps only a few of them open.
//! Deeply nested directories therefore exhaust neither the stack nor the file descriptors.

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;

use rustix::fs::{Mode, OFlags, openat};

use super::root::names;

/// The maximum number of open directories. Ancestors beyond it are closed, and reopened from their children when
/// needed.
const MAX_OPEN_DIRS: usize = 32;

const OPEN_DIR_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

struct DirWalkLevel<T> {
    dir: Option<OwnedFd>,
    /// The names that remain to be visited, in reverse order.
    left: Vec<OsString>,
    about: T,
}

/// The directories from the top of a walk to its current position. `T` is the caller's data for each of them.
pub(crate) struct DirWalker<T> {
    levels: Vec<DirWalkLevel<T>>,
}

impl<T> DirWalker<T> {
    /// Starts at an open directory.
    ///
    /// # Errors
    /// If the directory cannot be listed.
    pub(crate) fn new(dir: OwnedFd, about: T) -> io::Result<Self> {
        let mut descent = Self { levels: Vec::new() };
        descent.push(dir, about)?;
        Ok(descent)
    }

    fn push(&mut self, dir: OwnedFd, about: T) -> io::Result<()> {
        let mut left = names(&dir)?;
        left.reverse();
        self.levels.push(DirWalkLevel { dir: Some(dir), left, about });
        // The top stays open, because its parent may be any directory.
        if let Some(far) = self.levels.len().checked_sub(MAX_OPEN_DIRS).filter(|far| *far > 0) {
            self.levels[far].dir = None;
        }
        Ok(())
    }

    /// Returns the next name in the current directory, together with that directory; `None` once all were visited.
    pub(crate) fn next(&mut self) -> Option<(&OwnedFd, &T, OsString)> {
        let level = self.levels.last_mut()?;
        let name = level.left.pop()?;
        Some((level.dir.as_ref()?, &level.about, name))
    }

    /// Enters a directory below the current one.
    ///
    /// # Errors
    /// If the directory cannot be opened or listed.
    pub(crate) fn enter(&mut self, name: &OsString, about: T) -> io::Result<()> {
        let Some(dir) = self.levels.last().and_then(|level| level.dir.as_ref()) else {
            return Err(io::Error::other("the walk has ended"));
        };
        let next = openat(dir, name, OPEN_DIR_FLAGS, Mode::empty())?;
        self.push(next, about)
    }

    /// Returns to the parent directory. Returns the data of the directory that was left, or `None` if the walk has
    /// ended.
    ///
    /// # Errors
    /// If the parent directory cannot be opened.
    pub(crate) fn leave(&mut self) -> io::Result<Option<T>> {
        let Some(done) = self.levels.pop() else { return Ok(None) };
        if let (Some(above), Some(dir)) = (self.levels.last_mut(), &done.dir)
            && above.dir.is_none()
        {
            above.dir = Some(openat(dir, "..", OPEN_DIR_FLAGS, Mode::empty())?);
        }
        Ok(Some(done.about))
    }

    /// Returns the depth of the current directory, which is 1 at the top.
    pub(crate) fn depth(&self) -> usize {
        self.levels.len()
    }
}
