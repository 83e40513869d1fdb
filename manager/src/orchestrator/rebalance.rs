//! Moves tasks to nodes that have joined or returned, for services whose policy enables rebalancing.

use std::{collections::BTreeSet, time::Duration};

use hoist_proto::{
    id::NodeId,
    spec::{Availability, Node, NodeState, RebalancePolicy, Service, ServiceLifecycle, ServiceMode, UpdateState},
};
use hoist_store::{Store, StoreError, Tables, WatchWakeup};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::{placement::rebalance, sweep::SweepTimer};

/// How long to wait before tasks are moved to a new node: others may follow it, and it may leave again.
const REBALANCE_DELAY: Duration = Duration::from_secs(10);

/// Moves tasks of services that ask for it whenever a node has joined, has come back, or may be used again; runs until
/// cancelled.
pub(crate) async fn run(store: Store, cancel: CancellationToken) -> Result<(), StoreError> {
    let (mut usable, mut watch) = store.watch(usable_nodes);
    let mut sweep = SweepTimer::new("rebalancing");
    // Nodes may have joined while the cluster had no leader.
    let mut due = Some(Instant::now() + REBALANCE_DELAY);
    loop {
        let timer = async {
            match due {
                Some(at) => sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        let mut has_come = false;
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            wake = watch.next() => match wake {
                WatchWakeup::Closed => return Ok(()),
                WatchWakeup::Resync => (usable, has_come) = (store.view(usable_nodes), true),
                WatchWakeup::Commits(commits) => {
                    for event in commits.iter().flat_map(|commit| &commit.events) {
                        let Some((before, after)) = event.of::<Node>() else { continue };
                        if let Some(node) = after.filter(|node| is_usable(node)) {
                            has_come |= usable.insert(node.id.clone());
                        } else if let Some(node) = before {
                            usable.remove(&node.id);
                        }
                    }
                }
            },
            () = timer => {
                let outcome = by_policy(&store).await;
                due = match crate::retry::wait_for_log(outcome, "rebalancing").await? {
                    Some(false) => None,
                    // A service is being updated, or the log could not be written.
                    Some(true) | None => Some(Instant::now() + REBALANCE_DELAY),
                };
            }
            () = sweep.due() => {
                sweep.begin(&store, &watch);
                let (now, index) = store.view_at(|tables, index| (usable_nodes(tables), index));
                has_come = !now.is_subset(&usable);
                usable = now;
                sweep.end_with(Some(index), has_come);
            }
        }
        if has_come {
            due = Some(Instant::now() + REBALANCE_DELAY);
        }
    }
}

fn usable_nodes(tables: &Tables) -> BTreeSet<NodeId> {
    tables.nodes().iter().filter(|node| is_usable(node)).map(|node| node.id.clone()).collect()
}

fn is_usable(node: &Node) -> bool {
    node.status.state == NodeState::Ready && node.spec.availability == Availability::Active
}

/// Rebalances the services whose policy requires it; returns whether a service has to wait for its update.
pub(crate) async fn by_policy(store: &Store) -> Result<bool, StoreError> {
    let asks = |service: &Service| {
        matches!(service.spec.mode, ServiceMode::Replicated { .. })
            && service.spec.lifecycle == ServiceLifecycle::Running
            && RebalancePolicy::of_labels(&service.spec.labels) == Ok(RebalancePolicy::Auto)
    };
    if store.view(|tables| !tables.services().iter().any(|service| asks(service))) {
        return Ok(false);
    }
    store
        .update(|tx| {
            let services: Vec<_> = tx.services().iter().filter(|service| asks(service)).cloned().collect();
            let mut waits = false;
            for service in services {
                if service.update.as_ref().is_some_and(|update| update.completed.is_none()) {
                    waits |= service.update.as_ref().is_some_and(|update| update.state == UpdateState::Updating);
                    continue;
                }
                let moved = rebalance(tx, &service)?;
                if moved > 0 {
                    tracing::info!(service = service.spec.name, moved, "rebalancing tasks to newly available nodes");
                }
            }
            Ok(waits)
        })
        .await
}
