//! The manager's side: turns an upload into a layer. Nothing in an upload is trusted.

use std::{
    fs::File,
    io::{self, BufWriter, Read, Write},
};

use sha2::{Digest, Sha256};

use crate::{
    CodeError, Snapshot, SnapshotSummary,
    entry::{Entry, MAX_FILES, read_array, read_header},
    snapshot::{CONTENTS_FILE, INDEX_FILE, StoredEntry, write_index},
    upload::{CONTENT_VALID, MAX_READ_ATTEMPTS},
};

/// A snapshot that would have more layers gets a single one.
pub(crate) const MAX_LAYERS: usize = 32;
/// So does one whose layers have more than this many bytes, and more than half, of contents that it no longer uses.
const MAX_UNUSED_BYTES: u64 = 1 << 20;
/// Limits the memory for the names of a snapshot's files.
const MAX_NAME_BYTES: usize = 128 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// Empty files that receive a layer.
#[derive(Debug)]
pub struct NewLayer {
    pub index: File,
    pub contents: File,
}

impl NewLayer {
    /// Returns the files with the names that they must have in the layer's directory.
    pub fn into_files(self) -> Vec<(String, File)> {
        vec![(INDEX_FILE.to_owned(), self.index), (CONTENTS_FILE.to_owned(), self.contents)]
    }
}

/// How the new layer relates to the earlier snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReceivedChange {
    /// The earlier snapshot is up to date, and the layer is not needed.
    Unchanged,
    /// The layer belongs on top of the earlier snapshot's.
    OnTop,
    /// The layer has all files.
    Complete,
}

/// Reads an upload with the changes to `snapshot`, and writes them to `layer`. Blocks.
///
/// # Errors
/// Fails if the upload is incomplete or invalid, or if the files together would be larger than `max_bytes`.
pub fn receive(
    mut snapshot: Snapshot,
    upload: &mut impl Read,
    max_bytes: u64,
    layer: &NewLayer,
) -> Result<(ReceivedChange, SnapshotSummary), CodeError> {
    let removed = read_header(upload)?;
    snapshot.remove(&removed);

    let top = snapshot.contents.len();
    let mut contents = BufWriter::with_capacity(BUFFER_BYTES, &layer.contents);
    let received_bytes = receive_files(&mut snapshot, upload, max_bytes, &mut contents)?;
    snapshot.sort();
    snapshot.check_tree()?;

    let has_changes = !removed.is_empty() || snapshot.files.iter().any(|file| file.layer == top);
    let change = match top {
        0 => ReceivedChange::Complete,
        _ if !has_changes => ReceivedChange::Unchanged,
        _ if top >= MAX_LAYERS || is_wasteful(&snapshot, received_bytes)? => ReceivedChange::Complete,
        _ => ReceivedChange::OnTop,
    };

    if change == ReceivedChange::Complete {
        copy_earlier_files(&mut snapshot, received_bytes, &mut contents)?;
    }
    contents.flush()?;

    let removed = if change == ReceivedChange::OnTop { removed.as_slice() } else { &[] };
    let added = snapshot.files.iter().filter(|file| file.layer == top);
    write_index(&mut BufWriter::new(&layer.index), removed, added)?;
    Ok((change, snapshot.summary()))
}

/// Adds the uploaded files to the snapshot. Returns how many bytes were written.
fn receive_files(
    snapshot: &mut Snapshot,
    upload: &mut impl Read,
    max_bytes: u64,
    contents: &mut impl Write,
) -> Result<u64, CodeError> {
    let layer = snapshot.contents.len();
    let mut size = snapshot.size();
    let mut name_bytes: usize = snapshot.files.iter().map(|file| file.entry.path.len()).sum();
    let mut written = 0_u64;
    let mut buffer = vec![0; BUFFER_BYTES];

    while let Some(entry) = Entry::read(upload)? {
        entry.check()?;
        name_bytes += entry.path.len();
        if snapshot.files.len() >= MAX_FILES || name_bytes > MAX_NAME_BYTES {
            return Err(CodeError::TooManyFiles);
        }

        // Attempts that the client withdraws take space too.
        let offset = written;
        written = written.saturating_add(entry.size);
        if size.saturating_add(entry.size) > max_bytes || written > max_bytes.saturating_mul(MAX_READ_ATTEMPTS) {
            return Err(CodeError::TooLarge(max_bytes));
        }

        let hash = copy_and_hash(upload, entry.size, contents, &mut buffer)?;
        if read_array(upload)? == [CONTENT_VALID] {
            size += entry.size;
            snapshot.files.push(StoredEntry { entry, layer, offset, hash });
        }
    }

    if size > max_bytes { Err(CodeError::TooLarge(max_bytes)) } else { Ok(written) }
}

fn copy_and_hash(from: &mut impl Read, mut left: u64, to: &mut impl Write, buffer: &mut [u8]) -> io::Result<[u8; 32]> {
    let mut hasher = Sha256::new();
    while left > 0 {
        let length = left.min(buffer.len() as u64);
        let chunk = &mut buffer[..length as usize];
        from.read_exact(chunk)?;

        hasher.update(&*chunk);
        to.write_all(chunk)?;
        left -= length;
    }
    Ok(hasher.finalize().into())
}

fn is_wasteful(snapshot: &Snapshot, received_bytes: u64) -> io::Result<bool> {
    let mut stored = received_bytes;
    for contents in &snapshot.contents {
        stored += contents.metadata()?.len();
    }

    let used = snapshot.size();
    Ok(stored.saturating_sub(used) > used.max(MAX_UNUSED_BYTES))
}

/// Appends the contents that the snapshot still uses from its earlier layers.
fn copy_earlier_files(snapshot: &mut Snapshot, mut offset: u64, contents: &mut impl Write) -> Result<(), CodeError> {
    let top = snapshot.contents.len();
    let mut files = std::mem::take(&mut snapshot.files);

    for file in files.iter_mut().filter(|file| file.layer != top) {
        snapshot.copy_content(file, contents)?;
        file.layer = top;
        file.offset = offset;
        offset += file.entry.size;
    }

    snapshot.files = files;
    Ok(())
}
