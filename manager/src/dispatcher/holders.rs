//! Finds nodes that have an image that another node needs.

use std::collections::BTreeSet;

use hoist_proto::{
    id::{NodeId, TaskId},
    spec::{Node, NodeState, Task, TaskState},
    wire::ManagerAddress,
};
use hoist_store::Tables;

use super::blobs::BlobLocations;

/// The maximum number of nodes that are returned for an image. One is enough; the others are fallbacks.
const MAX_IMAGE_HOLDERS: usize = 4;
const MAX_HOLDERS_AFTER_REJECTION: usize = 16;

/// Returns the nodes that run the same image, and for each of the task's images some that have it, but never the
/// requesting node.
pub(super) fn nodes_with_image(
    tables: &Tables,
    blobs: &BlobLocations,
    task: &TaskId,
    asks: &NodeId,
) -> Vec<ManagerAddress> {
    let Some(task) = tables.tasks().get(task).filter(|task| task.node.as_ref() == Some(asks)) else {
        return Vec::new();
    };
    let same = |other: &&std::sync::Arc<Task>| {
        other.spec.container.image == task.spec.container.image && other.status.state == TaskState::Running
    };
    // Usually the tasks of one service share an image. The list is rotated, so that not every node asks the first one.
    let mut nodes: Vec<NodeId> = tables.tasks_of(&task.service).filter(same).filter_map(|t| t.node.clone()).collect();
    rotate(&mut nodes, &task.id);
    nodes.truncate(MAX_IMAGE_HOLDERS);
    for image in task.spec.image.iter().chain(task.spec.mount_images.values()) {
        // An image's id is the digest of its configuration.
        nodes.extend(
            blobs.holders(&image.id).filter(|node| address(tables, node).is_some()).take(MAX_IMAGE_HOLDERS).cloned(),
        );
        nodes.push(image.node.clone());
    }
    if !task.rejected_on.is_empty() {
        // The usual nodes may be the reason why the task was rejected. Any other node may have the image, so each
        // attempt tries different ones.
        let mut all: Vec<NodeId> = tables.nodes().iter().map(|node| node.id.clone()).collect();
        rotate(&mut all, &task.id);
        nodes.extend(all.into_iter().take(MAX_HOLDERS_AFTER_REJECTION));
    }
    let mut seen = BTreeSet::new();
    let others = nodes.iter().filter(|id| *id != asks && seen.insert((*id).clone()));
    others.filter_map(|id| address(tables, id)).collect()
}

/// Returns where other nodes reach a node, unless it is down.
pub(super) fn address(tables: &Tables, id: &NodeId) -> Option<ManagerAddress> {
    let node = tables.get::<Node>(id)?;
    let is_up = node.status.state == NodeState::Ready && !node.address.is_empty();
    is_up.then(|| ManagerAddress { node_id: id.to_string(), address: node.address.clone(), ..Default::default() })
}

fn rotate(nodes: &mut [NodeId], task: &TaskId) {
    let by = task.as_str().bytes().map(usize::from).sum::<usize>();
    nodes.rotate_left(by.checked_rem(nodes.len()).unwrap_or(0));
}
