//! Examines the paths of the host that services write to. They belong to users, so only a restore writes there.

use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Instant, SystemTime},
};

use hoist_proto::spec::{DataKind, DataSize};

use crate::local::is_mounted;

/// Machines empty these directories when they boot.
const TEMPORARY_DIRECTORIES: [&str; 2] = ["/tmp", "/var/tmp"];
const TMPFS_MAGIC: i64 = 0x0102_1994;

/// Returns what a path is as data; `None` for sockets, pipes and devices. A missing one will be created as a directory.
pub(crate) fn kind(path: &Path) -> Option<DataKind> {
    match std::fs::metadata(path) {
        Ok(found) if found.is_file() => Some(DataKind::File),
        Ok(found) if !found.is_dir() => None,
        _ => Some(DataKind::Directory),
    }
}

/// Returns a text that changes when a path is removed and created again. File systems reuse the numbers of inodes.
pub(crate) fn identity(path: &Path) -> Option<String> {
    let found = std::fs::metadata(path).ok()?;
    let born = found.created().ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
    Some(format!("{}-{}", found.ino(), born.unwrap_or_default().as_nanos()))
}

/// Returns where the file system is mounted that has a path, or would have it if it were created.
pub(crate) fn mount_point(path: &Path) -> Option<PathBuf> {
    let nearest = path.ancestors().find_map(|ancestor| ancestor.canonicalize().ok())?;
    nearest.ancestors().find(|ancestor| is_mounted(ancestor).unwrap_or(false)).map(Path::to_owned)
}

/// Returns whether a path shows the file system below the one that was at a mount point.
pub(crate) fn is_uncovered(path: &Path, former_mount_point: &Path) -> bool {
    let leads_there = path.canonicalize().is_ok_and(|real| real.starts_with(former_mount_point));
    leads_there && mount_point(path).is_some_and(|present| !present.starts_with(former_mount_point))
}

/// Returns whether a path is a file, or a directory that is not empty.
pub(crate) fn has_content(path: &Path) -> bool {
    path.is_file() || std::fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some())
}

/// Returns whether a path is where a boot takes files away, and looks as if that has happened.
pub(crate) fn was_temporary(path: &Path) -> bool {
    let is_directly_in_temporary = |ancestor: &&Path| {
        TEMPORARY_DIRECTORIES.iter().any(|directory| ancestor.parent() == Some(Path::new(directory)))
    };
    let is_cleaned = path.ancestors().find(is_directly_in_temporary).is_some_and(|top| !has_content(top));

    let file_system = path.ancestors().find_map(|ancestor| rustix::fs::statfs(ancestor).ok());
    is_cleaned || file_system.is_some_and(|found| found.f_type == TMPFS_MAGIC)
}

/// Adds up the blocks of a file or a tree until a deadline. What cannot be read is left out.
pub(crate) fn size(path: &Path, deadline: Instant) -> DataSize {
    let mut bytes = std::fs::metadata(path).map_or(0, |found| if found.is_file() { found.blocks() * 512 } else { 0 });
    let mut directories = vec![path.to_owned()];

    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            if Instant::now() >= deadline {
                return DataSize { bytes, is_partial: true };
            }
            match entry.metadata() {
                Ok(found) if found.is_dir() => directories.push(entry.path()),
                Ok(found) => bytes += found.blocks() * 512,
                Err(_) => {}
            }
        }
    }
    DataSize { bytes, is_partial: false }
}
