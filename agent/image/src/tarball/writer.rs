//! Writes archives: ustar headers where they suffice, PAX records otherwise.

use std::io::{self, Read, Write};

use super::header::{self, HeaderBlock};
use super::{TAR_BLOCK_BYTES, TarEntry, TarEntryKind, pax};

/// A writer of archives. [`TarWriter::finish`] must be called to write the end.
pub struct TarWriter<W> {
    writer: W,
}

impl<W: Write> TarWriter<W> {
    /// Creates a writer at the start of a stream.
    pub fn new(writer: W) -> TarWriter<W> {
        TarWriter { writer }
    }

    /// Writes one entry. For a file, `data` must contain at least [`TarEntry::size`] bytes; for other types, it is not
    /// read.
    pub fn append(&mut self, entry: &TarEntry, data: &mut dyn Read) -> io::Result<()> {
        let size = if entry.kind == TarEntryKind::File { entry.size } else { 0 };
        self.write_entry(entry, size, Vec::new(), data)
    }

    /// Writes a file of which `data` only has these pieces, given by offset and length, in GNU's format 0.1.
    pub fn append_sparse(&mut self, entry: &TarEntry, pieces: &[(u64, u64)], data: &mut dyn Read) -> io::Result<()> {
        let map: Vec<String> = pieces.iter().map(|(offset, length)| format!("{offset},{length}")).collect();
        let mut records = Vec::new();
        pax::put(&mut records, b"GNU.sparse.size", entry.size.to_string().as_bytes());
        pax::put(&mut records, b"GNU.sparse.numblocks", pieces.len().to_string().as_bytes());
        pax::put(&mut records, b"GNU.sparse.map", map.join(",").as_bytes());

        self.write_entry(entry, pieces.iter().map(|(_, length)| length).sum(), records, data)
    }

    fn write_entry(
        &mut self,
        entry: &TarEntry,
        size: u64,
        mut records: Vec<u8>,
        data: &mut dyn Read,
    ) -> io::Result<()> {
        let mut block: HeaderBlock = [0; TAR_BLOCK_BYTES];
        fill(&mut block, entry, size, &mut records);
        if !records.is_empty() {
            let mut extended: HeaderBlock = [0; TAR_BLOCK_BYTES];
            let name = [b"PaxHeaders/".as_slice(), base_name(&entry.path)].concat();
            let header = TarEntry {
                mode: 0o644,
                mtime: super::TarTimestamp::default(),
                ..TarEntry::new(&name[..name.len().min(100)], TarEntryKind::File, 0o644)
            };
            fill(&mut extended, &header, records.len() as u64, &mut Vec::new());
            extended[header::TYPEFLAG_OFFSET] = b'x';
            seal(&mut extended);
            self.writer.write_all(&extended)?;
            self.writer.write_all(&records)?;
            self.pad(records.len() as u64)?;
        }
        seal(&mut block);
        self.writer.write_all(&block)?;
        let mut left = size;
        let mut buffer = vec![0u8; usize::try_from(left.min(128 * 1024)).unwrap_or(128 * 1024)];
        while left > 0 {
            let step = buffer.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            data.read_exact(&mut buffer[..step])?;
            self.writer.write_all(&buffer[..step])?;
            left -= step as u64;
        }
        self.pad(size)
    }

    /// Writes the end of the archive and returns the stream.
    pub fn finish(mut self) -> io::Result<W> {
        self.writer.write_all(&[0; 2 * TAR_BLOCK_BYTES])?;
        self.writer.flush()?;
        Ok(self.writer)
    }

    fn pad(&mut self, size: u64) -> io::Result<()> {
        let rest = (size % TAR_BLOCK_BYTES as u64) as usize;
        if rest > 0 {
            self.writer.write_all(&[0; TAR_BLOCK_BYTES][rest..])?;
        }
        Ok(())
    }
}

/// Fills in a header; values that do not fit into its fields become PAX records.
fn fill(block: &mut HeaderBlock, entry: &TarEntry, size: u64, records: &mut Vec<u8>) {
    let mut path = entry.path.clone();
    if entry.kind == TarEntryKind::Directory && !path.ends_with(b"/") {
        path.push(b'/');
    }
    if path.len() <= 100 && path.is_ascii() {
        block[..path.len()].copy_from_slice(&path);
    } else {
        pax::put(records, b"path", &path);
        let cut = &path[..path.len().min(100)];
        for (to, from) in block.iter_mut().zip(cut) {
            *to = if from.is_ascii() { *from } else { b'_' };
        }
    }
    if entry.link.len() <= 100 && entry.link.is_ascii() {
        block[header::LINKNAME_FIELD.start..][..entry.link.len()].copy_from_slice(&entry.link);
    } else {
        pax::put(records, b"linkpath", &entry.link);
    }
    let mut number = |field: std::ops::Range<usize>, value: u64, key: &[u8]| {
        if !header::put_octal(&mut block[field.clone()], value) {
            header::put_octal(&mut block[field], 0);
            pax::put(records, key, value.to_string().as_bytes());
        }
    };
    number(header::MODE_FIELD, u64::from(entry.mode & 0o7777), b"mode");
    number(header::UID_FIELD, entry.uid, b"uid");
    number(header::GID_FIELD, entry.gid, b"gid");
    number(header::SIZE_FIELD, size, b"size");
    match u64::try_from(entry.mtime.secs) {
        Ok(secs) if entry.mtime.nanos == 0 => number(header::MTIME_FIELD, secs, b"mtime"),
        secs => {
            header::put_octal(&mut block[header::MTIME_FIELD], secs.ok().filter(|s| *s < 1 << 33).unwrap_or(0));
            pax::put(records, b"mtime", pax::put_time(entry.mtime).as_bytes());
        }
    }
    block[header::TYPEFLAG_OFFSET] = match entry.kind {
        TarEntryKind::File => b'0',
        TarEntryKind::HardLink => b'1',
        TarEntryKind::Symlink => b'2',
        TarEntryKind::CharDevice => b'3',
        TarEntryKind::BlockDevice => b'4',
        TarEntryKind::Directory => b'5',
        TarEntryKind::Fifo => b'6',
    };
    if matches!(entry.kind, TarEntryKind::CharDevice | TarEntryKind::BlockDevice) {
        // Linux device numbers have at most 20 bits for the minor number, which fit into seven octal digits.
        header::put_octal(&mut block[header::DEVMAJOR_FIELD], u64::from(entry.major));
        header::put_octal(&mut block[header::DEVMINOR_FIELD], u64::from(entry.minor));
    }
    for (name, value) in &entry.xattrs {
        pax::put(records, &pax::xattr_key(name), value);
    }
    block[header::MAGIC_FIELD].copy_from_slice(header::USTAR_MAGIC);
}

/// Writes the checksum in the form that all readers accept: six digits, NUL, blank.
fn seal(block: &mut HeaderBlock) {
    // The field counts as blanks in its own sum.
    block[header::CHECKSUM_FIELD].fill(b' ');
    let sum: u64 = block.iter().map(|byte| u64::from(*byte)).sum();

    header::put_octal(&mut block[header::CHECKSUM_FIELD][..7], sum);
}

fn base_name(path: &[u8]) -> &[u8] {
    path.rsplit(|b| *b == b'/').find(|part| !part.is_empty()).unwrap_or(b"entry")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tarball::{TarReader, TarTimestamp};
    use proptest::prelude::*;

    fn kinds() -> impl Strategy<Value = TarEntryKind> {
        use TarEntryKind::*;
        proptest::sample::select(vec![File, HardLink, Symlink, CharDevice, BlockDevice, Directory, Fifo])
    }

    prop_compose! {
        fn entries()(
            path in "[a-zé/ .]{1,140}", kind in kinds(), mode in 0u32..0o10000, uid in any::<u32>(), gid in any::<u32>(),
            secs in -5_000_000_000i64..90_000_000_000, nanos in 0u32..1_000_000_000, link in "[a-z/]{1,140}",
            data in proptest::collection::vec(any::<u8>(), 0..1500),
            xattrs in proptest::collection::vec(("user\\.[a-z]{1,5}", proptest::collection::vec(any::<u8>(), 0..20)), 0..3),
        ) -> (TarEntry, Vec<u8>) {
            let mut e = TarEntry::new(path, kind, mode);
            (e.uid, e.gid, e.mtime) = (uid.into(), gid.into(), TarTimestamp { secs, nanos });
            if matches!(kind, TarEntryKind::HardLink | TarEntryKind::Symlink) { e.link = link.into_bytes(); }
            if matches!(kind, TarEntryKind::CharDevice | TarEntryKind::BlockDevice) { (e.major, e.minor) = (mode, uid % 1_000_000); }
            for (name, value) in xattrs {
                if !e.xattrs.iter().any(|(n, _)| n == name.as_bytes()) { e.xattrs.push((name.into_bytes(), value)); }
            }
            if kind == TarEntryKind::File {
                while e.path.ends_with(b"/") { e.path.pop(); }
                if e.path.is_empty() { e.path.push(b'f'); }
                e.size = data.len() as u64;
                (e, data)
            } else {
                if kind == TarEntryKind::Directory && !e.path.ends_with(b"/") { e.path.push(b'/'); }
                (e, Vec::new())
            }
        }
    }

    #[test]
    fn header_numbers_are_octal_with_leading_zeros() {
        let mut writer = TarWriter::new(Vec::new());
        writer.append(&TarEntry::new(b"f".as_slice(), TarEntryKind::File, 0o644), &mut io::empty()).unwrap();
        let block: HeaderBlock = writer.finish().unwrap()[..TAR_BLOCK_BYTES].try_into().unwrap();

        let (sum, _) = header::checksums(&block);
        assert_eq!(&block[header::MODE_FIELD], b"0000644\0");
        assert_eq!(&block[header::CHECKSUM_FIELD], format!("{sum:06o}\0 ").as_bytes());
    }

    proptest! {
        #[test]
        fn written_entries_round_trip(list in proptest::collection::vec(entries(), 0..6)) {
            let mut writer = TarWriter::new(Vec::new());
            for (entry, data) in &list {
                writer.append(entry, &mut data.as_slice()).unwrap();
            }
            let bytes = writer.finish().unwrap();
            let mut reader = TarReader::new(bytes.as_slice());
            for (entry, data) in &list {
                let read = reader.next_entry().unwrap().unwrap();
                prop_assert_eq!(&read, entry);
                let mut got = Vec::new();
                while let part @ [_, ..] = reader.fill().unwrap() {
                    got.extend_from_slice(part);
                    let n = part.len();
                    reader.consume(n);
                }
                prop_assert_eq!(&got, data);
            }
            prop_assert!(reader.next_entry().unwrap().is_none());
        }

        #[test]
        fn damaged_archives_never_panic(list in proptest::collection::vec(entries(), 1..4), at in any::<proptest::sample::Index>(), value in any::<u8>(), cut in any::<proptest::sample::Index>()) {
            let mut writer = TarWriter::new(Vec::new());
            for (entry, data) in &list {
                writer.append(entry, &mut data.as_slice()).unwrap();
            }
            let mut bytes = writer.finish().unwrap();
            let at = at.index(bytes.len());
            bytes[at] = value;
            // Correct the first checksum, so that the damage is not detected there.
            if at < TAR_BLOCK_BYTES {
                let mut block: HeaderBlock = bytes[..TAR_BLOCK_BYTES].try_into().unwrap();
                seal(&mut block);
                bytes[..TAR_BLOCK_BYTES].copy_from_slice(&block);
            }
            bytes.truncate(cut.index(bytes.len()) + 1);
            let mut reader = TarReader::new(bytes.as_slice());
            while let Ok(Some(_)) = reader.next_entry() {}
        }
    }
}
