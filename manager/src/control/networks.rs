//! Creates, lists and removes networks with the scope `swarm`, for the Engine API.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use hoist_proto::{
    id::{NetworkId, ServiceId},
    protocol::Protocol,
    spec::{
        Cluster, ClusterNetwork, ENCRYPTED_OPTION, NetworkSpec, OVERLAY_DRIVER, RecordMeta, Service, ServiceLifecycle,
        TaskState, encrypted,
    },
};
use hoist_store::{StoreError, Tables, WatchWakeup};

use super::{ControlApi, ControlError, services};
use crate::{
    networks::{self, mesh},
    protocol_version,
};

/// The maximum length of a network name.
const MAX_NETWORK_NAME_LEN: usize = 255;
/// How long to wait for containers that are stopping: slightly longer than the usual stop timeout.
const CONTAINER_STOP_WAIT: Duration = Duration::from_secs(15);

impl ControlApi {
    /// Returns every network with the scope `swarm` that is not being removed.
    pub fn networks(&self) -> Vec<Arc<ClusterNetwork>> {
        self.inner.store.view(|tables| tables.networks().iter().filter(|network| is_kept(network)).cloned().collect())
    }

    /// Returns the cluster network with this id, name or id prefix.
    pub fn network(&self, name: &str) -> Result<Arc<ClusterNetwork>, ControlError> {
        self.inner.store.view(|tables| find(tables, name).cloned())
    }

    /// Returns a warning if a service publishes ports that nobody can reach, as the network for them was removed.
    pub fn missing_ingress_warning(&self, service: &ServiceId) -> Option<String> {
        self.inner.store.view(|tables| {
            let service = tables.services().get(service)?;
            let missed = mesh::is_missed_by(tables, &service.spec);
            missed.then(|| format!("service {} {}", service.spec.name, mesh::MISSING_INGRESS_MESSAGE))
        })
    }

    /// Creates a network with the scope `swarm`. It is set up on each node when a task there first needs it.
    #[hoist_toolbox::boxed]
    pub async fn create_network(&self, spec: NetworkSpec) -> Result<NetworkId, ControlError> {
        services::check_name(&spec.name, MAX_NETWORK_NAME_LEN, "network")?;
        check_driver(&spec).map_err(ControlError::Refused)?;
        let id = NetworkId::random();
        self.inner
            .store
            .update(|tx| {
                if spec.ingress {
                    let what = "a manually created network for the routing mesh";
                    protocol_version::require(tx, Protocol::CUSTOM_INGRESS_NETWORK, what)
                        .map_err(ControlError::Precondition)?;
                    may_be_mesh(tx, &spec)?;
                }
                if let Some(value) = spec.options.get(ENCRYPTED_OPTION).filter(|value| encrypted(value).is_none()) {
                    let reason = format!("driver option {ENCRYPTED_OPTION}={value:?}: expected true or false");
                    return Err(ControlError::Refused(reason));
                }
                // Invalid settings are rejected now; the allocator fills in the unspecified ones later.
                if spec.driver == OVERLAY_DRIVER {
                    networks::plan(tx, &spec, None, 0).map_err(ControlError::Refused)?;
                }
                let network = ClusterNetwork {
                    id: id.clone(),
                    meta: RecordMeta::default(),
                    spec: spec.clone(),
                    project: None,
                    key: None,
                    external: false,
                    removing: false,
                    allocation: None,
                    replaced: None,
                };
                let name = network.spec.name.clone();
                tx.put(network).map_err(|error| match error {
                    StoreError::NameTaken { .. } => {
                        ControlError::Conflict(format!("network with name {name} already exists"))
                    }
                    error => error.into(),
                })
            })
            .await?;
        Ok(id)
    }

    /// Waits until a new network has its subnets, or until a timeout. Returns a warning in that case.
    #[hoist_toolbox::boxed]
    pub async fn wait_for_network(&self, id: &NetworkId) -> Option<String> {
        let error = networks::wait_for_allocation(&self.inner.store, id).await.err()?;
        Some(format!("the network cannot be used: {error}"))
    }

    /// Removes a network that no service and no task uses. Waits for users that are being removed, so that a client can
    /// remove a service and then at once its network.
    #[hoist_toolbox::boxed]
    pub async fn remove_network(&self, name: &str) -> Result<Arc<ClusterNetwork>, ControlError> {
        let ((), mut changes) = self.inner.store.watch(|_| ());
        let is_being_left = |tables: &Tables| {
            let users = find(tables, name).map(|network| users(tables, &network.id)).unwrap_or_default();
            !users.is_empty() && users.values().all(|leaves| *leaves)
        };
        let left = async {
            while self.inner.store.view(is_being_left) && !matches!(changes.next().await, WatchWakeup::Closed) {}
        };
        // Containers that take longer to stop are reported as still using the network.
        let _ = tokio::time::timeout(CONTAINER_STOP_WAIT, left).await;
        self.inner
            .store
            .update(|tx| {
                let network = find(tx, name)?.clone();
                if network.spec.ingress {
                    let what = "removing the routing mesh's network";
                    protocol_version::require(tx, Protocol::CUSTOM_INGRESS_NETWORK, what)
                        .map_err(ControlError::Precondition)?;
                }
                let users = users(tx, &network.id);
                if !users.is_empty() {
                    let users: Vec<String> = users.into_keys().collect();
                    return Err(ControlError::Precondition(format!(
                        "network {} is in use by {}",
                        network.spec.name,
                        users.join(", ")
                    )));
                }
                tx.remove::<ClusterNetwork>(&network.id)?;
                if network.spec.ingress {
                    mesh::clear_node_addresses(tx)?;
                    if let Some(cluster) = tx.cluster().cloned() {
                        tx.put(Cluster { mesh_by_hand: true, ..(*cluster).clone() })?;
                    }
                }
                Ok(network)
            })
            .await
    }
}

/// Checks the settings that depend on whether the cluster or each node assigns the addresses.
fn check_driver(spec: &NetworkSpec) -> Result<(), String> {
    match spec.driver.as_str() {
        _ if spec.config_only => {
            Err("a configuration network belongs to one node: leave out the scope and driver".into())
        }
        OVERLAY_DRIVER if spec.config_from.is_some() => {
            Err("an overlay network cannot use a configuration network: give it its subnets and options".into())
        }
        OVERLAY_DRIVER => Ok(()),
        _ if spec.ingress => Err("a network for the routing mesh needs the overlay driver".into()),
        "bridge" | "macvlan" | "ipvlan" => Ok(()),
        driver => Err(format!("invalid driver {driver:?}: expected overlay, bridge, macvlan or ipvlan")),
    }
}

/// Checks whether a network may carry the routing mesh: there is only one such network, and only published ports use
/// it.
fn may_be_mesh(tables: &Tables, spec: &NetworkSpec) -> Result<(), ControlError> {
    if let Some(there) = tables.networks().iter().find(|network| network.spec.ingress && !network.removing) {
        return Err(ControlError::Precondition(format!("ingress-network ({}) is already present", there.id.short())));
    }
    let refused = |why: &str| Err(ControlError::Refused(format!("a network for the routing mesh {why}")));
    if spec.attachable {
        return refused("cannot be attachable");
    }
    if spec.internal {
        return refused("cannot be internal");
    }
    if !spec.enable_ipv4 {
        return refused("needs IPv4");
    }
    Ok(())
}

fn is_kept(network: &ClusterNetwork) -> bool {
    network.has_swarm_scope() && !network.removing
}

fn find<'a>(tables: &'a Tables, name: &str) -> Result<&'a Arc<ClusterNetwork>, ControlError> {
    let by_id = name.parse().ok().and_then(|id: NetworkId| tables.networks().get(&id));
    if let Some(network) = by_id.or_else(|| tables.networks().named(name)).filter(|network| is_kept(network)) {
        return Ok(network);
    }
    let begins = |network: &&Arc<ClusterNetwork>| is_kept(network) && network.id.as_str().starts_with(name);
    let mut found = tables.networks().iter().filter(begins);
    match (found.next(), found.next()) {
        (Some(network), None) if !name.is_empty() => Ok(network),
        (Some(_), Some(_)) if !name.is_empty() => {
            Err(ControlError::Ambiguous { kind: "network", name: name.to_owned() })
        }
        _ => Err(ControlError::NoSuchNetwork(name.to_owned())),
    }
}

/// Returns the users of a network: its services, tasks that are still on it although their service no longer is, and
/// containers attached by hand. The value is true for those that are about to leave.
fn users(tables: &Tables, id: &NetworkId) -> BTreeMap<String, bool> {
    let on_it = |service: &&Arc<Service>| {
        service.spec.task.networks.contains(id) || service.mesh.as_ref().is_some_and(|mesh| mesh.network == *id)
    };
    let services = tables.services().iter().filter(on_it);
    let services = services
        .map(|service| (format!("service {}", service.spec.name), service.spec.lifecycle == ServiceLifecycle::Removed));
    let tasks = tables.tasks().by(hoist_store::RecordIndex::Network, id.as_str());
    let tasks = tasks.filter(|task| !task.status.state.is_final());
    let by_hand = tables.attachments().by(hoist_store::RecordIndex::Network, id.as_str());
    let by_hand = by_hand.map(|attachment| {
        let name = attachment.names.first().unwrap_or(&attachment.container);
        (format!("container {name}"), false)
    });
    // The orchestrator marks the tasks of a removed service a moment later.
    let is_removed =
        |id: &ServiceId| tables.services().get(id).is_some_and(|one| one.spec.lifecycle == ServiceLifecycle::Removed);
    let tasks = tasks
        .map(|task| (format!("task {}", task.name), task.desired == TaskState::Remove || is_removed(&task.service)));
    services.chain(by_hand).chain(tasks).collect()
}
