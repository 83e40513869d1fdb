//! The cluster's networks on this node: creates them when they are needed, and keeps their members up to date.

use std::collections::BTreeMap;

use hoist_network::{Networks, NodeKey, OverlayPeer};
use hoist_proto::{
    id::{NetworkId, NodeId},
    spec::{ClusterNetwork, NetworkMember, VirtualService},
};
use hoist_toolbox::chain;

use super::EngineMachine;
use crate::NetworkChanges;

impl EngineMachine {
    /// Makes sure that a network exists on this node, with all its members. The error is a message for users.
    pub(super) async fn ensure_network(&self, network: &ClusterNetwork) -> Result<(), String> {
        let (data_path, own) = self.inner.records.own_addresses(network, &self.inner.node);
        let made = self.inner.resources.ensure_network(network, data_path, &own).await?;

        if network.spans_nodes() {
            if made {
                self.fill_network(network).await;
            } else {
                // The members that came together with the task may still be being added.
                drop(self.inner.records.lock_network_changes().await);
            }
        }

        self.inner.resources.reconnect_guests(&network.spec.name).await;
        Ok(())
    }

    /// Adds all known members to an overlay network that is new on this node.
    async fn fill_network(&self, network: &ClusterNetwork) {
        let _order = self.inner.records.lock_network_changes().await;
        let all = self.inner.records.lock_state().assigned.overlays.members_and_services(&network.id);
        fill(self.inner.engine.networks(), &self.inner.node, &network.spec.name, all).await;
    }

    /// Adds all known members to every overlay network, since an earlier agent may have created them.
    pub(super) async fn fill_networks(&self) {
        let spanning: Vec<ClusterNetwork> = {
            let known = self.inner.records.lock_state();
            known.assigned.networks.values().filter(|network| network.spans_nodes()).cloned().collect()
        };
        // A network without records still has the members and the published ports of an earlier agent, and nothing else
        // would ever remove them.
        let networks = self.inner.engine.networks();
        for there in networks.list().await {
            let name = &there.spec.name;
            if there.overlay.is_some() && !spanning.iter().any(|known| known.spec.name == *name) {
                fill(networks, &self.inner.node, name, (Vec::new(), Vec::new())).await;
            }
        }
        for network in spanning {
            self.fill_network(&network).await;
        }
    }

    /// Makes the tunnels start at the node's present address. Their containers keep running.
    pub(super) async fn follow_data_path(&self) {
        let Some(local) = self.inner.records.data_path() else { return };
        let networks = self.inner.engine.networks();
        let mut moved = networks.list().await;
        moved.retain(|network| network.overlay.is_some_and(|overlay| overlay.local != local));
        if moved.is_empty() {
            return;
        }

        tracing::info!(%local, "moving the tunnels to the node's new address");
        for network in moved {
            fill(networks, &self.inner.node, &network.spec.name, (Vec::new(), Vec::new())).await;
        }
        if let Err(error) = networks.move_tunnels(local).await {
            tracing::error!(error = chain(&error), "cannot move the tunnels to the node's new address");
        }
        self.fill_networks().await;
    }

    pub(super) async fn apply(&self, changes: NetworkChanges) {
        let known = self.inner.records.lock_state().assigned.networks.clone();
        apply(self.inner.engine.networks(), &self.inner.node, &known, changes).await;
    }

    pub(super) async fn connect_to_mesh(&self) {
        let mesh = {
            let known = self.inner.records.lock_state();
            let mut networks = known.assigned.networks.values();
            networks.find(|network| network.spec.ingress && network.allocation.is_some()).cloned()
        };
        let Some(mesh) = mesh else { return };
        let (data_path, own) = self.inner.records.own_addresses(&mesh, &self.inner.node);
        if own.is_empty() || data_path.is_none() {
            return;
        }
        if let Err(error) = self.ensure_network(&mesh).await {
            tracing::error!(error, "cannot connect the node to the routing mesh");
        }
    }
}

/// Converts a member to the network crate's type. The node's own containers are left to the engine, which has more
/// accurate information about them.
fn peer(member: NetworkMember, own: &NodeId) -> OverlayPeer {
    let key = member.node_key.as_deref().and_then(|text| {
        let key = text.parse::<NodeKey>();
        key.inspect_err(
            |error| tracing::error!(%error, node = %member.node, "invalid tunnel key: no traffic is sent to this node"),
        )
        .ok()
    });
    OverlayPeer {
        id: member.id,
        node: (member.node != *own).then_some(member.node_address),
        key,
        mac: None,
        addresses: member.addresses,
        names: member.names,
        service: member.service.map(|service| service.to_string()),
        via: member.via,
        serving: member.serving,
        starting: member.starting,
        lost: member.lost,
    }
}

/// Applies the changes to those networks that exist on this node.
async fn apply(
    networks: &Networks,
    own: &NodeId,
    known: &BTreeMap<NetworkId, ClusterNetwork>,
    changes: NetworkChanges,
) {
    for (id, change) in changes.of {
        let Some(name) = known.get(&id).map(|record| record.spec.name.as_str()) else { continue };
        note(name, networks.change_services(name, change.services, change.services_gone).await);
        let peers = change.come.into_iter().map(|member| peer(member, own)).collect();
        note(name, networks.change_peers(name, peers, change.gone).await);
    }
}

/// Adds all known members and services to a network that is new here, or that an earlier daemon has created.
async fn fill(
    networks: &Networks,
    own: &NodeId,
    name: &str,
    (members, services): (Vec<NetworkMember>, Vec<VirtualService>),
) {
    // Members first: a service without members refuses connections, and an earlier daemon's services are already in
    // use.
    let peers = members.into_iter().map(|member| peer(member, own)).collect();
    note(name, networks.replace_peers(name, peers).await);
    note(name, networks.replace_services(name, services).await);
}

fn note(network: &str, told: Result<(), hoist_network::Error>) {
    match told {
        // No task of this node has needed the network yet.
        Ok(()) | Err(hoist_network::Error::NotFound(_) | hoist_network::Error::Overlay { .. }) => {}
        Err(error) => tracing::error!(network, "cannot update the network's members on other nodes: {}", chain(&error)),
    }
}
