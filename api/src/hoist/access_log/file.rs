//! One file of the access log. The proxy is not trusted, so the file may contain anything, and shrink at any time.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Take},
    ops::Range,
    path::Path,
};

use hoist_proto::{clock::Timestamp, spec::AccessEntry};
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
};

/// How much is read at once. Longer lines are skipped.
pub(super) const CHUNK_BYTES: u64 = 128 << 10;
/// Longer texts are cut, so that a number of entries is also a limit for memory.
const MAX_TEXT_CHARS: usize = 2048;
/// How every entry begins. A text cannot contain this, because its quotes are escaped.
const ENTRY_START: &[u8] = br#"{"time":"#;

pub(super) struct AccessFile(File);

impl AccessFile {
    /// Returns `None` if the file does not exist.
    pub(super) fn open(path: &Path) -> io::Result<Option<Self>> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        match rustix::fs::open(path, flags, Mode::empty()) {
            Ok(file) => Ok(Some(Self(file.into()))),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(io::Error::new(error.kind(), format!("cannot open {}: {error}", path.display()))),
        }
    }

    pub(super) fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    /// Returns the time of the first entry, which changes when the proxy reuses the file.
    pub(super) fn first_time(&self) -> io::Result<Option<Timestamp>> {
        for line in BufReader::new(self.part(0..CHUNK_BYTES)?).split(b'\n') {
            if let Some(entry) = parse_line(&line?) {
                return Ok(Some(entry.time));
            }
        }
        Ok(None)
    }

    /// Returns the first entries in a range, and removes them from it. Its end excludes a line that is not finished.
    pub(super) fn take_entries(&self, range: &mut Range<u64>) -> io::Result<Vec<AccessEntry>> {
        let chunk = self.read(range.start..range.end.min(range.start.saturating_add(CHUNK_BYTES)))?;

        match chunk.iter().rposition(|byte| *byte == b'\n') {
            Some(last) => range.start += last as u64 + 1,
            // The second half may have the beginning of an entry that follows the damage.
            None if chunk.len() as u64 == CHUNK_BYTES => range.start += CHUNK_BYTES / 2,
            None => range.end = range.start,
        }
        Ok(entries(&chunk, 0).map(|(_, entry)| entry).collect())
    }

    /// Returns the last entries before an offset, each with its own, and moves the offset to their beginning.
    pub(super) fn entries_before(&self, offset: &mut u64) -> io::Result<Vec<(u64, AccessEntry)>> {
        let start = offset.saturating_sub(CHUNK_BYTES);
        let chunk = self.read(start..*offset)?;

        // The first line probably begins earlier, and is left to the next call.
        let first_end = chunk.iter().position(|byte| *byte == b'\n').map(|at| at + 1);
        let skipped = first_end.filter(|end| start > 0 && *end < chunk.len()).unwrap_or(0);
        *offset = start + skipped as u64;
        Ok(entries(&chunk[skipped..], *offset).collect())
    }

    fn read(&self, range: Range<u64>) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.part(range)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn part(&self, range: Range<u64>) -> io::Result<Take<&File>> {
        let mut file = &self.0;
        file.seek(SeekFrom::Start(range.start))?;
        Ok(file.take(range.end.saturating_sub(range.start)))
    }
}

fn entries(chunk: &[u8], mut offset: u64) -> impl Iterator<Item = (u64, AccessEntry)> {
    chunk.split_inclusive(|byte| *byte == b'\n').filter_map(move |line| {
        let start = offset;
        offset += line.len() as u64;
        Some((start, parse_line(line.strip_suffix(b"\n")?)?))
    })
}

fn parse_line(line: &[u8]) -> Option<AccessEntry> {
    // After a torn write, the next entry continues the same line.
    let after_damage = || {
        let start = line.windows(ENTRY_START.len()).rposition(|window| window == ENTRY_START)?;
        serde_json::from_slice(&line[start..]).ok()
    };
    let mut entry: AccessEntry = serde_json::from_slice(line).ok().or_else(after_damage)?;

    let AccessEntry { client, method, host, path, service, task, user_agent, .. } = &mut entry;
    for text in [client, method, host, path, service, task, user_agent] {
        if text.len() > MAX_TEXT_CHARS {
            *text = text.chars().take(MAX_TEXT_CHARS).collect();
        }
    }
    Some(entry)
}
