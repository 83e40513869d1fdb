//! Runs an agent's tasks with the local engine. The agent's other modules know the engine by the traits [`Machine`] and
//! [`Containers`](crate::task::Containers) only.
//!
//! - `start` has the agent's settings, and starts it.
//! - `container` and `prepare` have the steps of a task; `template`, `labels` and `devices` complete its container's
//!   definition, as `script` does for the scripts of jobs, and `status` reads the container's state. `device_usage` charges
//!   the use of devices to tasks.
//! - `resources` creates and removes networks and volumes, and `networks` keeps the members of overlay networks up to
//!   date. `network_guests` keeps the containers of users connected when a network is replaced.
//! - `claimed_data` gives a container the data that its slot has written, and `anonymous_volumes` passes the other anonymous
//!   volumes on to its successor. `deletion` asks the leader before any of it is deleted.
//! - `attach` lets containers that are not tasks join the cluster's networks.
//! - `routes` completes the table of the proxy with what only this node knows.
//! - `images` asks the leader about an image, `image_sources` chooses where it comes from, `blobs` finds the nodes from
//!   which to read its layers, and `pull` reports the progress of a pull.
//! - `secrets` restores secrets after a reboot, `cluster_data` exchanges information about volumes and images with the
//!   managers, and `collect` removes the logs and images of old tasks.
//! - `session_files` finds the containers of interactive sessions, which recovered managers may not know.

mod anonymous_volumes;
mod attach;
mod blobs;
mod checkpoint;
mod claimed_data;
mod cluster_data;
mod collect;
mod container;
mod deletion;
mod describe;
mod device_usage;
mod devices;
mod drain;
mod image_sources;
mod images;
mod job_interfaces;
mod labels;
mod mesh;
mod network_guests;
mod networks;
mod prepare;
mod pull;
mod resources;
mod route_labels;
mod routes;
mod script;
mod secrets;
mod session_files;
mod silent_peers;
mod start;
mod status;
mod template;

use std::{
    collections::HashMap,
    io,
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use hoist_engine::{ContainerRemoveOptions, Engine, ErrorKind, EventSubscription, node_health};
use hoist_proto::{
    id::{NodeId, ServiceId},
    label::TASK,
    spec::{
        Claim, ClusterNetwork, ClusterVolume, DeviceKind, DirectoryState, FoundSessionFiles, JobDirectory,
        NodeDescription, NodeFault, NodeFaultSource, NodeScript, ProxyReport, RouteTable,
    },
    wire::{Inventory, dispatcher_client::DispatcherClient},
};
use hoist_toolbox::blocking;
use hoist_toolbox::{chain, damage, supervise};
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::{Machine, ManagerConnection, NetworkChanges, identity, progress::ProgressPublisher, records::NodeRecords};
use anonymous_volumes::VolumeHandover;
use attach::NetworkAttachments;
use device_usage::UsageByTask;
pub use images::{ImageNodes, NoImageNodes};
use resources::NodeResources;
pub use resources::standalone_network_spec;
use routes::NodeRoutes;
use secrets::SealedFile;
pub use start::AgentConfig;
pub use status::status_of_container;

/// How often to check whether a device was taken, so that the manager can be notified.
const DEVICE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often to scan for devices that were added or removed.
const HARDWARE_SCAN_INTERVAL: Duration = Duration::from_secs(30);

/// How often to poll the machine's routes.
const ROUTE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The directory for checkpoints of tasks that specify none.
const CHECKPOINTS_DIR: &str = "checkpoints";

/// The machine with its engine. Clones share the same state.
#[derive(Clone)]
pub(crate) struct EngineMachine {
    inner: Arc<EngineMachineInner>,
}

struct EngineMachineInner {
    engine: Engine,
    node: NodeId,
    records: NodeRecords,
    resources: NodeResources,
    progress: ProgressPublisher,
    attachments: NetworkAttachments,
    routes: NodeRoutes,
    routed: drain::RoutedContainers,
    image_nodes: Arc<dyn ImageNodes>,
    /// The agent's own directory.
    dir: PathBuf,
    program: script::OwnProgram,
    /// Containers whose events tasks wait for, by id; those of projects also by name.
    watched: Mutex<HashMap<String, Weak<Notify>>>,
    usage: UsageByTask,
    handover: VolumeHandover,
    described: Mutex<ReportedDevices>,
    releases: Mutex<collect::ReleaseImages>,
    /// Notified when a log or an image may no longer be needed.
    may_collect: Notify,
    has_lost_assignments: AtomicBool,
    volumes_changed: Notify,
    blobs_changed: Notify,
    /// Held during each call about blobs, so that the leader gets them in the order in which they were true.
    blob_calls: tokio::sync::Mutex<()>,
}

/// The devices as last reported to the manager.
#[derive(Clone, Default)]
struct ReportedDevices {
    devices: Vec<DeviceKind>,
    /// The engine's device change counter at the time of the report.
    changes: u64,
}

impl EngineMachine {
    fn new(config: &AgentConfig, records: NodeRecords, progress: ProgressPublisher) -> Self {
        let dir = config.data_root.join("agent");
        let (checkpoints, now) = (dir.join(CHECKPOINTS_DIR), config.clock.now());
        tokio::task::spawn_blocking(move || checkpoint::forget_old(&checkpoints, now));
        let inner = EngineMachineInner {
            engine: config.engine.clone(),
            node: config.node.clone(),
            records,
            resources: NodeResources::new(config.engine.clone(), progress.clone()),
            progress,
            attachments: NetworkAttachments::default(),
            routes: NodeRoutes::new(config.proxy.clone()),
            routed: drain::RoutedContainers::default(),
            image_nodes: config.images.clone(),
            releases: Mutex::new(collect::load(&dir)),
            may_collect: Notify::new(),
            has_lost_assignments: AtomicBool::new(false),
            volumes_changed: Notify::new(),
            blobs_changed: Notify::new(),
            blob_calls: tokio::sync::Mutex::default(),
            handover: VolumeHandover::load(config.engine.clone(), &dir),
            dir,
            program: script::OwnProgram::new(),
            watched: Mutex::default(),
            usage: UsageByTask::default(),
            described: Mutex::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// `port` is that of the cluster, if the node is in one.
    async fn run_loops(self, events: EventSubscription, port: Option<u16>, cancel: CancellationToken) {
        let mut first_events = Some(events);
        let mut events = || first_events.take().unwrap_or_else(|| self.inner.engine.events().subscribe(None));

        tokio::join!(
            supervise("container events", || self.follow(events(), cancel.clone())),
            supervise("collection", || self.collect(cancel.clone())),
            supervise("blob reports", || self.report_blobs(cancel.clone())),
            supervise("routes", || self.serve_routes(cancel.clone())),
            cancel.run_until_cancelled(supervise("silent peers", || self.avoid_silent_peers(port))),
        );
    }

    /// Follows the engine's events until cancelled, and wakes the task that waits for the affected container.
    async fn follow(&self, mut events: EventSubscription, cancel: CancellationToken) {
        loop {
            let event = tokio::select! {
                () = cancel.cancelled() => return,
                event = events.next() => match event {
                    Some(event) => event,
                    None => return,
                },
            };
            match (event.kind, event.action.as_ref()) {
                ("volume", "create" | "destroy" | "update") => self.inner.volumes_changed.notify_one(),
                ("image", _) => {
                    [&self.inner.may_collect, &self.inner.blobs_changed].into_iter().for_each(Notify::notify_one)
                }
                ("container", "destroy") => self.inner.may_collect.notify_one(),
                _ => {}
            }
            if event.kind != "container" || event.action.starts_with("exec_") {
                continue;
            }
            self.inner.routes.note_container_event(&event.actor.id, &event.actor.attributes);
            let is_gone = event.action == "destroy";
            self.wake(&event.actor.id, is_gone);
            if let Some(name) = event.actor.attributes.get("name").filter(|_| event.action == "start") {
                self.wake(name, false);
            }
            if is_gone {
                self.inner.usage.forget(&event.actor.id);
                self.inner.routed.forget(&event.actor.id);
                self.inner.resources.on_container_removed().await;
            }
        }
    }

    fn file(&self) -> PathBuf {
        self.inner.dir.join("assignments.json")
    }

    fn described(&self) -> std::sync::MutexGuard<'_, ReportedDevices> {
        self.inner.described.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[hoist_toolbox::boxed]
impl Machine for EngineMachine {
    async fn agent_started(&self) {
        self.fill_networks().await;
        self.inner.engine.set_cluster_networks(Some(Arc::new(self.clone())));
        self.inner.engine.set_cluster_data(Some(Arc::new(self.clone())));
        self.inner.engine.images().set_blob_directory(Some(Arc::new(self.clone())));
    }

    fn agent_stopped(&self) {
        self.inner.engine.set_cluster_networks(None);
        self.inner.engine.set_cluster_data(None);
        self.inner.engine.images().set_blob_directory(None);
    }

    async fn describe(&self) -> NodeDescription {
        let mut description = describe::describe();
        description.proxy = Some(self.inner.routes.ports());
        let engine = self.inner.engine.clone();
        description.tunnel_key = Some(engine.networks().node_key().await.to_string());
        let changes = engine.devices().changes();
        // Use a blocking thread, because an unresponsive driver must not hold up other work.
        match tokio::task::spawn_blocking(move || (engine.device_counts(), engine.describe_devices(TASK))).await {
            Ok((counts, devices)) => (description.generic_resources, description.devices) = (counts, devices),
            Err(error) => tracing::error!(%error, "cannot list the machine's devices"),
        }
        *self.described() = ReportedDevices { devices: description.devices.clone(), changes };
        description
    }

    async fn wait_for_other_devices(&self) {
        let ReportedDevices { devices: told, mut changes } = self.described().clone();
        let mut looked = Instant::now();
        loop {
            tokio::time::sleep(DEVICE_POLL_INTERVAL).await;
            let engine = self.inner.engine.clone();
            let now = engine.devices().changes();
            // The counter does not cover hardware that is added or removed; looking for that is less urgent.
            if now == changes && looked.elapsed() < HARDWARE_SCAN_INTERVAL {
                continue;
            }
            (changes, looked) = (now, Instant::now());
            let described = tokio::task::spawn_blocking(move || engine.describe_devices(TASK)).await;
            if described.is_ok_and(|devices| devices != told) {
                return;
            }
        }
    }

    async fn device_uses(&self) -> Vec<u8> {
        let engine = self.inner.engine.clone();
        if !engine.devices().are_measured() {
            return Vec::new();
        }
        let containers = tokio::task::spawn_blocking(move || engine.device_usage_by_container()).await;
        match containers.map(|containers| self.inner.usage.report(containers)) {
            Ok(uses) if !uses.is_empty() => {
                serde_json::to_vec(&uses).expect("serializing numbers and strings cannot fail")
            }
            _ => Vec::new(),
        }
    }

    async fn run_script(&self, script: &NodeScript, source: NodeFaultSource) -> Result<(), NodeFault> {
        node_health::run_script(script, source).await
    }

    fn check_disk(&self) -> Result<(), NodeFault> {
        node_health::check_disk(self.inner.engine.data_root(), false)
    }

    async fn missing_directories(&self, needed: &[JobDirectory]) -> Vec<JobDirectory> {
        let mut missing = Vec::new();
        for directory in needed {
            match node_health::examine_directory(self.inner.engine.data_root(), directory).await {
                DirectoryState::Present { .. } | DirectoryState::Closed => {}
                // The others may be below it, and take as long.
                DirectoryState::Unresponsive => return [missing, vec![directory.clone()]].concat(),
                _ => missing.push(directory.clone()),
            }
        }
        missing
    }

    async fn load(&self) -> io::Result<Option<Vec<u8>>> {
        match fs_err::tokio::read(self.file()).await {
            Ok(bytes) if serde_json::from_slice::<serde::de::IgnoredAny>(&bytes).is_ok() => Ok(Some(bytes)),
            Ok(_) => {
                damage::report(&self.file(), "the managers send the node's tasks again");
                self.inner.has_lost_assignments.store(true, Ordering::Relaxed);
                Ok(None)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn stop_forgotten_tasks(&self) {
        if self.inner.has_lost_assignments.swap(false, Ordering::Relaxed) {
            self.stop_unassigned().await;
        }
    }

    fn release(&self, container: &str) {
        self.inner.usage.forget(container);
        self.inner.watched.lock().unwrap_or_else(PoisonError::into_inner).remove(container);
    }

    async fn remove_kept(&self, container: &str) -> Result<(), String> {
        match self.inner.engine.remove(container, ContainerRemoveOptions { force: true, volumes: false }).await {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(chain(&error)),
            _ => Ok(()),
        }
    }

    async fn save(&self, assignments: Vec<u8>) -> io::Result<()> {
        self.inner.may_collect.notify_one();
        let file = self.file();
        blocking(move || identity::write(&file, &assignments)).await
    }

    async fn load_secrets(&self) -> io::Result<Option<Vec<u8>>> {
        let dir = self.inner.dir.clone();
        blocking(move || SealedFile::SECRETS.load(&dir)).await
    }

    async fn save_secrets(&self, saved: Option<Vec<u8>>) -> io::Result<()> {
        let dir = self.inner.dir.clone();
        blocking(move || SealedFile::SECRETS.save(&dir, saved.as_deref())).await
    }

    async fn restore_secrets(&self) {
        self.restore_all_secrets().await;
    }

    async fn inventory(&self) -> Option<Inventory> {
        Some(self.take_inventory().await)
    }

    async fn wait_for_volume_settings(&self) {
        while !self.has_volume_settings().await {
            self.inner.volumes_changed.notified().await;
        }
    }

    async fn wait_for_inventory(&self) {
        let _ = tokio::time::timeout(ROUTE_POLL_INTERVAL, self.inner.volumes_changed.notified()).await;
    }

    fn claims(&self) -> Vec<Claim> {
        self.inner.engine.volumes().claims()
    }

    async fn wait_for_claims(&self) {
        self.inner.engine.volumes().claims_changed().await;
    }

    fn tidy_claims(&self, removed: Vec<ServiceId>) {
        self.end_claims_on_deleted_paths(removed);
    }

    async fn session_files(&self) -> Vec<FoundSessionFiles> {
        self.find_session_files().await
    }

    fn former_ids(&self) -> Vec<String> {
        identity::former_ids(&self.inner.dir)
    }

    async fn session_began(&self, client: DispatcherClient<ManagerConnection>, session: &str) {
        self.inner.attachments.open(client, session);
        self.inner.blobs_changed.notify_one();
        self.follow_data_path().await;
        self.keep_attachments().await;
    }

    fn session_ended(&self) {
        self.inner.attachments.close();
    }

    async fn change_networks(&self, changes: NetworkChanges) {
        self.apply(changes).await;
    }

    async fn join_mesh(&self) {
        self.connect_to_mesh().await;
    }

    fn proxy_reports(&self) -> Option<watch::Receiver<ProxyReport>> {
        Some(self.inner.routes.reports())
    }

    fn set_routes(&self, table: RouteTable) {
        self.inner.routes.set_table(table);
    }

    async fn may_delete(&self, record_id: &str) -> bool {
        self.is_deletion_ordered(record_id, false).await
    }

    async fn drop_resources(&self, networks: Vec<ClusterNetwork>, volumes: Vec<ClusterVolume>) {
        for network in networks {
            let has_name = |other: &ClusterNetwork| other.spec.name == network.spec.name;
            let is_replaced = self.inner.records.lock_state().assigned.networks.values().any(has_name);
            self.inner.resources.drop_network(network, is_replaced).await;
        }

        // On one machine, the next `down` finds a network that was in use. Until then, another tool may need it.
        if self.inner.records.data_path().is_none() {
            self.inner.resources.cancel_removals().await;
        }
        self.drop_volumes(volumes).await;
    }
}
