//! A file of lines, whose end stays in memory until it can be written. So a node with a full disk can still report it.

use std::{
    io::{self, BufRead as _, BufReader, BufWriter, Read as _, Write as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use fs_err::{
    File, OpenOptions,
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
};

/// The number is the format's version.
pub const FILE_NAME: &str = "journal-1.jsonl";
const REPLACEMENT_NAME: &str = "journal-1.new";
/// Only a damaged line is longer.
const MAX_LINE_BYTES: u64 = 128 << 10;
const MAX_UNWRITTEN_BYTES: usize = 4 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// Where a line is, including its line break.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    pub offset: u64,
    pub length: u64,
}

/// A journal's file.
pub struct LineFile {
    directory: PathBuf,
    /// `None` until there is something to write.
    file: Option<Arc<File>>,
    written: u64,
    unwritten: Vec<u8>,
    needs_sync: bool,
}

impl LineFile {
    /// Opens the file, and visits its lines. A last line that was cut short is visited as an empty one.
    pub fn open(directory: &Path, mut visit: impl FnMut(Extent, &[u8])) -> io::Result<Self> {
        let mut opened =
            Self { directory: directory.to_owned(), file: None, written: 0, unwritten: Vec::new(), needs_sync: false };
        opened.remove_replacement();

        let file = match OpenOptions::new().read(true).write(true).open(directory.join(FILE_NAME)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(opened),
            Err(error) => return Err(error),
        };

        let mut reader = BufReader::with_capacity(BUFFER_BYTES, &file);
        let mut line = Vec::new();
        let mut offset = 0;
        while reader.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line)? > 0 {
            let extent = Extent { offset, length: line.len() as u64 };
            offset += extent.length;

            if line.ends_with(b"\n") {
                opened.written = offset;
            } else {
                line.clear();
            }
            visit(extent, &line);
            line.clear();
        }

        opened.file = Some(Arc::new(file));
        Ok(opened)
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the size that the file has once everything is written.
    pub fn size(&self) -> u64 {
        self.written + self.unwritten.len() as u64
    }

    /// Returns whether more lines may wait in memory.
    pub fn has_room(&self) -> bool {
        self.unwritten.len() < MAX_UNWRITTEN_BYTES
    }

    /// Returns whether another program has removed the file, or a part of it.
    pub fn was_wiped(&self) -> bool {
        let metadata = self.file.as_ref().and_then(|file| file.metadata().ok());
        metadata.is_some_and(|metadata| metadata.nlink() == 0 || metadata.len() < self.written)
    }

    /// Adds a line in memory.
    pub fn push(&mut self, line: &[u8]) -> Extent {
        let offset = self.size();
        self.unwritten.extend_from_slice(line);
        self.unwritten.push(b'\n');

        Extent { offset, length: self.size() - offset }
    }

    pub fn read(&self, extent: Extent) -> io::Result<Vec<u8>> {
        let mut line = vec![0; extent.length as usize];

        match &self.file {
            Some(file) if extent.offset < self.written => file.read_exact_at(&mut line, extent.offset)?,
            _ => {
                let start = extent.offset.saturating_sub(self.written) as usize;
                self.unwritten.get(start..).unwrap_or_default().read_exact(&mut line)?;
            }
        }
        Ok(line)
    }

    /// Writes the lines that wait in memory.
    pub fn write(&mut self) -> io::Result<()> {
        if self.unwritten.is_empty() {
            return Ok(());
        }

        let file = match &self.file {
            Some(file) => file.clone(),
            None => {
                let file = self.create(FILE_NAME)?;
                self.sync_directories()?;
                self.file.insert(Arc::new(file)).clone()
            }
        };

        // This overwrites what a failed attempt has left.
        file.write_all_at(&self.unwritten, self.written)?;
        self.written = self.size();
        self.unwritten = Vec::new();
        self.needs_sync = true;
        Ok(())
    }

    /// Returns the file if the caller has to sync it, for which readers need not wait.
    pub fn take_unsynced(&mut self) -> Option<Arc<File>> {
        if std::mem::take(&mut self.needs_sync) { self.file.clone() } else { None }
    }

    /// Fails if a copy of this size would take more than half of the free space, which containers need more.
    pub fn check_space(&self, size: u64) -> io::Result<()> {
        match rustix::fs::statvfs(&self.directory) {
            Ok(disk) if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) / 2 < size => {
                let message = format!("the disk of {} is too full to compact it", self.directory.display());
                Err(io::Error::new(io::ErrorKind::StorageFull, message))
            }
            _ => Ok(()),
        }
    }

    /// Replaces the file by some of its lines, followed by new ones. A failure changes nothing.
    pub fn rewrite(&mut self, kept: impl Iterator<Item = Extent>, added: &[Vec<u8>]) -> io::Result<()> {
        let (file, size) = self.replace(kept, added).inspect_err(|_| self.remove_replacement())?;

        // Errors name the path under which a file was opened.
        self.file = Some(Arc::new(File::from_parts(file.into_parts().0, self.directory.join(FILE_NAME))));
        self.written = size;
        self.unwritten = Vec::new();
        Ok(())
    }

    /// Makes the file's name survive a power cut.
    pub fn sync_directories(&self) -> io::Result<()> {
        self.directory.ancestors().take(2).try_for_each(|directory| File::open(directory)?.sync_all())
    }

    fn replace(&self, kept: impl Iterator<Item = Extent>, added: &[Vec<u8>]) -> io::Result<(File, u64)> {
        let mut writer = BufWriter::with_capacity(BUFFER_BYTES, self.create(REPLACEMENT_NAME)?);
        for extent in kept {
            writer.write_all(&self.read(extent)?)?;
        }
        for line in added {
            writer.write_all(line)?;
            writer.write_all(b"\n")?;
        }

        let file = writer.into_inner()?;
        let size = file.metadata()?.len();
        file.sync_all()?;
        fs_err::rename(file.path(), self.directory.join(FILE_NAME))?;
        Ok((file, size))
    }

    fn create(&self, name: &str) -> io::Result<File> {
        // A data root that was removed must not reappear.
        if !self.directory.is_dir() {
            fs_err::create_dir(&self.directory)?;
        }

        let path = self.directory.join(name);
        OpenOptions::new().read(true).write(true).create(true).truncate(true).mode(0o600).open(path)
    }

    fn remove_replacement(&self) {
        if let Err(error) = fs_err::remove_file(self.directory.join(REPLACEMENT_NAME))
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::debug!(%error, "cannot remove an unfinished copy of the timeline's journal");
        }
    }
}
