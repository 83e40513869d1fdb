//! Keeps the names of the cluster's services in the run root, for the process that answers queries after the daemon was
//! killed. Their virtual addresses keep working without a daemon, and containers reach even their neighbours by them.

use std::io;
use std::path::{Path, PathBuf};

use hoist_proto::spec::VirtualService;
use hoist_toolbox::{AtomicWrite, CleanUp, json};

/// The services of one network. Each has its own file, so that a change costs the same however many there are.
///
/// Errors are only logged: a missing file matters only until the next daemon starts.
pub(crate) struct SavedServices(PathBuf);

impl SavedServices {
    pub(crate) fn of(run_root: &Path, network: &str) -> Self {
        Self(run_root.join("services").join(network))
    }

    pub(crate) fn save(&self, service: &VirtualService) {
        let write = || -> io::Result<()> {
            fs_err::create_dir_all(&self.0)?;
            AtomicWrite::PRIVATE
                .durable(false)
                .write(&self.0.join(service.service.as_str()), &serde_json::to_vec(service)?)
        };
        write().or_warn("save the names of a service", service.service.as_str());
    }

    pub(crate) fn remove(&self, service: &str) {
        fs_err::remove_file(self.0.join(service)).or_warn("remove the saved names of a service", service);
    }

    pub(crate) fn clear(&self) {
        fs_err::remove_dir_all(&self.0).or_warn("remove the saved names of services", self.0.display());
    }

    /// Leaves out the files that cannot be read.
    pub(crate) fn load(&self) -> Vec<VirtualService> {
        let entries = std::fs::read_dir(&self.0).into_iter().flatten().flatten();
        entries.filter_map(|entry| json::from_slice(&std::fs::read(entry.path()).ok()?).ok()).collect()
    }
}
