//! The engine's calls for the node's agent, and those that involve the cluster.

use std::sync::{Arc, PoisonError};

use hoist_proto::spec::{FileMount, Mount, MountKind, ResourcesInUse};

use super::Engine;
use crate::{
    Result,
    cluster::{ClusterData, NewVolume},
    model::{Container, MountPoint},
};

impl Engine {
    /// Sets the provider of information about the cluster's volumes and images.
    pub fn set_cluster_data(&self, data: Option<Arc<dyn ClusterData>>) {
        *self.inner.cluster_data.write().unwrap_or_else(PoisonError::into_inner) = data;
    }

    /// Restarts a container now, if it exists and is waiting for that. Unlike a start, this keeps its count of restarts.
    pub fn skip_restart_delay(&self, name: &str) {
        if let Ok(handle) = self.inner.registry.find(name) {
            self.inner.skip_restart_delay(&handle);
        }
    }

    /// Waits until a start, stop or removal of a container has ended, if one is under way.
    #[hoist_toolbox::boxed]
    pub async fn await_operation(&self, name: &str) {
        if let Ok(handle) = self.inner.registry.find(name) {
            drop(handle.op.lock().await);
        }
    }

    /// Waits until a container of this name has been created or removed, if that is under way.
    #[hoist_toolbox::boxed]
    pub async fn await_name(&self, name: &str) {
        if let Some(handle) = self.inner.registry.await_holder(name).await {
            handle.wait_until(|cell| (cell.gone || !cell.removed).then_some(())).await;
        }
    }

    /// Returns the volumes and images that services and jobs need; `None` while no agent runs, as on a locked manager.
    #[hoist_toolbox::boxed]
    pub async fn resources_in_use(&self) -> Option<ResourcesInUse> {
        Some(self.inner.cluster_data()?.in_use().await)
    }

    /// Checks that a named volume may be created here implicitly. Returns a warning if that is not known.
    ///
    /// # Errors
    /// `Conflict` if this machine lacks the volume and another node has it.
    #[hoist_toolbox::boxed]
    pub async fn check_new_volume(&self, name: &str, content: NewVolume) -> Result<Option<String>> {
        self.inner.check_new_volume(name, content).await
    }

    /// Adds the secrets and configs that come from this machine's files to a container's mounts. Docker lists them
    /// there, and tools that recreate a container from its description would otherwise lose them.
    pub fn with_files_as_mounts(&self, mut container: Container) -> Container {
        for (index, file) in container.spec.files.iter().enumerate() {
            let Some(path) = self.inner.host_path(&container.spec, index) else { continue };
            let source = path.display().to_string();

            container.spec.mounts.push(Mount {
                kind: MountKind::Bind,
                source: Some(source.clone()),
                target: file.path(),
                read_only: true,
                ..Mount::default()
            });
            container.mounts.push(MountPoint {
                kind: MountKind::Bind,
                name: None,
                source,
                target: file.path(),
                driver: None,
                read_write: false,
                propagation: "rprivate".to_owned(),
                anonymous: false,
            });
        }
        container
    }

    /// Returns whether a reboot has erased any of a container's secrets.
    ///
    /// # Errors
    /// `NoSuchContainer`, `Ambiguous`.
    pub fn lacks_secrets(&self, name: &str) -> Result<bool> {
        Ok(self.inner.lacks_secrets(&self.inner.registry.find(name)?.record()))
    }

    /// Gives a container the secrets that it lacks. `files` are those of the spec that it was created with.
    ///
    /// # Errors
    /// `NoSuchContainer`, `Ambiguous`, or if the secrets cannot be stored.
    pub fn restore_secrets(&self, name: &str, files: &[FileMount]) -> Result<()> {
        self.inner.restore_secrets(&self.inner.registry.find(name)?.record(), files)
    }
}
