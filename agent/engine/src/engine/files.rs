//! The engine's public API for the files of containers.

use std::path::PathBuf;

use tokio::io::AsyncRead;

use super::Engine;
use crate::metrics::ContainerAction;
use crate::model::{CopyOptions, PathStat};
use crate::{EngineError, Result};

impl Engine {
    pub fn data_root(&self) -> &std::path::Path {
        &self.inner.options.data_root
    }

    /// Returns the directory for files that only exist while the machine runs.
    pub fn run_root(&self) -> &std::path::Path {
        &self.inner.options.run_root
    }

    /// Returns a warning if some of these containers have mounted the socket of an earlier daemon.
    pub fn lost_socket_warning(&self, containers: &[crate::Container]) -> Option<String> {
        crate::lifecycle::mounts::api_socket::lost_socket_warning(containers, self.inner.options.api_socket.as_deref())
    }

    /// Returns the size in bytes of a container's own files, and of all files that it sees.
    ///
    /// # Errors
    /// If the snapshot cannot be read.
    #[hoist_toolbox::boxed]
    pub async fn size(&self, name: &str) -> Result<(u64, u64)> {
        let id = self.resolve(name)?;
        Ok(self.inner.options.images.snapshot_size(id.as_str()).await?)
    }

    /// Returns the directory with the own files of a stopped container, and the paths in it, without a leading slash, that
    /// only served to mount the files of its devices.
    ///
    /// # Errors
    /// `Conflict` if the container is running.
    #[hoist_toolbox::boxed]
    pub async fn stopped_files(&self, name: &str) -> Result<(PathBuf, Vec<String>)> {
        let handle = self.inner.registry.find(name)?;
        if handle.status().is_up() {
            return Err(EngineError::Conflict(format!("container {name} is still running")));
        }
        let places =
            handle.cell().state.device_places.iter().map(|path| path.trim_start_matches('/').to_owned()).collect();
        Ok((self.images().snapshot(handle.id.as_str()).await?.upper, places))
    }

    /// Returns the properties of a file in a container. If the path ends in a symbolic link, that is not followed.
    ///
    /// # Errors
    /// Fails with `NoSuchPath`.
    #[hoist_toolbox::boxed]
    pub async fn stat_path(&self, name: &str, path: &str) -> Result<PathStat> {
        self.inner.stat_path(name, path).await
    }

    /// Returns a file or directory of a container as a tar archive.
    ///
    /// # Errors
    /// Fails with `NoSuchPath`.
    #[hoist_toolbox::boxed]
    pub async fn copy_from(&self, name: &str, path: &str) -> Result<(PathStat, Box<dyn AsyncRead + Send + Unpin>)> {
        self.inner.copy_from(name, path).await
    }

    /// Unpacks a tar archive into a directory of a container.
    ///
    /// # Errors
    /// `NoSuchPath`; `InvalidParameter` for an archive with entries outside the directory.
    #[hoist_toolbox::boxed]
    pub async fn copy_to(
        &self,
        name: &str,
        path: &str,
        archive: Box<dyn AsyncRead + Send + Unpin>,
        options: CopyOptions,
    ) -> Result<()> {
        self.inner.copy_to(name, path, archive, options).await
    }

    /// Returns all files that a container sees as a tar archive.
    ///
    /// # Errors
    /// If the snapshot cannot be read.
    #[hoist_toolbox::boxed]
    pub async fn export(&self, name: &str) -> Result<Box<dyn AsyncRead + Send + Unpin>> {
        self.inner.export(name).await
    }

    /// Returns the changes to a container's files since its image, without the mount points that the engine created.
    ///
    /// # Errors
    /// If the snapshot cannot be read.
    #[hoist_toolbox::boxed]
    pub async fn changes(&self, name: &str) -> Result<Vec<hoist_image::FileChange>> {
        let handle = self.inner.registry.find(name)?;
        let diff = async { Ok(self.inner.options.images.diff(handle.id.as_str()).await?) };
        let changes = self.inner.metrics.time(ContainerAction::Changes, diff).await?;
        let places = handle.cell().state.device_places.clone();
        Ok(crate::files::without_mount_points(changes, &places))
    }
}
