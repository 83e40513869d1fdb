//! Finds a manager that pulls an image for a node which cannot reach the registry.

use std::sync::Arc;

use hoist_proto::{
    id::NodeId,
    protocol::Protocol,
    spec::{Node, NodeState, RelayError, RelayImage, TaskImage},
};
use hoist_store::Store;

use crate::images::ImageSource;

/// Asks the managers one after the other, always in the same order, so that one of them has the layers for all nodes.
pub(crate) async fn through_managers(
    store: &Store,
    images: &dyn ImageSource,
    reader: &NodeId,
    request: &RelayImage,
) -> Result<TaskImage, RelayError> {
    let is_able = |node: &&Arc<Node>| {
        node.manager && node.status.state == NodeState::Ready && node.description.protocol >= Protocol::IMAGE_COPIES
    };
    let mut managers: Vec<Arc<Node>> = store.view(|tables| tables.nodes().iter().filter(is_able).cloned().collect());
    managers.retain(|node| node.id != *reader);
    managers.sort_by_key(|node| (node.status.late, node.id.clone()));

    let mut failure = RelayError::Unavailable("no other manager is ready".into());
    for manager in managers {
        let name = manager.display_name();
        tracing::info!(image = request.image, manager = name, %reader, "fetching an image for another node");
        match images.relay_on(&manager, request.clone()).await {
            Ok(id) => return Ok(TaskImage { id, node: manager.id.clone() }),
            Err(RelayError::Refused(why)) => return Err(RelayError::Refused(format!("{name}: {why}"))),
            Err(RelayError::Unavailable(why)) => failure = RelayError::Unavailable(format!("{name}: {why}")),
        }
    }
    Err(failure)
}
