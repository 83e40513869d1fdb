//! A stored snapshot: layers, each with the changes to the one below.
//!
//! A layer has two files. [`INDEX_FILE`] has the removed stamps and the added entries, each followed by the position of
//! its content in [`CONTENTS_FILE`] and by the content's SHA-256.

use std::{
    ffi::OsStr,
    fs::{FileTimes, Permissions},
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::{ffi::OsStrExt, fs::PermissionsExt},
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use fs_err::os::unix::fs::{lchown, symlink};
use sha2::{Digest, Sha256};

use crate::{
    CodeError, Stamp,
    entry::{END, Entry, EntryKind, parent, read_array, read_header, read_number, write_header},
};

pub(crate) const INDEX_FILE: &str = "index";
pub(crate) const CONTENTS_FILE: &str = "contents";

const DIRECTORY_MODE: u32 = 0o755;
const OWNER_READ_WRITE: u32 = 0o600;
const OWNER_EXECUTE: u16 = 0o100;

/// An entry with the place of its content.
#[derive(Debug, Clone)]
pub(crate) struct StoredEntry {
    pub entry: Entry,
    /// Counted from the oldest layer.
    pub layer: usize,
    pub offset: u64,
    pub hash: [u8; 32],
}

/// The files of a snapshot. The default one is empty.
#[derive(Debug, Default)]
pub struct Snapshot {
    /// The contents of each layer, the oldest first.
    pub(crate) contents: Vec<fs_err::File>,
    /// Sorted by path.
    pub(crate) files: Vec<StoredEntry>,
}

/// What users are told about a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// Covers the names, contents and executable bits of the files, but not how they were uploaded.
    pub digest: String,
    pub files: u64,
    pub size: u64,
}

impl Snapshot {
    /// Reads the directories of a snapshot's layers, the topmost first. They may be removed afterwards.
    ///
    /// # Errors
    /// Fails if a layer is missing or damaged.
    pub fn open(layers: &[PathBuf]) -> Result<Self, CodeError> {
        let mut snapshot = Self::default();
        for (layer, directory) in layers.iter().rev().enumerate() {
            snapshot.contents.push(fs_err::File::open(directory.join(CONTENTS_FILE))?);
            let index = fs_err::read(directory.join(INDEX_FILE))?;

            let mut rest = index.as_slice();
            snapshot.remove(&read_header(&mut rest)?);
            while let Some(entry) = Entry::read(&mut rest)? {
                let offset = read_number(&mut rest)?;
                let hash = read_array(&mut rest)?;
                snapshot.files.push(StoredEntry { entry, layer, offset, hash });
            }
        }

        snapshot.sort();
        Ok(snapshot)
    }

    pub fn stamps(&self) -> impl Iterator<Item = Stamp> {
        self.files.iter().map(|file| file.entry.stamp)
    }

    pub fn summary(&self) -> SnapshotSummary {
        let mut listing = Vec::new();
        for StoredEntry { entry, hash, .. } in &self.files {
            let is_executable = entry.kind == EntryKind::File && entry.mode & OWNER_EXECUTE != 0;
            listing.extend_from_slice(&entry.path);
            listing.extend_from_slice(&[0, entry.kind as u8, is_executable.into()]);
            listing.extend_from_slice(hash);
        }

        let digest = format!("sha256:{}", hoist_toolbox::hex(&Sha256::digest(&listing)));
        SnapshotSummary { digest, files: self.files.len() as u64, size: self.size() }
    }

    /// Creates the directory `to` with a copy of the files, which `owner` can write. Nobody else may have access to
    /// its parent meanwhile.
    ///
    /// # Errors
    /// Fails if the directory exists, the disk is full, or the snapshot is damaged.
    pub fn extract(&self, to: &Path, owner: Option<(u32, u32)>) -> Result<(), CodeError> {
        // After these checks, no path leads out of the directory or through a link.
        self.files.iter().try_for_each(|file| file.entry.check())?;
        self.check_tree()?;

        create_directory(to, owner)?;
        let mut last_directory: &[u8] = b"";
        for file in &self.files {
            let directory = file.entry.directory();
            if directory != last_directory {
                create_missing_directories(to, directory, owner)?;
                last_directory = directory;
            }

            let path = to.join(OsStr::from_bytes(&file.entry.path));
            self.extract_entry(file, &path)?;
            set_owner(&path, owner)?;
        }
        Ok(())
    }

    fn extract_entry(&self, file: &StoredEntry, path: &Path) -> Result<(), CodeError> {
        if file.entry.kind == EntryKind::Link {
            let mut target = Vec::new();
            self.copy_content(file, &mut target)?;
            return Ok(symlink(OsStr::from_bytes(&target), path)?);
        }

        let mut copy = fs_err::File::create_new(path)?;
        self.copy_content(file, &mut copy)?;

        let mode = u32::from(file.entry.mode) & 0o777 | OWNER_READ_WRITE;
        let modified = UNIX_EPOCH + Duration::from_nanos(file.entry.modified);
        copy.set_permissions(Permissions::from_mode(mode))?;
        Ok(copy.file().set_times(FileTimes::new().set_modified(modified))?)
    }

    pub(crate) fn copy_content(&self, file: &StoredEntry, to: &mut impl Write) -> Result<(), CodeError> {
        let mut contents = self.contents.get(file.layer).ok_or(CodeError::Malformed("a layer is missing"))?;
        contents.seek(SeekFrom::Start(file.offset))?;

        let copied = io::copy(&mut contents.take(file.entry.size), to)?;
        if copied == file.entry.size { Ok(()) } else { Err(CodeError::Truncated) }
    }

    pub(crate) fn size(&self) -> u64 {
        self.files.iter().map(|file| file.entry.size).sum()
    }

    /// Removes the files with these stamps, which must be sorted.
    pub(crate) fn remove(&mut self, stamps: &[Stamp]) {
        let is_kept = |file: &StoredEntry| stamps.binary_search(&file.entry.stamp).is_err();
        if !stamps.is_empty() {
            self.files.retain(is_kept);
        }
    }

    pub(crate) fn sort(&mut self) {
        self.files.sort_by(|one, other| one.entry.path.cmp(&other.entry.path));
    }

    /// Refuses a path that occurs twice, or that lies below another file or link.
    pub(crate) fn check_tree(&self) -> Result<(), CodeError> {
        let exists = |path: &[u8]| self.files.binary_search_by(|file| file.entry.path.as_slice().cmp(path)).is_ok();

        for pair in self.files.windows(2) {
            let [previous, current] = [&pair[0].entry, &pair[1].entry];
            if previous.path == current.path {
                return Err(current.invalid("it occurs twice"));
            }

            let mut directory = current.directory();
            if directory == previous.directory() {
                continue;
            }
            while !directory.is_empty() {
                if exists(directory) {
                    return Err(current.invalid("it is below a file or link"));
                }
                directory = parent(directory);
            }
        }
        Ok(())
    }
}

pub(crate) fn write_index<'a>(
    to: &mut impl Write,
    removed: &[Stamp],
    added: impl Iterator<Item = &'a StoredEntry>,
) -> io::Result<()> {
    write_header(to, removed)?;
    for file in added {
        file.entry.write(to)?;
        to.write_all(&file.offset.to_le_bytes())?;
        to.write_all(&file.hash)?;
    }
    to.write_all(&[END])?;
    to.flush()
}

fn create_missing_directories(root: &Path, relative: &[u8], owner: Option<(u32, u32)>) -> io::Result<()> {
    let mut path = root.to_owned();
    for name in Path::new(OsStr::from_bytes(relative)) {
        path.push(name);
        if !path.symlink_metadata().is_ok_and(|meta| meta.is_dir()) {
            create_directory(&path, owner)?;
        }
    }
    Ok(())
}

fn create_directory(path: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    fs_err::create_dir(path)?;
    fs_err::set_permissions(path, Permissions::from_mode(DIRECTORY_MODE))?;
    set_owner(path, owner)
}

fn set_owner(path: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    owner.map_or(Ok(()), |(uid, gid)| lchown(path, Some(uid), Some(gid)))
}
