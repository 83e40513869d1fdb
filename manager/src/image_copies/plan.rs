//! Decides which further nodes keep an image.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use hoist_proto::{
    id::NodeId,
    spec::{Availability, DEFAULT_IMAGE_COPIES, Node, NodeState},
};
use hoist_store::Tables;

use super::ImageCatalog;

pub(crate) fn wanted_copies(tables: &Tables) -> usize {
    tables.cluster().and_then(|cluster| cluster.spec.image_copies).unwrap_or(DEFAULT_IMAGE_COPIES) as usize
}

/// Returns how many of these nodes the cluster can rely on. A node that a new leader has not heard from yet counts, or
/// every election would cause copies.
pub(crate) fn count_reliable(tables: &Tables, nodes: &BTreeSet<NodeId>) -> usize {
    let nodes = nodes.iter().filter_map(|id| tables.nodes().get(id));
    nodes.filter(|node| node.status.state != NodeState::Down && node.spec.availability != Availability::Drain).count()
}

/// Returns the nodes that could keep an image too, the best first.
pub(crate) fn candidates(tables: &Tables, catalog: &ImageCatalog, id: &str, name: &str) -> Vec<NodeId> {
    let keepers = catalog.keepers(tables, id);
    // Nodes with an older version report no images.
    let is_able = |node: &Node| {
        node.status.state == NodeState::Ready
            && !node.status.late
            && node.spec.availability != Availability::Drain
            && catalog.has_reported(&node.id)
    };
    let mut nodes: Vec<_> = tables.nodes().iter().filter(|node| is_able(node) && !keepers.contains(&node.id)).collect();

    // A node that is about to run the image fetches it anyway. Among the rest, a name always prefers the same ones, so that
    // its releases share their layers.
    let runs_it = |node: &NodeId| {
        let mut tasks = tables.active_tasks_on(node);
        tasks.any(|task| task.spec.image.iter().chain(task.spec.mount_images.values()).any(|image| image.id == id))
    };
    let spread =
        |node: &NodeId| BuildHasherDefault::<DefaultHasher>::default().hash_one((super::names::repository(name), node));
    nodes.sort_by_cached_key(|node| (!catalog.has(&node.id, id), !runs_it(&node.id), spread(&node.id)));
    nodes.into_iter().map(|node| node.id.clone()).collect()
}
