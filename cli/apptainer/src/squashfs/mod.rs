//! Squashfs 4.0, the file system inside a `.sif` file.
//!
//! [`SquashReader`] finds files, [`extract`] unpacks a whole image, and `write` creates one. The last two use all CPUs.
//! The kernel's squashfs is not needed.

mod codec;
mod extract;
mod read;
mod write;

use std::io;

pub use extract::extract;
pub use read::SquashReader;
pub(crate) use write::write;

/// The magic number at the start of the superblock.
pub(crate) const SQUASHFS_MAGIC: &[u8; 4] = b"hsqs";
/// The size of the superblock.
const SUPERBLOCK_BYTES: usize = 96;
/// The largest size of a metadata block before compression.
const METADATA_BLOCK_BYTES: usize = 8192;
/// The value for a missing entry in tables.
const NONE_32: u32 = u32::MAX;
const NONE_64: u64 = u64::MAX;
/// The flag in a data block's size that marks it as uncompressed.
const UNCOMPRESSED_FLAG: u32 = 1 << 24;

/// Types of inodes. The extended type of each is higher by seven.
mod kind {
    pub const DIRECTORY: u16 = 1;
    pub const FILE: u16 = 2;
    pub const SYMLINK: u16 = 3;
    pub const FIFO: u16 = 6;
    pub const EXTENDED_TYPE_OFFSET: u16 = 7;
}

/// Errors in reading or writing a file system.
#[derive(Debug, thiserror::Error)]
pub enum SquashError {
    /// The magic number is missing.
    #[error("not a squashfs file system")]
    Magic,
    /// The format version is not 4.0.
    #[error("squashfs version {0}.{1} is not supported, only 4.0")]
    Version(u16, u16),
    /// The algorithm is not supported.
    #[error("compression {0} is not supported; expected gzip, xz, lz4 or zstd")]
    Compression(String),
    /// The tables are inconsistent.
    #[error("the squashfs file system is damaged: {0}")]
    Damaged(&'static str),
    /// A file in the image or in a directory cannot be read or written.
    #[error("cannot {action} {path}")]
    Io {
        /// The operation, as a verb.
        action: &'static str,
        path: String,
        #[source]
        source: io::Error,
    },
    /// The file system itself cannot be read or written.
    #[error("cannot {0} the file system")]
    Image(&'static str, #[source] io::Error),
    /// A file has grown beyond what the format can express.
    #[error("{0}: too large for squashfs")]
    TooLarge(String),
}

impl SquashError {
    fn io(action: &'static str, path: &std::path::Path) -> impl FnOnce(io::Error) -> SquashError {
        let path = path.display().to_string();
        move |source| SquashError::Io { action, path, source }
    }
}

/// Returns the number of threads that work at the same time.
fn workers() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(64)
}

#[cfg(test)]
mod tests;
