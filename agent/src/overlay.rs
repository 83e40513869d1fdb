//! The members of this node's overlay networks, as reported by the dispatcher.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use hoist_proto::{
    id::{NetworkId, NodeId, TaskId},
    spec::{NetworkMember, Node, VirtualService},
};
use hoist_toolbox::json;
use serde::{Deserialize, Serialize};

/// The network membership as reported by the dispatcher. It is stored on disk, so that it is available to a daemon that
/// starts while no manager is reachable.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OverlayMembership {
    /// The local address of the node's tunnels.
    pub(crate) data_path: Option<IpAddr>,
    members: BTreeMap<String, NetworkMember>,
    services: BTreeMap<String, VirtualService>,
}

/// The changes of the cluster's networks in one message.
#[derive(Debug, Default)]
pub struct NetworkChanges {
    pub(crate) of: BTreeMap<NetworkId, NetworkChange>,
    seen: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(crate) struct NetworkChange {
    pub(crate) come: Vec<NetworkMember>,
    pub(crate) gone: Vec<String>,
    pub(crate) services: Vec<VirtualService>,
    pub(crate) services_gone: Vec<String>,
}

fn member_key(member: &NetworkMember) -> String {
    format!("{}/{}", member.network, member.id)
}

fn service_key(service: &VirtualService) -> String {
    format!("{}/service/{}", service.network, service.service)
}

impl OverlayMembership {
    /// Reads the dispatcher's record of this node.
    pub(crate) fn apply_node_record(&mut self, record: &[u8]) {
        if let Ok(node) = json::from_slice::<Node>(record) {
            self.data_path = node.data_path();
        }
    }

    pub(crate) fn apply_member(&mut self, member: NetworkMember, remove: bool, changes: &mut NetworkChanges) {
        let key = member_key(&member);
        let change = changes.of.entry(member.network.clone()).or_default();
        if remove {
            self.members.remove(&key);
            change.gone.push(member.id);
        } else {
            changes.seen.insert(key.clone());
            change.come.push(member.clone());
            self.members.insert(key, member);
        }
    }

    pub(crate) fn apply_service(&mut self, service: VirtualService, remove: bool, changes: &mut NetworkChanges) {
        let key = service_key(&service);
        let change = changes.of.entry(service.network.clone()).or_default();
        if remove {
            self.services.remove(&key);
            change.services_gone.push(service.service.to_string());
        } else {
            changes.seen.insert(key.clone());
            change.services.push(service.clone());
            self.services.insert(key, service);
        }
    }

    /// Removes the entries that were missing from a complete set of assignments.
    pub(crate) fn remove_unseen(&mut self, changes: &mut NetworkChanges) {
        let NetworkChanges { of, seen } = changes;
        self.members.retain(|key, member| {
            let kept = seen.contains(key);
            if !kept {
                of.entry(member.network.clone()).or_default().gone.push(member.id.clone());
            }
            kept
        });
        self.services.retain(|key, service| {
            let kept = seen.contains(key);
            if !kept {
                of.entry(service.network.clone()).or_default().services_gone.push(service.service.to_string());
            }
            kept
        });
    }

    pub(crate) fn forget_all(&mut self) {
        self.members.clear();
        self.services.clear();
    }

    /// Returns the node's own addresses on the routing mesh's network; none until they were reported.
    pub(crate) fn own_addresses(&self, mesh: &NetworkId, node: &NodeId) -> Vec<IpAddr> {
        self.members.get(&format!("{mesh}/node-{node}")).map(|member| member.addresses.clone()).unwrap_or_default()
    }

    /// Returns whether a virtual address or a published port leads to a task of this node.
    pub(crate) fn is_service_backend(&self, task: &TaskId) -> bool {
        self.members.values().any(|member| member.id == task.as_str() && member.service.is_some())
    }

    /// Returns the members to which services send new connections.
    pub(crate) fn serving_members(&self) -> Vec<NetworkMember> {
        self.members.values().filter(|member| member.serving && member.service.is_some()).cloned().collect()
    }

    /// Returns all members and services of one network.
    pub(crate) fn members_and_services(&self, network: &NetworkId) -> (Vec<NetworkMember>, Vec<VirtualService>) {
        let members = self.members.values().filter(|member| member.network == *network).cloned().collect();
        let services = self.services.values().filter(|service| service.network == *network).cloned().collect();
        (members, services)
    }
}
