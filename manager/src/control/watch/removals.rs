//! Which nodes have removed a project's networks and volumes, or have said why they keep them.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::id::NodeId;

/// Resources are named as in progress events: `Network NAME` or `Volume NAME`.
#[derive(Debug, Default)]
pub(crate) struct RemovalReports {
    /// The nodes that have a volume. Every node reports on it, but only these know what has become of the data.
    holders: BTreeMap<String, BTreeSet<NodeId>>,
    reporters: BTreeMap<String, BTreeSet<NodeId>>,
}

impl RemovalReports {
    pub(crate) fn expect_from(&mut self, holders: BTreeMap<String, BTreeSet<NodeId>>) {
        self.holders = holders;
    }

    pub(super) fn note(&mut self, resource: &str, node: &NodeId) {
        self.reporters.entry(resource.to_owned()).or_default().insert(node.clone());
    }

    pub(super) fn is_on_other_nodes(&self, resource: &str, node: &NodeId) -> bool {
        self.holders.get(resource).is_some_and(|holders| !holders.is_empty() && !holders.contains(node))
    }

    pub(crate) fn is_complete(&self, resource: &str) -> bool {
        self.reporters.contains_key(resource) && self.silent_holder(resource).is_none()
    }

    /// Returns a node that has a volume, and has not reported on it.
    pub(crate) fn silent_holder(&self, resource: &str) -> Option<&NodeId> {
        let reporters = self.reporters.get(resource);
        self.holders.get(resource)?.iter().find(|node| reporters.is_none_or(|reporters| !reporters.contains(*node)))
    }
}
