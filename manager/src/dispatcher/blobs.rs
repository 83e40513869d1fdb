//! Which node has which blob, and from which node the next one should read it.
//!
//! The first node that needs a blob reads it from the registry. Every other one reads from a node that is ahead of it,
//! even if that one is still downloading. This is only kept in the leader's memory: nodes report it to each new leader.

use std::collections::{BTreeMap, HashMap};

use hoist_proto::{
    id::NodeId,
    wire::{FindBlobRequest, ReportBlobsRequest},
};

/// A node passes a blob of this size on to only one other, which so gets the full speed of the link.
const CHAIN_BLOB_BYTES: u64 = 4 << 20;
const MAX_READERS: usize = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
enum BlobCopy {
    Complete,
    /// It comes from this node, or from the registry.
    Arriving(Option<NodeId>),
    /// The node has sent wrong bytes.
    Corrupt,
}

/// The blobs of each node, by digest.
#[derive(Debug, Default)]
pub(super) struct BlobLocations(BTreeMap<NodeId, HashMap<String, BlobCopy>>);

impl BlobLocations {
    /// Replaces what is known about a node.
    pub(super) fn report(&mut self, node: &NodeId, report: ReportBlobsRequest) {
        let mut before = self.0.remove(node).unwrap_or_default();
        let complete = report.complete.into_iter().map(|digest| (digest, BlobCopy::Complete));
        let arriving =
            report.arriving.into_iter().map(|blob| (blob.digest, BlobCopy::Arriving(blob.source.parse().ok())));
        let merged = arriving.chain(complete).map(|(digest, copy)| match (before.remove(&digest), copy) {
            // The report may be older than the last choice of a source.
            (Some(known @ BlobCopy::Arriving(_)), BlobCopy::Arriving(_)) => (digest, known),
            (Some(BlobCopy::Corrupt), BlobCopy::Complete) => (digest, BlobCopy::Corrupt),
            (_, copy) => (digest, copy),
        });
        self.0.insert(node.clone(), merged.collect());
    }

    /// Forgets the nodes that have left the cluster.
    pub(super) fn retain(&mut self, is_member: impl Fn(&NodeId) -> bool) {
        self.0.retain(|node, _| is_member(node));
    }

    /// Returns the nodes that have all of a blob.
    pub(super) fn holders<'a>(&'a self, digest: &'a str) -> impl Iterator<Item = &'a NodeId> {
        self.0.keys().filter(move |node| self.copy(node, digest) == Some(&BlobCopy::Complete))
    }

    fn copy(&self, node: &NodeId, digest: &str) -> Option<&BlobCopy> {
        self.0.get(node)?.get(digest)
    }

    /// Chooses the node from which `reader` gets a blob, and says whether that one has all of it. `None` means the
    /// registry.
    pub(super) fn choose(
        &mut self,
        reader: &NodeId,
        request: &FindBlobRequest,
        is_up: impl Fn(&NodeId) -> bool,
    ) -> Option<(NodeId, bool)> {
        let digest = request.digest.as_str();
        if request.only_asks {
            return self.holders(digest).find(|node| *node != reader && is_up(node)).map(|node| (node.clone(), true));
        }
        for node in request.corrupt.iter().filter_map(|node| node.parse::<NodeId>().ok()) {
            self.0.entry(node).or_default().insert(digest.to_owned(), BlobCopy::Corrupt);
        }
        let mut readers: HashMap<&NodeId, usize> = HashMap::new();
        for node in self.0.keys().filter(|node| *node != reader && is_up(node)) {
            if let Some(BlobCopy::Arriving(Some(source))) = self.copy(node, digest) {
                *readers.entry(source).or_default() += 1;
            }
        }
        let limit = if request.size >= CHAIN_BLOB_BYTES { 1 } else { MAX_READERS };
        let is_usable = |node: &&NodeId| is_up(node) && !request.unreachable.iter().any(|other| other == node.as_str());
        let present = self.copy(reader, digest);
        let ranked = self.0.keys().filter(is_usable).filter_map(|node| {
            let is_present = matches!(present, Some(BlobCopy::Arriving(Some(source))) if source == node);
            let (depth, readers) = (self.depth(node, digest, reader)?, readers.get(node).copied().unwrap_or(0));
            Some(((!is_present, readers >= limit, depth, readers), node))
        });
        let source = ranked.min().map(|(_, node)| node.clone());
        self.0.entry(reader.clone()).or_default().insert(digest.to_owned(), BlobCopy::Arriving(source.clone()));
        source.map(|node| {
            let is_complete = self.copy(&node, digest) == Some(&BlobCopy::Complete);
            (node, is_complete)
        })
    }

    /// Returns how many downloads a node's copy waits for; `None` if it has none, or if it may wait for `reader`.
    fn depth<'a>(&'a self, mut node: &'a NodeId, digest: &str, reader: &NodeId) -> Option<usize> {
        for depth in 0..self.0.len() {
            match self.copy(node, digest).filter(|_| node != reader)? {
                BlobCopy::Complete => return Some(depth),
                // The nodes that read from such a copy begin again elsewhere.
                BlobCopy::Corrupt => return (depth > 0).then_some(depth),
                BlobCopy::Arriving(None) => return Some(depth + 1),
                BlobCopy::Arriving(Some(source)) => node = source,
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use hoist_proto::wire::ArrivingBlob;

    use super::*;

    /// Five nodes that want one blob.
    struct Nodes {
        ids: Vec<NodeId>,
        locations: BlobLocations,
        down: Vec<usize>,
    }

    impl Nodes {
        fn new() -> Self {
            let ids = (0..5).map(|at| format!("{at:025}").parse().unwrap()).collect();
            Self { ids, locations: BlobLocations::default(), down: Vec::new() }
        }

        fn ask(&mut self, reader: usize, request: FindBlobRequest) -> Option<usize> {
            let position = |node: &NodeId| self.ids.iter().position(|id| id == node).unwrap();
            let request = FindBlobRequest { digest: "blob".into(), ..request };
            let chosen =
                self.locations.choose(&self.ids[reader], &request, |node| !self.down.contains(&position(node)));
            chosen.map(|(node, _)| position(&node))
        }

        fn ask_large(&mut self, reader: usize) -> Option<usize> {
            self.ask(reader, FindBlobRequest { size: 1 << 30, ..FindBlobRequest::default() })
        }

        fn report(&mut self, node: usize, report: ReportBlobsRequest) {
            self.locations.report(&self.ids[node], report);
        }
    }

    #[test]
    fn large_blobs_travel_in_a_chain_and_small_ones_in_a_tree() {
        let mut nodes = Nodes::new();
        assert_eq!([0, 1, 2, 3, 4].map(|at| nodes.ask_large(at)), [None, Some(0), Some(1), Some(2), Some(3)]);
        assert_eq!(nodes.ask_large(2), Some(1), "a node that asks again keeps its source");
        let mut nodes = Nodes::new();
        let sources = [0, 1, 2, 3, 4].map(|at| nodes.ask(at, FindBlobRequest::default()));
        assert_eq!(sources, [None, Some(0), Some(0), Some(1), Some(2)]);
    }

    #[test]
    fn a_node_never_reads_from_one_that_waits_for_it() {
        let mut nodes = Nodes::new();
        (0..5).for_each(|at| _ = nodes.ask_large(at));
        nodes.down.push(2);
        assert_eq!(nodes.ask_large(3), Some(1));
        nodes.down.push(0);
        assert_eq!([1, 3, 4].map(|at| nodes.ask_large(at)), [None, Some(1), Some(3)]);

        // A new leader has heard from the end of the chain, but not from its middle.
        let mut nodes = Nodes::new();
        let arriving = vec![ArrivingBlob { digest: "blob".into(), source: nodes.ids[2].to_string() }];
        nodes.report(3, ReportBlobsRequest { arriving, ..ReportBlobsRequest::default() });
        assert_eq!(nodes.ask_large(1), None);
    }

    #[test]
    fn a_node_that_has_sent_wrong_bytes_is_not_asked_again() {
        let mut nodes = Nodes::new();
        let has_blob = || ReportBlobsRequest { complete: vec!["blob".into()], ..ReportBlobsRequest::default() };
        nodes.report(0, has_blob());
        assert_eq!(nodes.ask_large(1), Some(0));
        let corrupt = vec![nodes.ids[0].to_string()];
        assert_eq!(nodes.ask(1, FindBlobRequest { corrupt, ..FindBlobRequest::default() }), None);
        nodes.report(0, has_blob());
        assert_eq!(nodes.ask_large(2), Some(1));
    }
}
