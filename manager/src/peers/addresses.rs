//! The managers' addresses: from the store or, before the store has them, from the manager that let this one join.

use hoist_proto::wire::ManagerAddress;
use hoist_store::{Store, Tables, WatchWakeup};
use tokio_util::sync::CancellationToken;

use super::RaftPeers;
use crate::sweep::MIN_SWEEP_INTERVAL;

/// Returns all managers that are raft members.
pub(crate) fn managers(tables: &Tables) -> Vec<ManagerAddress> {
    tables
        .nodes()
        .iter()
        .filter_map(|node| {
            let raft = node.raft.as_ref().filter(|_| !node.address.is_empty())?;
            Some(ManagerAddress { node_id: node.id.to_string(), raft_id: raft.id, address: node.address.clone() })
        })
        .collect()
}

/// Returns the host of `host:port`.
pub fn host(address: &str) -> String {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']).to_owned()
}

impl RaftPeers {
    /// Keeps the addresses up to date with the store; runs until cancelled.
    pub(crate) async fn follow(self, store: Store, cancel: CancellationToken) {
        let (mut now, mut watch) = store.watch(managers);
        loop {
            self.update_addresses(now);
            tokio::select! {
                () = cancel.cancelled() => return,
                wake = watch.next() => if matches!(wake, WatchWakeup::Closed) { return },
                () = tokio::time::sleep(MIN_SWEEP_INTERVAL) => {}
            }
            now = store.view(managers);
        }
    }
}
