//! Which nodes have removed a project's networks and volumes, or have said why they keep them.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::id::NodeId;

/// Resources are named as in progress events: `Network NAME` or `Volume NAME`.
#[derive(Debug, Default)]
pub(crate) struct RemovalReports {
    /// The nodes that have a volume. Every node reports on it, but only these know what has become of the data.
    holders: BTreeMap<String, BTreeSet<NodeId>>,
    reports: BTreeMap<String, BTreeMap<NodeId, RemovalOutcome>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RemovalOutcome {
    Removed,
    Kept,
}

impl RemovalReports {
    pub(crate) fn expect_from(&mut self, holders: BTreeMap<String, BTreeSet<NodeId>>) {
        self.holders = holders;
    }

    pub(super) fn note(&mut self, resource: &str, node: &NodeId, outcome: RemovalOutcome) {
        self.reports.entry(resource.to_owned()).or_default().insert(node.clone(), outcome);
    }

    pub(super) fn is_on_other_nodes(&self, resource: &str, node: &NodeId) -> bool {
        self.holders.get(resource).is_some_and(|holders| !holders.is_empty() && !holders.contains(node))
    }

    pub(crate) fn is_reported(&self, resource: &str) -> bool {
        self.reports.contains_key(resource)
    }

    /// Returns the nodes that have a volume, and have not reported on it.
    pub(crate) fn silent_holders(&self, resource: &str) -> impl Iterator<Item = &NodeId> {
        self.holders.get(resource).into_iter().flatten().filter(|node| self.outcome(resource, node).is_none())
    }

    pub(crate) fn may_have_kept(&self, resource: &str, node: &NodeId) -> bool {
        let is_holder = self.holders.get(resource).is_some_and(|holders| holders.contains(node));
        is_holder && self.outcome(resource, node) != Some(RemovalOutcome::Removed)
    }

    fn outcome(&self, resource: &str, node: &NodeId) -> Option<RemovalOutcome> {
        self.reports.get(resource)?.get(node).copied()
    }
}
