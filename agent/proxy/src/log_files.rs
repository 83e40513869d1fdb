//! The two files of the access log.
//!
//! The proxy cannot rename files. It appends lines of JSON to the file that was written last, and empties the other
//! when that is full. That takes no state, so a proxy that has been replaced can write beside its successor.

use std::{
    cmp::Reverse,
    fs::File,
    io::{self, Write},
    path::{Path, PathBuf},
};

use fs_err::os::unix::fs::OpenOptionsExt;

/// How much is written between two checks of a file's size, and so about how far it can exceed its limit.
const PIECE_BYTES: usize = 64 << 10;

pub(crate) fn paths(data_root: &Path) -> [PathBuf; 2] {
    ["access-0.log", "access-1.log"].map(|name| data_root.join("routes").join(name))
}

/// Opens a file for the proxy, which cannot read it.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    path.parent().map_or(Ok(()), fs_err::create_dir_all)?;
    Ok(fs_err::OpenOptions::new().append(true).create(true).mode(0o600).open(path)?.into())
}

#[derive(Debug)]
pub(crate) struct LogFiles {
    files: [File; 2],
    bytes_per_file: u64,
    /// After a full disk or a power cut.
    may_end_in_torn_line: bool,
}

impl LogFiles {
    pub fn new(files: [File; 2], total_bytes: u64) -> Self {
        Self { files, bytes_per_file: total_bytes / 2, may_end_in_torn_line: true }
    }

    pub fn append(&mut self, mut lines: &[u8]) -> io::Result<()> {
        while !lines.is_empty() {
            let rest_of_line = lines.iter().skip(PIECE_BYTES).position(|byte| *byte == b'\n');
            let (piece, rest) = lines.split_at(rest_of_line.map_or(lines.len(), |count| PIECE_BYTES + count + 1));

            let written = self.write_piece(piece);
            self.may_end_in_torn_line = written.is_err();
            written?;
            lines = rest;
        }
        Ok(())
    }

    fn write_piece(&self, piece: &[u8]) -> io::Result<()> {
        let mut file = self.current()?;
        if self.may_end_in_torn_line && file.metadata()?.len() > 0 {
            file.write_all(b"\n")?;
        }
        file.write_all(piece)
    }

    fn current(&self) -> io::Result<&File> {
        // Times are coarse. Of two files with the same one, the smaller has just been begun.
        let recency = |file: &File| -> io::Result<_> {
            let metadata = file.metadata()?;
            Ok((metadata.len() > 0, metadata.modified()?, Reverse(metadata.len())))
        };
        let [first, second] = &self.files;
        let (newer, older) = if recency(first)? >= recency(second)? { (first, second) } else { (second, first) };
        if newer.metadata()?.len() < self.bytes_per_file {
            return Ok(newer);
        }

        older.set_len(0)?;
        Ok(older)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_bounded_and_has_the_newest_lines_whole() {
        let directory = tempfile::tempdir().unwrap();
        let paths = paths(directory.path());
        let mut files = LogFiles::new(paths.each_ref().map(|path| open(path).unwrap()), 1 << 20);

        let lines: String = (0..30_000).map(|number| format!("{number:099}\n")).collect();
        files.append(lines.as_bytes()).unwrap();

        let kept = paths.map(|path| fs_err::read_to_string(path).unwrap()).concat();
        assert!((1 << 19..(1 << 20) + 3 * PIECE_BYTES).contains(&kept.len()), "{}", kept.len());
        assert!(kept.lines().all(|line| line.len() == 99) && kept.contains("029999\n"));
    }
}
