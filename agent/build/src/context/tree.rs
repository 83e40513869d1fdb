//! Creates the directory that a manifest describes.
//!
//! A file is never changed once it is complete, because layers may share it. The paths can be used without further
//! checks: nobody else writes here, the manifest guarantees that each parent is a directory, and the existing files are
//! those of the previous manifest.

use std::{
    collections::BTreeSet,
    io::{Read, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
};

use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, mknodat, utimensat};

use super::{ContextDiff, ContextEntry, ContextError, ContextManifest, EntryKind};

/// Removes and creates everything except the contents of files.
pub(super) fn prepare(root: &Path, manifest: &ContextManifest, change: &ContextDiff) -> Result<(), ContextError> {
    for path in &change.remove {
        let path = root.join(path);
        let is_directory =
            path.symlink_metadata().map(|meta| meta.is_dir()).map_err(ContextError::io("read", &path))?;
        let removed = if is_directory { std::fs::remove_dir(&path) } else { std::fs::remove_file(&path) };
        removed.map_err(ContextError::io("remove", &path))?;
    }
    for entry in change.make.iter().filter_map(|index| manifest.entries.get(*index)) {
        let path = root.join(&entry.path);
        match &entry.kind {
            EntryKind::Link { target } => {
                std::os::unix::fs::symlink(target, &path).map_err(ContextError::io("make", &path))?;
                set_time(&path, entry.modified)?;
            }
            EntryKind::Pipe => mknodat(CWD, &path, FileType::Fifo, Mode::from_raw_mode(0o600), 0)
                .map_err(|error| ContextError::io("make", &path)(error.into()))?,
            _ => std::fs::create_dir(&path).map_err(ContextError::io("make", &path))?,
        }
    }
    Ok(())
}

/// Writes one file's content.
pub(super) fn write_file(
    root: &Path,
    entry: &ContextEntry,
    size: u64,
    from: &mut impl Read,
    buffer: &mut [u8],
) -> Result<(), ContextError> {
    let path = root.join(&entry.path);
    let open = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
    let mut file = open.map_err(ContextError::io("make", &path))?;
    let mut left = size;
    while left > 0 {
        let room = buffer.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        let read = from.read(&mut buffer[..room]).map_err(ContextError::io("receive", &path))?;
        if read == 0 {
            return Err(ContextError::Cut(entry.path.clone()));
        }
        file.write_all(&buffer[..read]).map_err(ContextError::io("write", &path))?;
        left -= read as u64;
    }
    let mode = std::fs::Permissions::from_mode(entry.mode);
    file.set_permissions(mode).map_err(ContextError::io("set the mode of", &path))?;
    set_time(&path, entry.modified)
}

/// Sets the modes and times that have changed, or that writing has changed; directories from the deepest up.
pub(super) fn finish(root: &Path, manifest: &ContextManifest, change: &ContextDiff) -> Result<(), ContextError> {
    let moved: BTreeSet<&str> = change
        .remove
        .iter()
        .map(String::as_str)
        .chain(
            change
                .make
                .iter()
                .chain(&change.files)
                .filter_map(|index| Some(manifest.entries.get(*index)?.path.as_str())),
        )
        .filter_map(|path| path.rsplit_once('/').map(|(parent, _)| parent))
        .collect();
    let listed: BTreeSet<usize> = change.make.iter().chain(&change.touch).copied().collect();
    for (index, entry) in manifest.entries.iter().enumerate().rev() {
        let is_link = matches!(entry.kind, EntryKind::Link { .. });
        if is_link || !(listed.contains(&index) || moved.contains(entry.path.as_str())) {
            continue;
        }
        let path: PathBuf = root.join(&entry.path);
        own(root, &path)?;
        let mode = std::fs::Permissions::from_mode(entry.mode);
        std::fs::set_permissions(&path, mode).map_err(ContextError::io("set the mode of", &path))?;
        set_time(&path, entry.modified)?;
    }
    Ok(())
}

/// Replaces a file that is shared with a layer by a copy.
fn own(root: &Path, path: &Path) -> Result<(), ContextError> {
    let meta = path.symlink_metadata().map_err(ContextError::io("read", path))?;
    if !meta.is_file() || meta.nlink() == 1 {
        return Ok(());
    }
    // The copy is created beside the tree, where its name cannot collide with one of the tree's.
    let fresh = root.with_extension("own");
    std::fs::copy(path, &fresh).map_err(ContextError::io("copy", path))?;
    std::fs::rename(&fresh, path).map_err(ContextError::io("replace", path))
}

fn set_time(path: &Path, modified: i64) -> Result<(), ContextError> {
    let time = Timespec { tv_sec: modified.div_euclid(1_000_000_000), tv_nsec: modified.rem_euclid(1_000_000_000) };
    let times = Timestamps { last_access: time, last_modification: time };
    utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)
        .map_err(|error| ContextError::io("set the time of", path)(error.into()))
}
