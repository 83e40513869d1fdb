//! Reads and writes files atomically.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use hoist_toolbox::AtomicWrite;
use hoist_toolbox::json;
use serde::Serialize;
use serde::de::DeserializeOwned;

const OWNER_ONLY_MODE: u32 = 0o600;

/// Replaces a file atomically. Only its owner can read it, as environments contain passwords. With `durable`, the file
/// also survives a power failure.
pub(crate) fn write_json<T: Serialize>(path: &Path, value: &T, durable: bool) -> io::Result<()> {
    AtomicWrite::PRIVATE.durable(durable).write(path, &serde_json::to_vec(value)?)
}

/// Syncs a file that was written earlier. Until then, a power failure may leave only a part of it.
pub(crate) fn sync_written_file(path: &Path) -> io::Result<()> {
    fs_err::File::open(path)?.sync_all()?;
    path.parent().map_or(Ok(()), |dir| fs_err::File::open(dir)?.sync_all())
}

/// Syncs a container's log, with the files that were rotated. An empty path stands for no log.
pub(crate) fn sync_log(log: &Path) -> io::Result<()> {
    let Some((directory, name)) = log.parent().zip(log.file_name()) else { return Ok(()) };

    for entry in fs_err::read_dir(directory)? {
        let entry = entry?;
        if !entry.file_name().as_encoded_bytes().starts_with(name.as_encoded_bytes()) {
            continue;
        }

        match fs_err::File::open(entry.path()) {
            // It has just been replaced by its compressed copy.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            file => file?.sync_all()?,
        }
    }
    fs_err::File::open(directory)?.sync_all()
}

/// Reads a file; returns `None` if it is missing or incomplete.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Option<T> {
    try_read_json(path).ok()
}

pub(super) fn try_read_json<T: DeserializeOwned>(path: &Path) -> io::Result<T> {
    json::from_slice(&std::fs::read(path)?)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))
}

/// Removes other users' permissions from a file that an earlier version of Hoist created.
pub(crate) fn make_private(path: &Path) -> io::Result<()> {
    if fs_err::metadata(path)?.permissions().mode() & 0o077 != 0 {
        fs_err::set_permissions(path, std::fs::Permissions::from_mode(OWNER_ONLY_MODE))?;
    }
    Ok(())
}
