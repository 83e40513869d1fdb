//! Reads the access log of this node in pages, each of which takes little time and memory however large the files are.

use std::{io, ops::Range, path::PathBuf};

use hoist_proto::{clock::Timestamp, spec::AccessEntry};
use jiff::SignedDuration;
use serde::{Deserialize, Serialize};

use super::file::AccessFile;

/// By how many lines an entry may be out of place, and is still put in order.
pub(super) const DISORDER_LINES: usize = 256;
/// How much older than the entries before it an entry may be.
const DISORDER_TIME: SignedDuration = SignedDuration::from_secs(2);
/// After this many chunks without a match, the page is empty.
const MAX_CHUNKS_PER_PAGE: usize = 8;

/// The entries that a reader wants.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct AccessQuery {
    pub host: Option<String>,
    pub since: Option<Timestamp>,
    /// A node sends somewhat more than these last entries, as its lines are only roughly in order.
    pub tail: Option<u64>,
}

impl AccessQuery {
    fn matches(&self, entry: &AccessEntry) -> bool {
        let has_host = |wanted: &String| match wanted.strip_prefix("*.") {
            Some(parent) => entry.host.split_once('.').is_some_and(|(_, rest)| rest == parent),
            None => entry.host == *wanted,
        };
        self.host.as_ref().is_none_or(has_host) && self.since.is_none_or(|since| entry.time >= since)
    }
}

/// The body of `POST /hoist/v1/node/access-log`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PageRequest {
    pub(super) query: AccessQuery,
    pub(super) cursor: AccessCursor,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct AccessPage {
    pub(super) entries: Vec<AccessEntry>,
    pub(super) cursor: AccessCursor,
    /// Whether the proxy may have overwritten entries before they were read.
    pub(super) has_gap: bool,
    /// Whether the node's settings turn the log off.
    pub(super) is_off: bool,
}

/// How far a reader has come.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct AccessCursor {
    pub phase: ReadPhase,
    /// How many of the matching entries that were passed while seeking have not been read yet.
    pub counted: u64,
    files: [FileCursor; 2],
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ReadPhase {
    #[default]
    New,
    /// Going back from the end to the first wanted entry; the last `surplus` entries were before it.
    Seeking { surplus: usize },
    /// Going forward to where the files ended, so that a busy proxy does not keep a reader from finishing.
    Reading,
    /// The next page has what was appended since.
    AtEnd,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct FileCursor {
    first_time: Option<Timestamp>,
    unread: Range<u64>,
}

pub(super) fn read_page(paths: &[PathBuf; 2], request: PageRequest) -> io::Result<AccessPage> {
    let files = [AccessFile::open(&paths[0])?, AccessFile::open(&paths[1])?];
    let page = AccessPage { cursor: request.cursor, ..AccessPage::default() };
    let mut reader = PageReader { files, query: request.query, page };

    match reader.page.cursor.phase {
        ReadPhase::New => reader.begin()?,
        ReadPhase::AtEnd => reader.extend()?,
        ReadPhase::Seeking { .. } | ReadPhase::Reading => {}
    }
    for _ in 0..MAX_CHUNKS_PER_PAGE {
        match reader.page.cursor.phase {
            ReadPhase::Seeking { surplus } => reader.page.cursor.phase = reader.seek(surplus)?,
            ReadPhase::Reading if reader.page.entries.is_empty() => reader.read()?,
            _ => break,
        }
    }
    Ok(reader.page)
}

struct PageReader {
    files: [Option<AccessFile>; 2],
    query: AccessQuery,
    page: AccessPage,
}

impl PageReader {
    /// Returns cursors for all that the files have now.
    fn whole_files(&self) -> io::Result<[FileCursor; 2]> {
        let whole = |file: &Option<AccessFile>| -> io::Result<FileCursor> {
            let Some(file) = file else { return Ok(FileCursor::default()) };
            // In this order, a file that gets its first entry meanwhile has no size without a time.
            let size = file.size()?;
            let first_time = file.first_time()?;
            Ok(FileCursor { first_time, unread: 0..size.min(file.size()?) })
        };
        Ok([whole(&self.files[0])?, whole(&self.files[1])?])
    }

    fn oldest_first(&self) -> [usize; 2] {
        let [first, second] = &self.page.cursor.files;
        if first.first_time <= second.first_time { [0, 1] } else { [1, 0] }
    }

    fn begin(&mut self) -> io::Result<()> {
        self.page.cursor.files = self.whole_files()?;
        let cursor = &mut self.page.cursor;

        if self.query.tail.is_none() && self.query.since.is_none() {
            cursor.phase = ReadPhase::Reading;
        } else {
            cursor.files.iter_mut().for_each(|file| file.unread.start = file.unread.end);
            cursor.phase = ReadPhase::Seeking { surplus: 0 };
        }
        Ok(())
    }

    /// Adds what was written since the end was reached.
    fn extend(&mut self) -> io::Result<()> {
        let [_, newer] = self.oldest_first();

        for (index, now) in self.whole_files()?.into_iter().enumerate() {
            let known = &mut self.page.cursor.files[index];
            if now.first_time == known.first_time && now.unread.end >= known.unread.start {
                known.unread.end = now.unread.end;
            } else {
                // The proxy has filled the newer file before it has reused it.
                self.page.has_gap |= index == newer && known.first_time.is_some();
                *known = now;
            }
        }
        self.page.cursor.phase = ReadPhase::Reading;
        Ok(())
    }

    /// Goes back by at most one chunk, and returns the next phase.
    fn seek(&mut self, mut surplus: usize) -> io::Result<ReadPhase> {
        let order = self.oldest_first();
        let cursor = &mut self.page.cursor;
        let index = order.into_iter().rfind(|index| cursor.files[*index].unread.start > 0);
        let Some((index, Some(file))) = index.map(|index| (index, &self.files[index])) else {
            return Ok(ReadPhase::Reading);
        };

        let start = &mut cursor.files[index].unread.start;
        for (offset, entry) in file.entries_before(start)?.into_iter().rev() {
            let has_enough = self.query.tail.is_some_and(|tail| cursor.counted >= tail);
            let is_too_old = self.query.since.is_some_and(|since| since.duration_since(entry.time) > DISORDER_TIME);
            surplus = if has_enough || is_too_old { surplus.saturating_add(1) } else { 0 };
            cursor.counted = cursor.counted.saturating_add(self.query.matches(&entry).into());

            if surplus >= DISORDER_LINES {
                *start = offset;
                return Ok(ReadPhase::Reading);
            }
        }
        Ok(ReadPhase::Seeking { surplus })
    }

    /// Goes forward by at most one chunk.
    fn read(&mut self) -> io::Result<()> {
        let order = self.oldest_first();
        if let Some(index) = order.into_iter().find(|index| !self.page.cursor.files[*index].unread.is_empty()) {
            self.page.entries = self.take_entries(index)?;
            self.page.entries.retain(|entry| self.query.matches(entry));
        }

        let cursor = &mut self.page.cursor;
        cursor.counted = cursor.counted.saturating_sub(self.page.entries.len() as u64);
        if cursor.files.iter().all(|file| file.unread.is_empty()) {
            cursor.phase = ReadPhase::AtEnd;
            cursor.counted = 0;
        }
        Ok(())
    }

    fn take_entries(&mut self, index: usize) -> io::Result<Vec<AccessEntry>> {
        let known = &mut self.page.cursor.files[index];
        if let Some(file) = &self.files[index] {
            let entries = file.take_entries(&mut known.unread)?;
            // Checked afterwards, because the proxy may reuse the file during the read.
            if file.first_time()? == known.first_time {
                return Ok(entries);
            }
        }

        self.page.has_gap |= known.first_time.is_some();
        *known = FileCursor::default();
        Ok(Vec::new())
    }
}
