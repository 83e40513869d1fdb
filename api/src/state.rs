//! The state that all handlers share.

use std::{
    path::PathBuf,
    sync::{Arc, OnceLock, PoisonError, RwLock},
};

use hoist_cluster::Member;
use hoist_engine::Engine;
use hoist_manager::control::ControlApi;
use hoist_proto::{
    clock::{SharedClock, Timestamp},
    spec::ResourcesInUse,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{build::BuildApiState, error::ApiError, history, hoist::dashboard::DashboardControl, proxy::RemoteExecs};
use crate::hoist::input_meter::InputMeters;
use crate::hoist::volume_steps::VolumeWork;

/// The state that all handlers share. Cloning it is cheap.
#[derive(Clone)]
pub struct ApiState(Arc<ApiStateParts>);

/// The parts of the daemon that handlers use, and the facts about it.
pub struct ApiStateParts {
    pub engine: Engine,
    /// The proxy that serves routes.
    pub proxy: hoist_proxy::Proxy,
    /// This machine's membership in the cluster.
    pub member: Member,
    /// Processes that were created in containers on other nodes.
    pub remote_execs: RemoteExecs,
    pub builds: BuildApiState,
    pub clock: SharedClock,
    pub facts: SharedDaemonFacts,
    /// Tasks that serve upgraded connections.
    pub tasks: TaskTracker,
    /// Cancelled when the daemon is told to stop.
    pub stop: CancellationToken,
    pub timeline: crate::timeline::Timeline,
    pub volume_work: VolumeWork,
    pub backups: hoist_backup::NodeBackups,
    pub input_meters: InputMeters,
    pub access: crate::access::AccessState,
    /// The blobs of the cluster's own registry that this node keeps.
    pub registry: crate::registry::BlobShelf,
    pub problems: crate::problems::ProblemCache,
    /// Set once the dashboard has been created, which needs this state itself.
    pub dashboard: OnceLock<Arc<dyn DashboardControl>>,
}

/// Facts about the daemon: its settings, and what it has detected at its start.
#[derive(Debug, Clone, Default)]
pub struct DaemonFacts {
    pub data_root: PathBuf,
    /// How the user ids of an unprivileged user's daemon are mapped; `None` if the daemon runs as root.
    pub rootless: Option<String>,
    /// The daemon's id, which does not change as long as the data root is the same.
    pub id: String,
    pub host_name: String,
    pub labels: Vec<String>,
    pub debug: bool,
    pub log_driver: String,
    pub insecure_registries: Vec<String>,
    pub registry_mirrors: Vec<String>,
    /// The base and the prefix length of each subnet.
    pub address_pools: Vec<(String, u8)>,
    /// The default address at which other nodes reach this one; if empty, it is detected.
    pub advertise: String,
    /// The group whose members may use the daemon's socket.
    pub socket_group: Option<u32>,
}

/// Facts that can change while the daemon runs.
#[derive(Debug)]
pub struct SharedDaemonFacts(RwLock<Arc<DaemonFacts>>);

impl SharedDaemonFacts {
    pub fn new(facts: DaemonFacts) -> Self {
        Self(RwLock::new(Arc::new(facts)))
    }
}

impl ApiState {
    /// Returns the current facts about the daemon.
    pub fn facts(&self) -> Arc<DaemonFacts> {
        self.facts.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the facts about the daemon.
    pub fn set_facts(&self, facts: DaemonFacts) {
        *self.facts.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(facts);
    }

    pub fn new(parts: ApiStateParts) -> Self {
        Self(Arc::new(parts))
    }

    /// Returns the control plane if this node is a manager. It acts in the name of the user of the current request, and
    /// with their rights.
    ///
    /// # Errors
    /// Fails on a worker; the message says where to run the command instead.
    pub fn control(&self) -> Result<ControlApi, ApiError> {
        let control = self
            .member
            .control()
            .map(|control| control.on_behalf_of(history::requester()).with_rights(crate::access::rights()));
        control.ok_or_else(|| {
            if self.member.membership_info().state == "locked" {
                return ApiError::unavailable("This manager is locked. Unlock it with \"hoist swarm unlock\".");
            }
            ApiError::unavailable("This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.")
        })
    }

    /// Returns the volumes and images that must not be removed; see [`Engine::resources_in_use`].
    pub(crate) async fn resources_in_use(&self) -> Option<ResourcesInUse> {
        if let Some(control) = self.member.control() {
            control.await_reports_of_removed(|id| self.engine.resolve(id).is_ok()).await;
        }
        self.engine.resources_in_use().await
    }

    /// Returns the current time.
    pub fn now(&self) -> Timestamp {
        self.clock.now()
    }
}

impl std::ops::Deref for ApiState {
    type Target = ApiStateParts;
    fn deref(&self) -> &ApiStateParts {
        &self.0
    }
}
