//! Reads and writes the tar format: ustar, PAX, GNU long names and both families of sparse files.
//!
//! Names, link targets and extended attributes are bytes, as on the disk. Nothing here accesses a file system.

mod error;
mod header;
mod pax;
mod reader;
mod sparse;
mod writer;

pub use error::TarError;
pub use reader::TarReader;
pub use writer::TarWriter;

/// The size of tar's records: a header is one record, and data is padded to whole ones.
pub const TAR_BLOCK_BYTES: usize = 512;

/// The type of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TarEntryKind {
    /// A regular file.
    File,
    /// Another name of a file; [`TarEntry::link`] is the other name.
    HardLink,
    /// A symbolic link.
    Symlink,
    /// A character device.
    CharDevice,
    /// A block device.
    BlockDevice,
    /// A directory.
    Directory,
    /// A named pipe.
    Fifo,
}

/// A point in time: seconds since 1970 and nanoseconds after them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct TarTimestamp {
    /// Seconds, negative before 1970.
    pub secs: i64,
    /// Nanoseconds after these seconds.
    pub nanos: u32,
}

/// The description of one entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TarEntry {
    /// The entry's path, as written in the archive.
    pub path: Vec<u8>,
    pub kind: TarEntryKind,
    /// The permissions with the setuid, setgid and sticky bits, without the file type.
    pub mode: u32,
    /// The owner's user ID.
    pub uid: u64,
    /// The owner's group ID.
    pub gid: u64,
    /// The file's size (including holes); 0 for everything that is not a file.
    pub size: u64,
    /// The modification time.
    pub mtime: TarTimestamp,
    /// The access time, if it is given.
    pub atime: Option<TarTimestamp>,
    /// Target of links.
    pub link: Vec<u8>,
    /// Major number of devices.
    pub major: u32,
    /// Minor number of devices.
    pub minor: u32,
    /// Extended attributes.
    pub xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    /// For sparse files, the pieces that are stored, as (offset, length), ascending.
    pub sparse: Option<Vec<(u64, u64)>>,
}

impl TarEntry {
    /// Creates an entry with this name and type, owned by root, without data.
    pub fn new(path: impl Into<Vec<u8>>, kind: TarEntryKind, mode: u32) -> TarEntry {
        TarEntry {
            path: path.into(),
            kind,
            mode,
            uid: 0,
            gid: 0,
            size: 0,
            mtime: TarTimestamp::default(),
            atime: None,
            link: Vec::new(),
            major: 0,
            minor: 0,
            xattrs: Vec::new(),
            sparse: None,
        }
    }
}
