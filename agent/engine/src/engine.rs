//! The engine's public API.

mod build;
pub(crate) mod census;
mod changes;
mod cluster;
mod data;
mod exec;
mod files;
mod freeze;
mod task_images;
mod timeline;
pub(crate) mod usage;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock};

use hoist_device::DeviceManager;
use hoist_image::ImageStore;
use hoist_network::Networks;
use hoist_proto::clock::Timestamp;
use hoist_proto::id::ContainerId;
use hoist_proto::spec::{ContainerSpec, DeviceKind, DeviceUsageTotals, LocalDeviceClaim};
use hoist_runtime::cgroup::{Cgroup, CgroupPath};
use hoist_toolbox::blocking;
use hoist_volume::VolumeStore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster_networks::ClusterNetworkProvider;
use crate::container::{ContainerDirs, ContainerRegistry, ExecRegistry};
use crate::events::EventBus;
use crate::inner::{EngineInner, EngineOptions};
use crate::io::SupervisorStarter;
use crate::lifecycle::recover;
use crate::log_store::LogStore;
use crate::metrics::EngineMetrics;
use crate::model::*;
use crate::runtimes::OciRuntimes;
use crate::secrets::SecretDirs;
use crate::selinux::Selinux;
use crate::streams::{AttachedStreams, LogStream};
use crate::{EngineError, Result};
pub use freeze::{FrozenContainers, run_thaw_helper_if_invoked};

/// The containers of one machine. Clones share one engine.
#[derive(Clone)]
pub struct Engine {
    pub(crate) inner: Arc<EngineInner>,
    pub(crate) builder: hoist_build::Builder<crate::build::BuildWorker>,
}

impl Engine {
    /// Restores what an earlier engine left behind: running containers are taken over, exits that happened in the
    /// meantime are handled, and incomplete objects are removed. `hoist_runtime::guard` must have been called at the
    /// very beginning of `main`.
    ///
    /// # Errors
    /// If the root directories cannot be used, or SELinux labels are wanted and the policy has none for containers.
    #[hoist_toolbox::boxed]
    pub async fn open(options: EngineOptions) -> Result<Self> {
        let inner = Arc::new(EngineInner {
            events: EventBus::new(options.clock.clone()),
            registry: ContainerRegistry::new(ContainerDirs::new(&options.data_root, &options.run_root)),
            starter: SupervisorStarter::new(options.heir.clone())?,
            execs: ExecRegistry::default(),
            job_shares: Default::default(),
            metrics: EngineMetrics::default(),
            runtimes: RwLock::new(Arc::new(options.runtimes.clone())),
            wide: RwLock::new(None),
            cluster_data: RwLock::new(None),
            log_store: Arc::new(LogStore::new(&options.data_root, options.log_history)),
            secrets: SecretDirs::new(&options.run_root),
            selinux: Selinux::open(options.defaults.selinux)?,
            tasks: TaskTracker::new(),
            closing: CancellationToken::new(),
            making_room: tokio::sync::Mutex::default(),
            going_down: false.into(),
            unlisted: std::sync::Mutex::default(),
            options,
        });
        crate::build::sweep(&inner);
        recover(&inner).await?;
        inner.tasks.spawn(inner.clone().sweep_states());
        inner.tasks.spawn(inner.clone().sweep_log_history());
        let builder = crate::build::open(&inner).await?;
        Ok(Self { inner, builder })
    }

    /// Stops all containers because the machine is shutting down. Containers that depend on others are stopped first,
    /// each with its own signal and timeout. The next engine restarts those that were running, if their restart policy
    /// says so. Call [`close`](Self::close) afterwards.
    #[hoist_toolbox::boxed]
    pub async fn shut_down(&self) {
        self.inner.shut_down().await;
    }

    /// Writes all pending data, and ends the engine's own tasks. Containers keep running; if there are none, their
    /// parent cgroup is removed.
    #[hoist_toolbox::boxed]
    pub async fn close(&self) {
        self.builder.close().await;
        self.inner.closing.cancel();
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
        self.inner.registry.loaded().iter().for_each(|handle| handle.retry_state_write());
        self.inner.secrets.close();
        let parent = self.inner.options.cgroup_parent.clone();
        let removed = tokio::task::spawn_blocking(move || {
            if let Ok(parent) = CgroupPath::new(parent).and_then(|path| Cgroup::open(&path)) {
                parent.delete_if_empty();
            }
        });
        let _ = removed.await;
    }

    pub fn images(&self) -> &ImageStore {
        &self.inner.options.images
    }

    pub fn networks(&self) -> &Networks {
        &self.inner.options.networks
    }

    pub fn volumes(&self) -> &VolumeStore {
        &self.inner.options.volumes
    }

    /// Returns the OCI runtimes that containers can use.
    pub fn runtimes(&self) -> Arc<OciRuntimes> {
        self.inner.runtimes()
    }

    /// Replaces the available runtimes, for containers that are created or started from now on.
    pub fn set_runtimes(&self, runtimes: OciRuntimes) {
        *self.inner.runtimes.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(runtimes);
    }

    /// Sets the provider of networks that span machines; `None` removes it.
    pub fn set_cluster_networks(&self, wide: Option<Arc<dyn ClusterNetworkProvider>>) {
        *self.inner.wide.write().unwrap_or_else(PoisonError::into_inner) = wide;
    }

    /// Returns the name of the AppArmor profile that containers have unless they name another one; `None` if there is
    /// none, because the kernel has no AppArmor or the profile cannot be loaded.
    #[hoist_toolbox::boxed]
    pub async fn apparmor_profile(&self) -> Option<&'static str> {
        crate::apparmor::default_profile().await
    }

    /// Returns whether new containers get SELinux labels.
    pub fn has_selinux(&self) -> bool {
        self.inner.selinux.is_enabled()
    }

    /// Returns why SELinux does not confine containers although the settings ask for it.
    pub fn selinux_warning(&self) -> Option<&'static str> {
        self.inner.selinux.warning()
    }

    /// Returns the devices of this machine, with their holders.
    pub fn devices(&self) -> &DeviceManager {
        &self.inner.options.devices
    }

    /// Returns how many devices of each kind containers can get, by the last part of the kind's name (`gpu` for
    /// `nvidia.com/gpu`), for a scheduler. Devices that are set aside, or that must be requested by name, are not
    /// counted.
    ///
    /// May block on a GPU driver.
    pub fn device_counts(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for kind in self.devices().inventory().kinds.iter().filter(|kind| !kind.open) {
            let word = kind.name.rsplit('/').next().unwrap_or(&kind.name).to_owned();
            let usable = kind.devices.iter().filter(|device| device.set_aside.is_none() && !device.facts.by_name_only);
            let usable = usable.count();
            *counts.entry(word).or_default() += usable as u64;
        }
        counts
    }

    /// Returns the machine's devices for a scheduler. The scheduler itself has assigned the devices of containers with
    /// the label `known`, so only other holders are listed.
    ///
    /// May block on a GPU driver.
    pub fn describe_devices(&self, known: &str) -> Vec<DeviceKind> {
        self.devices().describe_for_scheduler(&|holder| {
            let Ok(container) = self.inner.registry.find(holder) else {
                return Some(LocalDeviceClaim { holder: holder.to_owned(), ..LocalDeviceClaim::default() });
            };

            let record = container.record();
            let labels = &record.effective.labels;
            (!labels.contains_key(known)).then(|| LocalDeviceClaim {
                holder: record.name.clone(),
                project: labels.get(hoist_proto::label::PROJECT).cloned(),
                ..LocalDeviceClaim::default()
            })
        })
    }

    /// Returns how much containers have used their devices so far, by id. A container is included until it is removed, or
    /// for five minutes after its job has finished.
    ///
    /// May block while the devices are measured.
    pub fn device_usage_by_container(&self) -> Vec<(String, DeviceUsageTotals)> {
        self.devices().usage_by_holder(|holder| holder.parse().is_ok_and(|id| self.inner.registry.is_reported(&id)))
    }

    /// Connects to a port in a container. The port need not be published, and may be open on a loopback address only.
    ///
    /// # Errors
    /// `Conflict` if the container is not running, or if nothing listens on the port.
    #[hoist_toolbox::boxed]
    pub async fn connect(&self, name: &str, port: u16) -> Result<std::net::TcpStream> {
        let container = self.inspect(name).await?;
        if !container.state.status.is_up() {
            return Err(EngineError::Conflict(format!("container {name} is not running")));
        }
        let sandbox = container.sandbox.clone();
        let work = move || match sandbox {
            Some(pinned) => hoist_network::connect(&pinned, port),
            // The container uses the host's network.
            None => hoist_network::connect_local(port),
        };
        let connected = blocking(work).await;
        connected.map_err(|error| EngineError::Conflict(format!("cannot connect to port {port} of {name}: {error}")))
    }

    /// Returns the metrics for monitoring.
    pub fn metrics(&self) -> &EngineMetrics {
        &self.inner.metrics
    }

    pub fn events(&self) -> &EventBus {
        &self.inner.events
    }

    /// Checks the settings of a container that do not depend on its image or on other containers.
    ///
    /// # Errors
    /// Those with which [`create`](Self::create) would refuse them.
    pub fn check_settings(&self, spec: ContainerSpec) -> Result<()> {
        self.inner.check_settings(spec)
    }

    /// Returns warnings about the settings that a container would ignore, once the `planned` networks exist.
    #[hoist_toolbox::boxed]
    pub async fn ignored_settings(&self, spec: ContainerSpec, planned: &[hoist_network::NetworkSpec]) -> Vec<String> {
        self.inner.ignored_settings(spec, planned).await
    }

    /// Gives an empty volume without driver options the files and permissions that an image has at `target`, if any.
    ///
    /// # Errors
    /// Fails if the files cannot be copied; the volume then stays empty.
    #[hoist_toolbox::boxed]
    pub async fn fill_volume_from_image(&self, volume: &str, image: &str, target: &str) -> Result<()> {
        self.inner.fill_volume_from_image(volume, image, target).await
    }

    /// Returns the names of a container's checkpoints; `dir` is the directory if they were created in a custom one.
    ///
    /// # Errors
    /// `NoSuchContainer`; `InvalidParameter` for an invalid directory.
    #[hoist_toolbox::boxed]
    pub async fn checkpoints(&self, name: &str, dir: Option<&Path>) -> Result<Vec<String>> {
        self.inner.checkpoints(name, dir)
    }

    /// Removes a checkpoint.
    ///
    /// # Errors
    /// Fails with `NoSuchCheckpoint`.
    #[hoist_toolbox::boxed]
    pub async fn remove_checkpoint(&self, name: &str, checkpoint: &str, dir: Option<&Path>) -> Result<()> {
        self.inner.remove_checkpoint(name, checkpoint, dir).await
    }

    /// Waits until a container meets a condition, such as having exited.
    ///
    /// # Errors
    /// Fails with `NoSuchContainer`.
    #[hoist_toolbox::boxed]
    pub async fn wait(&self, name: &str, condition: WaitCondition) -> Result<WaitResult> {
        self.inner.wait(name, condition).await
    }

    /// Connects to the streams of a container's first process. If this happens before the start, no output is missed.
    ///
    /// # Errors
    /// `Conflict` if the container is paused.
    #[hoist_toolbox::boxed]
    pub async fn attach(&self, name: &str, options: AttachOptions) -> Result<AttachedStreams> {
        Ok(self.inner.attach(name, options, JoinOptions::default()).await?.0)
    }

    /// Connects to the streams of a container that may already have started. Also returns the time up to which its
    /// output has to be read from the log.
    ///
    /// # Errors
    /// `Conflict` if the container is paused, or does not run although it must.
    #[hoist_toolbox::boxed]
    pub async fn join(
        &self,
        name: &str,
        options: AttachOptions,
        how: JoinOptions,
    ) -> Result<(AttachedStreams, Timestamp)> {
        self.inner.attach(name, options, how).await
    }

    /// Publishes an event: a client has detached from a container, by keys or by disconnecting, and the container keeps
    /// running.
    pub fn detached(&self, name: &str) {
        self.inner.detached(name);
    }

    /// Sets the size that a container's terminal will have when it starts.
    ///
    /// # Errors
    /// Fails with `NoSuchContainer`.
    pub fn set_initial_terminal_size(&self, name: &str, size: TerminalSize) -> Result<()> {
        self.inner.set_initial_terminal_size(name, size)
    }

    /// Sets the size of a running container's terminal.
    ///
    /// # Errors
    /// `Conflict` if the container is not running.
    #[hoist_toolbox::boxed]
    pub async fn resize(&self, name: &str, size: TerminalSize) -> Result<()> {
        self.inner.resize(name, size).await
    }

    /// Returns the output of a container.
    ///
    /// # Errors
    /// `InvalidParameter` if the container's logging driver does not store the output.
    #[hoist_toolbox::boxed]
    pub async fn logs(&self, name: &str, options: LogOptions) -> Result<LogStream> {
        self.inner.logs(name, options).await
    }

    /// Returns the names and values that a container's log options add to its lines: labels, variables, and the tag.
    ///
    /// # Errors
    /// `NoSuchContainer`, `Ambiguous`.
    pub fn log_details(&self, name: &str) -> Result<Vec<(String, String)>> {
        crate::logging::details(&self.inner.registry.find(name)?.record())
    }

    /// Returns the current resource usage of a container; `None` if it is not running. A rate is the difference between
    /// two results.
    ///
    /// # Errors
    /// If the kernel does not report the usage.
    #[hoist_toolbox::boxed]
    pub async fn stats(&self, name: &str) -> Result<Option<ContainerStats>> {
        self.inner.stats(name).await
    }

    /// Returns the processes of a container; `columns` are `ps` options (`-ef` when empty).
    ///
    /// # Errors
    /// `Conflict` if the container is not running.
    #[hoist_toolbox::boxed]
    pub async fn top(&self, name: &str, columns: &str) -> Result<ProcessTable> {
        self.inner.top(name, columns).await
    }

    /// Returns the details of a container, by name, id or unambiguous prefix of an id.
    ///
    /// # Errors
    /// `NoSuchContainer`, `Ambiguous`.
    #[hoist_toolbox::boxed]
    pub async fn inspect(&self, name: &str) -> Result<Container> {
        let handle = self.inner.registry.find(name)?;
        Ok(self.inner.inspect(&handle).await)
    }

    /// Like [`inspect`](Self::inspect), but does not show the exit in the middle of a [`restart`](Self::restart).
    ///
    /// # Errors
    /// `NoSuchContainer`.
    #[hoist_toolbox::boxed]
    pub async fn inspect_settled(&self, name: &str) -> Result<Container> {
        let handle = self.inner.registry.find(name)?;
        let container = self.inner.inspect(&handle).await;
        if container.state.status.is_up() {
            return Ok(container);
        }

        let _no_restart = handle.restart.lock().await;
        Ok(self.inner.inspect(&handle).await)
    }

    /// Returns the id of a container, by name, id or unambiguous prefix of an id.
    ///
    /// # Errors
    /// `NoSuchContainer`, `Ambiguous`.
    pub fn resolve(&self, name: &str) -> Result<ContainerId> {
        self.inner.registry.resolve(name)
    }

    /// Returns all links of the default network.
    pub fn links(&self) -> Vec<crate::ContainerLink> {
        self.inner.links()
    }

    /// Finds a network that containers can be connected to: one of this machine, or an attachable one of the cluster.
    ///
    /// # Errors
    /// If there is no such network.
    #[hoist_toolbox::boxed]
    pub async fn find_network(&self, name: &str) -> Result<hoist_network::Network> {
        self.inner.find_network(name).await
    }
}
