//! Archives a layer that is stored as a patch on a base. The archive equals that of the whole layer in one directory.

use std::ffi::CStr;
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

use super::ArchiveError;
use super::walk::{ArchiveWalker, join, list_names};
use crate::overlay::is_opaque;
use crate::unpack::lossy;

impl<W: Write> ArchiveWalker<'_, W> {
    /// Writes a directory that both the patch and the base have. The builder limits the depth of a patch, and thereby
    /// that of this recursion.
    pub(super) fn patched(&mut self, patch: &OwnedFd, base: &OwnedFd, name: &[u8]) -> Result<(), ArchiveError> {
        let stat = rustix::fs::fstat(patch).map_err(read_error("look at", name))?;
        self.directory_entry(patch, &stat, name, is_opaque(base))?;

        let changed = list_names(patch, name)?;
        let mut children = list_names(base, name)?;
        children.extend_from_slice(&changed);
        children.sort();
        children.dedup();

        for child in children {
            let path = join(name, child.to_bytes());
            if changed.binary_search(&child).is_ok() {
                self.changed_child(patch, base, &child, path)?;
            } else {
                self.subtree(base.as_fd(), &child, path)?;
            }
        }
        Ok(())
    }

    fn changed_child(
        &mut self,
        patch: &OwnedFd,
        base: &OwnedFd,
        child: &CStr,
        path: Vec<u8>,
    ) -> Result<(), ArchiveError> {
        let stat = rustix::fs::statat(patch, child, AtFlags::SYMLINK_NOFOLLOW).map_err(read_error("look at", &path))?;
        let is_removed = FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice && stat.st_rdev == 0;
        if is_removed || child.to_bytes().starts_with(b".wh.") {
            return Ok(());
        }

        let in_patch = open_if_directory(patch.as_fd(), child).map_err(read_error("open", &path))?;
        let in_base = open_if_directory(base.as_fd(), child).map_err(read_error("open", &path))?;
        match (in_patch, in_base) {
            (Some(in_patch), Some(in_base)) => self.patched(&in_patch, &in_base, &path),
            _ => self.subtree(patch.as_fd(), child, path),
        }
    }
}

fn open_if_directory(parent: BorrowedFd<'_>, child: &CStr) -> Result<Option<OwnedFd>, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match rustix::fs::openat(parent, child, flags, Mode::empty()) {
        Ok(dir) => Ok(Some(dir)),
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
        Err(error) => Err(error),
    }
}

fn read_error(action: &'static str, path: &[u8]) -> impl FnOnce(Errno) -> ArchiveError {
    move |error| ArchiveError::Read { action, path: lossy(path), source: error.into() }
}
