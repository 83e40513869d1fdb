//! Reserves disk space for a file, so that it can still be written when the disk is full.
//!
//! To make room on a full disk, users remove services, images and build caches. Databases must record each removal
//! before they can free anything, and need some space for that: [`DiskReservation`] reserves it for one file.

use std::{fs::File, path::Path};

use rustix::fs::{FallocateFlags, fallocate};

/// How much can be written to a file on a full disk: enough for thousands of removals.
const RESERVED_BYTES: u64 = 4 << 20;

/// Disk blocks that are reserved for a file, within its length and beyond its end. They stay reserved when the process
/// exits.
#[derive(Debug)]
pub struct DiskReservation {
    file: File,
    /// The file's length when blocks were last reserved, if they were.
    length: Option<u64>,
}

impl DiskReservation {
    /// Reserves blocks for a file; returns `None` if the file does not exist.
    pub fn open(path: &Path) -> Option<Self> {
        let mut room = Self { file: File::options().write(true).open(path).ok()?, length: None };
        room.renew();
        Some(room)
    }

    /// Reserves blocks again if the file has grown into them, or was truncated, which frees them.
    ///
    /// Ignores failures, because the file remains usable: some file systems do not support this, and a full disk has no
    /// blocks left.
    pub fn renew(&mut self) {
        let Ok(length) = self.file.metadata().map(|look| look.len()) else { return };
        if Some(length) != self.length
            && fallocate(&self.file, FallocateFlags::KEEP_SIZE, 0, length + RESERVED_BYTES).is_ok()
        {
            self.length = Some(length);
        }
    }
}

impl Drop for DiskReservation {
    /// A database may truncate its file when it is closed.
    fn drop(&mut self) {
        self.renew();
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn blocks_are_reserved_beyond_the_end_of_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        assert!(DiskReservation::open(&path).is_none());
        let file = File::create(&path).unwrap();
        let mut room = DiskReservation::open(&path).unwrap();
        let look = || std::fs::metadata(&path).unwrap();
        assert_eq!((look().len(), look().blocks() * 512 >= RESERVED_BYTES), (0, true));
        file.set_len(8 << 20).unwrap();
        room.renew();
        assert!(look().blocks() * 512 >= (8 << 20) + RESERVED_BYTES);
        file.set_len(100).unwrap();
        drop(room);
        assert_eq!((look().len(), look().blocks() * 512 >= RESERVED_BYTES), (100, true));
    }
}
