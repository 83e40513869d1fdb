//! The log of a container: one JSON object per line, in the format of Docker's `json-file`, rotated by size.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;

use super::pack;
use super::protocol::LogFileSettings;

/// Longer lines are split into several records, of which only the last has a line end.
const MAX_LOG_LINE_BYTES: usize = 16 << 10;
/// Records are written in batches of up to this many bytes.
const WRITE_BATCH_BYTES: usize = 64 << 10;

/// Returns the path of the empty file that marks a log whose oldest lines were rotated away.
pub fn truncation_marker_path(log: &Path) -> PathBuf {
    let mut path = log.to_owned().into_os_string();
    path.push(".cut");
    path.into()
}

/// Opens a log for appending. Only root may read it, as lines may contain secrets.
fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

/// Writes as many bytes as the disk takes, and returns their number.
fn append(mut file: &File, bytes: &[u8]) -> usize {
    let mut written = 0;
    while written < bytes.len() {
        match file.write(&bytes[written..]) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Ok(0) | Err(_) => break,
            Ok(count) => written += count,
        }
    }
    written
}

/// A container's log file. If the disk is full, lines are lost, but the container never stops; a later line says how many.
pub(super) struct LogFile {
    settings: LogFileSettings,
    file: File,
    size: u64,
    /// The field `attrs` of each record, with the comma after it; empty if there are no attributes.
    attributes: String,
    /// Records that are not written yet; empty between two calls.
    batch: Vec<u8>,
    /// The beginnings of unfinished lines, one for stdout and one for stderr.
    partial: [Vec<u8>; 2],
    /// Whether the oldest lines were rotated away and the marker file exists.
    is_cut: bool,
    /// The process that compresses the file rotated last.
    packing: Option<i32>,
    /// The rest of a record that did not fit on the disk. Readers may have seen its beginning, so it is completed.
    unfinished: Vec<u8>,
    /// The number of dropped records that the log has not mentioned yet.
    lost: usize,
}

impl LogFile {
    pub(super) fn open(settings: LogFileSettings) -> io::Result<Self> {
        let file = open(&settings.path)?;
        let size = file.metadata()?.len();
        let partial = [Vec::new(), Vec::new()];
        let attributes = match settings.attributes.is_empty() {
            true => String::new(),
            false => format!(r#""attrs":{},"#, serde_json::to_string(&settings.attributes)?),
        };
        Ok(Self {
            settings,
            file,
            size,
            attributes,
            batch: Vec::new(),
            partial,
            is_cut: false,
            packing: None,
            unfinished: Vec::new(),
            lost: 0,
        })
    }

    /// Appends output of `stream` (0 is stdout, 1 is stderr).
    pub(super) fn write(&mut self, stream: usize, mut data: &[u8]) {
        let time = Timestamp::now().to_string();
        while !data.is_empty() {
            let room = MAX_LOG_LINE_BYTES - self.partial[stream].len();
            let end = data.iter().take(room).position(|&byte| byte == b'\n').map(|at| at + 1);
            let (taken, complete) = match end {
                Some(end) => (end, true),
                None if data.len() >= room => (room, true),
                None => (data.len(), false),
            };
            let (head, tail) = data.split_at(taken);
            data = tail;
            if !complete {
                self.partial[stream].extend_from_slice(head);
            } else if self.partial[stream].is_empty() {
                self.record(stream, head, &time);
            } else {
                let mut line = std::mem::take(&mut self.partial[stream]);
                line.extend_from_slice(head);
                self.record(stream, &line, &time);
            }
        }
        self.flush(&time);
    }

    /// Returns the output of `stream` that waits for the end of its line, and so is not in the file yet.
    pub(super) fn partial_line(&self, stream: usize) -> &[u8] {
        &self.partial[stream]
    }

    /// Writes the last line of `stream`, if it had no line end.
    pub(super) fn finish(&mut self, stream: usize) {
        let line = std::mem::take(&mut self.partial[stream]);
        if !line.is_empty() {
            let time = Timestamp::now().to_string();
            self.record(stream, &line, &time);
            self.flush(&time);
        }
    }

    fn record(&mut self, stream: usize, line: &[u8], time: &str) {
        let start = self.batch.len();
        self.batch.extend_from_slice(br#"{"log":""#);
        escape(&mut self.batch, line);
        self.batch.extend_from_slice(match stream {
            0 => br#"","stream":"stdout","#,
            _ => br#"","stream":"stderr","#,
        });
        self.batch.extend_from_slice(self.attributes.as_bytes());
        self.batch.extend_from_slice(br#""time":""#);
        self.batch.extend_from_slice(time.as_bytes());
        self.batch.extend_from_slice(b"\"}\n");
        let first = self.size == 0 && start == 0;
        if self.settings.max_size.is_some_and(|max| !first && self.size + self.batch.len() as u64 > max) {
            let record = self.batch.split_off(start);
            self.flush(time);
            if self.size > 0 {
                self.rotate();
            }
            self.batch = record;
        }
        if self.batch.len() >= WRITE_BATCH_BYTES {
            self.flush(time);
        }
    }

    fn flush(&mut self, time: &str) {
        let written = if self.catch_up(time) { append(&self.file, &self.batch) } else { 0 };
        self.size += written as u64;

        let (stored, rest) = self.batch.split_at(written);
        let mut dropped = rest.split_inclusive(|&byte| byte == b'\n');
        if stored.last().is_some_and(|&byte| byte != b'\n') {
            self.unfinished = dropped.next().unwrap_or_default().to_vec();
        }
        self.lost += dropped.count();
        self.batch.clear();
    }

    /// Writes what failed writes have left to do. Returns whether new records may follow.
    fn catch_up(&mut self, time: &str) -> bool {
        let written = append(&self.file, &self.unfinished);
        self.size += written as u64;
        self.unfinished.drain(..written);

        if self.unfinished.is_empty() && self.lost > 0 {
            let text = format!("hoist: the disk was full or has failed; lines lost here: {}\n", self.lost);
            let notice = format!("{}\n", serde_json::json!({"log": text, "stream": "stderr", "time": time}));
            let written = append(&self.file, notice.as_bytes());
            if written > 0 {
                self.size += written as u64;
                self.unfinished = notice.into_bytes().split_off(written);
                self.lost = 0;
            }
        }
        self.unfinished.is_empty() && self.lost == 0
    }

    fn begin_empty_file(&mut self) {
        self.size = 0;
        self.lost += usize::from(!self.unfinished.is_empty());
        self.unfinished.clear();
    }

    /// Starts a new file. If that fails, the old one keeps growing, because exceeding the size limit is better than
    /// losing lines.
    fn rotate(&mut self) {
        if self.settings.max_files <= 1 {
            if self.file.set_len(0).is_ok() {
                self.begin_empty_file();
                self.mark_cut();
            }
            return;
        }
        // Wait for the compressing process, because its file is about to be renamed.
        if let Some(packing) = self.packing.take() {
            let _ = crate::sys::waitpid(packing);
        }
        for suffix in ["", pack::GZIP_SUFFIX] {
            if std::fs::remove_file(self.numbered(self.settings.max_files - 1, suffix)).is_ok() {
                self.mark_cut();
            }
        }
        for number in (1..self.settings.max_files - 1).rev() {
            for suffix in ["", pack::GZIP_SUFFIX] {
                let _ = std::fs::rename(self.numbered(number, suffix), self.numbered(number + 1, suffix));
            }
        }
        if std::fs::rename(&self.settings.path, self.numbered(1, "")).is_ok()
            && let Ok(file) = open(&self.settings.path)
        {
            self.file = file;
            self.begin_empty_file();
            if self.settings.compress {
                self.packing = pack::start(&self.numbered(1, ""));
            }
        }
    }

    /// Creates the marker file that shows readers that the oldest lines were rotated away.
    fn mark_cut(&mut self) {
        if !self.is_cut {
            self.is_cut = File::create(truncation_marker_path(&self.settings.path)).is_ok();
        }
    }

    fn numbered(&self, number: u32, suffix: &str) -> PathBuf {
        let mut path = self.settings.path.clone().into_os_string();
        path.push(format!(".{number}{suffix}"));
        path.into()
    }
}

/// Writes bytes as the contents of a JSON string; invalid UTF-8 becomes replacement characters.
fn escape(out: &mut Vec<u8>, bytes: &[u8]) {
    for chunk in bytes.utf8_chunks() {
        let text = chunk.valid().as_bytes();
        let mut plain = 0;
        for (at, &byte) in text.iter().enumerate() {
            let short = match byte {
                b'"' => b"\\\"",
                b'\\' => b"\\\\",
                b'\n' => b"\\n",
                b'\r' => b"\\r",
                b'\t' => b"\\t",
                0..0x20 | 0x7f => {
                    out.extend_from_slice(&text[plain..at]);
                    let _ = write!(out, "\\u{byte:04x}");
                    plain = at + 1;
                    continue;
                }
                _ => continue,
            };
            out.extend_from_slice(&text[plain..at]);
            out.extend_from_slice(short);
            plain = at + 1;
        }
        out.extend_from_slice(&text[plain..]);
        if !chunk.invalid().is_empty() {
            out.extend_from_slice("\u{fffd}".as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(max_size: Option<u64>, max_files: u32) -> (tempfile::TempDir, LogFile) {
        let dir = tempfile::tempdir().unwrap();
        let settings = LogFileSettings {
            path: dir.path().join("log"),
            max_size,
            max_files,
            compress: false,
            attributes: [].into(),
        };
        (dir, LogFile::open(settings).unwrap())
    }

    #[test]
    fn rotated_logs_are_compressed() {
        let (dir, mut log) = log(Some(200), 3);
        log.settings.compress = true;
        for number in 0..20 {
            log.write(0, format!("line {number}\n").as_bytes());
        }
        crate::sys::waitpid(log.packing.unwrap()).unwrap();
        let mut names: Vec<_> = std::fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().file_name()).collect();
        names.sort();
        // The last file marks that older lines were rotated away.
        assert_eq!(names, ["log", "log.1.gz", "log.2.gz", "log.cut"]);
        let file = File::open(dir.path().join("log.1.gz")).unwrap();
        let mut packed = flate2::read::GzDecoder::new(file);
        let mut text = String::new();
        io::Read::read_to_string(&mut packed, &mut text).unwrap();
        assert!(text.lines().count() > 1 && text.ends_with("\"}\n"), "{text}");
        assert!(packed.header().unwrap().comment().is_some());
    }

    #[test]
    fn log_rotates_within_a_single_large_write() {
        let (dir, mut log) = log(Some(200), 30);
        let piece: String = (0..20).map(|number| format!("line {number}\n")).collect();
        log.write(0, piece.as_bytes());
        let sizes: Vec<u64> =
            std::fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().metadata().unwrap().len()).collect();
        assert!(sizes.len() >= 10 && sizes.iter().all(|size| *size <= 200), "{sizes:?}");
    }

    fn read(path: PathBuf) -> Vec<(String, String)> {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        text.lines()
            .map(|line| {
                let value: serde_json::Value = serde_json::from_str(line).unwrap();
                (value["stream"].as_str().unwrap().to_owned(), value["log"].as_str().unwrap().to_owned())
            })
            .collect()
    }

    #[test]
    fn a_full_disk_tears_no_record_and_its_losses_are_counted() {
        // A socket that nobody reads stands in for the disk: it takes a part of a write, and then nothing.
        let (disk, mut content) = std::os::unix::net::UnixStream::pair().unwrap();
        disk.set_nonblocking(true).unwrap();
        let (dir, mut log) = log(None, 1);
        let mut file = std::mem::replace(&mut log.file, std::os::fd::OwnedFd::from(disk).into());

        let count = 5000;
        log.write(0, format!("{}\n", "x".repeat(999)).repeat(count).as_bytes());
        log.file = file.try_clone().unwrap();
        io::copy(&mut content, &mut file).unwrap();
        log.write(0, b"after\n");

        let lines = read(dir.path().join("log"));
        let [kept @ .., (_, notice), (_, last)] = &lines[..] else { panic!("{lines:?}") };
        assert!(notice.ends_with(&format!("lines lost here: {}\n", count - kept.len())), "{notice}");
        assert_eq!(last, "after\n");
    }

    #[test]
    fn partial_lines_are_joined_per_stream() {
        let (dir, mut log) = log(None, 1);
        log.write(0, b"one\ntw");
        log.write(1, b"bad \"\\\t\x01\xff\n");
        log.write(0, b"o\nthree");
        log.finish(0);
        let out = |text: &str| ("stdout".to_owned(), text.to_owned());
        let err = ("stderr".to_owned(), "bad \"\\\t\u{1}\u{fffd}\n".to_owned());
        assert_eq!(read(dir.path().join("log")), [out("one\n"), err, out("two\n"), out("three")]);
    }

    #[test]
    fn long_lines_are_split_and_nothing_is_lost() {
        let (dir, mut log) = log(None, 1);
        let mut line = vec![b'x'; 3 * MAX_LOG_LINE_BYTES + 7];
        line.push(b'\n');
        for piece in line.chunks(1000) {
            log.write(0, piece);
        }
        let records = read(dir.path().join("log"));
        assert_eq!(records.len(), 4);
        assert_eq!(records.iter().map(|(_, text)| text.as_str()).collect::<String>().as_bytes(), line);
    }

    #[test]
    fn rotation_keeps_at_most_max_files() {
        let (dir, mut log) = log(Some(200), 3);
        for number in 0..20 {
            log.write(0, format!("line {number}\n").as_bytes());
        }
        let mut all = Vec::new();
        for name in ["log.2", "log.1", "log"] {
            assert!(std::fs::metadata(dir.path().join(name)).unwrap().len() <= 200, "{name}");
            all.extend(read(dir.path().join(name)).into_iter().map(|(_, text)| text));
        }
        assert!(!dir.path().join("log.3").exists());
        let expected: Vec<_> = (20 - all.len()..20).map(|number| format!("line {number}\n")).collect();
        assert_eq!(all, expected);
    }
}
