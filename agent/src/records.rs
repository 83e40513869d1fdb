//! The records that the cluster has sent to this node: its tasks, and the networks, volumes, secrets and configs that
//! they need.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use hoist_proto::{
    id::{ConfigId, NetworkId, NodeId, SecretId, TaskId, VolumeId},
    spec::{ClusterNetwork, ClusterVolume, Config, Secret, Task},
};
use serde::{Deserialize, Serialize};

use crate::overlay::Overlays;

/// The node's records. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Records {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    known: Mutex<Known>,
    order: tokio::sync::Mutex<()>,
}

#[derive(Default)]
pub(crate) struct Known {
    pub(crate) assigned: Assigned,
    pub(crate) secrets: BTreeMap<SecretId, Secret>,
    pub(crate) configs: BTreeMap<ConfigId, Config>,
    /// Whether secrets may be saved, encrypted, on this node's disk; `None` until a manager has said so.
    pub(crate) may_save_secrets: Option<bool>,
    /// The ids of the secrets and configs on the disk; `None` if that is not known.
    pub(crate) saved_secrets: Option<Vec<String>>,
}

/// The assignments as saved on disk, which include no secrets.
#[derive(Default, Clone, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Assigned {
    pub(crate) format: u32,
    /// The cluster that assigned these tasks.
    pub(crate) cluster: Option<String>,
    pub(crate) tasks: BTreeMap<TaskId, Task>,
    pub(crate) networks: BTreeMap<NetworkId, ClusterNetwork>,
    pub(crate) volumes: BTreeMap<VolumeId, ClusterVolume>,
    pub(crate) overlays: Overlays,
}

impl Records {
    pub(crate) fn known(&self) -> MutexGuard<'_, Known> {
        self.inner.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Held while changes of networks are read and applied, so that they are applied in order.
    pub(crate) async fn in_order(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.inner.order.lock().await
    }

    /// Returns the records of the networks and volumes that a task needs; `None` unless all are known.
    pub(crate) fn needed_by(&self, task: &Task) -> Option<(Vec<ClusterNetwork>, Vec<ClusterVolume>)> {
        let known = self.known();
        let ids = task.spec.networks.iter().chain(task.mesh().map(|given| &given.network));
        let networks = ids.map(|id| known.assigned.networks.get(id).cloned()).collect::<Option<_>>()?;
        let volumes =
            task.spec.volumes.iter().map(|id| known.assigned.volumes.get(id).cloned()).collect::<Option<_>>()?;
        Some((networks, volumes))
    }

    /// Returns the content of a stored secret or config, and whether it is a template.
    pub(crate) fn file(&self, id: &str) -> Option<(Vec<u8>, bool)> {
        let known = self.known();
        let of_secret = |secret: &Secret| (secret.data.clone(), secret.templating.is_some());
        let of_config = |config: &Config| (config.data.clone(), config.templating.is_some());
        let secret = id.parse().ok().and_then(|id: SecretId| known.secrets.get(&id).map(of_secret));
        secret.or_else(|| id.parse().ok().and_then(|id: ConfigId| known.configs.get(&id).map(of_config)))
    }

    /// Reads the manager's record of this node.
    pub(crate) fn know_node(&self, record: &[u8]) {
        self.known().assigned.overlays.know_node(record);
    }

    /// Returns the address where the node's own tunnels end; none while it is the only node.
    pub(crate) fn data_path(&self) -> Option<IpAddr> {
        self.known().assigned.overlays.data_path
    }

    /// Returns the address where the node's own tunnels end, and the node's addresses on a network: it has some on the
    /// routing mesh's only.
    pub(crate) fn own_addresses(&self, network: &ClusterNetwork, node: &NodeId) -> (Option<IpAddr>, Vec<IpAddr>) {
        let known = self.known();
        let overlays = &known.assigned.overlays;
        let own = if network.spec.ingress { overlays.own_addresses(&network.id, node) } else { Vec::new() };
        (overlays.data_path, own)
    }

    /// Returns whether clients reach a task through its service's virtual address or ports.
    pub(crate) fn is_called(&self, task: &Task) -> bool {
        self.known().assigned.overlays.is_called(&task.id)
    }

    /// Stores a network that a container needs before the dispatcher has reported it.
    pub(crate) fn keep_network(&self, network: &ClusterNetwork) {
        self.known().assigned.networks.entry(network.id.clone()).or_insert_with(|| network.clone());
    }

    /// Returns all addresses that were assigned to a task.
    pub(crate) fn addresses_of_task(&self, id: &str) -> Option<Vec<IpAddr>> {
        let id = id.parse::<TaskId>().ok()?;
        let known = self.known();
        let task = known.assigned.tasks.get(&id)?;
        Some(task.addresses.iter().flat_map(|given| given.addresses.iter().copied()).collect())
    }
}
