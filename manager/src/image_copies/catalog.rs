//! Which nodes have which images. This is only in the leader's memory: nodes report it to each new leader.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use hoist_proto::{
    id::NodeId,
    spec::{HeldImage, KeptImage, Node, NodeState},
};
use hoist_store::Tables;

use super::names::{repository, short_form};

/// The most nodes that are offered as the sources of one image.
const MAX_SOURCES: usize = 4;

/// Returns the record of an image that the cluster needs and no registry has.
pub(crate) fn kept_image<'a>(tables: &'a Tables, id: &str) -> Option<&'a KeptImage> {
    tables.automation()?.kept_images.get(id)
}

/// Clones share the same catalog.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedCatalog(Arc<Mutex<ImageCatalog>>);

impl SharedCatalog {
    /// Where both are needed, this is taken inside a view of the store.
    pub(crate) fn lock(&self) -> MutexGuard<'_, ImageCatalog> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, Default)]
pub(crate) struct ImageCatalog {
    by_id: BTreeMap<String, BTreeMap<NodeId, HeldImage>>,
    /// The ids of each node that has reported.
    by_node: BTreeMap<NodeId, Vec<String>>,
    /// Grows with each change.
    version: u64,
}

impl ImageCatalog {
    /// Replaces what is known about a node.
    pub(crate) fn report(&mut self, node: &NodeId, images: Vec<HeldImage>) {
        self.forget(node);
        self.by_node.insert(node.clone(), images.iter().map(|image| image.id.clone()).collect());
        for image in images {
            self.by_id.entry(image.id.clone()).or_default().insert(node.clone(), image);
        }
    }

    /// Notes that a node keeps an image, ahead of its report.
    pub(crate) fn note_kept(&mut self, node: &NodeId, id: &str) {
        let held = self.by_id.entry(id.to_owned()).or_default().entry(node.clone());
        held.or_insert_with(|| HeldImage { id: id.to_owned(), ..HeldImage::default() }).is_kept = true;
        self.by_node.entry(node.clone()).or_default().push(id.to_owned());
        self.version += 1;
    }

    /// Forgets all other nodes.
    pub(crate) fn retain(&mut self, stays: impl Fn(&NodeId) -> bool) {
        for node in self.by_node.keys().filter(|node| !stays(node)).cloned().collect::<Vec<_>>() {
            self.forget(&node);
        }
    }

    fn forget(&mut self, node: &NodeId) {
        for id in self.by_node.remove(node).unwrap_or_default() {
            let Some(holders) = self.by_id.get_mut(&id) else { continue };
            holders.remove(node);
            if holders.is_empty() {
                self.by_id.remove(&id);
            }
        }
        self.version += 1;
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn has_reported(&self, node: &NodeId) -> bool {
        self.by_node.contains_key(node)
    }

    pub(crate) fn has(&self, node: &NodeId, id: &str) -> bool {
        self.by_id.get(id).is_some_and(|holders| holders.contains_key(node))
    }

    fn reports_of(&self, id: &str) -> impl Iterator<Item = (&NodeId, &HeldImage)> {
        self.by_id.get(id).into_iter().flatten()
    }

    /// Returns the nodes that have an image, whether they are up or not.
    pub(crate) fn holders(&self, tables: &Tables, id: &str) -> BTreeSet<NodeId> {
        self.nodes_with(tables, id, |_| true)
    }

    /// Returns those of the holders that keep it for the cluster.
    pub(crate) fn keepers(&self, tables: &Tables, id: &str) -> BTreeSet<NodeId> {
        self.nodes_with(tables, id, |held| held.is_kept)
    }

    fn nodes_with(&self, tables: &Tables, id: &str, counts: fn(&HeldImage) -> bool) -> BTreeSet<NodeId> {
        let reported = self.reports_of(id).filter(|(_, held)| counts(held)).map(|(node, _)| node);
        let recorded = kept_image(tables, id).into_iter().flat_map(|kept| &kept.nodes);
        let nodes = reported.chain(recorded.filter(|node| !self.has_reported(node)));
        nodes.filter(|node| tables.nodes().get(node).is_some()).cloned().collect()
    }

    /// Returns some nodes from which an image can be read, with their addresses; those that may hang come last.
    pub(crate) fn sources(&self, tables: &Tables, id: &str) -> Vec<(NodeId, String)> {
        let mut nodes: Vec<&Arc<Node>> =
            self.holders(tables, id).iter().filter_map(|id| tables.nodes().get(id)).collect();
        nodes.retain(|node| node.status.state == NodeState::Ready && !node.address.is_empty());
        nodes.sort_by_key(|node| node.status.late);
        nodes.iter().take(MAX_SOURCES).map(|node| (node.id.clone(), node.address.clone())).collect()
    }

    /// Returns whether an image is known not to come from the registry that its name refers to.
    pub(crate) fn is_cluster_only(&self, tables: &Tables, id: &str, name: &str) -> bool {
        if kept_image(tables, id).is_some_and(|kept| kept.names.contains(name)) {
            return true;
        }

        // One node is enough, because a copy from another node may have a digest, as if it had been pulled.
        let is_own = |held: &HeldImage| {
            let is_named = has_repository(&held.tags, name);
            (is_named || held.digests.is_empty() && !held.is_kept) && !has_repository(&held.digests, name)
        };
        let reports = || self.reports_of(id).map(|(_, held)| held);
        let is_pulled = reports().any(|held| has_repository(&held.digests, name));
        reports().all(|held| !held.is_builtin) && reports().any(|held| !is_pulled || is_own(held))
    }

    /// Returns the images that nodes have pulled under a name, the latest first.
    pub(crate) fn pulled_as(&self, tables: &Tables, name: &str) -> Vec<&HeldImage> {
        let name = short_form(name);
        // `service create` adds the digest to a tag, and nodes then store only the digest.
        let of_services = tables.services().iter().map(|service| &service.spec.task.container.image);
        let resolved =
            of_services.filter(|image| image.split_once('@').is_some_and(|(tag, _)| short_form(tag) == name));
        let digests: BTreeSet<String> = resolved.map(|image| short_form(image)).chain([name.clone()]).collect();

        let is_match = |held: &&HeldImage| {
            held.digests.iter().any(|digest| digests.contains(digest))
                || held.tags.contains(&name) && has_repository(&held.digests, &name)
        };
        let latest =
            self.by_id.values().filter_map(|all| all.values().filter(is_match).max_by_key(|held| held.last_tagged));

        let mut images: Vec<&HeldImage> = latest.collect();
        images.sort_by_key(|held| Reverse(held.last_tagged));
        images
    }

    /// Returns whether an image has a name on some node, or is kept under it.
    pub(crate) fn is_called(&self, tables: &Tables, id: &str, name: &str) -> bool {
        let short = short_form(name);
        kept_image(tables, id).is_some_and(|kept| kept.names.contains(name))
            || self.reports_of(id).any(|(_, held)| held.tags.contains(&short))
    }
}

fn has_repository(names: &[String], name: &str) -> bool {
    names.iter().any(|other| repository(other) == repository(name))
}
