//! Writes that survive a power failure, and a way to determine afterwards which ones did.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use fs_err as fs;
use hoist_registry::Error;
use hoist_toolbox::AtomicWrite;
use serde::{Deserialize, Serialize};

/// Replaces a file atomically: after a power failure, it is either the old or the new one.
pub(crate) fn write_atomically(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    replace_file(path, bytes, true)
}

/// Replaces a file atomically for other processes; with `durable`, also in case of a power failure.
pub(crate) fn replace_file(path: &Path, bytes: &[u8], durable: bool) -> Result<(), Error> {
    AtomicWrite::PRIVATE.durable(durable).write(path, bytes).map_err(|e| Error::io("write", path, e))
}

/// Syncs the whole file system that contains `path` to its disk.
pub(crate) fn sync_file_system(path: &Path) -> Result<(), Error> {
    let dir = fs::File::open(path).map_err(|e| Error::io("open", path, e))?;
    rustix::fs::syncfs(dir.file()).map_err(|e| Error::io("write", path, e.into()))
}

/// Beyond this many files and directories, syncing the whole file system is usually faster than syncing each.
const MAX_SINGLE_SYNCS: usize = 256;

/// Syncs the data of the files in a tree that nothing changes. A small tree does not wait for others' writes to the disk.
pub(crate) fn sync_tree(root: &Path) -> Result<(), Error> {
    let sync = |path: &PathBuf| fs::File::open(path)?.sync_all();
    match paths_with_data(root) {
        Ok(Some(paths)) => paths.iter().try_for_each(sync).map_err(|error| Error::io("write", root, error)),
        // The tree is large, or deeper than a path can be.
        Ok(None) | Err(_) => sync_file_system(root),
    }
}

/// Returns the files in a tree that are not empty, and the directories that lead to them; `None` if there are more than
/// [`MAX_SINGLE_SYNCS`].
fn paths_with_data(root: &Path) -> std::io::Result<Option<BTreeSet<PathBuf>>> {
    let (mut paths, mut directories) = (BTreeSet::new(), vec![root.to_owned()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let (path, metadata) = (entry.path(), entry.metadata()?);
            if metadata.is_dir() {
                directories.push(path);
            } else if metadata.is_file() && metadata.len() > 0 {
                paths.extend(path.ancestors().take_while(|path| path.starts_with(root)).map(Path::to_owned));
            }
            if paths.len() > MAX_SINGLE_SYNCS {
                return Ok(None);
            }
        }
    }
    Ok(Some(paths))
}

/// A boot of the machine and a mounted file system. As long as both stay the same, written data can be read back even
/// if it never reached the disk. Records that were made before a sync are therefore only trusted in the same epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MountEpoch {
    boot: String,
    device: u64,
}

impl MountEpoch {
    /// Returns the current epoch of the file system that contains `path`.
    pub(crate) fn now(path: &Path) -> Result<MountEpoch, Error> {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id")
            .map_err(|e| Error::io("read", "/proc/sys/kernel/random/boot_id", e))?;
        let device = fs::metadata(path).map_err(|e| Error::io("look at", path, e))?.dev();
        Ok(MountEpoch { boot: boot.trim().to_owned(), device })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_with_data_and_their_directories_are_synced() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        fs::create_dir_all(root.join("out/unused")).unwrap();
        fs::write(root.join("out/result"), "42").unwrap();
        fs::write(root.join("mount-point"), "").unwrap();
        std::os::unix::fs::symlink("/etc", root.join("link")).unwrap();
        let expected = [root.to_owned(), root.join("out"), root.join("out/result")];
        assert_eq!(paths_with_data(root).unwrap(), Some(expected.into()));
        sync_tree(root).unwrap();

        (0..MAX_SINGLE_SYNCS).for_each(|number| fs::write(root.join(number.to_string()), "x").unwrap());
        assert_eq!(paths_with_data(root).unwrap(), None);
    }
}
