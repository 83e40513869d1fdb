//! Replaces files atomically: a reader sees either the old content or the new one.

use std::{
    io::{self, Write as _},
    path::Path,
};

use fs_err::os::unix::fs::OpenOptionsExt as _;

use crate::{hex, random};

/// The prefix of files that are not complete yet.
pub const TEMP_FILE_PREFIX: &str = ".tmp-";

/// The permissions of a replaced file, and whether it survives a power cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AtomicWrite {
    mode: u32,
    durable: bool,
}

impl AtomicWrite {
    /// Readable only by the owner. After a power cut the file has either the old content or the new one.
    pub const PRIVATE: Self = Self { mode: 0o600, durable: true };
    /// Like [`PRIVATE`](Self::PRIVATE), but readable by everyone, as far as the umask allows.
    pub const PUBLIC: Self = Self { mode: 0o666, durable: true };

    /// Sets whether the file survives a power cut. If not, writing does not wait for the disk, and the file may be
    /// empty or missing afterwards.
    #[must_use]
    pub const fn durable(self, durable: bool) -> Self {
        Self { durable, ..self }
    }

    /// Writes the new content to a temporary file, and renames that to `path`.
    ///
    /// # Errors
    /// Fails on file system errors, in which case the file keeps its old content.
    pub fn write(self, path: &Path, content: &[u8]) -> io::Result<()> {
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let temporary = directory.join(format!("{TEMP_FILE_PREFIX}{}", hex(&random::<8>())));
        let mut options = fs_err::OpenOptions::new();
        let mut file = options.write(true).create_new(true).mode(self.mode).open(&temporary)?;
        let written = file
            .write_all(content)
            .and_then(|()| if self.durable { file.sync_all() } else { Ok(()) })
            .and_then(|()| fs_err::rename(&temporary, path));
        if let Err(error) = written {
            // If writing fails, removing may fail too; report the first error.
            let _ = fs_err::remove_file(&temporary);
            return Err(error);
        }
        if self.durable { fs_err::File::open(directory)?.sync_all() } else { Ok(()) }
    }

    /// Does the same as [`write`](Self::write), unless the file already has this content: a full disk has no room for
    /// another file.
    ///
    /// # Errors
    /// Fails in the same cases as [`write`](Self::write).
    pub fn write_if_changed(self, path: &Path, content: &[u8]) -> io::Result<()> {
        if std::fs::read(path).is_ok_and(|there| there == content) { Ok(()) } else { self.write(path, content) }
    }
}

/// Removes the files that interrupted writes left in a directory. No other process may write there at the same time.
pub fn remove_temporaries(directory: &Path) {
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(TEMP_FILE_PREFIX) {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

    use super::*;

    #[test]
    fn file_is_replaced_atomically() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("record");
        for (how, content, mode) in [
            (AtomicWrite::PRIVATE, "one", 0o600),
            (AtomicWrite::PRIVATE.durable(false), "two", 0o600),
            (AtomicWrite::PUBLIC, "three", 0o644),
        ] {
            how.write(&path, content.as_bytes()).unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), content);
            let found = std::fs::metadata(&path).unwrap().permissions().mode() & 0o777;
            assert_eq!(found & !0o022, mode, "{content}");
        }
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1, "no temporary file is left");
    }

    #[test]
    fn the_old_content_stays_when_the_new_one_cannot_be_written() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(directory.path().join("taken/by a directory")).unwrap();
        AtomicWrite::PUBLIC.write(&directory.path().join("taken"), b"x").unwrap_err();
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn the_same_content_is_not_written_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("record");
        let inode = |content: &[u8]| {
            AtomicWrite::PUBLIC.write_if_changed(&path, content).unwrap();
            std::fs::metadata(&path).unwrap().ino()
        };
        let first = inode(b"one");
        assert_eq!(inode(b"one"), first);
        assert_ne!(inode(b"two"), first);
    }

    #[test]
    fn leftover_temporary_files_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        for name in [".tmp-0123", "record", ".hidden"] {
            std::fs::write(directory.path().join(name), "{").unwrap();
        }
        remove_temporaries(directory.path());
        let mut left: Vec<_> =
            std::fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, [".hidden", "record"]);
    }
}
