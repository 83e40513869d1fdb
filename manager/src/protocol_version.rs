//! Negotiates the cluster's protocol version among the managers, and checks which nodes are compatible with it.
//!
//! All managers use the highest version that each of them supports. Every node's agent reports which versions its
//! binary supports; once the last manager runs a newer binary, the leader raises the version in the cluster's record.
//! That is permanent: from then on the log may contain records that an older binary would not understand. Workers may
//! be as old as the oldest version that the leader supports.
//!
//! During `hoist swarm upgrade` the version stays where it is. As whatever an older binary cannot read needs a newer
//! version, this is the one place that keeps the way back open.

use hoist_proto::{
    protocol::Protocol,
    spec::{Cluster, Node, Role},
};
use hoist_store::{Store, StoreError, Tables, WatchWakeup};
use tokio_util::sync::CancellationToken;

use crate::sweep::SweepTimer;

/// The range of protocol versions that a node supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SupportedProtocols {
    pub(crate) oldest: Protocol,
    pub(crate) newest: Protocol,
}

/// Checks whether a node's binary may take part in a cluster whose leader supports versions up to `leader`.
///
/// # Errors
/// The error states which of the two binaries is too old, and what to do.
pub(crate) fn may_take_part(
    cluster: &Cluster,
    leader: Protocol,
    node: SupportedProtocols,
    role: Role,
) -> Result<(), String> {
    let SupportedProtocols { oldest, newest } = node;
    if newest < Protocol::OLDEST {
        return Err(format!(
            "the node supports the cluster's protocol only up to version {newest}, and its managers use versions {} to {leader}: install a newer hoist on the node",
            Protocol::OLDEST
        ));
    }
    if oldest > leader {
        return Err(format!(
            "the node needs at least version {oldest} of the cluster's protocol, and its managers use versions {} to {leader}: install a newer hoist on the managers first",
            Protocol::OLDEST
        ));
    }
    if role == Role::Manager { manages(cluster, newest) } else { Ok(()) }
}

/// Checks whether a node may be a manager.
///
/// # Errors
/// Fails if the node's binary does not support the version that the managers use.
pub(crate) fn may_manage(cluster: &Cluster, node: &Node) -> Result<(), String> {
    manages(cluster, node.description.protocol)
}

fn manages(cluster: &Cluster, newest: Protocol) -> Result<(), String> {
    let agreed = cluster.protocol;
    if newest >= agreed {
        return Ok(());
    }
    Err(format!(
        "the node supports the cluster's protocol only up to version {newest}, and the managers use version {agreed}: install a newer hoist on the node before it becomes a manager"
    ))
}

/// Refuses a feature that needs a later protocol version than the one the managers have agreed on.
///
/// # Errors
/// The error names the managers that do not support the version yet.
pub(crate) fn require(tables: &Tables, needed: Protocol, what: &str) -> Result<(), String> {
    if tables.protocol() >= needed {
        return Ok(());
    }
    let refusal = format!(
        "{what} needs version {needed} of the cluster's protocol, but the cluster uses version {}",
        tables.protocol()
    );
    if let Some(version) = tables.cluster().and_then(|cluster| cluster.unfinished_upgrade()) {
        return Err(format!(
            "{refusal}: the upgrade to {version} is not finished; once every node runs it, run \"hoist swarm upgrade --finish\""
        ));
    }

    let behind = managers(tables).filter(|node| node.description.protocol < needed).map(|node| {
        let name = &node.description.hostname;
        if name.is_empty() { node.id.to_string() } else { name.clone() }
    });
    let behind: Vec<String> = behind.collect();
    let who = match behind.as_slice() {
        [] => "the managers have not agreed on it yet".to_owned(),
        [one] => format!("manager {one} runs an older version of Hoist"),
        several => format!("managers {} have an older hoist", several.join(", ")),
    };
    Err(format!("{refusal}: {who}"))
}

/// Returns the nodes that are voters, or are about to become voters.
fn managers(tables: &Tables) -> impl Iterator<Item = &Node> {
    let manages = |node: &&Node| node.spec.role == Role::Manager || node.manager || node.raft.is_some();
    tables.nodes().iter().map(|node| &**node).filter(manages)
}

/// Returns the highest version that all managers support.
fn common(tables: &Tables, leader: Protocol) -> Protocol {
    managers(tables).map(|node| node.description.protocol).fold(leader, Protocol::min)
}

/// Returns the version to which the cluster is to be raised now, if there is one.
fn next_version(tables: &Tables, leader: Protocol) -> Option<Protocol> {
    let cluster = tables.cluster().filter(|cluster| cluster.unfinished_upgrade().is_none())?;
    Some(common(tables, leader)).filter(|version| cluster.protocol < *version)
}

/// Raises the version once every manager supports a higher one; runs until cancelled.
pub(crate) async fn run(store: Store, cancel: CancellationToken) -> Result<(), StoreError> {
    let ((), mut watch) = store.watch(|_| ());
    let spoken = store.supported_protocol();
    let mut sweep = SweepTimer::new("protocol version loop");
    loop {
        let due = |tables: &Tables| next_version(tables, spoken);
        if store.view(due).is_some() {
            let raised = store.update(|tx| {
                // An older manager may have joined since the check above.
                let Some((cluster, version)) = tx.cluster().cloned().zip(due(tx)) else { return Ok(None) };
                tx.put(Cluster { protocol: version, ..(*cluster).clone() })?;
                sweep.end(tx);
                Ok::<_, StoreError>(Some(version))
            });
            match crate::retry::wait_for_log(raised.await, "protocol version loop").await? {
                Some(Some(version)) => {
                    tracing::info!("the cluster now uses version {version} of its protocol")
                }
                Some(None) => {}
                None => continue,
            }
        }
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            wake = watch.next() => if matches!(wake, WatchWakeup::Closed) { return Ok(()) },
            () = sweep.due() => sweep.begin(&store, &watch),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestControlPlane;

    fn spoken(oldest: u32, newest: u32) -> SupportedProtocols {
        SupportedProtocols { oldest: Protocol::new(oldest), newest: Protocol::new(newest) }
    }

    async fn cluster_of(versions: &[u32]) -> TestControlPlane {
        let world = TestControlPlane::new(u32::try_from(versions.len()).unwrap()).await;
        let versions = versions.to_vec();
        let set = world.store.update(move |tx| {
            let cluster = tx.cluster().unwrap().clone();
            tx.put(Cluster { protocol: Protocol::FIRST, ..(*cluster).clone() })?;
            let ids: Vec<_> = tx.nodes().iter().map(|node| node.id.clone()).collect();
            for (id, version) in ids.iter().zip(versions) {
                tx.modify::<Node>(id, |node| {
                    node.spec.role = Role::Manager;
                    node.description.hostname = format!("v{version}");
                    node.description.protocol = Protocol::new(version);
                })?;
            }
            Ok::<_, StoreError>(())
        });
        set.await.unwrap();
        world
    }

    #[tokio::test]
    async fn oldest_manager_determines_the_protocol_version() {
        let world = cluster_of(&[2, 1, 2]).await;
        world.store.view(|tables| {
            assert_eq!(common(tables, Protocol::NEWEST), Protocol::FIRST);
            let refusal = require(tables, Protocol::new(2), "a thing").unwrap_err();
            assert_eq!(
                refusal,
                "a thing needs version 2 of the cluster's protocol, but the cluster uses version 1: manager v1 runs an older version of Hoist"
            );
        });
        let cancel = CancellationToken::new();
        let raising = tokio::spawn(run(world.store.clone(), cancel.clone()));
        let old = world.store.view(|tables| {
            tables.nodes().iter().find(|node| node.description.protocol == Protocol::FIRST).map(|node| node.id.clone())
        });
        tokio::task::yield_now().await;
        assert_eq!(world.store.view(Tables::protocol), Protocol::FIRST);
        let update = world.store.update(|tx| {
            tx.modify::<Node>(&old.unwrap(), |node| node.description.protocol = Protocol::new(2))?;
            Ok::<_, StoreError>(())
        });
        update.await.unwrap();
        let ((), mut watch) = world.store.watch(|_| ());
        while world.store.view(Tables::protocol) == Protocol::FIRST {
            watch.next().await;
        }
        cancel.cancel();
        raising.await.unwrap().unwrap();
        assert!(world.store.view(|tables| require(tables, Protocol::new(2), "a thing")).is_ok());
    }

    #[tokio::test]
    async fn incompatible_node_is_refused_with_upgrade_advice() {
        let world = cluster_of(&[2]).await;
        let mut cluster = (*world.store.view(|tables| tables.cluster().cloned()).unwrap()).clone();
        let take = |cluster: &Cluster, node, role| may_take_part(cluster, Protocol::NEWEST, node, role);
        assert!(take(&cluster, spoken(1, 1), Role::Manager).is_ok());
        assert!(take(&cluster, spoken(2, 9), Role::Manager).is_ok());
        let old = take(&cluster, spoken(0, 0), Role::Worker).unwrap_err();
        assert!(old.contains("only up to version 0") && old.ends_with("install a newer hoist on the node"), "{old}");
        let new = take(&cluster, spoken(98, 99), Role::Worker).unwrap_err();
        assert!(new.contains("at least version 98") && new.ends_with("on the managers first"), "{new}");
        cluster.protocol = Protocol::new(2);
        assert!(take(&cluster, spoken(1, 1), Role::Worker).is_ok());
        let manager = take(&cluster, spoken(1, 1), Role::Manager).unwrap_err();
        assert!(manager.contains("the managers use version 2"), "{manager}");
    }
}
