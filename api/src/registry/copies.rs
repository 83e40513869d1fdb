//! Brings all blobs of one manifest to as many nodes as the cluster wants.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use bytes::Bytes;
use hoist_image::Digest;
use hoist_manager::control::ControlApi;
use hoist_proto::{
    id::{ManifestId, NodeId},
    protocol::Protocol,
    spec::{Availability, Node, NodeState},
};
use hoist_toolbox::chain;

use super::{
    node::{self, ShelfRequest},
    shelf::BlobPlace,
};
use crate::{
    ApiState,
    error::ApiError,
    hoist::node_call::{call_node, is_own},
    proxy::fetch::NODE_REQUEST_TIMEOUT,
};

/// Returns whether a node has a shelf, and can be asked.
pub(super) fn is_reachable(node: &Node) -> bool {
    node.status.state == NodeState::Ready && node.description.protocol >= Protocol::ACCESS
}

/// Returns whether a node's copies count.
pub(super) fn is_reliable(node: &Node) -> bool {
    node.status.state != NodeState::Down
        && node.spec.availability != Availability::Drain
        && node.description.protocol >= Protocol::ACCESS
}

/// Returns those of the nodes that are not down; the ones that may hang come last.
pub(super) fn sources(control: &ControlApi, ids: &BTreeSet<NodeId>) -> Vec<Node> {
    let mut nodes: Vec<Node> = control
        .store()
        .view(|tables| ids.iter().filter_map(|id| tables.nodes().get(id)).map(|node| Node::clone(node)).collect());
    nodes.retain(|node| node.status.state != NodeState::Down);
    nodes.sort_by_key(|node| (node.status.state != NodeState::Ready, node.status.late));
    nodes
}

/// Returns a node as it is once it has registered. After an election, no node counts as ready for a moment.
pub(super) async fn once_registered(state: &ApiState, node: &Node) -> Node {
    let Some(control) = state.member.control().filter(|_| node.status.state == NodeState::Unknown) else {
        return node.clone();
    };

    let registered = control.store().wait_for(|tables| {
        tables.nodes().get(&node.id).filter(|now| now.status.state != NodeState::Unknown).map(|now| Node::clone(now))
    });
    tokio::time::timeout(NODE_REQUEST_TIMEOUT, registered).await.unwrap_or_else(|_| node.clone())
}

pub(super) fn other_managers(state: &ApiState, control: &ControlApi) -> Vec<Node> {
    control.nodes().into_iter().filter(|node| node.manager && is_reachable(node) && !is_own(state, node)).collect()
}

/// Ends pins in the background. Those of a node that does not answer expire.
fn release_on(state: &ApiState, nodes: Vec<Node>, holder: &str, digests: Vec<Digest>) {
    state.registry.release(holder, &digests);

    for node in nodes.into_iter().filter(|node| !is_own(state, node)) {
        let request = ShelfRequest::Release { holder: holder.to_owned(), digests: digests.clone() };
        let state = state.clone();
        tokio::spawn(async move {
            if let Err(error) = call_node(&state, &node, request).await {
                tracing::info!(error = chain(&error), "some blobs stay pinned until that expires");
            }
        });
    }
}

/// Ends the pins of a push whose manifest is stored, whichever managers its client has talked to.
pub(super) fn release_uploads(state: &ApiState, control: &ControlApi, repository: &str, digests: Vec<Digest>) {
    release_on(state, other_managers(state, control), repository, digests);
}

/// The blobs of one manifest, which stay pinned on each node that was asked to keep them.
pub(super) struct Copying<'a> {
    state: &'a ApiState,
    control: &'a ControlApi,
    places: BTreeMap<Digest, BlobPlace>,
    /// The manifest itself, if no node has it yet.
    document: Option<(Digest, Bytes)>,
    /// No repository can have this name.
    holder: String,
    asked: Vec<Node>,
}

impl<'a> Copying<'a> {
    pub(super) fn new(state: &'a ApiState, control: &'a ControlApi, places: BTreeMap<Digest, BlobPlace>) -> Self {
        Self { state, control, places, document: None, holder: format!(":{}", ManifestId::random()), asked: Vec::new() }
    }

    pub(super) fn with_document(mut self, bytes: Bytes) -> Self {
        let digest = Digest::of(&bytes);
        self.places.insert(digest.clone(), BlobPlace { size: bytes.len() as u64, nodes: BTreeSet::new() });
        Self { document: Some((digest, bytes)), ..self }
    }

    /// Returns the nodes that have all the blobs. There are fewer than wanted only if the cluster has no more.
    ///
    /// # Errors
    /// Says for each node why it has no copy.
    pub(super) async fn run(&mut self) -> Result<BTreeSet<NodeId>, ApiError> {
        let candidates = self.candidates();
        let wanted = self.control.wanted_image_copies().min(candidates.len()).max(1);
        let mut keepers = BTreeSet::new();
        let mut failures = Vec::new();

        for node in candidates {
            let node = once_registered(self.state, &node).await;
            match self.copy_to(&node).await {
                Ok(()) => drop(keepers.insert(node.id)),
                Err(why) => {
                    tracing::warn!(node = node.display_name(), why, "cannot copy a pushed image");
                    failures.push(why);
                }
            }
            if keepers.len() == wanted {
                return Ok(keepers);
            }
        }
        Err(ApiError::unavailable(format!("cannot keep the image on {wanted} nodes: {}", failures.join("; "))))
    }

    /// Those that have most of it come first, and then managers, which serve it.
    fn candidates(&self) -> Vec<Node> {
        let mut nodes = self.control.nodes();
        let has_reliable = nodes.iter().any(is_reliable);
        nodes.retain(|node| if has_reliable { is_reliable(node) } else { is_reachable(node) });

        let bytes_on = |node: &Node| {
            self.places.values().filter(|place| place.nodes.contains(&node.id)).map(|place| place.size).sum::<u64>()
        };
        nodes.sort_by_cached_key(|node| {
            (!is_reachable(node) || node.status.late, Reverse(bytes_on(node)), !node.manager)
        });
        nodes
    }

    async fn copy_to(&mut self, node: &Node) -> Result<(), String> {
        let hold = ShelfRequest::Hold { holder: self.holder.clone(), digests: self.places.keys().cloned().collect() };
        self.asked.push(node.clone());
        let missing = call_node(self.state, node, hold).await.map_err(|error| chain(&error))?.digests;

        for (digest, place) in self.places.iter().filter(|(digest, _)| missing.contains(digest)) {
            let body = match &self.document {
                Some((own, bytes)) if own == digest => bytes.clone().into(),
                _ => {
                    let sources = sources(self.control, &place.nodes);
                    node::read_blob(self.state, &sources, digest, 0, place.size).await.map_err(|error| error.message)?
                }
            };
            node::put_blob(self.state, node, digest.clone(), body).await.map_err(|error| chain(&error))?;
        }

        self.places.values_mut().for_each(|place| place.nodes.extend([node.id.clone()]));
        Ok(())
    }

    /// Call this once the store says which nodes keep the blobs.
    pub(super) fn release(self) {
        release_on(self.state, self.asked, &self.holder, self.places.into_keys().collect());
    }
}
