//! Handles the output of commands, and the contents of new layers.

use std::collections::{HashSet, VecDeque};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use rustix::fs::{AtFlags, FileType, Timespec, Timestamps, statat, utimensat};

use crate::tree::{ConfinedRoot, DirWalker, names};
use crate::{BuildError, BuildEvent, BuildEventSender, StepId, StepOutputStream};

/// The maximum number of bytes of a step's output that are reported.
const MAX_REPORTED_OUTPUT_BYTES: usize = 2 << 20;
/// Longer lines are split.
const MAX_OUTPUT_LINE_BYTES: usize = 16 << 10;
/// The number of output lines that an error contains.
const ERROR_TAIL_LINES: usize = 20;

/// The output of a command, split into lines.
pub(super) struct OutputLineSplitter {
    step: StepId,
    events: BuildEventSender,
    state: Mutex<LineSplitterState>,
}

#[derive(Default)]
struct LineSplitterState {
    partial: [Vec<u8>; 2],
    last: VecDeque<String>,
    told: usize,
}

impl OutputLineSplitter {
    pub(super) fn new(step: StepId, events: BuildEventSender) -> Self {
        Self { step, events, state: Mutex::default() }
    }

    pub(super) fn write(&self, stream: StepOutputStream, bytes: &[u8]) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let index = usize::from(stream == StepOutputStream::Stderr);
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            state.partial[index].extend_from_slice(piece);
            if piece.ends_with(b"\n") || state.partial[index].len() >= MAX_OUTPUT_LINE_BYTES {
                self.line(&mut state, stream);
            }
        }
    }

    fn line(&self, state: &mut LineSplitterState, stream: StepOutputStream) {
        let bytes = std::mem::take(&mut state.partial[usize::from(stream == StepOutputStream::Stderr)]);
        let text = String::from_utf8_lossy(&bytes);
        let text = text.strip_suffix('\n').unwrap_or(&text);
        let line = text.strip_suffix('\r').unwrap_or(text).to_owned();
        if state.last.len() == ERROR_TAIL_LINES {
            state.last.pop_front();
        }
        state.last.push_back(line.clone());
        if state.told > MAX_REPORTED_OUTPUT_BYTES {
            return;
        }
        state.told += line.len() + 1;
        let line = if state.told > MAX_REPORTED_OUTPUT_BYTES {
            format!("[output truncated after {MAX_REPORTED_OUTPUT_BYTES} bytes]")
        } else {
            line
        };
        let _ = self.events.send(BuildEvent::Output { step: self.step, stream, line });
    }

    /// Reports unfinished lines; returns the last lines.
    pub(super) fn finish(&self) -> Vec<String> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        for stream in [StepOutputStream::Stdout, StepOutputStream::Stderr] {
            if !state.partial[usize::from(stream == StepOutputStream::Stderr)].is_empty() {
                self.line(&mut state, stream);
            }
        }
        state.last.drain(..).collect()
    }
}

/// Examines a new layer: returns its size in bytes, or `None` if it is empty. Times after `latest` are set to `latest`.
pub(super) fn finalize_layer(layer: &Path, latest: Option<i64>) -> Result<Option<u64>, BuildError> {
    let fail = |error: std::io::Error| BuildError::io("scan", layer, error);
    let root = ConfinedRoot::at(layer).map_err(fail)?;
    if names(root.fd()).map_err(fail)?.is_empty() {
        return Ok(None);
    }
    let top = root.into_fd();
    let total = walk(top.try_clone().map_err(fail)?, latest).map_err(fail)?;
    if let Some(latest) = latest {
        let stat = rustix::fs::fstat(&top).map_err(|error| fail(error.into()))?;
        if stat.st_mtime > latest {
            rustix::fs::futimens(&top, &times(latest)).map_err(|error| fail(error.into()))?;
        }
    }
    Ok(Some(total))
}

fn times(seconds: i64) -> Timestamps {
    let time = Timespec { tv_sec: seconds, tv_nsec: 0 };
    Timestamps { last_access: time, last_modification: time }
}

/// Returns the total size of the files below a directory.
fn walk(top: OwnedFd, latest: Option<i64>) -> std::io::Result<u64> {
    let mut total = 0;
    let mut seen = HashSet::new();
    let mut descent = DirWalker::new(top, ())?;
    loop {
        let Some((dir, (), name)) = descent.next() else {
            if descent.leave()?.is_none() {
                return Ok(total);
            }
            continue;
        };
        let stat = statat(dir, &name, AtFlags::SYMLINK_NOFOLLOW)?;
        if let Some(latest) = latest
            && stat.st_mtime > latest
        {
            utimensat(dir, &name, &times(latest), AtFlags::SYMLINK_NOFOLLOW)?;
        }
        let kind = FileType::from_raw_mode(stat.st_mode);
        if kind == FileType::Directory {
            descent.enter(&name, ())?;
        } else if kind == FileType::RegularFile
            // Count each file once, even if it has several names; some of them may be elsewhere.
            && (stat.st_nlink <= 1 || seen.insert((stat.st_dev, stat.st_ino)))
        {
            total += u64::try_from(stat.st_size).unwrap_or(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_output_is_split_into_lines() {
        let (events, mut heard) = tokio::sync::mpsc::unbounded_channel();
        let lines = OutputLineSplitter::new(StepId(3), events);
        lines.write(StepOutputStream::Stdout, b"one\ntw");
        lines.write(StepOutputStream::Stderr, b"err\r\n");
        lines.write(StepOutputStream::Stdout, b"o\nrest");
        assert_eq!(lines.finish(), ["one", "err", "two", "rest"]);
        drop(lines);
        let mut told = Vec::new();
        while let Some(BuildEvent::Output { line, .. }) = heard.blocking_recv() {
            told.push(line);
        }
        assert_eq!(told, ["one", "err", "two", "rest"]);
    }
}
