//! Containers whose record is unreadable. That does not mean that they have stopped, so their data is still in use.

use std::{
    path::{Path, PathBuf},
    sync::PoisonError,
};

use hoist_proto::id::ContainerId;
use hoist_runtime::{
    cgroup::{Cgroup, CgroupPath},
    supervisor::SPEC_FILE,
};
use oci_spec::runtime::Spec;

use crate::{EngineError, Result, container::read_json, inner::EngineInner, inner::UnlistedContainer};

impl EngineInner {
    /// Finds out from its last start what a container without a record writes to, and marks those volumes as used.
    pub(super) fn note_unlisted(&self, id: &ContainerId) {
        let Some(spec) = read_json::<Spec>(&self.run_dir(id).join(SPEC_FILE)) else { return };
        let is_read_only = |options: &[String]| options.iter().any(|option| matches!(option.as_str(), "ro" | "rro"));
        let writable =
            spec.mounts().iter().flatten().filter(|mount| !mount.options().as_deref().is_some_and(is_read_only));
        let written: Vec<PathBuf> = writable.filter_map(|mount| mount.source().clone()).collect();

        for volume in self.options.volumes.list() {
            if written.iter().any(|path| path.starts_with(&volume.mountpoint)) {
                // The volume has just been listed.
                let _ = self.options.volumes.acquire(&volume.name, id.as_str());
            }
        }

        let cgroup = spec.linux().as_ref().and_then(|linux| linux.cgroups_path().as_ref());
        let cgroup = cgroup.map(|path| path.to_string_lossy().trim_start_matches('/').to_owned()).unwrap_or_default();
        let unlisted = UnlistedContainer { id: id.clone(), cgroup, written };
        self.unlisted.lock().unwrap_or_else(PoisonError::into_inner).push(unlisted);
    }

    /// Fails if processes of such a container can write to one of these paths.
    pub(super) fn check_unlisted_writers(&self, paths: &[PathBuf]) -> Result<()> {
        for container in self.unlisted.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            let is_written = |path: &&PathBuf| container.written.iter().any(|written| written.starts_with(path));
            let Some(path) = paths.iter().find(is_written) else { continue };
            if !self.still_runs(container) {
                continue;
            }

            let record = self.container_dir(&container.id).join("container.json");
            return Err(conflict(container, path, &record));
        }
        Ok(())
    }

    fn still_runs(&self, container: &UnlistedContainer) -> bool {
        // Without root, a container may have no cgroup.
        !processes(container).is_empty() || crate::io::SupervisorChannel::open(&self.run_dir(&container.id)).is_ok()
    }
}

fn processes(container: &UnlistedContainer) -> Vec<i32> {
    CgroupPath::new(container.cgroup.clone()).and_then(|path| Cgroup::open(&path)?.procs()).unwrap_or_default()
}

fn conflict(container: &UnlistedContainer, path: &Path, record: &Path) -> EngineError {
    let process = processes(container).into_iter().min().map(|pid| format!(" {pid}")).unwrap_or_default();
    EngineError::Conflict(format!(
        "container {} still runs and writes to {}, but its record is unreadable: end its process{process}, or repair {} and \
         restart the daemon",
        container.id.short(),
        path.display(),
        record.display()
    ))
}
