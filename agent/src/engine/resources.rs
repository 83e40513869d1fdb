//! Creates the cluster's networks and volumes on this node when a task first needs them. Removes them with their
//! records.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use hoist_engine::{Engine, ErrorKind};
use hoist_network::{Network, Overlay, Subnet};
use hoist_proto::{
    config_hash,
    id::{NetworkId, NodeId},
    label::{CONFIG_HASH, PROJECT},
    spec::{
        ClaimHolders, ClusterNetwork, ClusterVolume, DeletionCause, ENCRYPTED_OPTION, IpamPool, NetworkSpec,
        OVERLAY_DRIVER,
    },
};
use hoist_toolbox::chain;
use tokio::sync::{Mutex, Notify, RwLock};

use super::network_guests::{NetworkGuests, has_tasks};
use crate::progress::ProgressPublisher;

/// How long to wait until a network that is to be replaced is no longer in use.
const NETWORK_REPLACE_TIMEOUT: Duration = Duration::from_secs(60);

/// The node's networks and volumes. Clones share them.
#[derive(Clone)]
pub(super) struct NodeResources {
    inner: Arc<NodeResourcesInner>,
}

struct NodeResourcesInner {
    engine: Engine,
    progress: ProgressPublisher,
    /// Held while a network is created or removed, so that concurrent tasks create a shared one only once.
    making: Mutex<PendingRemovals>,
    guests: Mutex<NetworkGuests>,
    /// Deletions share it. A creation has it alone, so that it comes after them and is reported once.
    volume_changes: RwLock<()>,
    /// Wakes the tasks that wait for a network to be replaced: a container was removed, or another task has replaced it.
    freed: Notify,
}

/// Networks that containers still use although their records are gone. Volumes are never removed later than the command.
#[derive(Default)]
struct PendingRemovals {
    networks: BTreeMap<NetworkId, ClusterNetwork>,
}

impl NodeResources {
    pub(super) fn new(engine: Engine, progress: ProgressPublisher) -> Self {
        let inner = NodeResourcesInner {
            engine,
            progress,
            making: Mutex::default(),
            guests: Mutex::default(),
            volume_changes: RwLock::default(),
            freed: Notify::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Ensures that the network exists, and returns whether it was created now. `data_path` is the local address of the
    /// node's tunnels, `own` the node's addresses on the routing mesh's network. The error is shown to users.
    pub(super) async fn ensure_network(
        &self,
        record: &ClusterNetwork,
        data_path: Option<IpAddr>,
        own: &[IpAddr],
    ) -> Result<bool, String> {
        let name = &record.spec.name;
        let deadline = tokio::time::Instant::now() + NETWORK_REPLACE_TIMEOUT;
        loop {
            let freed = self.inner.freed.notified();
            let holder = {
                let mut pending = self.inner.making.lock().await;
                pending.networks.retain(|_, other| other.spec.name != *name);
                match self.try_network(record, data_path, own).await? {
                    EnsureNetworkOutcome::There => return Ok(false),
                    EnsureNetworkOutcome::Made => {
                        self.inner.freed.notify_waiters();
                        return Ok(true);
                    }
                    EnsureNetworkOutcome::Held(holder) => holder,
                }
            };
            if self.inner.guests.lock().await.disconnect(&self.inner.engine, name).await? {
                continue;
            }

            // The containers of the network that this one replaces are being removed.
            if tokio::time::timeout_at(deadline, freed).await.is_err() {
                return Err(format!("network {name} cannot be replaced: {holder}"));
            }
        }
    }

    /// Connects the containers that had to leave a network's predecessor. The project does not depend on that.
    pub(super) async fn reconnect_guests(&self, network: &str) {
        let guests = self.inner.guests.lock().await.take(network);
        for guest in guests {
            if let Err(why) = guest.reconnect(&self.inner.engine).await {
                tracing::warn!(network, why, "cannot connect a container to the network that has replaced its own");
                self.inner.progress.publish_resource_state(&format!("Network {network}"), "Warning", Some(why));
            }
        }
    }

    /// Creates the network unless it exists. Returns `Held` if containers still use the network that this one replaces.
    async fn try_network(
        &self,
        record: &ClusterNetwork,
        data_path: Option<IpAddr>,
        own: &[IpAddr],
    ) -> Result<EnsureNetworkOutcome, String> {
        let networks = self.inner.engine.networks();
        let name = &record.spec.name;
        let there = match networks.inspect(name).await {
            Ok(there) => Some(there),
            Err(hoist_network::Error::NotFound(_)) => None,
            Err(error) => return Err(chain(&error)),
        };
        let overlay = overlay(record, data_path);
        let label = |key: &str| there.as_ref().and_then(|there| there.spec.labels.get(key).cloned());
        match (&there, record.external) {
            (Some(_), true) => return Ok(EnsureNetworkOutcome::There),
            (None, true) => return Err(format!("network {name} declared as external, but could not be found")),
            (Some(_), false) if label(PROJECT).as_ref() != record.project.as_ref() => {
                return Err(format!(
                    "network {name} exists, but was not created for this project; declare it as external"
                ));
            }
            (Some(there), false)
                if has_definition(there, record) && there.overlay == overlay && has_gateway(there, record, own) =>
            {
                // After a boot, the links that the network needs may have appeared later than the daemon.
                return match networks.retry_create(name).await {
                    Ok(true) => Ok(EnsureNetworkOutcome::Made),
                    Ok(false) => Ok(EnsureNetworkOutcome::There),
                    Err(error) => Err(format!("network {name}: {}", chain(&error))),
                };
            }
            (Some(_), false) => match networks.remove(name).await {
                Ok(_) | Err(hoist_network::Error::NotFound(_)) => {}
                Err(error @ hoist_network::Error::InUse { .. }) => {
                    return Ok(EnsureNetworkOutcome::Held(error.to_string()));
                }
                Err(error) => return Err(chain(&error)),
            },
            (None, false) => {}
        }
        let resource = format!("Network {name}");
        self.inner.progress.publish_resource_state(&resource, "Creating", None);
        let mut spec = network_spec(record, overlay.is_some());
        if record.spec.ingress {
            if own.is_empty() {
                return Err("the node has no address on the routing mesh yet".to_owned());
            }
            for own in own {
                let mut pools = spec.ipam.pools.iter_mut();
                if let Some(pool) = pools.find(|pool| subnet(pool).is_some_and(|subnet| subnet.contains(*own))) {
                    pool.gateway = Some(*own);
                }
            }
            if !has_ipv6() {
                // Every node takes part; without IPv6 in its kernel, it uses IPv4 alone.
                spec.enable_ipv6 = false;
                spec.ipam.pools.retain(|pool| subnet(pool).is_none_or(|subnet| !subnet.is_ipv6()));
            }
        }
        let made = match overlay {
            Some(overlay) => networks.create_overlay(spec, overlay).await,
            None => networks.create(spec).await,
        };
        match made {
            Ok(_) => {
                self.inner.progress.publish_resource_state(&resource, "Created", None);
                Ok(EnsureNetworkOutcome::Made)
            }
            Err(error) => {
                let error = format!("network {name}: {}", chain(&error));
                self.inner.progress.publish_resource_state(&resource, "Error", Some(error.clone()));
                Err(error)
            }
        }
    }

    /// Ensures that the volume exists. The error is shown to users.
    pub(super) async fn ensure_volume(&self, record: &ClusterVolume) -> Result<(), String> {
        let _in_order = self.inner.volume_changes.write().await;
        let (volumes, record) = (self.inner.engine.volumes().clone(), record.clone());
        let progress = self.inner.progress.clone();
        let made = tokio::task::spawn_blocking(move || {
            let name = &record.spec.name;
            volumes.check_claimed_volume(name).map_err(|error| chain(&error))?;
            match volumes.inspect(name) {
                Ok(_) => return Ok(()),
                Err(hoist_volume::Error::NotFound(_)) if record.external => {
                    return Err(format!("external volume {name:?} not found"));
                }
                Err(hoist_volume::Error::NotFound(_)) => {}
                Err(error) => return Err(format!("volume {name}: {}", chain(&error))),
            }
            let resource = format!("Volume {name}");
            progress.publish_resource_state(&resource, "Creating", None);
            match volumes.ensure(record.spec.clone()) {
                Ok(_) => {
                    progress.publish_resource_state(&resource, "Created", None);
                    Ok(())
                }
                Err(error) => {
                    let error = format!("volume {name}: {}", chain(&error));
                    progress.publish_resource_state(&resource, "Error", Some(error.clone()));
                    Err(error)
                }
            }
        });
        made.await.unwrap_or_else(|_| Err("creating the volume was interrupted".into()))
    }

    /// Removes a network whose record is gone: at once, or when the last container has left it. `is_replaced` means
    /// that another record has its name.
    pub(super) async fn drop_network(&self, record: ClusterNetwork, is_replaced: bool) {
        // Another tool may have created it from the new definition already. If not, `ensure_network` replaces it.
        let there = self.inner.engine.networks().inspect(&record.spec.name).await;
        if record.external || is_replaced && there.is_ok_and(|there| is_from_other_tool(&there)) {
            return;
        }

        let mut pending = self.inner.making.lock().await;
        self.inner.progress.publish_resource_state(&format!("Network {}", record.spec.name), "Removing", None);
        self.try_drop_network(&mut pending, record, true).await;
    }

    async fn try_drop_network(&self, pending: &mut PendingRemovals, record: ClusterNetwork, first: bool) {
        let name = record.spec.name.clone();
        let resource = format!("Network {name}");
        let networks = self.inner.engine.networks();
        let there = networks.inspect(&name).await;
        let ours = there.as_ref().is_ok_and(|there| {
            there.spec.labels.get(PROJECT) == record.project.as_ref()
                && (is_from_other_tool(there) || has_definition(there, &record))
                && there.spec.config_from == record.spec.config_from
                && there.overlay.map(|overlay| overlay.vni) == record.allocation.as_ref().map(|given| given.vni)
        });
        // Another network may have taken the name meanwhile.
        let removed = if ours { networks.remove(&name).await.map(|_| ()) } else { Ok(()) };
        match removed {
            Ok(()) | Err(hoist_network::Error::NotFound(_)) => {
                self.inner.progress.publish_resource_state(&resource, "Removed", None)
            }
            Err(error) => {
                tracing::info!(network = name, error = chain(&error), "cannot remove a network now");
                // A record that goes before its tasks is being replaced, and they are about to leave.
                if first && !has_tasks(&self.inner.engine, &name).await {
                    self.inner.progress.publish_resource_state(&resource, "Error", Some(chain(&error)));
                }
                pending.networks.insert(record.id.clone(), record);
            }
        }
    }

    /// Removes a volume whose record is gone, with its data, if it was created for the project or used by it on this node.
    pub(super) async fn drop_volume(&self, record: ClusterVolume, node: &NodeId) {
        if record.external {
            return;
        }
        let _in_order = self.inner.volume_changes.read().await;
        let there = self.inner.engine.volumes().inspect(&record.spec.name);
        let is_foreign = there.is_ok_and(|there| there.labels.get(PROJECT) != record.project.as_ref());
        let resource = format!("Volume {}", record.spec.name);
        if is_foreign && record.nodes.last() != Some(node) {
            let why = format!("the one on {} was not created for this project", hoist_toolbox::host_name());
            return self.inner.progress.publish_resource_state(&resource, "Kept", Some(why));
        }
        self.inner.progress.publish_resource_state(&resource, "Removing", None);
        // The managers have checked that no other service needs it.
        let deleted =
            self.inner.engine.delete_volume(&record.spec.name, DeletionCause::Down, ClaimHolders::none()).await;
        let (state, why) = match deleted {
            Ok(()) => ("Removed", None),
            Err(error) if error.kind() == ErrorKind::NotFound => ("Removed", None),
            Err(error) if error.kind() == ErrorKind::Conflict => ("Kept", Some(chain(&error))),
            Err(error) => ("Error", Some(chain(&error))),
        };
        self.inner.progress.publish_resource_state(&resource, state, why);
    }

    /// Gives up the pending removals, except those of a former cluster's networks.
    pub(super) async fn cancel_removals(&self) {
        self.inner.making.lock().await.networks.retain(|_, record| record.allocation.is_some());
    }

    /// Retries the pending removals after a container was removed.
    pub(super) async fn on_container_removed(&self) {
        let mut pending = self.inner.making.lock().await;
        for (_, record) in std::mem::take(&mut pending.networks) {
            self.try_drop_network(&mut pending, record, false).await;
        }
        drop(pending);
        self.inner.freed.notify_waiters();
    }
}

/// Returns whether this machine's kernel supports IPv6.
pub(super) fn has_ipv6() -> bool {
    std::path::Path::new("/proc/sys/net/ipv6").exists()
}

/// The result of ensuring that a network exists.
enum EnsureNetworkOutcome {
    There,
    Made,
    /// An older network of the same name is still in use; contains the reason.
    Held(String),
}

/// Returns whether a tool such as Docker Compose has created the network for a project.
fn is_from_other_tool(there: &Network) -> bool {
    there.spec.labels.contains_key(PROJECT) && config_hash::is_foreign(&there.spec.labels)
}

/// Returns whether a network is as its record defines it. That of another tool is, unless their digests say otherwise.
fn has_definition(there: &Network, record: &ClusterNetwork) -> bool {
    let digest = there.spec.labels.get(CONFIG_HASH);
    let is_comparable = digest.is_some() && !config_hash::is_legacy(&record.spec.labels);

    digest == record.spec.labels.get(CONFIG_HASH) || !is_comparable && is_from_other_tool(there)
}

/// Returns whether a network has the node's address on the routing mesh. A machine that has left and joined again at once may
/// still have that of its former node.
fn has_gateway(there: &Network, record: &ClusterNetwork, own: &[IpAddr]) -> bool {
    let Some(own) = own.iter().find(|address| record.spec.ingress && address.is_ipv4()) else { return true };
    there.subnets.iter().any(|subnet| subnet.gateway == *own)
}

/// Returns how the node takes part in a network that spans nodes; a standalone machine uses a bridge instead.
fn overlay(record: &ClusterNetwork, data_path: Option<IpAddr>) -> Option<Overlay> {
    let (allocation, local) = record.allocation.as_ref().zip(data_path)?;
    Some(Overlay { vni: allocation.vni, port: allocation.port, local, mesh: record.spec.ingress })
}

/// Returns the definition with which a machine that is in no cluster creates a network.
pub fn standalone_network_spec(record: &ClusterNetwork) -> NetworkSpec {
    network_spec(record, false)
}

/// Returns the definition of a network as this node creates it; `overlay` is true if it spans nodes.
fn network_spec(record: &ClusterNetwork, overlay: bool) -> NetworkSpec {
    let mut spec = record.spec.clone();
    if let Some(allocation) = record.allocation.as_ref().filter(|_| overlay) {
        spec.ipam.pools.clone_from(&allocation.pools);
    }
    if spec.driver == OVERLAY_DRIVER && !overlay {
        // Traffic does not leave the machine, so a bridge is enough and there is nothing to encrypt.
        spec.driver.clear();
        spec.options.remove(ENCRYPTED_OPTION);
    }
    spec
}

fn subnet(pool: &IpamPool) -> Option<Subnet> {
    pool.subnet.as_ref()?.parse().ok()
}
