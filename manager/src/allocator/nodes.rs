//! The nodes' own addresses on the routing mesh's network.

use std::net::IpAddr;

use hoist_proto::{id::NodeId, spec::Node};
use hoist_store::{StoreError, Tx};

use super::AllocatorState;
use crate::networks::mesh::network;

/// Assigns each node its own addresses on the mesh's network.
pub(super) fn allocate(tx: &mut Tx<'_>, memory: &mut AllocatorState) -> Result<(), StoreError> {
    let Some(network) = network(tx).filter(|network| network.allocation.is_some()).map(|n| n.id.clone()) else {
        return Ok(());
    };
    let without: Vec<NodeId> =
        tx.nodes().iter().filter(|node| node.mesh_address.is_none()).map(|node| node.id.clone()).collect();
    for id in without {
        match memory.take(&network, id.as_str(), None) {
            Ok(addresses) => {
                tx.modify::<Node>(&id, |node| {
                    node.mesh_address = addresses.iter().find(|address| address.is_ipv4()).copied();
                    node.mesh_address6 = addresses.iter().find_map(|address| match address {
                        IpAddr::V6(v6) => Some(*v6),
                        IpAddr::V4(_) => None,
                    });
                })?;
            }
            Err(why) => tracing::error!(node = %id, "the node cannot take part in the routing mesh: {why}"),
        }
    }
    Ok(())
}
