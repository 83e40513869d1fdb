//! Reads logs: across rotations, from the end, and as they grow.

mod kept;
mod merge;
mod search;

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use flate2::read::GzDecoder;
use hoist_proto::clock::Timestamp;
use hoist_runtime::supervisor::{SupervisorRequest, truncation_marker_path};
use hoist_toolbox::blocking;
use rustix::fs::{Mode, OFlags};
use serde::Deserialize;
use tokio::sync::mpsc;

use crate::container::ContainerHandle;
use crate::inner::EngineInner;
use crate::io::SupervisorChannel;
use crate::model::LogOptions;
use crate::streams::{LogEntry, LogStream, StreamKind};
use crate::{EngineError, Result};

pub use merge::{LogMerge, LogPosition, LogSlice, SliceEvent};
pub use search::{LogMatches, LogSearch};

/// Maximum number of lines that are read at once.
const MAX_BATCH_LINES: usize = 512;
/// Maximum number of attempts to list the files while they are being rotated.
const MAX_LIST_ATTEMPTS: u32 = 200;
/// How far the search for the last lines moves back at a time, in bytes.
const SEEK_BLOCK_BYTES: u64 = 64 << 10;

impl EngineInner {
    /// Calls `open` with the path of a container's log, which may be kept. A container's own files can vanish while they are
    /// opened; then it is called again.
    fn open_log<T>(&self, name: &str, open: impl Fn(&Path) -> io::Result<T>) -> Result<T> {
        let handle = match self.registry.find(name) {
            Ok(handle) => handle,
            Err(error) => return Ok(open(&self.log_store.find(name).ok_or(error)?.path)?),
        };

        let opened = open(&handle.paths().log);
        // A removal deletes the record after it has kept the log, and before it deletes other files.
        let kept = if handle.record_path().exists() { None } else { self.log_store.find(handle.id.as_str()) };
        Ok(kept.map_or(opened, |kept| open(&kept.path))?)
    }

    pub(crate) async fn logs(self: &Arc<Self>, name: &str, options: LogOptions) -> Result<LogStream> {
        let (handle, path) = match self.registry.find(name) {
            Ok(handle) => (Some(handle.clone()), handle.paths().log),
            Err(error) => (None, self.log_store.find(name).ok_or(error)?.path),
        };
        if !options.stdout && !options.stderr {
            return Err(EngineError::InvalidParameter("you must choose at least one stream".into()));
        }
        if path.as_os_str().is_empty() {
            return Err(EngineError::NoLogs);
        }
        // Starts to watch before the first read, so that no line is missed between the two.
        let watch = match handle.filter(|_| options.follow) {
            Some(handle) => watch(&handle).await,
            None => None,
        };
        let (sender, receiver) = mpsc::channel(MAX_BATCH_LINES);
        let closing = self.closing.clone();
        let is_cut = options.tail.is_none() && options.since.is_none() && truncation_marker_path(&path).exists();
        self.tasks.spawn(async move {
            let work = follow(path, options, watch, &sender);
            tokio::select! {
                result = work => if let Err(error) = result {
                    let _ = sender.send(Err(error)).await;
                },
                () = closing.cancelled() => {}
                () = sender.closed() => {}
            }
        });
        Ok(LogStream { receiver, is_cut })
    }
}

/// Opens a channel that reports when the log grows; `None` if the log is complete.
async fn watch(handle: &ContainerHandle) -> Option<SupervisorChannel> {
    let channel = SupervisorChannel::open(&handle.run_dir).ok()?;
    channel.round_trip(&SupervisorRequest::WatchLog, &[]).await.ok()?;
    Some(channel)
}

async fn follow(
    path: PathBuf,
    options: LogOptions,
    mut watch: Option<SupervisorChannel>,
    sender: &mpsc::Sender<Result<LogEntry>>,
) -> Result<()> {
    let (tail, since) = (options.tail, options.since);
    let mut reader = blocking(move || match (tail, since) {
        (None, Some(since)) => LogReader::open_at(&path, since),
        _ => LogReader::open(&path, tail),
    })
    .await?;
    loop {
        let (back, batch) = blocking(move || {
            let batch = reader.batch()?;
            Ok::<_, io::Error>((reader, batch))
        })
        .await?;
        reader = back;
        let empty = batch.is_empty();
        for entry in batch {
            if options.until.is_some_and(|until| entry.time > until) {
                return Ok(());
            }
            let wanted = match entry.stream {
                StreamKind::Stdout => options.stdout,
                StreamKind::Stderr => options.stderr,
            };
            if wanted && options.since.is_none_or(|since| entry.time >= since) && sender.send(Ok(entry)).await.is_err()
            {
                return Ok(());
            }
        }
        if !empty {
            continue;
        }
        let Some(channel) = &watch else { return Ok(()) };
        let heard = match options.until {
            None => channel.receive_reply().await,
            Some(until) => {
                let left = until.duration_since(Timestamp::now()).try_into().unwrap_or_default();
                match tokio::time::timeout(left, channel.receive_reply()).await {
                    Ok(heard) => heard,
                    Err(_) => return Ok(()),
                }
            }
        };
        if !matches!(heard, Ok(Some(_))) {
            // The container has exited, but its last output still has to be read.
            watch = None;
        }
    }
}

/// A position in a log.
struct LogReader {
    path: PathBuf,
    /// Files that have not been read yet, oldest first.
    files: VecDeque<LogSegment>,
    current: Option<OpenLogSegment>,
    line: Vec<u8>,
}

/// One file of a log.
struct LogSegment {
    file: File,
    /// The inode of the file to which the lines were first written.
    inode: u64,
    packed: bool,
}

struct OpenLogSegment {
    reader: BufReader<File>,
    inode: u64,
    position: u64,
}

impl LogReader {
    /// Opens a log at its beginning, or before its last `tail` lines.
    fn open(path: &Path, tail: Option<usize>) -> io::Result<Self> {
        let mut files: VecDeque<LogSegment> = VecDeque::new();
        let mut missing = tail;
        for mut file in LogSegment::list(path, |_| tail == Some(0))? {
            if let Some(missing) = &mut missing {
                file.unpack(path)?;
                let (found, start) = last_lines(&mut file.file, *missing)?;
                file.file.seek(SeekFrom::Start(start))?;
                *missing -= found;
            }
            files.push_front(file);
            if missing == Some(0) {
                break;
            }
        }
        let mut reader = Self { path: path.to_owned(), files, current: None, line: Vec::new() };
        reader.next_file()?;
        Ok(reader)
    }

    /// Opens a log shortly before its first line of that time or later. Lines are in chronological order unless the
    /// clock was set back; those written before that may be missed.
    fn open_at(path: &Path, since: Timestamp) -> io::Result<Self> {
        let mut files: VecDeque<LogSegment> = VecDeque::new();
        for mut file in LogSegment::list(path, |_| false)? {
            let begins_before = file.first_time()?.is_some_and(|first| first < since);
            if begins_before {
                file.unpack(path)?;
                let start = offset_before(&file.file, since)?;
                file.file.seek(SeekFrom::Start(start))?;
            }
            files.push_front(file);
            if begins_before {
                break;
            }
        }
        let mut reader = Self { path: path.to_owned(), files, current: None, line: Vec::new() };
        reader.next_file()?;
        Ok(reader)
    }

    fn next_file(&mut self) -> io::Result<bool> {
        if let Some(mut stored) = self.files.pop_front() {
            stored.unpack(&self.path)?;
            let LogSegment { mut file, inode, .. } = stored;
            let position = file.stream_position()?;
            self.current = Some(OpenLogSegment { reader: BufReader::with_capacity(64 << 10, file), inode, position });
            return Ok(true);
        }
        // A rotation has renamed the file that was read; continue with the one after it.
        let Some(current) = &self.current else {
            if let Some(file) = LogSegment::open(&self.path, 0)? {
                self.files.push_back(file);
                return self.next_file();
            }
            return Ok(false);
        };
        let newest = std::fs::metadata(&self.path).map(|meta| meta.ino()).ok();
        if newest.is_none() || newest == Some(current.inode) {
            return Ok(false);
        }
        let inode = current.inode;
        // List the files from the newest back to the one that was being read; if that one is gone, list all remaining
        // files.
        let newer = LogSegment::list(&self.path, |file| file.inode == inode)?;
        self.files.extend(newer.into_iter().rev().filter(|file| file.inode != inode));
        if self.files.is_empty() { Ok(false) } else { self.next_file() }
    }

    /// Returns the next lines; empty if there are none for now.
    fn batch(&mut self) -> io::Result<Vec<LogEntry>> {
        let mut batch = Vec::new();
        while batch.len() < MAX_BATCH_LINES {
            let Some(current) = &mut self.current else {
                if self.next_file()? {
                    continue;
                }
                break;
            };
            let count = current.reader.read_until(b'\n', &mut self.line)?;
            current.position += count as u64;
            if self.line.ends_with(b"\n") {
                batch.extend(parse(&self.line));
                self.line.clear();
            } else if count == 0 {
                // A log with a single file is truncated when it is full.
                if current.reader.get_ref().metadata()?.len() < current.position {
                    current.reader.seek(SeekFrom::Start(0))?;
                    current.position = 0;
                    self.line.clear();
                    continue;
                }
                if !self.next_file()? {
                    break;
                }
                self.line.clear();
            }
        }
        Ok(batch)
    }
}

impl LogSegment {
    /// Opens the file with that number, 0 being the newest; `None` if it does not exist.
    fn open(path: &Path, number: u32) -> io::Result<Option<Self>> {
        // The logging driver keeps nothing here.
        if path.as_os_str().is_empty() {
            return Ok(None);
        }

        match File::open(numbered(path, number)) {
            Ok(file) => return Ok(Some(Self { inode: file.metadata()?.ino(), file, packed: false })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        let mut name = numbered(path, number).into_os_string();
        name.push(".gz");
        let mut file = match File::open(name) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let inode = {
            let packed = GzDecoder::new(&mut file);
            let comment = packed.header().and_then(|header| header.comment());
            comment.and_then(|text| std::str::from_utf8(text).ok()?.parse().ok()).unwrap_or_default()
        };
        file.rewind()?;
        Ok(Some(Self { file, inode, packed: true }))
    }

    /// Lists the files, newest first, up to the first for which `last` is true. A concurrent rotation could cause gaps,
    /// so the listing is repeated until there are none.
    fn list(path: &Path, last: impl Fn(&Self) -> bool) -> io::Result<Vec<Self>> {
        let newest = || std::fs::metadata(path).map(|meta| meta.ino()).ok();
        let mut files: Vec<Self> = Vec::new();
        for _ in 0..MAX_LIST_ATTEMPTS {
            let before = newest();
            files.clear();
            let mut whole = true;
            for number in 0.. {
                let Some(file) = Self::open(path, number)? else {
                    whole = Self::open(path, number + 1)?.is_none();
                    break;
                };
                let is_last = last(&file);
                // During a rotation, a file may appear twice in a row. Further away, an equal inode may be a reused
                // number.
                if files.last().is_none_or(|other| other.inode != file.inode) {
                    files.push(file);
                }
                if is_last {
                    break;
                }
            }
            if whole && before == newest() {
                break;
            }
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        Ok(files)
    }

    /// Returns the time of the first line that has one, and rewinds the file.
    fn first_time(&mut self) -> io::Result<Option<Timestamp>> {
        let first = match self.packed {
            true => next_time(&mut BufReader::new(GzDecoder::new(&self.file)), u64::MAX)?,
            false => next_time(&mut BufReader::new(&self.file), u64::MAX)?,
        };
        self.file.rewind()?;
        Ok(first.map(|(_, time)| time))
    }

    /// Decompresses the file into an unnamed one that is deleted when it is closed.
    fn unpack(&mut self, log: &Path) -> io::Result<()> {
        if !self.packed {
            return Ok(());
        }
        let dir = log.parent().unwrap_or(Path::new("/"));
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        let mut plain = File::from(rustix::fs::open(dir, flags, Mode::RUSR | Mode::WUSR)?);
        io::copy(&mut GzDecoder::new(&mut self.file), &mut plain)?;
        plain.rewind()?;
        (self.file, self.packed) = (plain, false);
        Ok(())
    }
}

fn numbered(path: &Path, number: u32) -> PathBuf {
    if number == 0 {
        return path.to_owned();
    }
    let mut path = path.to_owned().into_os_string();
    path.push(format!(".{number}"));
    path.into()
}

/// Returns how many of the last `count` lines the file has, and where they begin.
fn last_lines(file: &mut File, count: usize) -> io::Result<(usize, u64)> {
    let end = file.metadata()?.len();
    if count == 0 {
        return Ok((0, end));
    }
    let mut ends = 0;
    let mut position = end;
    let mut block = Vec::new();
    while position > 0 {
        let size = SEEK_BLOCK_BYTES.min(position);
        position -= size;
        file.seek(SeekFrom::Start(position))?;
        block.clear();
        file.take(size).read_to_end(&mut block)?;
        for (index, _) in block.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n') {
            ends += 1;
            // This newline ends the line before the first wanted one.
            if ends > count {
                return Ok((count, position + index as u64 + 1));
            }
        }
    }
    Ok((ends, 0))
}

/// Finds the next line with a time that begins within `room` bytes; returns its distance and its time.
fn next_time(reader: &mut impl BufRead, room: u64) -> io::Result<Option<(u64, Timestamp)>> {
    #[derive(Deserialize)]
    struct LineTimestamp {
        time: Timestamp,
    }
    let (mut passed, mut line) = (0, Vec::new());
    while passed < room {
        line.clear();
        let length = reader.read_until(b'\n', &mut line)? as u64;
        if length == 0 {
            break;
        }
        if let Ok(stamp) = serde_json::from_slice::<LineTimestamp>(&line) {
            return Ok(Some((passed, stamp.time)));
        }
        passed += length;
    }
    Ok(None)
}

/// Returns the start of a line before the first one of that time or later, less than two blocks away from it. The
/// file's first line must be an earlier one.
fn offset_before(mut file: &File, since: Timestamp) -> io::Result<u64> {
    let (mut before, mut behind) = (0, file.metadata()?.len());
    while behind - before > SEEK_BLOCK_BYTES {
        let middle = before.midpoint(behind);
        file.seek(SeekFrom::Start(middle))?;
        let mut reader = BufReader::new(file);
        // Skips the rest of the line at `middle`; damaged lines are ignored.
        let rest = reader.read_until(b'\n', &mut Vec::new())? as u64;
        let start = middle + rest;
        match next_time(&mut reader, behind.saturating_sub(start))? {
            Some((distance, time)) if time < since => before = start + distance,
            _ => behind = middle,
        }
    }
    Ok(before)
}

#[derive(Deserialize)]
struct JsonLogLine<'a> {
    #[serde(borrow)]
    log: std::borrow::Cow<'a, str>,
    stream: &'a str,
    time: Timestamp,
}

/// Parses a line; returns `None` for a damaged one, as after a power failure.
fn parse(line: &[u8]) -> Option<LogEntry> {
    let record: JsonLogLine<'_> = serde_json::from_slice(line).ok()?;
    let stream = if record.stream == "stderr" { StreamKind::Stderr } else { StreamKind::Stdout };
    Some(LogEntry { time: record.time, stream, line: record.log.into_owned().into() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn write(path: &Path, lines: std::ops::Range<u32>) {
        let mut file = std::fs::OpenOptions::new().create(true).append(true).open(path).unwrap();
        for line in lines {
            writeln!(file, r#"{{"log":"{line}\n","stream":"stdout","time":"2026-01-01T00:00:00Z"}}"#).unwrap();
        }
    }

    fn numbers(reader: &mut LogReader) -> Vec<u32> {
        let mut all = Vec::new();
        loop {
            let batch = reader.batch().unwrap();
            if batch.is_empty() {
                return all;
            }
            all.extend(batch.iter().map(|e| std::str::from_utf8(&e.line).unwrap().trim().parse::<u32>().unwrap()));
        }
    }

    #[test]
    fn tail_spans_rotated_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        write(&numbered(&path, 2), 0..3000);
        write(&numbered(&path, 1), 3000..3005);
        write(&path, 3005..3010);
        for (tail, first) in
            [(None, 0), (Some(0), 3010), (Some(3), 3007), (Some(7), 3003), (Some(2000), 1010), (Some(9999), 0)]
        {
            let mut reader = LogReader::open(&path, tail).unwrap();
            assert_eq!(numbers(&mut reader), (first..3010).collect::<Vec<_>>(), "{tail:?}");
        }
    }

    #[test]
    fn since_seeks_without_reading_the_whole_log() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let at = |second: u32| Timestamp::from_second(i64::from(second)).unwrap();
        let record = |number: u32| format!(r#"{{"log":"{number}\n","stream":"stdout","time":"{}"}}"#, at(number));
        let mut file = File::create(numbered(&path, 2)).unwrap();
        (0..10).for_each(|number| writeln!(file, "{}", record(number)).unwrap());
        let plain: String = (10..5000).map(|number| record(number) + "\n").collect();
        let packed = File::create(dir.path().join("log.1.gz")).unwrap();
        let mut packed = flate2::GzBuilder::new().comment("77").write(packed, flate2::Compression::fast());
        packed.write_all(plain.as_bytes()).unwrap();
        packed.finish().unwrap();
        let mut file = File::create(&path).unwrap();
        (5000..20_000).for_each(|number| writeln!(file, "{}", record(number)).unwrap());
        for since in [0, 5, 10, 11, 4999, 5000, 5001, 12_345, 19_999, 20_000] {
            let mut reader = LogReader::open_at(&path, at(since)).unwrap();
            let all = numbers(&mut reader);
            let wanted: Vec<u32> = all.iter().copied().filter(|number| *number >= since).collect();
            assert_eq!(wanted, (since..20_000).collect::<Vec<_>>(), "{since}");
            // At most two blocks of lines are read unnecessarily.
            assert!(
                all.len() - wanted.len() < 2 * SEEK_BLOCK_BYTES as usize / record(0).len(),
                "{since}: {}",
                all.len()
            );
        }
    }

    #[test]
    fn reader_follows_log_rotation() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        write(&path, 0..5);
        let mut reader = LogReader::open(&path, None).unwrap();
        assert_eq!(numbers(&mut reader), [0, 1, 2, 3, 4]);
        write(&path, 5..6);
        std::fs::rename(numbered(&path, 0), numbered(&path, 1)).unwrap();
        write(&path, 6..8);
        std::fs::rename(numbered(&path, 1), numbered(&path, 2)).unwrap();
        std::fs::rename(numbered(&path, 0), numbered(&path, 1)).unwrap();
        write(&path, 8..9);
        assert_eq!(numbers(&mut reader), [5, 6, 7, 8]);
        // An incomplete line is not returned yet.
        let text = r#"{"log":"9\n","stream":"stdout","time":"2026-01-01T00:00:00Z"}"#;
        let mut file = std::fs::OpenOptions::new().append(true).open(&path).unwrap();
        file.write_all(&text.as_bytes()[..20]).unwrap();
        assert!(numbers(&mut reader).is_empty());
        file.write_all(&text.as_bytes()[20..]).unwrap();
        file.write_all(b"\n").unwrap();
        assert_eq!(numbers(&mut reader), [9]);
    }
}
