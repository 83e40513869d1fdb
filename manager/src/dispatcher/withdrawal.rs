//! Waits until every node has taken a task out of its load balancing, so that no connection is sent to a container
//! that has stopped.
//!
//! Each node receives its assignments separately, and after an election the nodes register one after the other. A
//! task's own node may therefore learn that the task must stop well before the other nodes do, so it calls this module
//! first. The other nodes then receive a message with a ticket, and confirm the ticket when they have applied
//! everything up to that message.

use std::{collections::BTreeSet, time::Duration};

use hoist_proto::{
    id::{NodeId, TaskId},
    spec::{ClusterNetwork, NodeState, Task},
};
use hoist_store::{RecordIndex, Store, Tables};

use super::{router::CommitRouter, topology::StaleRecords};
use crate::tasks::holds_addresses;

/// How long a silent node can delay a stop. It is twice the longest pause of an agent that is looking for the leader.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns when the nodes that may send connections to the task have applied its current state.
pub(super) async fn wait(store: &Store, router: &CommitRouter, task: &TaskId) {
    let nodes = store.view(|tables| tables.tasks().get(task).map(|task| senders(tables, task))).unwrap_or_default();
    let confirmed = router.request_confirmation(&nodes, StaleRecords::task(task.clone()));
    if tokio::time::timeout(CONFIRMATION_TIMEOUT, confirmed).await.is_err() {
        tracing::info!(%task, "stopping the task although some nodes have not confirmed its removal from load balancing");
    }
}

/// Returns the nodes on the task's networks, except for those that are known not to respond.
fn senders(tables: &Tables, task: &Task) -> BTreeSet<NodeId> {
    let mut nodes = BTreeSet::new();
    for network in task.addresses.iter().map(|given| &given.network) {
        if tables.get::<ClusterNetwork>(network).is_some_and(|network| network.spec.ingress) {
            nodes.extend(tables.nodes().iter().map(|node| &node.id));
            break;
        }
        let tasks = tables.tasks().by(RecordIndex::Network, network.as_str()).filter(|task| holds_addresses(task));
        nodes.extend(tasks.filter_map(|task| task.node.as_ref()));
        nodes
            .extend(tables.attachments().by(RecordIndex::Network, network.as_str()).map(|attachment| &attachment.node));
    }
    let responds = |id: &&NodeId| {
        tables.nodes().get(id).is_some_and(|node| node.status.state != NodeState::Down && !node.status.late)
    };
    nodes.into_iter().filter(responds).cloned().collect()
}
