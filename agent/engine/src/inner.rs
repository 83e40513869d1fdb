//! The engine's options and its internal state.

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use hoist_device::Devices;
use hoist_image::Images;
use hoist_network::Networks;
use hoist_proto::clock::SharedClock;
use hoist_proto::id::ContainerId;
use hoist_volume::Volumes;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster::ClusterData;
use crate::container::{Execs, Handle, Registry};
use crate::defaults::ContainerDefaults;
use crate::events::{Actor, EventBus};
use crate::io::Starter;
use crate::metrics::Metrics;
use crate::runtimes::Runtimes;
use crate::secrets::Secrets;
use crate::selinux::Selinux;
use crate::wide::WideNetworks;

/// How often to retry writing states that a full disk has refused.
const CATCH_UP: Duration = Duration::from_secs(5);

/// The settings of an engine.
#[derive(Clone)]
pub struct EngineOptions {
    /// Containers live in `<data_root>/containers`.
    pub data_root: PathBuf,
    /// Contains sockets, exit codes and secrets; lost when the machine restarts.
    pub run_root: PathBuf,
    pub images: Images,
    pub networks: Networks,
    pub volumes: Volumes,
    pub devices: Devices,
    pub clock: SharedClock,
    /// The parent of all containers' cgroups.
    pub cgroup_parent: String,
    /// Apply where a container does not set its own.
    pub defaults: ContainerDefaults,
    /// The OCI runtimes besides Hoist's own; see [`Engine::set_runtimes`].
    pub runtimes: Runtimes,
    /// Maximum size of the build cache in bytes; the least useful entries are removed first.
    pub build_cache_limit: u64,
    /// The name and arguments with which this program is started again when the daemon was killed; may be empty.
    pub heir: Vec<String>,
}

impl EngineOptions {
    /// Returns options with the default settings.
    pub fn new(
        data_root: impl Into<PathBuf>,
        run_root: impl Into<PathBuf>,
        images: Images,
        networks: Networks,
        volumes: Volumes,
    ) -> Self {
        Self {
            data_root: data_root.into(),
            run_root: run_root.into(),
            images,
            networks,
            volumes,
            devices: Devices::default(),
            clock: hoist_proto::clock::system(),
            cgroup_parent: "hoist".into(),
            defaults: ContainerDefaults::default(),
            runtimes: Runtimes::default(),
            build_cache_limit: 20 << 30,
            heir: Vec::new(),
        }
    }
}

/// The engine's state. Its operations are methods in the modules `lifecycle`, `exec`, `logs`, `copy` and `query`.
pub(crate) struct Inner {
    pub options: EngineOptions,
    pub events: EventBus,
    pub registry: Registry,
    pub starter: Starter,
    pub execs: Execs,
    pub metrics: Metrics,
    /// The runtimes that containers can use now.
    pub runtimes: RwLock<Arc<Runtimes>>,
    /// Manages the networks that span machines.
    pub wide: RwLock<Option<Arc<dyn WideNetworks>>>,
    pub cluster_data: RwLock<Option<Arc<dyn ClusterData>>>,
    pub secrets: Secrets,
    pub selinux: Selinux,
    /// All background tasks.
    pub tasks: TaskTracker,
    pub closing: CancellationToken,
    /// Set while the machine shuts down: containers' exits are then not saved.
    pub going_down: AtomicBool,
}

impl Inner {
    pub(crate) fn container_dir(&self, id: &ContainerId) -> PathBuf {
        self.options.data_root.join("containers").join(id.as_str())
    }

    pub(crate) fn run_dir(&self, id: &ContainerId) -> PathBuf {
        self.options.run_root.join("containers").join(id.as_str())
    }

    pub(crate) fn runtimes(&self) -> Arc<Runtimes> {
        self.runtimes.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn cluster_data(&self) -> Option<Arc<dyn ClusterData>> {
        self.cluster_data.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn wide(&self) -> Option<Arc<dyn WideNetworks>> {
        self.wide.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Writes the container states that a full disk has refused, until the engine closes.
    pub(crate) async fn write_late_states(self: Arc<Self>) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(CATCH_UP) => {}
                () = self.closing.cancelled() => return,
            }
            self.registry.all().iter().for_each(|handle| handle.catch_up());
        }
    }

    /// Publishes a container's event with its name, image and labels, as Docker does.
    pub(crate) fn publish(&self, handle: &Handle, action: &str, more: &[(&str, String)]) {
        self.events.publish("container", action, actor(handle, more));
    }

    /// Publishes the event of a new image, named or not.
    pub(crate) fn image_made(&self, id: &str) {
        let attributes = [("name".to_owned(), id.to_owned())].into();
        self.events.publish("image", "create", Actor { id: id.to_owned(), attributes });
    }
}

/// Returns a container as it appears in its events.
pub(crate) fn actor(handle: &Handle, more: &[(&str, String)]) -> Actor {
    let record = handle.record();
    let mut attributes = record.effective.labels.clone();
    attributes.insert("name".into(), record.name.clone());
    attributes.insert("image".into(), record.spec.image.clone());
    attributes.extend(more.iter().map(|(key, value)| ((*key).to_owned(), value.clone())));
    Actor { id: handle.id.to_string(), attributes }
}
