//! Reads an archive entry by entry from a stream.

use std::io::{self, BufRead};

use super::header::{self, HeaderBlock, read_block};
use super::pax::PaxHeader;
use super::{TAR_BLOCK_BYTES, TarEntry, TarEntryKind, TarTimestamp, error::TarError, sparse};

/// The maximum size of extended headers and long names, the same as in Go's reader.
const MAX_EXTENDED_HEADER_BYTES: u64 = 1 << 20;

/// A reader of archives. After [`TarReader::next_entry`], the entry's stored bytes are read with [`TarReader::fill`]
/// and [`TarReader::consume`]; unread ones are skipped.
pub struct TarReader<R> {
    reader: R,
    remaining: u64,
    padding: u64,
    global: PaxHeader,
    ended: bool,
    has_end_marker: bool,
}

impl<R: BufRead> TarReader<R> {
    /// Creates a reader at the start of an archive.
    pub fn new(reader: R) -> TarReader<R> {
        TarReader {
            reader,
            remaining: 0,
            padding: 0,
            global: PaxHeader::default(),
            ended: false,
            has_end_marker: false,
        }
    }

    /// Returns the stream at its current position.
    pub fn into_inner(self) -> R {
        self.reader
    }

    /// Returns the number of unread bytes that are stored for the current entry.
    pub fn remaining(&self) -> u64 {
        self.remaining
    }

    /// Returns some of the current entry's stored bytes, or none at their end.
    pub fn fill(&mut self) -> io::Result<&[u8]> {
        if self.remaining == 0 {
            return Ok(&[]);
        }
        let buffer = loop {
            match self.reader.fill_buf() {
                Ok(_) => break self.reader.fill_buf()?,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        };
        if buffer.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let length = buffer.len().min(usize::try_from(self.remaining).unwrap_or(usize::MAX));
        Ok(&buffer[..length])
    }

    /// Marks `n` bytes of the last [`TarReader::fill`] as read.
    pub fn consume(&mut self, n: usize) {
        debug_assert!(n as u64 <= self.remaining);
        self.reader.consume(n);
        self.remaining -= n as u64;
    }

    /// Returns whether the archive has ended with a zero block, and not just with its stream.
    pub fn has_end_marker(&self) -> bool {
        self.has_end_marker
    }

    /// Returns the next entry, or `None` at the end of the archive.
    pub fn next_entry(&mut self) -> Result<Option<TarEntry>, TarError> {
        self.skip(self.remaining)?;
        self.remaining = 0;
        // Docker's command line does not pad an archive with a single file, but ends it with the file's last byte.
        self.ended |= !self.pass(self.padding)?;
        self.padding = 0;
        let mut local = PaxHeader::default();
        let (mut long_name, mut long_link) = (None, None);
        loop {
            let Some(block) = self.header()? else { return Ok(None) };
            match block[header::TYPEFLAG_OFFSET] {
                b'x' | b'X' => {
                    let records = self.extra(&block)?;
                    local.read(&records)?;
                }
                b'g' => {
                    let records = self.extra(&block)?;
                    self.global.read(&records)?;
                }
                b'L' => long_name = Some(header::text(&self.extra(&block)?).to_vec()),
                b'K' => long_link = Some(header::text(&self.extra(&block)?).to_vec()),
                // The label of a volume does not describe a file.
                b'V' => {
                    self.extra(&block)?;
                }
                _ => return self.entry(&block, local.merged_over(&self.global), long_name, long_link).map(Some),
            }
        }
    }

    /// Returns the next header block, or `None` at the end. Some programs end an archive with a single zero block,
    /// others with two.
    fn header(&mut self) -> Result<Option<HeaderBlock>, TarError> {
        if self.ended {
            return Ok(None);
        }
        let mut block: HeaderBlock = [0; TAR_BLOCK_BYTES];
        loop {
            match self.reader.fill_buf() {
                Ok([]) => {
                    self.ended = true;
                    return Ok(None);
                }
                Ok(_) => break,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(TarError::Io(e)),
            }
        }
        read_block(&mut self.reader, &mut block)?;
        if block.iter().all(|b| *b == 0) {
            self.has_end_marker = true;
            self.ended = true;
            return Ok(None);
        }
        let stored = header::number(&block[header::CHECKSUM_FIELD], "checksum").map_err(|_| TarError::Checksum)?;
        let (unsigned, signed) = header::checksums(&block);
        if stored != unsigned && stored != signed {
            return Err(TarError::Checksum);
        }
        Ok(Some(block))
    }

    /// Returns the data of an extension header, which describes the next entry.
    fn extra(&mut self, block: &HeaderBlock) -> Result<Vec<u8>, TarError> {
        let size = header::unsigned(&block[header::SIZE_FIELD], "size")?;
        if size > MAX_EXTENDED_HEADER_BYTES {
            return Err(TarError::TooLarge(size));
        }
        let mut data = vec![0; size as usize];
        self.reader.read_exact(&mut data).map_err(TarError::Io)?;
        self.skip(padding(size))?;
        Ok(data)
    }

    fn entry(
        &mut self,
        block: &HeaderBlock,
        pax: PaxHeader,
        long_name: Option<Vec<u8>>,
        long_link: Option<Vec<u8>>,
    ) -> Result<TarEntry, TarError> {
        let path = pax.sparse.name.clone().or(pax.path.clone()).or(long_name).unwrap_or_else(|| short_name(block));
        let link =
            pax.link.clone().or(long_link).unwrap_or_else(|| header::text(&block[header::LINKNAME_FIELD]).to_vec());
        let kind = match block[header::TYPEFLAG_OFFSET] {
            // Before directories had their own type, they were marked by a trailing slash.
            0 | b'0' if path.ends_with(b"/") => TarEntryKind::Directory,
            0 | b'0' | b'7' | b'S' => TarEntryKind::File,
            b'1' => TarEntryKind::HardLink,
            b'2' => TarEntryKind::Symlink,
            b'3' => TarEntryKind::CharDevice,
            b'4' => TarEntryKind::BlockDevice,
            b'5' => TarEntryKind::Directory,
            b'6' => TarEntryKind::Fifo,
            other => return Err(TarError::Kind(other.into())),
        };
        // According to POSIX only files have data, but other entries may still state a size.
        let mut stored = match (kind, pax.size) {
            (TarEntryKind::File, Some(size)) => size,
            (TarEntryKind::File, None) => header::unsigned(&block[header::SIZE_FIELD], "size")?,
            _ => 0,
        };
        self.padding = padding(stored);
        let (mut size, mut map) = (stored, None);
        if block[header::TYPEFLAG_OFFSET] == b'S' {
            let (pieces, real) = sparse::old_gnu(block, &mut self.reader)?;
            (size, map) = (real, Some(pieces));
        } else if kind == TarEntryKind::File && (pax.sparse.present || pax.sparse.major.is_some()) {
            let real = pax.sparse.real_size.ok_or(TarError::Sparse)?;
            let pieces = match (pax.sparse.major, pax.sparse.minor) {
                (Some(1), Some(0)) => {
                    let (pieces, used) = sparse::read_inline_map(&mut self.reader, stored)?;
                    stored = stored.checked_sub(used).ok_or(TarError::Sparse)?;
                    pieces
                }
                (None | Some(0), _) => sparse::pairs(&pax.sparse.map)?,
                _ => return Err(TarError::Sparse),
            };
            (size, map) = (real, Some(pieces));
        }
        if i64::try_from(size).is_err() || i64::try_from(stored).is_err() {
            return Err(TarError::Header("size"));
        }
        if let Some(map) = &map {
            sparse::check(map, size, stored)?;
        }
        self.remaining = stored;
        let device = matches!(kind, TarEntryKind::CharDevice | TarEntryKind::BlockDevice);
        let device_number = |field| -> Result<u32, TarError> {
            if !device {
                return Ok(0);
            }
            u32::try_from(header::unsigned(field, "device number")?).map_err(|_| TarError::Header("device number"))
        };
        Ok(TarEntry {
            kind,
            mode: (header::number(&block[header::MODE_FIELD], "mode")? & 0o7777) as u32,
            uid: pax.uid.map_or_else(|| header::unsigned(&block[header::UID_FIELD], "uid"), Ok)?,
            gid: pax.gid.map_or_else(|| header::unsigned(&block[header::GID_FIELD], "gid"), Ok)?,
            size,
            mtime: match pax.mtime {
                Some(time) => time,
                None => TarTimestamp { secs: header::number(&block[header::MTIME_FIELD], "mtime")?, nanos: 0 },
            },
            atime: pax.atime,
            major: device_number(&block[header::DEVMAJOR_FIELD])?,
            minor: device_number(&block[header::DEVMINOR_FIELD])?,
            xattrs: pax.xattrs,
            sparse: map,
            path,
            link,
        })
    }

    fn skip(&mut self, n: u64) -> Result<(), TarError> {
        if self.pass(n)? { Ok(()) } else { Err(TarError::Io(io::ErrorKind::UnexpectedEof.into())) }
    }

    /// Skips this many bytes; returns whether there were enough.
    fn pass(&mut self, mut n: u64) -> Result<bool, TarError> {
        while n > 0 {
            let available = match self.reader.fill_buf() {
                Ok([]) => return Ok(false),
                Ok(buffer) => buffer.len(),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                Err(e) => return Err(TarError::Io(e)),
            };
            let step = available.min(usize::try_from(n).unwrap_or(usize::MAX));
            self.reader.consume(step);
            n -= step as u64;
        }
        Ok(true)
    }
}

/// Returns the name, preceded by the prefix in ustar's and star's headers.
fn short_name(block: &HeaderBlock) -> Vec<u8> {
    let name = header::text(&block[header::NAME_FIELD]);
    let magic = &block[header::MAGIC_FIELD];
    let prefix: &[u8] = if magic.starts_with(b"ustar\0") {
        let star = &block[508..512] == b"tar\0";
        header::text(&block[if star { 345..476 } else { header::PREFIX_FIELD }])
    } else {
        b""
    };
    if prefix.is_empty() { name.to_vec() } else { [prefix, b"/", name].concat() }
}

fn padding(size: u64) -> u64 {
    (TAR_BLOCK_BYTES as u64 - size % TAR_BLOCK_BYTES as u64) % TAR_BLOCK_BYTES as u64
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn missing_padding_is_accepted_but_truncated_data_is_not() {
        let mut writer = tar::Builder::new(Vec::new());
        for name in ["one", "two"] {
            let mut header = tar::Header::new_gnu();
            header.set_size(30);
            header.set_cksum();
            writer.append_data(&mut header, name, [b'x'; 30].as_slice()).unwrap();
        }
        let whole = writer.into_inner().unwrap();
        let entries = |length: usize| {
            let mut reader = TarReader::new(&whole[..length]);
            let mut count = 0;
            while reader.next_entry()?.is_some() {
                count += 1;
            }
            Ok::<_, TarError>(count)
        };
        let end = 512 + 512 + 512 + 30;
        assert_eq!(entries(whole.len()).unwrap(), 2);
        assert_eq!(entries(end + 7).unwrap(), 2);
        assert_eq!(entries(end).unwrap(), 2);
        assert_matches!(entries(end - 1), Err(TarError::Io(_)));
        assert_matches!(entries(512 + 512 + 100), Err(TarError::Io(_)));
    }
}
