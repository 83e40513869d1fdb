//! Queries and updates nodes.

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    id::NodeId,
    spec::{ActiveTask, Attachment, Node, NodeSpec, NodeState, Role, Task},
};
use hoist_store::{RecordIndex, Tables, WatchWakeup};

use super::{ControlApi, ControlError};
use crate::{
    claims,
    networks::mesh,
    placement::{inventory, prerequisites, why_bound},
    protocol_version,
    tasks::{displayed, may_be_running, orphan_tasks},
};

const DEMOTION_TIMEOUT: Duration = Duration::from_secs(10);

impl ControlApi {
    /// All nodes.
    pub fn nodes(&self) -> Vec<Node> {
        self.inner.store.view(|tables| tables.nodes().iter().map(|node| (**node).clone()).collect())
    }

    /// Returns a node by its id, name or id prefix.
    ///
    /// # Errors
    /// Fails if no node matches, or if several do.
    pub fn node(&self, name: &str) -> Result<Node, ControlError> {
        self.inner.store.view(|tables| find(tables, name))
    }

    /// Waits until a node's agent has described it to the present leader.
    #[hoist_toolbox::boxed]
    pub async fn wait_until_ready(&self, id: &NodeId) {
        let is_ready = |node: &Arc<Node>| node.status.state == NodeState::Ready;
        self.inner.store.wait_for(|tables| tables.nodes().get(id).is_some_and(is_ready).then_some(())).await;
    }

    /// Waits until a node that has just joined takes part: its agent is connected, and it has an address on the routing
    /// mesh. Until then its record keeps changing, and an update based on what a caller has read would be refused.
    #[hoist_toolbox::boxed]
    pub async fn wait_for_node(&self, id: &NodeId) {
        let takes_part = |tables: &Tables| {
            let mesh = mesh::network(tables).is_none_or(|network| network.allocation.is_none());
            let by_hand = tables.cluster().is_some_and(|cluster| cluster.mesh_by_hand);
            tables.get::<Node>(id).is_none_or(|node| {
                node.status.state == NodeState::Ready && (node.mesh_address.is_some() || mesh && by_hand)
            })
        };
        let joined = self.inner.store.wait_for(|tables| takes_part(tables).then_some(()));
        self.inner.cancel.run_until_cancelled(joined).await;
    }

    /// The tasks of a node.
    pub fn tasks_on(&self, node: &NodeId) -> Vec<Task> {
        self.inner
            .store
            .view(|tables| tables.tasks_on(node).map(|task| Task::clone(&displayed(tables, task))).collect())
    }

    /// Returns the tasks that have not stopped on a node, each with the reason why it cannot move, if there is one.
    ///
    /// # Errors
    /// Fails if no node matches, or if several do.
    pub fn active_tasks(&self, name: &str) -> Result<Vec<ActiveTask>, ControlError> {
        self.inner.store.view(|tables| {
            let node = find(tables, name)?;
            let tasks = tables.tasks_on(&node.id).filter(|task| may_be_running(tables, task));
            let why = |task| why_bound(tables, task).or_else(|| prerequisites::why_may_not_move(tables, task));
            Ok(tasks.map(|task| ActiveTask { name: task.name.clone(), cannot_move: why(task) }).collect())
        })
    }

    /// Waits until a demoted node is no longer a manager, or until a timeout.
    #[hoist_toolbox::boxed]
    pub async fn wait_for_demotion(&self, name: &str) {
        let is_leaving = |tables: &Tables| {
            find(tables, name).is_ok_and(|node| node.spec.role == Role::Worker && node.raft.is_some())
        };
        let (mut leaving, mut watch) = self.inner.store.watch(is_leaving);
        let left = async {
            while leaving && !matches!(watch.next().await, WatchWakeup::Closed) {
                leaving = self.inner.store.view(is_leaving);
            }
        };
        let _ = tokio::time::timeout(DEMOTION_TIMEOUT, self.inner.cancel.run_until_cancelled(left)).await;
    }

    /// Changes a node's settings. `version` is the one that the caller has read.
    ///
    /// # Errors
    /// Fails if the node has changed since `version`, or if the cluster would lose its last manager.
    #[hoist_toolbox::boxed]
    pub async fn update_node(&self, name: &str, version: Option<u64>, spec: NodeSpec) -> Result<(), ControlError> {
        self.inner
            .store
            .update(|tx| {
                let mut node = find(tx, name)?;
                if version.is_some_and(|version| version != node.meta.version) {
                    return Err(ControlError::Conflict("update out of sequence".into()));
                }
                if node.spec.role == Role::Manager && spec.role == Role::Worker {
                    may_demote(tx, &node)?;
                }
                if node.spec.role == Role::Worker && spec.role == Role::Manager {
                    let cluster = tx.cluster().ok_or_else(|| {
                        ControlError::Precondition("this manager has not received the cluster's record yet".into())
                    })?;
                    protocol_version::may_manage(cluster, &node).map_err(ControlError::Precondition)?;
                }
                node.spec = spec;
                tx.put(node)?;
                Ok(())
            })
            .await
    }

    /// Removes a node's record.
    ///
    /// # Errors
    /// Fails if the node is a manager, or if it is ready and `force` is not set.
    #[hoist_toolbox::boxed]
    pub async fn remove_node(&self, name: &str, force: bool) -> Result<(), ControlError> {
        self.wait_for_demotion(name).await;
        self.inner
            .store
            .update(|tx| {
                let node = find(tx, name)?;
                let id = &node.id;
                if node.raft.is_some() || node.spec.role == Role::Manager {
                    return Err(ControlError::Precondition(format!(
                        "node {id} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal"
                    )));
                }
                if node.status.state == NodeState::Ready && !force {
                    return Err(ControlError::Precondition(format!("node {id} is not down and can't be removed")));
                }
                orphan_tasks(tx, id, "its node was removed", |_, _| true)?;
                let by_hand = tx.attachments().by(RecordIndex::Node, id.as_str()).map(|one| one.id.clone());
                for attachment in by_hand.collect::<Vec<_>>() {
                    tx.remove::<Attachment>(&attachment)?;
                }
                claims::record::note_node_removal(tx, id)?;
                tx.remove::<Node>(id)?;
                let its_volumes = tx.volumes().iter().filter(|volume| volume.nodes.contains(id));
                for name in its_volumes.map(|volume| volume.spec.name.clone()).collect::<Vec<_>>() {
                    inventory::adopt_replacements(tx, &name)?;
                }
                Ok(())
            })
            .await
    }
}

fn find(tables: &Tables, name: &str) -> Result<Node, ControlError> {
    let missing = || ControlError::NoSuchNode(name.to_owned());
    if let Some(node) = name.parse().ok().and_then(|id: NodeId| tables.nodes().get(&id).cloned()) {
        return Ok((*node).clone());
    }
    let mut named = tables.nodes().by(RecordIndex::Name, name);
    match (named.next(), named.next()) {
        (Some(node), None) => return Ok((**node).clone()),
        (Some(_), Some(_)) => {
            let ids: Vec<&str> = tables.nodes().by(RecordIndex::Name, name).map(|node| node.id.as_str()).collect();
            return Err(ControlError::Conflict(format!(
                "several nodes are named {name}: use one of their ids, {}",
                ids.join(" or ")
            )));
        }
        (None, _) => {}
    }
    if name.is_empty() {
        return Err(missing());
    }
    let mut begin = tables.nodes().iter().filter(|node| node.id.as_str().starts_with(name));
    match (begin.next(), begin.next()) {
        (Some(node), None) => Ok((**node).clone()),
        (Some(_), Some(_)) => Err(ControlError::Conflict(format!("several nodes' ids begin with {name}"))),
        (None, _) => Err(missing()),
    }
}

/// Checks that the managers keep their majority without the node.
fn may_demote(tables: &Tables, node: &Node) -> Result<(), ControlError> {
    let managers: Vec<_> = tables.nodes().iter().filter(|other| other.spec.role == Role::Manager).collect();
    if managers.len() == 1 {
        return Err(ControlError::Precondition("attempting to demote the last manager of the swarm".into()));
    }
    let rest = managers.iter().filter(|other| other.id != node.id);
    let reachable = rest.clone().filter(|other| other.raft.as_ref().is_some_and(|raft| raft.reachable)).count();
    if reachable * 2 <= rest.count() {
        return Err(ControlError::Precondition(
            "can't remove member from the raft: this would result in a loss of quorum".into(),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hoist_store::StoreError;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::{ProgressBroadcaster, control::NoImages, testing::TestControlPlane};

    #[tokio::test]
    async fn tasks_of_a_removed_node_are_rescheduled() {
        let world = TestControlPlane::new(2).await;
        world.up("services: { web: { image: busybox, deploy: { replicas: 4 } } }").await;
        world.settle().await;
        let lost = world.store.view(|tables| tables.nodes().iter().find(|node| !node.manager).unwrap().id.clone());
        let down = world.store.update(|tx| {
            tx.modify::<Node>(&lost, |node| node.status.state = NodeState::Down)?;
            Ok::<_, StoreError>(())
        });
        down.await.unwrap();
        let cancel = CancellationToken::new();
        let control = ControlApi::new(
            world.store.clone(),
            ProgressBroadcaster::default(),
            NodeId::random(),
            Arc::new(NoImages),
            cancel,
        );
        control.remove_node(lost.as_str(), false).await.unwrap();
        world.store.view(|tables| {
            let states: Vec<_> = tables.tasks_on(&lost).map(|task| task.status.state).collect();
            assert!(!states.is_empty() && states.iter().all(|state| state.is_final()), "{states:?}");
        });
        world.settle().await;
        world.clock.advance(std::time::Duration::from_secs(10));
        world.settle().await;
        let wanted = world.store.view(|tables| {
            let wanted =
                |task: &&Arc<Task>| task.desired <= hoist_proto::spec::TaskState::Running && task.node.is_some();
            tables.tasks().iter().filter(wanted).filter(|task| task.node.as_ref() != Some(&lost)).count()
        });
        assert_eq!(wanted, 4);
    }
}
