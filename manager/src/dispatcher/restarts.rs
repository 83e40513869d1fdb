//! Waits for silent nodes whose daemons were announced to restart, instead of declaring them down.
//!
//! The announcement is a label of the node, so that a newly elected leader knows it too.

use std::{collections::BTreeMap, time::Duration};

use hoist_proto::{id::NodeId, spec::NodeState};
use hoist_store::Store;
use tokio::time::Instant;

/// A label with a distant time must not keep a lost node's tasks from being replaced.
const MAX_RESTART_WAIT: Duration = Duration::from_mins(10);
/// How often the labels are read again, as they can be changed or removed at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The nodes that would be down, if they were not being restarted.
#[derive(Debug)]
pub(super) struct AwaitedRestarts {
    /// When the wait for each node ends at the latest.
    limits: BTreeMap<NodeId, Instant>,
    last_check: Instant,
}

impl Default for AwaitedRestarts {
    fn default() -> Self {
        Self { limits: BTreeMap::new(), last_check: Instant::now() }
    }
}

impl AwaitedRestarts {
    /// Returns whether a silent node is being restarted, and begins to wait for it if it is.
    pub(super) fn awaits(&mut self, store: &Store, node: &NodeId) -> bool {
        if !is_restarting(store, node) {
            self.limits.remove(node);
            return false;
        }

        self.limits.entry(node.clone()).or_insert_with(|| {
            tracing::info!(%node, "the node is silent, but is not declared down because it is being restarted");
            Instant::now() + MAX_RESTART_WAIT
        });
        true
    }

    /// Returns when [`Self::take_overdue`] has to be called next.
    pub(super) fn next_check(&self) -> Option<Instant> {
        (!self.limits.is_empty()).then(|| self.last_check + CHECK_INTERVAL)
    }

    /// Forgets the nodes that are back, and returns those whose time is over.
    pub(super) fn take_overdue(&mut self, store: &Store, has_session: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
        let now = Instant::now();
        self.last_check = now;
        self.limits.retain(|node, _| !has_session(node));

        let (overdue, awaited): (BTreeMap<_, _>, _) = std::mem::take(&mut self.limits)
            .into_iter()
            .partition(|(node, limit)| *limit <= now || !is_restarting(store, node));
        self.limits = awaited;
        overdue.into_keys().collect()
    }
}

fn is_restarting(store: &Store, node: &NodeId) -> bool {
    let now = store.clock().now();
    store.view(|tables| {
        tables.nodes().get(node).is_some_and(|node| node.status.state != NodeState::Down && node.is_restarting(now))
    })
}

#[cfg(test)]
mod tests {
    use hoist_proto::{label, spec::Node};

    use super::*;
    use crate::testing::TestControlPlane;

    async fn announce(store: &Store, node: &NodeId, until: String) {
        let set_label = |node: &mut Node| _ = node.spec.labels.insert(label::RESTARTING_UNTIL.to_owned(), until);
        store.update(|tx| tx.modify::<Node>(node, set_label)).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn wait_ends_with_the_label_or_after_ten_minutes() {
        let world = TestControlPlane::new(1).await;
        let store = &world.store;
        let node = store.view(|tables| tables.nodes().iter().next().unwrap().id.clone());
        let mut restarts = AwaitedRestarts::default();
        assert!(!restarts.awaits(store, &node));

        announce(store, &node, i64::MAX.to_string()).await;
        assert!(restarts.awaits(store, &node));
        assert_eq!(restarts.take_overdue(store, |_| false), []);
        tokio::time::advance(MAX_RESTART_WAIT).await;
        assert_eq!(restarts.take_overdue(store, |_| false), std::slice::from_ref(&node));

        assert!(restarts.awaits(store, &node));
        assert_eq!(restarts.take_overdue(store, |_| true), []);
        assert_eq!(restarts.next_check(), None);

        assert!(restarts.awaits(store, &node));
        announce(store, &node, "soon".to_owned()).await;
        assert_eq!(restarts.take_overdue(store, |_| false), [node]);
    }
}
