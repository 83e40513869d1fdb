//! Elections, and their absence. No commit can tell of a lost majority, so every manager watches for that itself.

use std::time::Duration;

use hoist_raft::RaftLeaderStatus;
use hoist_store::Store;
use hoist_timeline::{Entry, EntryKind, Severity};
use tokio::sync::watch;

/// An election takes less than this, and so does a restart of all managers.
const LEADERLESS_AFTER: Duration = Duration::from_secs(5);

pub(crate) async fn run(store: &Store, mut statuses: watch::Receiver<RaftLeaderStatus>) -> ! {
    let own = statuses.borrow().id;
    let mut last_leader = None;

    while let Some(status) = wait_for_leader(store, &mut statuses, last_leader.as_deref()).await {
        let leader = name_of(store, status.leader);
        if status.leader == own {
            record_election(store, own, last_leader.as_deref().filter(|last| Some(*last) != leader.as_deref()));
        }

        if statuses.wait_for(|now| now.leader != status.leader || now.term != status.term).await.is_err() {
            break;
        }
        // A manager that has just joined learns the names later, and a leader that was demoted has lost its own.
        last_leader = name_of(store, status.leader).or(leader);
    }

    // Raft has stopped, which ends the manager.
    std::future::pending().await
}

async fn wait_for_leader(
    store: &Store,
    statuses: &mut watch::Receiver<RaftLeaderStatus>,
    last_leader: Option<&str>,
) -> Option<RaftLeaderStatus> {
    let own = statuses.borrow().id;
    let has_leader = |status: &RaftLeaderStatus| status.leads || ![0, status.id].contains(&status.leader);
    let mut elected = std::pin::pin!(async { statuses.wait_for(has_leader).await.ok().map(|status| *status) });
    let since = store.clock().now();
    if let Ok(status) = tokio::time::timeout(LEADERLESS_AFTER, &mut elected).await {
        return status;
    }

    let Some(name) = name_of(store, own) else { return elected.await };
    let last = last_leader.map(|last| format!("; the last leader was {last}")).unwrap_or_default();
    let cause = format!("it cannot reach a majority of the managers{last}");
    Entry { time: since, severity: Severity::Error, ..entry(store, &name, "has no leader") }.because(cause).record();

    let status = elected.await?;
    entry(store, &name, "has a leader again").record();
    Some(status)
}

fn record_election(store: &Store, own: u64, predecessor: Option<&str>) {
    let Some(name) = name_of(store, own) else { return };
    let elected = entry(store, &name, "became the leader");

    if let Some(predecessor) = predecessor {
        let lost = Entry { time: elected.time, ..entry(store, predecessor, "is no longer the leader") };
        lost.with_severity(Severity::Warning).because("it has stopped answering, or has stepped down").record();
        elected.because(format!("it was elected in place of {predecessor}")).record();
    } else if store.view(|tables| tables.nodes().iter().filter(|node| node.raft.is_some()).count()) > 1 {
        // The only manager leads whenever it runs.
        elected.because("the managers had no leader").record();
    }
}

fn entry(store: &Store, node: &str, what: &str) -> Entry {
    Entry::new(store.clock().now(), EntryKind::Leader, format!("node {node}"), what).on_node(node)
}

fn name_of(store: &Store, raft_id: u64) -> Option<String> {
    store.view(|tables| {
        let node = tables.nodes().iter().find(|node| node.raft.as_ref().is_some_and(|raft| raft.id == raft_id))?;
        Some(node.display_name().to_owned())
    })
}
