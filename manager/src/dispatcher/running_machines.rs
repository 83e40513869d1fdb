//! Tracks the silent nodes whose machines still answer. Their daemons are stopped or hang, and their containers run on.
//!
//! A machine that has missed one probe may have rebooted, so it does not count as running again before its node is back.

use std::{collections::BTreeSet, time::Duration};

use hoist_proto::{
    id::NodeId,
    spec::{Node, NodeState},
};
use hoist_store::Store;
use tokio::time::Instant;

/// Shorter than a reboot, and longer than a probe.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct RunningMachines {
    /// The nodes whose machines have answered their last probe.
    answering: BTreeSet<NodeId>,
    next_probe: Option<Instant>,
}

impl Default for RunningMachines {
    /// Continues with the machines that the previous leader has recorded.
    fn default() -> Self {
        Self { answering: BTreeSet::new(), next_probe: Some(Instant::now()) }
    }
}

impl RunningMachines {
    pub(super) fn note_probe(&mut self, node: &NodeId, has_answered: bool) {
        if has_answered {
            self.answering.insert(node.clone());
        } else {
            self.answering.remove(node);
        }
    }

    /// Returns whether the machine of a node that is going down runs, and keeps probing it if it does.
    pub(super) fn watch(&mut self, node: &NodeId) -> bool {
        let is_running = self.answering.remove(node);
        if is_running {
            self.next_probe.get_or_insert_with(|| Instant::now() + PROBE_INTERVAL);
        }
        is_running
    }

    /// Returns when [`Self::take_due`] has to be called next.
    pub(super) fn next_probe(&self) -> Option<Instant> {
        self.next_probe
    }

    /// Returns the nodes that are to be probed again now.
    pub(super) fn take_due(&mut self, store: &Store) -> Vec<NodeId> {
        let now = Instant::now();
        if self.next_probe.is_none_or(|due| due > now) {
            return Vec::new();
        }

        let due: Vec<NodeId> = store
            .view(|tables| tables.nodes().iter().filter(|node| is_watched(node)).map(|node| node.id.clone()).collect());
        self.next_probe = (!due.is_empty()).then(|| now + PROBE_INTERVAL);
        due
    }
}

pub(super) fn is_watched(node: &Node) -> bool {
    node.status.state == NodeState::Down && node.status.is_machine_running
}
