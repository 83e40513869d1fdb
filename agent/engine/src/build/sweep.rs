//! Removes what a build command leaves behind when it ends, or when its daemon was killed.

use std::path::Path;

use hoist_runtime::cgroup::{Cgroup, CgroupPath};
use nix::mount::{MntFlags, umount2};

use crate::inner::EngineInner;

/// The file in a command's run directory that names its cgroup.
pub(super) const CGROUP_FILE: &str = "cgroup";

/// Removes everything that an earlier daemon's builds have left, except networks, which the subsequent recovery cleans
/// up.
pub(crate) fn sweep(engine: &EngineInner) {
    let root = engine.options.run_root.join("build");
    for entry in std::fs::read_dir(&root).into_iter().flatten().flatten() {
        tracing::info!(build = %entry.file_name().to_string_lossy(), "cleaning up after an interrupted build");
        remove(&entry.path());
    }
}

/// Removes a command's processes, cgroup, mounts and run directory. Logs failures and continues.
pub(super) fn remove(run_dir: &Path) {
    if let Ok(path) = std::fs::read_to_string(run_dir.join(CGROUP_FILE)) {
        let removed = CgroupPath::new(path.trim()).and_then(|path| match Cgroup::open(&path) {
            Ok(cgroup) => cgroup.kill_all(nix::libc::SIGKILL).and_then(|()| cgroup.delete()),
            // The cgroup file does not exist if nothing was started.
            Err(_) => Ok(()),
        });
        if let Err(error) = removed {
            tracing::warn!(%error, "cannot remove the cgroup of a build");
        }
    }
    for entry in std::fs::read_dir(run_dir.join("mounts")).into_iter().flatten().flatten() {
        // Most entries are not mounts.
        let _ = umount2(&entry.path(), MntFlags::MNT_DETACH);
    }
    if let Err(error) = crate::run_dir::remove(run_dir) {
        tracing::warn!(%error, path = %run_dir.display(), "cannot remove the directory of a build");
    }
}
