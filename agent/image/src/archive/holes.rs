//! Reads a sparse file without its holes.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// The map of so many pieces fits into an extended header. The last piece takes the rest of a file that has more.
const MAX_PIECES: usize = 16_000;

/// Returns the offsets and lengths of the pieces that have data.
pub(super) fn data_pieces(file: &File, size: u64) -> Vec<(u64, u64)> {
    let mut pieces = Vec::new();
    let mut end = 0;

    while end < size {
        let start = match seek(file, SeekFrom::Data(end)) {
            Ok(start) => start.min(size),
            Err(Errno::NXIO) => size,
            // The file system cannot tell.
            Err(_) => end,
        };

        let hole = seek(file, SeekFrom::Hole(start)).ok().filter(|hole| *hole > start && pieces.len() < MAX_PIECES);
        end = hole.map_or(size, |hole| hole.min(size));
        pieces.push((start, end - start));
    }
    pieces
}

/// The data of a file's pieces, one after another.
pub(super) struct PieceReader<'a> {
    pub(super) file: &'a File,
    pub(super) pieces: std::collections::VecDeque<(u64, u64)>,
}

impl Read for PieceReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some((offset, length)) = self.pieces.pop_front() else { return Ok(0) };

        let wanted = buffer.len().min(usize::try_from(length).unwrap_or(usize::MAX));
        self.file.read_exact_at(&mut buffer[..wanted], offset)?;

        if length > wanted as u64 {
            self.pieces.push_front((offset + wanted as u64, length - wanted as u64));
        }
        Ok(wanted)
    }
}
