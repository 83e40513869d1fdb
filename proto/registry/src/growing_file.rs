//! Reads a file that is still being written, so that a layer is unpacked while it is downloaded.

use std::io::{self, BufRead, Read};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use fs_err as fs;

const READ_BUFFER_BYTES: usize = 256 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GrowthStage {
    Growing,
    Complete,
    Failed,
}

#[derive(Debug)]
struct GrowingFileState {
    available: u64,
    stage: GrowthStage,
    restarted: bool,
}

/// The state that the writer and the readers of a growing file share. Cheap to clone.
#[derive(Debug, Clone)]
pub struct GrowingFile {
    shared: Arc<(Mutex<GrowingFileState>, Condvar)>,
}

impl Default for GrowingFile {
    fn default() -> GrowingFile {
        GrowingFile::new()
    }
}

impl GrowingFile {
    /// Returns the state of an empty file.
    pub fn new() -> GrowingFile {
        GrowingFile {
            shared: Arc::new((
                Mutex::new(GrowingFileState { available: 0, stage: GrowthStage::Growing, restarted: false }),
                Condvar::new(),
            )),
        }
    }

    /// Returns the state of a complete file.
    pub fn whole(length: u64) -> GrowingFile {
        let tail = GrowingFile::new();
        tail.grown_to(length);
        tail.complete();
        tail
    }

    fn change(&self, change: impl FnOnce(&mut GrowingFileState)) {
        let (growth, changed) = &*self.shared;
        change(&mut growth.lock().unwrap_or_else(PoisonError::into_inner));
        changed.notify_all();
    }

    /// Records how many bytes can be read. This number never decreases, because a restarted transfer writes the same
    /// bytes again.
    pub(crate) fn grown_to(&self, length: u64) {
        self.change(|g| g.available = g.available.max(length));
    }

    /// Records that the transfer was restarted, because the bytes so far may have been wrong.
    pub(crate) fn restart(&self) {
        self.change(|g| g.restarted = true);
    }

    /// Returns whether the transfer was ever restarted.
    pub fn restarted(&self) -> bool {
        self.shared.0.lock().unwrap_or_else(PoisonError::into_inner).restarted
    }

    /// Returns whether the file is complete.
    pub fn is_complete(&self) -> bool {
        self.shared.0.lock().unwrap_or_else(PoisonError::into_inner).stage == GrowthStage::Complete
    }

    /// Marks the file as complete.
    pub(crate) fn complete(&self) {
        self.change(|g| {
            if g.stage == GrowthStage::Growing {
                g.stage = GrowthStage::Complete;
            }
        });
    }

    /// Marks the file as failed: the rest will never arrive.
    pub(crate) fn fail(&self) {
        self.change(|g| {
            if g.stage == GrowthStage::Growing {
                g.stage = GrowthStage::Failed;
            }
        });
    }

    /// Waits until there are more than `offset` bytes; returns their number, or `offset` at the end.
    fn wait(&self, offset: u64) -> io::Result<u64> {
        let (growth, changed) = &*self.shared;
        let mut growth = growth.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            if growth.stage == GrowthStage::Failed {
                return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the transfer has failed"));
            }
            if growth.available > offset {
                return Ok(growth.available);
            }
            if growth.stage == GrowthStage::Complete {
                return Ok(offset);
            }
            growth = changed.wait(growth).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Returns a reader that starts at the beginning of the file. `seen` receives its position.
    pub fn reader(&self, path: &Path, seen: Box<dyn FnMut(u64) + Send>) -> io::Result<GrowingFileReader> {
        Ok(GrowingFileReader {
            tail: self.clone(),
            file: fs::File::open(path)?,
            offset: 0,
            buffer: Vec::new(),
            start: 0,
            seen,
        })
    }
}

/// A reader for a growing file, which waits for further bytes.
pub struct GrowingFileReader {
    tail: GrowingFile,
    file: fs::File,
    offset: u64,
    buffer: Vec<u8>,
    start: usize,
    seen: Box<dyn FnMut(u64) + Send>,
}

impl BufRead for GrowingFileReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.start == self.buffer.len() {
            (self.seen)(self.offset);
            let available = self.tail.wait(self.offset)? - self.offset;
            let want = READ_BUFFER_BYTES.min(usize::try_from(available).unwrap_or(READ_BUFFER_BYTES));
            self.buffer.resize(want, 0);
            self.start = 0;
            let n = self.file.read(&mut self.buffer)?;
            self.buffer.truncate(n);
            if n == 0 && want > 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.offset += n as u64;
        }
        Ok(&self.buffer[self.start..])
    }

    fn consume(&mut self, n: usize) {
        self.start = (self.start + n).min(self.buffer.len());
    }
}

impl Read for GrowingFileReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let available = self.fill_buf()?;
        let n = available.len().min(out.len());
        out[..n].copy_from_slice(&available[..n]);
        self.consume(n);
        Ok(n)
    }
}
