//! Finds lines in a container's log, from its newest file back.
//!
//! A log is JSON, one object per line. A text is searched for in the form in which the file has it, and only lines
//! that contain it are parsed: that is many times faster than parsing all of them.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use hoist_proto::clock::Timestamp;
use hoist_toolbox::blocking;
use regex::bytes::{Regex, RegexBuilder};

use super::{LogSegment, SEEK_BLOCK_BYTES, offset_before, parse};
use crate::streams::LogEntry;
use crate::{Engine, EngineError, Result};

/// How much of a file is searched at once. Lines in logs are shorter than that.
const SEARCH_CHUNK_BYTES: u64 = 1 << 20;

/// The parameters of a log search.
#[derive(Debug, Clone)]
pub struct LogSearch {
    /// What a line must contain.
    pattern: Regex,
    /// Matches every stored line whose text matches the pattern, and perhaps others; `None` for regular expressions,
    /// for which all lines are parsed.
    stored: Option<Regex>,
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    /// Maximum number of lines; the newest ones are returned.
    pub limit: usize,
    /// The search stops at this time, even if it is incomplete.
    pub deadline: Instant,
}

/// The lines that were found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogMatches {
    /// The matching lines in chronological order.
    pub lines: Vec<LogEntry>,
    /// Whether the whole time span was searched, and all its lines are here.
    pub is_complete: bool,
    /// Number of bytes that were read.
    pub bytes: u64,
}

impl LogSearch {
    /// Searches for a text, ignoring case unless the text contains upper-case letters.
    ///
    /// # Errors
    /// `InvalidParameter` if the text is too long.
    pub fn text(text: &str, limit: usize, deadline: Instant) -> Result<Self> {
        let any_case = !text.chars().any(char::is_uppercase);
        let flags = if any_case { "(?i)" } else { "" };
        let pattern = compile(&format!("{flags}{}", regex::escape(text)), false)?;
        let stored = Some(compile(&regex::escape(&stored_form(text)), any_case)?);
        Ok(Self { pattern, stored, since: None, until: None, limit, deadline })
    }

    /// Searches for a regular expression.
    ///
    /// # Errors
    /// `InvalidParameter` if the pattern is invalid.
    pub fn regex(pattern: &str, limit: usize, deadline: Instant) -> Result<Self> {
        Ok(Self { pattern: compile(pattern, false)?, stored: None, since: None, until: None, limit, deadline })
    }

    /// Returns a regular expression that matches the same lines.
    pub fn pattern(&self) -> &str {
        self.pattern.as_str()
    }

    fn fits(&self, entry: &LogEntry) -> bool {
        let line = entry.line.strip_suffix(b"\n").unwrap_or(&entry.line);
        self.since.is_none_or(|since| entry.time >= since)
            && self.until.is_none_or(|until| entry.time <= until)
            && self.pattern.is_match(line)
    }
}

pub(super) fn compile(pattern: &str, any_case: bool) -> Result<Regex> {
    // The library's message marks the position of the error over several lines.
    let invalid = |error: regex::Error| {
        let reason = error.to_string();
        let reason = reason.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned();
        EngineError::InvalidParameter(format!("invalid pattern {pattern:?}: {reason}"))
    };
    RegexBuilder::new(pattern).case_insensitive(any_case).build().map_err(invalid)
}

/// Returns a text as the supervisor writes it into the log.
fn stored_form(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\0'..' ' | '\x7f' => out.push_str(&format!("\\u{:04x}", u32::from(letter))),
            _ => out.push(letter),
        }
    }
    out
}

impl Engine {
    /// Finds lines in a container's log, including the parts that were rotated away. A kept log needs the full id.
    ///
    /// # Errors
    /// `NoSuchContainer`; if the log cannot be read.
    #[hoist_toolbox::boxed]
    pub async fn search_log(&self, name: &str, search: Arc<LogSearch>) -> Result<LogMatches> {
        let inner = self.inner.clone();
        let name = name.to_owned();
        blocking(move || inner.open_log(&name, |path| search_files(path, &search))).await
    }
}

/// Returns the text of a stored line if its only escape is the trailing newline.
fn verbatim(line: &[u8]) -> Option<&[u8]> {
    let text = line.strip_prefix(b"{\"log\":\"")?;
    let text = &text[..memchr::memchr(b'"', text)?];
    let text = text.strip_suffix(b"\\n").unwrap_or(text);
    memchr::memchr(b'\\', text).is_none().then_some(text)
}

fn search_files(path: &Path, search: &LogSearch) -> io::Result<LogMatches> {
    let mut scan = ReverseLogScan { search, lines: VecDeque::new(), is_complete: true, bytes: 0 };
    let since = search.since.and_then(|since| SystemTime::try_from(since).ok());

    for mut file in LogSegment::list(path, |_| false)? {
        let written = file.file.metadata()?.modified()?;
        if since.is_some_and(|since| written < since) || scan.is_over() {
            break;
        }
        if search.until.is_some() && file.first_time()? > search.until {
            continue;
        }
        file.unpack(path)?;
        scan.file(&file.file)?;
    }
    Ok(LogMatches { lines: scan.lines.into(), is_complete: scan.is_complete, bytes: scan.bytes })
}

/// A search from the newest line back. It ends once enough was found, so common words are found at once.
struct ReverseLogScan<'a> {
    search: &'a LogSearch,
    /// In chronological order.
    lines: VecDeque<LogEntry>,
    is_complete: bool,
    bytes: u64,
}

impl ReverseLogScan<'_> {
    /// Returns whether the search must stop early because it reached the limit or the deadline.
    fn is_over(&mut self) -> bool {
        let is_over = self.lines.len() >= self.search.limit || Instant::now() > self.search.deadline;
        self.is_complete &= !is_over;
        is_over
    }

    /// Searches the next older log file.
    fn file(&mut self, file: &File) -> io::Result<()> {
        let mut start = file.metadata()?.len();
        if let Some(after) = self.search.until.and_then(|until| until.checked_add(Duration::from_nanos(1)).ok()) {
            start = start.min(offset_before(file, after)? + 3 * SEEK_BLOCK_BYTES);
        }

        let mut piece = Vec::new();
        // The end of a line that begins in the piece before. `None` at the end of the file: a line without an end is
        // still being written.
        let mut rest: Option<Vec<u8>> = None;
        while start > 0 && !self.is_over() {
            let length = start.min(SEARCH_CHUNK_BYTES);
            start -= length;
            piece.clear();
            let mut part = file;
            part.seek(SeekFrom::Start(start))?;
            self.bytes += part.take(length).read_to_end(&mut piece)? as u64;
            match &rest {
                Some(rest) => piece.extend_from_slice(rest),
                None => piece.truncate(piece.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1)),
            }
            // The first line is complete only at the beginning of the file.
            let first = if start == 0 { 0 } else { line_end(&piece) };
            if first == piece.len() && start > 0 {
                // No valid line is as long as a whole chunk, so this line is damaged.
                rest = Some(Vec::new());
                continue;
            }
            self.piece(&piece[first..]);
            let begins = || parse(&piece[first..first + line_end(&piece[first..])]).map(|entry| entry.time);
            if self.search.since.is_some_and(|since| begins().is_some_and(|time| time < since)) {
                return Ok(());
            }
            rest = Some(piece[..first].to_vec());
        }
        Ok(())
    }

    /// Searches whole lines that are older than those that were found.
    fn piece(&mut self, piece: &[u8]) {
        let search = self.search;
        let mut candidates = Vec::new();
        let mut from = 0;
        match &search.stored {
            Some(stored) => {
                while let Some(hit) = stored.find_at(piece, from) {
                    let start = piece[..hit.start()].iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
                    from = hit.start() + line_end(&piece[hit.start()..]);
                    candidates.push(&piece[start..from]);
                }
            }
            None => {
                while from < piece.len() {
                    let line = &piece[from..from + line_end(&piece[from..])];
                    from += line.len();
                    candidates.push(line);
                }
            }
        }

        // Most lines are stored as they were written, and need not be parsed to see that they do not match.
        let may_match = |line: &&[u8]| verbatim(line).is_none_or(|text| search.pattern.is_match(text));
        let entries = candidates.into_iter().rev().filter(may_match).filter_map(parse);
        for entry in entries.filter(|entry| search.fits(entry)) {
            if self.lines.len() == search.limit {
                self.is_complete = false;
                break;
            }
            self.lines.push_front(entry);
        }
    }
}

/// Returns the length of the first line, including its newline.
fn line_end(text: &[u8]) -> usize {
    memchr::memchr(b'\n', text).map_or(text.len(), |at| at + 1)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::time::Duration;

    use super::*;

    fn log() -> (tempfile::TempDir, std::path::PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        for (name, seconds) in [("log.1", 0..5000_i64), ("log", 5000..9000)] {
            let mut file = File::create(dir.path().join(name)).unwrap();
            for second in seconds {
                let time = Timestamp::from_second(second).unwrap();
                let text = if second % 1000 == 7 { "Disk \\\"a\\\" is FULL" } else { "all is well" };
                writeln!(file, r#"{{"log":"{second}: {text}\n","stream":"stdout","time":"{time}"}}"#).unwrap();
            }
        }
        (dir, path)
    }

    fn found(path: &Path, search: &LogSearch) -> (Vec<String>, bool) {
        let found = search_files(path, search).unwrap();
        let number = |entry: &LogEntry| String::from_utf8_lossy(&entry.line).split(':').next().unwrap().to_owned();
        (found.lines.iter().map(number).collect(), found.is_complete)
    }

    #[test]
    fn text_and_regex_search_covers_rotated_files() {
        let (_dir, path) = log();
        let later = Instant::now() + Duration::from_secs(60);
        let all = ["7", "1007", "2007", "3007", "4007", "5007", "6007", "7007", "8007"];
        for text in ["disk \"a\" is", "full", "FULL"] {
            let search = LogSearch::text(text, 100, later).unwrap();
            assert_eq!(found(&path, &search), (all.map(str::to_owned).to_vec(), true), "{text}");
        }
        // Text that appears only in the JSON encoding must not match.
        for text in ["stdout", "disk \"A\"", "\\"] {
            assert_eq!(found(&path, &LogSearch::text(text, 100, later).unwrap()).0, [] as [String; 0], "{text}");
        }
        let regex = LogSearch::regex(r#"^[67]\d+: .*"a".*L$"#, 100, later).unwrap();
        assert_eq!(found(&path, &regex).0, ["6007", "7007"]);
        let newest = LogSearch::text("full", 5, later).unwrap();
        assert_eq!(found(&path, &newest), (all[4..].iter().map(|text| (*text).to_owned()).collect(), false));
        let span = |from, to| LogSearch {
            since: Timestamp::from_second(from).ok(),
            until: Timestamp::from_second(to).ok(),
            ..LogSearch::text("full", 100, later).unwrap()
        };
        assert_eq!(found(&path, &span(4000, 6007)).0, ["4007", "5007", "6007"]);
    }

    #[test]
    fn lines_spanning_chunks_are_returned_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut file = File::create(&path).unwrap();
        // Three pieces, lines of all lengths, and one that is still being written.
        let mut number = 0_i64;
        while file.metadata().unwrap().len() < 3 * SEARCH_CHUNK_BYTES {
            let (time, fill) =
                (Timestamp::from_second(number).unwrap(), "x".repeat(usize::try_from(number * 37 % 5000).unwrap()));
            writeln!(file, r#"{{"log":"{number}: {fill} word\n","stream":"stdout","time":"{time}"}}"#).unwrap();
            number += 1;
        }
        write!(file, r#"{{"log":"{number}: word"#).unwrap();
        let later = Instant::now() + Duration::from_secs(60);
        let all: Vec<String> = (0..number).map(|number| number.to_string()).collect();
        for search in [LogSearch::text("word", 9999, later).unwrap(), LogSearch::regex("wor[d]$", 9999, later).unwrap()]
        {
            assert_eq!(found(&path, &search), (all.clone(), true));
        }
        let newest = search_files(&path, &LogSearch::text("word", 3, later).unwrap()).unwrap();
        assert!(
            newest.lines.len() == 3 && !newest.is_complete && newest.bytes == SEARCH_CHUNK_BYTES,
            "{}",
            newest.bytes
        );
        let since = Some(Timestamp::from_second(number - 5).unwrap());
        let late = search_files(&path, &LogSearch { since, ..LogSearch::text("word", 99, later).unwrap() }).unwrap();
        assert_eq!((late.lines.len(), late.is_complete, late.bytes), (5, true, SEARCH_CHUNK_BYTES));
    }

    #[test]
    fn lines_without_escapes_are_not_parsed() {
        assert_eq!(verbatim(br#"{"log":"all is well\n","stream":"stdout"}"#), Some(&b"all is well"[..]));
        assert_eq!(verbatim(br#"{"log":"a \"b\" c\n","stream":"stdout"}"#), None);
        assert_eq!(verbatim(br#"{"log":"C:\\n","stream":"stdout"}"#), None);
        assert_eq!(verbatim(br#"{"stream":"stdout"}"#), None);
    }

    #[test]
    fn search_stops_at_deadline_and_reports_incomplete() {
        let (_dir, path) = log();
        let search = LogSearch::text("full", 100, Instant::now() - Duration::from_secs(1)).unwrap();
        assert_eq!(found(&path, &search), (Vec::new(), false));
        let error = LogSearch::regex("a(", 1, Instant::now()).unwrap_err().to_string();
        assert!(error.contains("unclosed group") && !error.contains('\n'), "{error}");
    }
}
