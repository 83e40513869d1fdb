//! Waits for the allocator, which gives a network its subnets and its tunnel some time after the network was created.

use std::time::Duration;

use hoist_proto::id::NetworkId;
use hoist_store::{Store, Tables, WatchWakeup};

use super::is_cluster;

/// A working allocator needs one write to the log.
const ALLOCATION_TIMEOUT: Duration = Duration::from_secs(10);

/// A network that spans nodes has no subnets and no tunnel yet.
#[derive(Debug, thiserror::Error)]
#[error("the managers have not given it a subnet yet; the leader's log says why")]
pub(crate) struct NotAllocated;

/// Waits until a network lacks nothing from the allocator, which also holds for one that no longer exists.
///
/// # Errors
/// Fails if that takes too long, or the manager shuts down.
pub(crate) async fn wait_for_allocation(store: &Store, id: &NetworkId) -> Result<(), NotAllocated> {
    let is_waiting = |tables: &Tables| {
        let network = tables.networks().get(id).filter(|network| is_cluster(tables) && !network.removing);
        network.is_some_and(|network| network.spans_nodes() && network.allocation.is_none())
    };
    let ((), mut watch) = store.watch(|_| ());

    let allocated = async {
        while store.view(is_waiting) {
            if matches!(watch.next().await, WatchWakeup::Closed) {
                return Err(NotAllocated);
            }
        }
        Ok(())
    };
    tokio::time::timeout(ALLOCATION_TIMEOUT, allocated).await.unwrap_or(Err(NotAllocated))
}
