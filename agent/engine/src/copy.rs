//! Copies files into and out of containers, given by name: selects the file tree, and publishes events.

use hoist_runtime::file_tree::root_mount_of;
use hoist_toolbox::blocking;
use tokio::io::AsyncRead;

use crate::Result;
use crate::container::ContainerHandle;
use crate::files::{self, ContainerRoot};
use crate::inner::EngineInner;
use crate::lifecycle::FileAccess;
use crate::model::{CopyOptions, CopyOwner, PathStat};
use crate::rootfs::resolve_user;

impl EngineInner {
    pub(crate) async fn open_files(
        &self,
        handle: &ContainerHandle,
        name: &str,
        access: FileAccess<'_>,
    ) -> Result<ContainerRoot> {
        let running = || {
            let pid = handle.cell().state.pid;
            pid.map(|pid| ContainerRoot::of_process(name, pid))
        };
        // Checked before the lock too, which a stop holds for its whole grace period.
        if let Some(root) = running() {
            return root;
        }
        let _op = handle.lock_operation().await?;
        if let Some(root) = running() {
            return root;
        }
        let root = ContainerRoot { name: name.to_owned(), root: self.open_stopped_files(handle, access).await? };
        if let FileAccess::Write(path) = access {
            files::check_writable(&root, path)?;
        }
        Ok(root)
    }

    pub(crate) async fn stat_path(&self, name: &str, path: &str) -> Result<PathStat> {
        let handle = self.registry.find(name)?;
        files::stat_path(&self.open_files(&handle, name, FileAccess::Stat).await?, path)
    }

    pub(crate) async fn copy_from(
        &self,
        name: &str,
        path: &str,
    ) -> Result<(PathStat, Box<dyn AsyncRead + Send + Unpin>)> {
        let handle = self.registry.find(name)?;
        let found = files::copy_from(self.open_files(&handle, name, FileAccess::Read(path)).await?, path)?;
        self.publish(&handle, "archive-path", &[]);
        Ok(found)
    }

    pub(crate) async fn copy_to(
        &self,
        name: &str,
        path: &str,
        source: Box<dyn AsyncRead + Send + Unpin>,
        options: CopyOptions,
    ) -> Result<()> {
        let handle = self.registry.find(name)?;
        let user = handle.record().effective.user.clone();
        let owner = match options.owner {
            CopyOwner::Root => Some((0, 0)),
            CopyOwner::ContainerUser if !user.is_empty() => {
                let user = resolve_user(&self.container_files(&handle).await?, &user, &[])?;
                Some((user.uid, user.gid))
            }
            CopyOwner::ContainerUser | CopyOwner::Archive => None,
        };
        let place = self.open_files(&handle, name, FileAccess::Write(path)).await?;
        files::copy_to(place, path, source, options.no_overwrite_dir_non_dir, owner).await?;
        self.publish(&handle, "extract-to-dir", &[]);
        Ok(())
    }

    pub(crate) async fn export(&self, name: &str) -> Result<Box<dyn AsyncRead + Send + Unpin>> {
        let handle = self.registry.find(name)?;
        // Only the container's own files, without its mounts.
        let pid = handle.cell().state.pid;
        // A second mount of files that are in use need not show their changes, so it is only the fallback.
        let root = match blocking(move || root_mount_of(pid?).ok()).await {
            Some(root) => root,
            None => self.options.images.mount(handle.id.as_str(), false).await?,
        };
        let stream = files::export(ContainerRoot { name: name.to_owned(), root });
        self.publish(&handle, "export", &[]);
        Ok(stream)
    }
}
