//! The engine's calls that change containers. Each runs to its end, also if its caller goes away, as the agent does when
//! its node changes its role.
//!
//! Half a creation would keep the container's name for good, half a removal would leave a container that nothing can
//! remove, and half a start a process that the engine does not know. Only the end of the daemon interrupts a change, and
//! the next one recovers from that.

use std::path::Path;
use std::sync::Arc;

use hoist_image::{CommitOptions, Image};
use hoist_proto::spec::{ContainerSpec, NetworkAttachment};
use tracing::Instrument;

use super::Engine;
use crate::inner::EngineInner;
use crate::metrics::ContainerAction;
use crate::model::{
    CheckpointOptions, ContainerRemoveOptions, ContainerStatus, CreatedContainer, HookRunner, PruneOptions,
    PruneReport, StopOptions, UpdateOptions,
};
use crate::{EngineError, Result};

impl Engine {
    async fn run_to_end<T, Change>(&self, change: impl FnOnce(Arc<EngineInner>) -> Change) -> Result<T>
    where
        T: Send + 'static,
        Change: Future<Output = Result<T>> + Send + 'static,
    {
        // Not among the engine's tasks, for which `close` waits: a stop may have no time limit.
        let changing = tokio::spawn(change(self.inner.clone()).in_current_span());
        changing.await.map_err(|error| EngineError::Internal(format!("cannot change the container: {error}")))?
    }

    /// Creates a container from an image that exists locally. If this fails, nothing is left behind.
    ///
    /// # Errors
    /// If the spec is invalid; `Conflict` if the name is taken; `NotFound` if the image does not exist.
    #[hoist_toolbox::boxed]
    pub async fn create(&self, mut spec: ContainerSpec) -> Result<CreatedContainer> {
        self.inner.options.defaults.fill(&mut spec);
        let warnings = crate::spec::check_limits(&spec, &self.inner.options.cgroup_parent)?;

        self.run_to_end(|engine| async move {
            let mut created = engine.metrics.time(ContainerAction::Create, engine.create(spec)).await?;
            created.warnings.extend(warnings);
            engine.create_standard_files(&created.id).await;
            Ok(created)
        })
        .await
    }

    /// Like [`create`](Self::create), for a container that is started immediately. Its record is written to the disk
    /// while it starts, and [`start`](Self::start) returns when both are done. Until then, a power failure loses the
    /// container.
    ///
    /// # Errors
    /// The same as for [`create`](Self::create).
    #[hoist_toolbox::boxed]
    pub async fn create_to_start(&self, mut spec: ContainerSpec) -> Result<CreatedContainer> {
        self.inner.options.defaults.fill(&mut spec);
        let warnings = crate::spec::check_limits(&spec, &self.inner.options.cgroup_parent)?;

        self.run_to_end(|engine| async move {
            let mut created = engine.metrics.time(ContainerAction::Create, engine.create_to_start(spec)).await?;
            created.warnings.extend(warnings);
            engine.create_standard_files(&created.id).await;
            Ok(created)
        })
        .await
    }

    /// Fills the empty volumes of a new container from its image, which otherwise happens at its first start.
    ///
    /// # Errors
    /// Fails if the files cannot be copied; the volume then stays empty.
    #[hoist_toolbox::boxed]
    pub async fn fill_volumes(&self, name: &str) -> Result<()> {
        let name = name.to_owned();
        self.run_to_end(|engine| async move { engine.fill_volumes(&name).await }).await
    }

    /// Gives a container that has never run the files of an uncompressed layer, instead of any that it has.
    ///
    /// # Errors
    /// `Conflict` if the container has been started; if the layer cannot be unpacked.
    pub async fn replace_files(&self, name: &str, layer: impl std::io::Read + Send + 'static) -> Result<()> {
        let handle = self.inner.registry.find(name)?;
        let name = name.to_owned();

        self.run_to_end(|engine| async move {
            let _op = handle.op.lock().await;
            if handle.status() != ContainerStatus::Created {
                return Err(EngineError::Conflict(format!("container {name} has already been started")));
            }
            Ok(engine.options.images.replace_snapshot(handle.id.as_str(), layer).await?)
        })
        .await
    }

    /// Starts a container; returns when its command is running.
    ///
    /// # Errors
    /// `NotModified` if the container is already running; `Start` with the exit code 125, 126 or 127.
    #[hoist_toolbox::boxed]
    pub async fn start(&self, name: &str) -> Result<()> {
        self.start_with(name, HookRunner::Engine).await
    }

    /// Starts a container for a caller that may run its hooks itself.
    ///
    /// # Errors
    /// Those of [`Self::start`].
    #[hoist_toolbox::boxed]
    pub async fn start_with(&self, name: &str, hooks: HookRunner) -> Result<()> {
        let name = name.to_owned();
        self.run_to_end(|engine| async move {
            engine.metrics.time(ContainerAction::Start, engine.start(&name, hooks)).await
        })
        .await
    }

    /// Saves the processes of a running container to a directory, and ends them unless the options keep them running.
    ///
    /// # Errors
    /// `Conflict` if the container is not running or the checkpoint exists; `Checkpoint` if it fails: the container
    /// then keeps running.
    #[hoist_toolbox::boxed]
    pub async fn checkpoint(&self, name: &str, options: CheckpointOptions) -> Result<()> {
        let name = name.to_owned();
        self.run_to_end(|engine| async move { engine.checkpoint(&name, options, false).await }).await
    }

    /// Like [`checkpoint`](Self::checkpoint), but includes the container's own files, so that another container from
    /// the same image can be restored from it. If the container keeps running, its files are left out, as they would
    /// not match its memory.
    ///
    /// # Errors
    /// The same as for [`checkpoint`](Self::checkpoint).
    #[hoist_toolbox::boxed]
    pub async fn checkpoint_with_files(&self, name: &str, options: CheckpointOptions) -> Result<()> {
        let name = name.to_owned();
        self.run_to_end(|engine| async move { engine.checkpoint(&name, options, true).await }).await
    }

    /// Starts a container from a checkpoint.
    ///
    /// # Errors
    /// `NoSuchCheckpoint`, and the errors of [`start`](Self::start).
    #[hoist_toolbox::boxed]
    pub async fn restore(&self, name: &str, checkpoint: &str, dir: Option<&Path>) -> Result<()> {
        let name = name.to_owned();
        let checkpoint = checkpoint.to_owned();
        let dir = dir.map(Path::to_owned);

        self.run_to_end(|engine| async move {
            engine.metrics.time(ContainerAction::Start, engine.restore(&name, &checkpoint, dir.as_deref())).await
        })
        .await
    }

    /// Stops a container: runs its `pre_stop` hooks, sends its stop signal, and sends SIGKILL if it takes too long.
    ///
    /// # Errors
    /// `NotModified` if the container is not running.
    #[hoist_toolbox::boxed]
    pub async fn stop(&self, name: &str, options: StopOptions) -> Result<()> {
        let name = name.to_owned();
        self.run_to_end(|engine| async move { engine.stop(&name, &options).await }).await
    }

    /// Stops a container if it is running, and starts it again.
    ///
    /// # Errors
    /// The same as for [`stop`](Self::stop) and [`start`](Self::start).
    #[hoist_toolbox::boxed]
    pub async fn restart(&self, name: &str, options: StopOptions) -> Result<()> {
        let name = name.to_owned();
        self.run_to_end(|engine| async move { engine.restart(&name, &options).await }).await
    }

    /// Sends a signal (`KILL`, `SIGTERM`, `9`; `None` is SIGKILL) to the first process of a container.
    ///
    /// # Errors
    /// `Conflict` if the container is not running.
    #[hoist_toolbox::boxed]
    pub async fn kill(&self, name: &str, signal: Option<&str>) -> Result<()> {
        let name = name.to_owned();
        let signal = signal.map(str::to_owned);
        self.run_to_end(|engine| async move { engine.kill(&name, signal.as_deref()).await }).await
    }

    /// Freezes all processes of a container.
    ///
    /// # Errors
    /// `Conflict` if the container is not running, or already paused.
    #[hoist_toolbox::boxed]
    pub async fn pause(&self, name: &str) -> Result<()> {
        let name = name.to_owned();
        self.run_to_end(|engine| async move { engine.pause(&name).await }).await
    }

    /// Resumes the processes of a paused container.
    ///
    /// # Errors
    /// `Conflict` if the container is not paused.
    #[hoist_toolbox::boxed]
    pub async fn unpause(&self, name: &str) -> Result<()> {
        let name = name.to_owned();
        self.run_to_end(|engine| async move { engine.unpause(&name).await }).await
    }

    /// Renames a container.
    ///
    /// # Errors
    /// `Conflict` if the name is taken.
    #[hoist_toolbox::boxed]
    pub async fn rename(&self, name: &str, new: &str) -> Result<()> {
        let name = name.to_owned();
        let new = new.to_owned();
        self.run_to_end(|engine| async move { engine.rename(&name, &new).await }).await
    }

    /// Changes the limits and the restart policy of a container; returns warnings.
    ///
    /// # Errors
    /// If a limit cannot be set; the message names it.
    #[hoist_toolbox::boxed]
    pub async fn update(&self, name: &str, options: UpdateOptions) -> Result<Vec<String>> {
        let name = name.to_owned();
        self.run_to_end(|engine| async move { engine.update(&name, options).await }).await
    }

    /// Creates an image from a container; with `pause`, the container is paused meanwhile.
    ///
    /// # Errors
    /// If the image store returns an error.
    #[hoist_toolbox::boxed]
    pub async fn commit(&self, name: &str, options: CommitOptions, pause: bool) -> Result<Image> {
        let name = name.to_owned();
        self.run_to_end(|engine| async move {
            engine.metrics.time(ContainerAction::Commit, engine.commit(&name, options, pause)).await
        })
        .await
    }

    /// Removes a link by its name, such as `web/db`.
    ///
    /// # Errors
    /// `NoSuchContainer`, `Conflict` for the name of a container itself.
    #[hoist_toolbox::boxed]
    pub async fn unlink(&self, name: &str) -> Result<()> {
        let name = name.to_owned();
        self.run_to_end(|engine| async move { engine.unlink(&name).await }).await
    }

    /// Connects a container, running or not, to a network.
    ///
    /// # Errors
    /// If the network operation fails.
    #[hoist_toolbox::boxed]
    pub async fn connect_network(&self, name: &str, attachment: NetworkAttachment) -> Result<()> {
        let name = name.to_owned();
        self.run_to_end(|engine| async move { engine.connect_network(&name, attachment).await }).await
    }

    /// Disconnects a container from a network.
    ///
    /// # Errors
    /// If the network operation fails.
    #[hoist_toolbox::boxed]
    pub async fn disconnect_network(&self, name: &str, network: &str, force: bool) -> Result<()> {
        let name = name.to_owned();
        let network = network.to_owned();
        self.run_to_end(|engine| async move { engine.disconnect_network(&name, &network, force).await }).await
    }

    /// Makes a container start without its published ports, or gives them to it.
    ///
    /// # Errors
    /// `NoSuchContainer`, or if a port is taken.
    #[hoist_toolbox::boxed]
    pub async fn withhold_ports(&self, name: &str, withholds: bool) -> Result<()> {
        let handle = self.inner.registry.find(name)?;
        self.run_to_end(|engine| async move { engine.withhold_ports(&handle, withholds).await }).await
    }

    /// Removes a container.
    ///
    /// # Errors
    /// `Conflict` if the container is running and `force` is not set.
    #[hoist_toolbox::boxed]
    pub async fn remove(&self, name: &str, options: ContainerRemoveOptions) -> Result<()> {
        let name = name.to_owned();
        self.run_to_end(|engine| async move {
            engine.metrics.time(ContainerAction::Delete, engine.remove(&name, options)).await
        })
        .await
    }

    /// Removes containers that are not running.
    ///
    /// # Errors
    /// If a container cannot be removed.
    #[hoist_toolbox::boxed]
    pub async fn prune(&self, options: PruneOptions) -> Result<PruneReport> {
        self.run_to_end(|engine| async move { engine.prune(&options).await }).await
    }
}
