//! Lists the devices of other nodes by querying each of them from a manager.

use futures_util::future::join_all;
use hoist_proto::{id::NodeId, spec::Node};

use crate::{
    ApiState,
    dto::device::{DeviceListEntry, DeviceListResponse},
    error::ApiError,
    proxy::fetch,
};

/// Returns the node with the name or id that a user has given.
pub(super) fn named(state: &ApiState, name: &str) -> Result<NodeId, ApiError> {
    Ok(state.control()?.node(name)?.id)
}

/// Adds the devices of the other nodes, and a warning for each node that does not answer.
pub(super) async fn add_others(state: &ApiState, listed: &mut DeviceListResponse) -> Result<(), ApiError> {
    let own = state.member.node();
    let nodes = state.control()?.nodes();
    let mut others: Vec<&Node> =
        nodes.iter().filter(|node| own.as_ref() != Some(&node.id) && !node.description.devices.is_empty()).collect();
    others.sort_by(|a, b| a.display_name().cmp(b.display_name()));
    if let Some(node) = nodes.iter().find(|node| own.as_ref() == Some(&node.id)) {
        set_node_of_devices(&mut listed.devices, node);
    }
    let answers =
        join_all(others.iter().map(|node| fetch::json::<DeviceListResponse>(state, node, "/hoist/v1/devices"))).await;
    for (node, answer) in others.iter().zip(answers) {
        match answer {
            Ok(mut theirs) => {
                set_node_of_devices(&mut theirs.devices, node);
                listed.devices.append(&mut theirs.devices);
                let name = node.display_name().to_owned();
                listed.warnings.extend(theirs.warnings.into_iter().map(|warning| format!("{name}: {warning}")));
            }
            Err(why) => listed.warnings.push(format!("cannot list the devices of node {}: {why}", node.display_name())),
        }
    }

    for node in state.control()?.queue_nodes().iter().filter(|node| !node.blocked_gpus.is_empty()) {
        for device in listed.devices.iter_mut().filter(|device| device.node == node.name) {
            device.blocked = node.blocked_gpus.contains(&format!("{}={}", device.kind, device.name));
        }
    }
    Ok(())
}

/// Sets the node of devices to its name and id in the cluster.
fn set_node_of_devices(devices: &mut [DeviceListEntry], node: &Node) {
    for device in devices {
        (device.node, device.node_id) = (node.display_name().into(), Some(node.id.to_string()));
    }
}
