//! The information that a node sends when it registers, and the refusals that make it stop its tasks.

use std::net::SocketAddr;

use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    spec::{Node, NodeDescription, NodeState, NodeStatus},
    wire::{EXPELLED, Inventory, SessionRequest},
};
use hoist_store::{StoreError, Tx};
use hoist_toolbox::json;
use tonic::{Status, metadata::MetadataValue};

use crate::{
    claims, peers,
    placement::inventory::{self, InventoryOccasion},
};

/// A node's request for a session.
pub(crate) struct NodeRegistration {
    pub(super) description: NodeDescription,
    /// The id of this run of the agent; empty for older agents.
    pub(super) instance: String,
    pub(super) address: Option<SocketAddr>,
    inventory: Option<Inventory>,
    pub(super) former_ids: Vec<NodeId>,
}

impl NodeRegistration {
    pub(super) fn decode(request: SessionRequest) -> Result<Self, Status> {
        let description = json::from_slice(&request.description)
            .map_err(|err| Status::invalid_argument(format!("malformed description of the node: {err}")))?;
        let former_ids = request.former_ids.iter().filter_map(|id| id.parse().ok()).collect();
        let (instance, address, inventory) = (request.instance, request.address.parse().ok(), request.inventory);
        Ok(Self { description, instance, address, inventory, former_ids })
    }

    /// Writes the registration to the node's record and to the records of its volumes.
    pub(super) fn write(self, tx: &mut Tx<'_>, node: &NodeId) -> Result<(), StoreError> {
        // Accept former ids only at the first registration. Otherwise a clone of a machine could take the original's
        // place whenever the original is offline.
        let is_first = tx.nodes().get(node).is_some_and(|node| node.status.since == NodeStatus::default().since);
        tx.modify::<Node>(node, |node| {
            node.description = self.description;
            if let Some(address) = self.address.map(|address| address.to_string()) {
                (node.status.address, node.address) = (peers::host(&address), address);
            }
        })?;
        let Some(found) = self.inventory else { return Ok(()) };
        for former in self.former_ids.iter().filter(|former| is_first && *former != node) {
            if tx.nodes().get(former).is_some() {
                let now = tx.now();
                tx.modify::<Node>(former, |former| set_down(former, now, "the machine has rejoined as another node"))?;
            }
            inventory::inherit(tx, node, former, &found.volumes)?;
            claims::record::inherit(tx, node, former)?;
        }
        write_inventory(tx, node, found, InventoryOccasion::Registration)
    }
}

pub(super) fn write_inventory(
    tx: &mut Tx<'_>,
    node: &NodeId,
    found: Inventory,
    occasion: InventoryOccasion,
) -> Result<(), StoreError> {
    if tx.nodes().get(node).is_some_and(|node| node.description.routes != found.routes) {
        tx.modify::<Node>(node, |node| node.description.routes = found.routes)?;
    }
    inventory::record(tx, node, &found.volumes, occasion)?;
    inventory::record_generations(tx, node, &json::from_slice(&found.volume_generations).unwrap_or_default())?;
    inventory::record_settings(tx, node, &json::from_slice(&found.volume_settings).unwrap_or_default())
}

/// Returns a refusal that makes the node stop the cluster's tasks.
pub(super) fn expel(reason: &'static str, message: String) -> Status {
    let mut status = Status::permission_denied(message);
    status.metadata_mut().insert(EXPELLED, MetadataValue::from_static(reason));
    status
}

pub(super) fn set_down(node: &mut Node, now: Timestamp, why: &str) {
    tracing::warn!(node = %node.id, "{why}");
    node.status.state = NodeState::Down;
    node.status.message = why.to_owned();
    node.status.since = now;
    node.status.late = false;
}
