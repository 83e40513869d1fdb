//! Where the files of containers are.

use std::path::{Path, PathBuf};

use hoist_proto::id::ContainerId;

pub(crate) struct ContainerDirs {
    data_root: PathBuf,
    run_root: PathBuf,
}

impl ContainerDirs {
    pub(crate) fn new(data_root: &Path, run_root: &Path) -> Self {
        Self { data_root: data_root.to_owned(), run_root: run_root.to_owned() }
    }

    pub(crate) fn container(&self, id: &ContainerId) -> PathBuf {
        self.data_root.join("containers").join(id.as_str())
    }

    pub(crate) fn run(&self, id: &ContainerId) -> PathBuf {
        self.run_root.join("containers").join(id.as_str())
    }

    /// Returns where the containers' latest states are, which a reboot may lose.
    pub(crate) fn states(&self) -> PathBuf {
        self.run_root.join("states")
    }
}
