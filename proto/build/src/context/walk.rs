//! The client's side: lists a directory and streams its files.

use std::{
    ffi::OsString,
    io::{Read, Write},
    os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use super::{ContextEntry, ContextError, ContextManifest, EntryKind};
use crate::dockerfile::{IgnoreFile, RuleMatches};

/// A file modified less than this long ago may be modified again without its timestamps changing.
const RACY_WINDOW_NS: i128 = 20_000_000;

/// Files that identify a daemon's data root. A rootless daemon's is in the home directory, and holds images that others
/// may not even be allowed to read.
const DATA_ROOT_MARKERS: [&str; 2] = ["daemon.lock", "engine-id"];

/// A directory that is being walked.
struct WalkLevel {
    path: PathBuf,
    /// The path in the manifest.
    relative: String,
    matches: RuleMatches,
    /// The names that remain to be processed, in reverse order.
    left: Vec<OsString>,
    /// The directory's index among the entries, if it is excluded and only listed because something below it is
    /// included.
    skipped: Option<usize>,
}

impl WalkLevel {
    fn new(
        path: PathBuf,
        relative: String,
        matches: RuleMatches,
        skipped: Option<usize>,
    ) -> Result<Self, ContextError> {
        let mut left = Vec::new();
        for entry in std::fs::read_dir(&path).map_err(ContextError::io("list", &path))? {
            left.push(entry.map_err(ContextError::io("list", &path))?.file_name());
        }
        left.sort_by(|a, b| b.cmp(a));
        Ok(Self { path, relative, matches, left, skipped })
    }

    fn is_data_root(&self) -> bool {
        DATA_ROOT_MARKERS.iter().all(|name| self.left.iter().any(|other| *other == **name))
    }
}

/// Lists a directory without the entries that `.dockerignore` excludes. Links are not followed; sockets and the data
/// roots of daemons are left out.
///
/// # Errors
/// If a file cannot be read, a name is not UTF-8, or the directory contains a device.
pub fn walk(root: &Path, ignore: &IgnoreFile) -> Result<ContextManifest, ContextError> {
    let mut entries = Vec::new();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_nanos() as i128);
    let mut levels = vec![WalkLevel::new(root.to_owned(), String::new(), RuleMatches::default(), None)?];
    while let Some(level) = levels.last_mut() {
        let Some(name) = level.left.pop() else {
            if level.skipped.is_some_and(|at| entries.len() == at + 1) {
                entries.pop();
            }
            levels.pop();
            continue;
        };
        let full = level.path.join(&name);
        let Some(name) = name.to_str() else {
            return Err(ContextError::Kind { path: full, what: "a name that is not UTF-8" });
        };
        let relative = if level.relative.is_empty() { name.to_owned() } else { format!("{}/{name}", level.relative) };
        let below = ignore.match_child(&level.matches, &relative);
        let skipped = ignore.ignores(&below);
        let meta = match full.symlink_metadata() {
            Ok(meta) => meta,
            // The file has disappeared since the listing, or it is excluded and cannot be read.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound || skipped => continue,
            Err(source) => return Err(ContextError::io("read", &full)(source)),
        };
        let directory = meta.is_dir();
        if skipped && !(directory && ignore.may_keep_below(&relative)) {
            continue;
        }
        let Some(kind) = kind(&full, &meta, now)? else { continue };
        let modified = meta.mtime().saturating_mul(1_000_000_000).saturating_add(meta.mtime_nsec());
        let at = entries.len();
        entries.push(ContextEntry { path: relative.clone(), kind, mode: meta.mode() & 0o7777, modified });
        if directory {
            let level = WalkLevel::new(full, relative, below, skipped.then_some(at))?;
            if level.is_data_root() {
                entries.pop();
            } else {
                levels.push(level);
            }
        }
    }
    Ok(ContextManifest { entries })
}

/// Returns the kind of an entry, or `None` for a socket, which has no meaning without the process that created it.
fn kind(path: &Path, meta: &std::fs::Metadata, now: i128) -> Result<Option<EntryKind>, ContextError> {
    let kind = meta.file_type();
    Ok(Some(if kind.is_dir() {
        EntryKind::Directory
    } else if kind.is_file() {
        EntryKind::File { size: meta.len(), stamp: stamp(meta, now) }
    } else if kind.is_symlink() {
        let target = std::fs::read_link(path).map_err(ContextError::io("read", path))?;
        match target.into_os_string().into_string() {
            Ok(target) => EntryKind::Link { target },
            Err(_) => {
                return Err(ContextError::Kind { path: path.to_owned(), what: "a link to a name that is not UTF-8" });
            }
        }
    } else if kind.is_fifo() {
        EntryKind::Pipe
    } else if kind.is_socket() {
        return Ok(None);
    } else {
        return Err(ContextError::Kind { path: path.to_owned(), what: "a device" });
    }))
}

/// Returns a file's stamp, or 0 if it was changed so recently that the clock cannot tell the next change from the last.
fn stamp(meta: &std::fs::Metadata, now: i128) -> u64 {
    let changed = i128::from(meta.ctime()) * 1_000_000_000 + i128::from(meta.ctime_nsec());
    if now - changed < RACY_WINDOW_NS {
        return 0;
    }
    // FNV-1a is fast, and users gain nothing from a collision in their own context.
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let parts = [
        meta.dev(),
        meta.ino(),
        meta.len(),
        meta.mtime() as u64,
        meta.mtime_nsec() as u64,
        meta.ctime() as u64,
        meta.ctime_nsec() as u64,
    ];
    for byte in parts.iter().flat_map(|part| part.to_le_bytes()) {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    }
    hash.max(1)
}

/// Writes the requested files, each as its index, its length and its bytes, followed by a sentinel index that marks the
/// end.
///
/// # Errors
/// If a file cannot be read, or becomes shorter in the meantime.
pub fn write_files(
    root: &Path,
    manifest: &ContextManifest,
    missing: &[u32],
    to: &mut impl Write,
    sent: &mut dyn FnMut(u64),
) -> Result<(), ContextError> {
    // This buffer is larger than those of the writers, so that large files are not copied twice.
    let mut buffer = vec![0; 512 << 10];
    for index in missing {
        let Some(entry) = manifest.entries.get(*index as usize) else {
            return Err(ContextError::Stream(format!("file {index} was requested, but does not exist")));
        };
        let path = root.join(&entry.path);
        // The file may have been replaced by a named pipe to which nobody writes.
        let nonblocking = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
        let open = std::fs::OpenOptions::new().read(true).custom_flags(nonblocking).open(&path);
        let mut file = open.map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => ContextError::Changed { path: path.clone(), how: "it was removed" },
            _ => ContextError::io("open", &path)(error),
        })?;
        let mut left = file.metadata().map_err(ContextError::io("read", &path))?.len();
        let send = ContextError::io("send", &path);
        to.write_all(&index.to_be_bytes()).and_then(|()| to.write_all(&left.to_be_bytes())).map_err(send)?;
        while left > 0 {
            let room = buffer.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            let read = file.read(&mut buffer[..room]).map_err(ContextError::io("read", &path))?;
            if read == 0 {
                return Err(ContextError::Changed { path, how: "it was truncated" });
            }
            to.write_all(&buffer[..read]).map_err(ContextError::io("send", &path))?;
            left -= read as u64;
            sent(read as u64);
        }
    }
    to.write_all(&u32::MAX.to_be_bytes()).and_then(|()| to.flush()).map_err(ContextError::io("send", root))
}
