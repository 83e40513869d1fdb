//! The records that the cluster has sent to this node: its tasks, and the networks, volumes, secrets and configs that
//! they need.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use hoist_proto::{
    id::{ConfigId, NetworkId, NodeId, SecretId, TaskId, VolumeId},
    label,
    spec::{ClusterNetwork, ClusterVolume, Config, Secret, Task, TaskState},
};
use serde::{Deserialize, Serialize};

use crate::overlay::OverlayMembership;

/// The node's records. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct NodeRecords {
    inner: Arc<NodeRecordsInner>,
}

#[derive(Default)]
struct NodeRecordsInner {
    known: Mutex<NodeRecordsState>,
    order: tokio::sync::Mutex<()>,
}

#[derive(Default)]
pub(crate) struct NodeRecordsState {
    pub(crate) assigned: SavedAssignments,
    pub(crate) secrets: BTreeMap<SecretId, Secret>,
    pub(crate) configs: BTreeMap<ConfigId, Config>,
    /// Whether secrets may be saved, encrypted, on this node's disk; `None` until a manager has sent this setting.
    pub(crate) may_save_secrets: Option<bool>,
    /// The ids of the secrets and configs on the disk; `None` if that is not known.
    pub(crate) saved_secrets: Option<Vec<String>>,
}

/// The assignments as saved on disk, which include no secrets.
#[derive(Default, Clone, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedAssignments {
    pub(crate) format: u32,
    /// The cluster that assigned these tasks.
    pub(crate) cluster: Option<String>,
    pub(crate) tasks: BTreeMap<TaskId, Task>,
    /// Tasks that are no longer assigned, but whose containers may still run.
    pub(crate) leaving: BTreeMap<TaskId, Task>,
    /// The ids of the containers of finished jobs, by their archived tasks.
    pub(crate) kept: BTreeMap<TaskId, String>,
    pub(crate) networks: BTreeMap<NetworkId, ClusterNetwork>,
    pub(crate) volumes: BTreeMap<VolumeId, ClusterVolume>,
    pub(crate) overlays: OverlayMembership,
}

impl NodeRecords {
    pub(crate) fn lock_state(&self) -> MutexGuard<'_, NodeRecordsState> {
        self.inner.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Held while changes of networks are read and applied, so that they are applied in order.
    pub(crate) async fn lock_network_changes(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.inner.order.lock().await
    }

    /// Returns the records of the networks and volumes that a task needs; `None` unless all are known.
    pub(crate) fn needed_by(&self, task: &Task) -> Option<(Vec<ClusterNetwork>, Vec<ClusterVolume>)> {
        let known = self.lock_state();
        let ids = task.spec.networks.iter().chain(task.mesh().map(|given| &given.network));
        let networks = ids.map(|id| known.assigned.networks.get(id).cloned()).collect::<Option<_>>()?;
        let volumes =
            task.spec.volumes.iter().map(|id| known.assigned.volumes.get(id).cloned()).collect::<Option<_>>()?;
        Some((networks, volumes))
    }

    /// Returns the content of a stored secret or config, and whether it is a template.
    pub(crate) fn file(&self, id: &str) -> Option<(Vec<u8>, bool)> {
        let known = self.lock_state();
        let of_secret = |secret: &Secret| (secret.data.clone(), secret.templating.is_some());
        let of_config = |config: &Config| (config.data.clone(), config.templating.is_some());
        let secret = id.parse().ok().and_then(|id: SecretId| known.secrets.get(&id).map(of_secret));
        secret.or_else(|| id.parse().ok().and_then(|id: ConfigId| known.configs.get(&id).map(of_config)))
    }

    /// Reads the manager's record of this node.
    pub(crate) fn apply_node_record(&self, record: &[u8]) {
        self.lock_state().assigned.overlays.apply_node_record(record);
    }

    /// Returns the local address of the node's tunnels; `None` while it is the only node.
    pub(crate) fn data_path(&self) -> Option<IpAddr> {
        self.lock_state().assigned.overlays.data_path
    }

    /// Returns the local address of the node's tunnels, and the node's addresses on a network. A node has addresses
    /// only on the routing mesh's network.
    pub(crate) fn own_addresses(&self, network: &ClusterNetwork, node: &NodeId) -> (Option<IpAddr>, Vec<IpAddr>) {
        let known = self.lock_state();
        let overlays = &known.assigned.overlays;
        let own = if network.spec.ingress { overlays.own_addresses(&network.id, node) } else { Vec::new() };
        (overlays.data_path, own)
    }

    /// Returns whether clients reach a task through its service's virtual address or ports.
    pub(crate) fn is_service_backend(&self, task: &Task) -> bool {
        self.lock_state().assigned.overlays.is_service_backend(&task.id)
    }

    /// Returns whether a later task has adopted a container, which `task` must then leave alone.
    pub(crate) fn is_adopted_from(&self, task: &Task, container: &str) -> bool {
        let rank = |task: &Task| (task.desired <= TaskState::Running, task.meta.created);
        let known = self.lock_state();
        let mut others = known.assigned.tasks.values();
        others
            .any(|other| other.adopted.as_deref() == Some(container) && other.id != task.id && rank(other) > rank(task))
    }

    /// Stores a network that a container needs before the dispatcher has reported it.
    pub(crate) fn keep_network(&self, network: &ClusterNetwork) {
        self.lock_state().assigned.networks.entry(network.id.clone()).or_insert_with(|| network.clone());
    }

    /// Returns the addresses that were assigned to the slot of the container with these labels. Later tasks of the slot take
    /// the container over, so the task that its labels name may have left the history.
    pub(crate) fn addresses_of_slot(&self, labels: &BTreeMap<String, String>) -> Vec<IpAddr> {
        let service = labels.get(label::TASK_SERVICE).map(String::as_str);
        let slot: Option<u32> = labels.get(label::TASK_NAME).and_then(|name| name.rsplit_once('.')?.1.parse().ok());
        let is_in_slot = |task: &&Task| Some(task.slot) == slot && Some(task.service.as_str()) == service;

        let known = self.lock_state();
        let given = known.assigned.tasks.values().filter(is_in_slot).flat_map(|task| &task.addresses);
        given.flat_map(|given| given.addresses.iter().copied()).collect()
    }
}
