//! The records that uploads and stored indexes have in common. Numbers are little-endian.
//!
//! Both begin with [`FORMAT`] and the stamps of the files that are removed from the snapshot below. Then come the added
//! files, each after the byte [`ENTRY_FOLLOWS`], and last the byte [`END`].

use std::io::{self, Read, Write};

use crate::{CodeError, Stamp};

const FORMAT: [u8; 8] = *b"hcode/1\n";
const ENTRY_FOLLOWS: u8 = 1;
pub(crate) const END: u8 = 0;

/// Limits the memory for a snapshot's list of files.
pub(crate) const MAX_FILES: usize = 1_000_000;
pub(crate) const MAX_PATH_BYTES: usize = 4095;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EntryKind {
    File = 0,
    /// Its content is its target.
    Link = 1,
}

/// A file or link. Directories only exist through what they contain, as in git.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub path: Vec<u8>,
    pub kind: EntryKind,
    pub mode: u16,
    /// Nanoseconds since 1970.
    pub modified: u64,
    pub size: u64,
    pub stamp: Stamp,
}

impl Entry {
    pub fn write(&self, to: &mut impl Write) -> io::Result<()> {
        let length = u16::try_from(self.path.len()).map_err(|_| io::ErrorKind::InvalidFilename)?;

        to.write_all(&[ENTRY_FOLLOWS, self.kind as u8])?;
        to.write_all(&self.mode.to_le_bytes())?;
        to.write_all(&self.modified.to_le_bytes())?;
        to.write_all(&self.size.to_le_bytes())?;
        to.write_all(&self.stamp.0.to_le_bytes())?;
        to.write_all(&length.to_le_bytes())?;
        to.write_all(&self.path)
    }

    /// Reads the next entry; `None` at the end.
    pub fn read(from: &mut impl Read) -> Result<Option<Self>, CodeError> {
        match read_array(from)? {
            [END] => return Ok(None),
            [ENTRY_FOLLOWS] => {}
            _ => return Err(CodeError::Malformed("unknown record")),
        }

        let kind = match read_array(from)? {
            [0] => EntryKind::File,
            [1] => EntryKind::Link,
            _ => return Err(CodeError::Malformed("unknown type of file")),
        };
        let mode = u16::from_le_bytes(read_array(from)?);
        let modified = read_number(from)?;
        let size = read_number(from)?;
        let stamp = Stamp(read_number(from)?);

        let mut path = vec![0; u16::from_le_bytes(read_array(from)?).into()];
        from.read_exact(&mut path)?;
        Ok(Some(Self { path, kind, mode, modified, size, stamp }))
    }

    /// Refuses a name that leads out of the directory, and what no file system can store.
    pub fn check(&self) -> Result<(), CodeError> {
        let is_name = |part: &[u8]| !matches!(part, b"" | b"." | b"..");
        if self.path.contains(&0) || !self.path.split(|byte| *byte == b'/').all(is_name) {
            return Err(self.invalid("it is not a relative path"));
        }

        let is_long_link = self.kind == EntryKind::Link && self.size > MAX_PATH_BYTES as u64;
        if self.path.len() > MAX_PATH_BYTES || is_long_link {
            return Err(self.invalid("it is too long"));
        }
        Ok(())
    }

    pub fn invalid(&self, why: &'static str) -> CodeError {
        CodeError::InvalidPath { path: String::from_utf8_lossy(&self.path).into_owned(), why }
    }

    /// Returns the path of the entry's directory, which is empty at the top.
    pub fn directory(&self) -> &[u8] {
        parent(&self.path)
    }
}

pub(crate) fn parent(path: &[u8]) -> &[u8] {
    &path[..path.iter().rposition(|byte| *byte == b'/').unwrap_or(0)]
}

pub(crate) fn write_header(to: &mut impl Write, removed: &[Stamp]) -> io::Result<()> {
    to.write_all(&FORMAT)?;
    to.write_all(&(removed.len() as u64).to_le_bytes())?;
    to.write_all(&Stamp::encode_all(removed.iter().copied()))
}

/// Returns the removed stamps, sorted.
pub(crate) fn read_header(from: &mut impl Read) -> Result<Vec<Stamp>, CodeError> {
    if read_array(from)? != FORMAT {
        return Err(CodeError::Malformed("unknown format"));
    }
    let count = read_number(from)?;
    if count > MAX_FILES as u64 {
        return Err(CodeError::TooManyFiles);
    }

    let mut removed = (0..count).map(|_| read_number(from).map(Stamp)).collect::<io::Result<Vec<_>>>()?;
    removed.sort_unstable();
    Ok(removed)
}

pub(crate) fn read_number(from: &mut impl Read) -> io::Result<u64> {
    read_array(from).map(u64::from_le_bytes)
}

pub(crate) fn read_array<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}
