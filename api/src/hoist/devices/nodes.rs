//! Lists the devices of other nodes: a manager asks each of them.

use futures_util::future::join_all;
use hoist_proto::{id::NodeId, spec::Node};

use crate::{State, dto::device::Devices as Listed, error::ApiError, proxy::fetch};

/// Returns the node with the name or id that a user has given.
pub(super) fn named(state: &State, name: &str) -> Result<NodeId, ApiError> {
    Ok(state.control()?.node(name)?.id)
}

/// Adds the devices of the other nodes, and a warning for each node that does not answer.
pub(super) async fn add_others(state: &State, listed: &mut Listed) -> Result<(), ApiError> {
    let own = state.member.node();
    let nodes = state.control()?.nodes();
    let mut others: Vec<&Node> =
        nodes.iter().filter(|node| own.as_ref() != Some(&node.id) && !node.description.devices.is_empty()).collect();
    others.sort_by(|a, b| a.called().cmp(b.called()));
    if let Some(node) = nodes.iter().find(|node| own.as_ref() == Some(&node.id)) {
        call(&mut listed.devices, node);
    }
    let answers = join_all(others.iter().map(|node| fetch::json::<Listed>(state, node, "/hoist/v1/devices"))).await;
    for (node, answer) in others.iter().zip(answers) {
        match answer {
            Ok(mut theirs) => {
                call(&mut theirs.devices, node);
                listed.devices.append(&mut theirs.devices);
                let name = node.called().to_owned();
                listed.warnings.extend(theirs.warnings.into_iter().map(|warning| format!("{name}: {warning}")));
            }
            Err(why) => listed.warnings.push(format!("cannot list the devices of node {}: {why}", node.called())),
        }
    }
    Ok(())
}

/// Sets the node of devices to its name and id in the cluster.
fn call(devices: &mut [serde_json::Value], node: &Node) {
    for device in devices {
        (device["Node"], device["NodeID"]) = (node.called().into(), node.id.as_str().into());
    }
}
