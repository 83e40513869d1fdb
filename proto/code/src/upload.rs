//! The client's side: writes the changes since the last snapshot.
//!
//! Each entry is followed by its content, and by a byte that says whether the file was the same before and after it was
//! read. A file that was not is sent again.

use std::{
    fs::Metadata,
    io::{self, Read, Write},
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::Path,
};

use crate::{
    CodeError, Stamp,
    entry::{END, Entry, EntryKind, write_header},
};

pub(crate) const CONTENT_VALID: u8 = 1;
pub(crate) const MAX_READ_ATTEMPTS: u64 = 3;
const BUFFER_BYTES: usize = 256 << 10;

/// An upload that is being written. Without [`Upload::finish`], the receiver stores nothing.
#[derive(Debug)]
pub struct Upload<W> {
    to: W,
    buffer: Vec<u8>,
}

impl<W: Write> Upload<W> {
    /// Begins an upload that removes the files with these stamps from the last snapshot.
    ///
    /// # Errors
    /// [`CodeError::Send`] if the receiver is gone.
    pub fn begin(mut to: W, removed: &[Stamp]) -> Result<Self, CodeError> {
        write_header(&mut to, removed).map_err(CodeError::Send)?;
        Ok(Self { to, buffer: vec![0; BUFFER_BYTES] })
    }

    /// Adds the file or link at `path` below `root`, as it is now. One that no longer exists is left out.
    ///
    /// # Errors
    /// Fails if it cannot be read, or changes every time that it is.
    pub fn add(&mut self, root: &Path, path: &Path) -> Result<(), CodeError> {
        let full = root.join(path);
        for _ in 0..MAX_READ_ATTEMPTS {
            match self.try_add(&full, path) {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(CodeError::Io(error)) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Err(CodeError::KeepsChanging(full))
    }

    /// Completes the upload.
    ///
    /// # Errors
    /// [`CodeError::Send`] if the receiver is gone.
    pub fn finish(mut self) -> Result<W, CodeError> {
        self.to.write_all(&[END]).and_then(|()| self.to.flush()).map_err(CodeError::Send)?;
        Ok(self.to)
    }

    /// Returns false if the file has changed meanwhile.
    fn try_add(&mut self, full: &Path, path: &Path) -> Result<bool, CodeError> {
        let before = fs_err::symlink_metadata(full)?;
        let mut entry = describe(path, &before);

        let is_complete = if before.is_symlink() {
            let target = fs_err::read_link(full)?;
            let mut content = target.as_os_str().as_bytes();
            entry.size = content.len() as u64;
            self.write_entry(&entry, &mut content)?
        } else if before.is_file() {
            self.write_entry(&entry, &mut fs_err::File::open(full)?)?
        } else {
            return Ok(false);
        };

        let is_same = |after: Metadata| Stamp::of(path, &after) == Stamp::of(path, &before);
        let is_valid = is_complete && fs_err::symlink_metadata(full).is_ok_and(is_same);
        self.to.write_all(&[if is_valid { CONTENT_VALID } else { 0 }]).map_err(CodeError::Send)?;
        Ok(is_valid)
    }

    /// Returns false if the content is shorter than the entry says. The announced length is written all the same.
    fn write_entry(&mut self, entry: &Entry, content: &mut dyn Read) -> Result<bool, CodeError> {
        entry.write(&mut self.to).map_err(CodeError::Send)?;

        let mut left = entry.size;
        let mut content = content.take(left);
        loop {
            let length = content.read(&mut self.buffer).map_err(|error| CodeError::Io(io::Error::other(error)))?;
            if length == 0 {
                break;
            }
            self.to.write_all(&self.buffer[..length]).map_err(CodeError::Send)?;
            left -= length as u64;
        }

        if left > 0 {
            io::copy(&mut io::repeat(0).take(left), &mut self.to).map_err(CodeError::Send)?;
        }
        Ok(left == 0)
    }
}

fn describe(path: &Path, meta: &Metadata) -> Entry {
    let modified = meta.mtime().saturating_mul(1_000_000_000).saturating_add(meta.mtime_nsec());

    Entry {
        path: path.as_os_str().as_bytes().to_vec(),
        kind: if meta.is_symlink() { EntryKind::Link } else { EntryKind::File },
        mode: (meta.mode() & 0o777) as u16,
        modified: u64::try_from(modified).unwrap_or(0),
        size: meta.len(),
        stamp: Stamp::of(path, meta).for_storing(meta),
    }
}
