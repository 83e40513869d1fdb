//! The engine's options and its internal state.

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use hoist_device::DeviceManager;
use hoist_image::ImageStore;
use hoist_network::Networks;
use hoist_proto::clock::SharedClock;
use hoist_proto::id::ContainerId;
use hoist_volume::VolumeStore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster::ClusterData;
use crate::cluster_networks::ClusterNetworkProvider;
use crate::container::{ContainerHandle, ContainerRegistry, ExecRegistry, JobShares};
use crate::defaults::ContainerDefaults;
use crate::events::{EventActor, EventBus};
use crate::io::SupervisorStarter;
use crate::log_store::{LogHistoryLimits, LogStore};
use crate::metrics::EngineMetrics;
use crate::runtimes::OciRuntimes;
use crate::secrets::SecretDirs;
use crate::selinux::Selinux;

/// How often the containers of finished jobs are shelved, and states are written again after the disk was full.
const STATE_SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The settings of an engine.
#[derive(Clone)]
pub struct EngineOptions {
    /// Containers live in `<data_root>/containers`.
    pub data_root: PathBuf,
    /// Contains sockets, exit codes and secrets; lost when the machine restarts.
    pub run_root: PathBuf,
    pub images: ImageStore,
    pub networks: Networks,
    pub volumes: VolumeStore,
    pub devices: DeviceManager,
    /// The percentage of the disk that is kept free by removing images that were fetched for tasks.
    pub image_keep_free: Option<u8>,
    /// `None` if the logs of services' containers are removed with them.
    pub log_history: Option<LogHistoryLimits>,
    pub clock: SharedClock,
    /// The parent of all containers' cgroups.
    pub cgroup_parent: String,
    /// The defaults for settings that a container does not specify.
    pub defaults: ContainerDefaults,
    /// The OCI runtimes besides Hoist's own; see [`Engine::set_runtimes`].
    pub runtimes: OciRuntimes,
    /// Maximum size of the build cache in bytes; the least useful entries are removed first.
    pub build_cache_limit: u64,
    /// The name and arguments with which Hoist's binary is started again when the daemon was killed; may be empty.
    pub heir: Vec<String>,
    /// The daemon's socket, for containers that mount Docker's.
    pub api_socket: Option<PathBuf>,
}

impl EngineOptions {
    /// Returns options with the default settings.
    pub fn new(
        data_root: impl Into<PathBuf>,
        run_root: impl Into<PathBuf>,
        images: ImageStore,
        networks: Networks,
        volumes: VolumeStore,
    ) -> Self {
        Self {
            data_root: data_root.into(),
            run_root: run_root.into(),
            images,
            networks,
            volumes,
            devices: DeviceManager::default(),
            image_keep_free: None,
            log_history: Some(LogHistoryLimits::default()),
            clock: hoist_proto::clock::system(),
            cgroup_parent: "hoist".into(),
            defaults: ContainerDefaults::default(),
            runtimes: OciRuntimes::default(),
            build_cache_limit: 20 << 30,
            heir: Vec::new(),
            api_socket: None,
        }
    }
}

/// The engine's state. Its operations are methods in the modules `lifecycle`, `exec`, `logs`, `copy` and `query`.
pub(crate) struct EngineInner {
    pub options: EngineOptions,
    pub events: EventBus,
    pub registry: ContainerRegistry,
    pub starter: SupervisorStarter,
    pub execs: ExecRegistry,
    pub job_shares: JobShares,
    pub metrics: EngineMetrics,
    /// The runtimes that containers can use now.
    pub runtimes: RwLock<Arc<OciRuntimes>>,
    /// Manages the networks that span machines.
    pub wide: RwLock<Option<Arc<dyn ClusterNetworkProvider>>>,
    pub cluster_data: RwLock<Option<Arc<dyn ClusterData>>>,
    pub log_store: Arc<LogStore>,
    pub secrets: SecretDirs,
    pub selinux: Selinux,
    /// All background tasks.
    pub tasks: TaskTracker,
    pub closing: CancellationToken,
    /// Held while images are removed to make room, so that a second round does not take the next ones meanwhile.
    pub making_room: tokio::sync::Mutex<()>,
    /// Set while the machine shuts down: containers' exits are then not saved.
    pub going_down: AtomicBool,
    pub unlisted: std::sync::Mutex<Vec<UnlistedContainer>>,
}

/// A container whose record is unreadable, and which has been started since the machine booted.
pub(crate) struct UnlistedContainer {
    pub id: ContainerId,
    pub cgroup: String,
    /// The sources of its writable mounts.
    pub written: Vec<PathBuf>,
}

impl EngineInner {
    pub(crate) fn container_dir(&self, id: &ContainerId) -> PathBuf {
        self.registry.dirs.container(id)
    }

    pub(crate) fn run_dir(&self, id: &ContainerId) -> PathBuf {
        self.registry.dirs.run(id)
    }

    /// Returns where the containers' latest states are, which a reboot may lose.
    pub(crate) fn states_dir(&self) -> PathBuf {
        self.registry.dirs.states()
    }

    pub(crate) fn runtimes(&self) -> Arc<OciRuntimes> {
        self.runtimes.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn cluster_data(&self) -> Option<Arc<dyn ClusterData>> {
        self.cluster_data.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn cluster_networks(&self) -> Option<Arc<dyn ClusterNetworkProvider>> {
        self.wide.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Retries writing the container states that failed on a full disk and shelves finished jobs, until the engine closes.
    pub(crate) async fn sweep_states(self: Arc<Self>) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(STATE_SWEEP_INTERVAL) => {}
                () = self.closing.cancelled() => return,
            }

            let engine = self.clone();
            let sweep = move || {
                engine.registry.loaded().iter().for_each(|handle| handle.retry_state_write());
                engine.registry.shelve_finished_jobs();
            };
            hoist_toolbox::blocking(sweep).await;
        }
    }

    /// Publishes a container's event with its name, image and labels, as Docker does.
    pub(crate) fn publish(&self, handle: &ContainerHandle, action: &str, more: &[(&str, String)]) {
        self.events.publish("container", action, actor(handle, more));
    }

    /// Publishes the event of a new image, named or not.
    pub(crate) fn publish_image_created(&self, id: &str) {
        let attributes = [("name".to_owned(), id.to_owned())].into();
        self.events.publish("image", "create", EventActor { id: id.to_owned(), attributes });
    }
}

/// Returns a container as it appears in its events.
pub(crate) fn actor(handle: &ContainerHandle, more: &[(&str, String)]) -> EventActor {
    let record = handle.record();
    let mut attributes = record.effective.labels.clone();
    attributes.insert("name".into(), record.name.clone());
    attributes.insert("image".into(), record.spec.image.clone());
    attributes.extend(more.iter().map(|(key, value)| ((*key).to_owned(), value.clone())));
    EventActor { id: handle.id.to_string(), attributes }
}
