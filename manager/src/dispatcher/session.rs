//! Tracks which nodes are connected, by their sessions.

mod liveness;

use std::{collections::BTreeMap, sync::PoisonError};

use hoist_proto::{
    id::{NodeId, SessionId},
    protocol::Protocol,
    spec::{Node, NodeDescription, NodeState, ProxyPorts},
    wire::{EXPELLED_DUPLICATE, EXPELLED_REMOVED},
};
use hoist_store::{StoreError, Tables};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    Dispatcher,
    registration::{NodeRegistration, expel},
    unavailable,
};
use crate::protocol_version::{self, SupportedProtocols};

/// An agent that has registered.
#[derive(Debug)]
pub(crate) struct AgentSession {
    pub(crate) node: NodeId,
    pub(crate) deadline: Instant,
    /// The time at which the node counts as having missed a heartbeat; `None` once that has been recorded.
    pub(crate) late: Option<Instant>,
    closed: CancellationToken,
    /// Identifies the run of the agent that holds the session.
    instance: String,
    /// Another agent instance that has requested the node's session, and this session's deadline at that time.
    rival: Option<(String, Instant)>,
    /// The ports of the node's proxy, until the cluster's protocol allows them in its record.
    unrecorded_proxy: Option<ProxyPorts>,
}

fn end_sessions(sessions: &mut BTreeMap<SessionId, AgentSession>, node: &NodeId) {
    sessions.retain(|_, session| {
        let is_other = session.node != *node;
        if !is_other {
            session.closed.cancel();
        }
        is_other
    });
}

/// Returns another node that has announced the same tunnel key. With one key for two nodes, encrypted traffic would
/// reach only one of them, or neither.
fn whose_key(tables: &Tables, node: &NodeId, description: &NodeDescription) -> Option<NodeId> {
    let key = description.tunnel_key.as_ref()?;
    let mut others = tables.nodes().iter().filter(|other| other.id != *node);
    others.find(|other| other.description.tunnel_key.as_ref() == Some(key)).map(|other| other.id.clone())
}

/// Why a node of the cluster does not get a session.
enum SessionRefusal {
    /// The node announces a tunnel key that belongs to this other node.
    Key(NodeId),
    /// The node and the managers have no protocol version in common.
    Protocol(String),
}

/// Returns why a node whose binary was replaced can no longer take part, if it cannot.
fn cannot_speak(tables: &Tables, node: &NodeId, description: &NodeDescription, leader: Protocol) -> Option<String> {
    let (cluster, record) = (tables.cluster()?, tables.get::<Node>(node)?);
    let spoken = SupportedProtocols { oldest: description.oldest_protocol, newest: description.protocol };
    protocol_version::may_take_part(cluster, leader, spoken, record.spec.role).err()
}

/// Ends a session when its stream is dropped.
#[derive(Debug)]
pub(crate) struct SessionGuard {
    pub(crate) dispatcher: Dispatcher,
    pub(crate) session: SessionId,
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        if let Some(session) = self.dispatcher.sessions().get_mut(&self.session) {
            // The node has until its deadline to come back before it counts as down.
            session.closed.cancel();
        }
    }
}

impl Dispatcher {
    /// Registers an agent, and ends any earlier session of its node.
    pub(crate) async fn open_session(
        &self,
        node: &NodeId,
        mut registration: NodeRegistration,
    ) -> Result<(SessionId, CancellationToken), Status> {
        self.refuse_duplicate(node, &registration)?;
        self.refuse_old_copy(node, &registration)?;
        self.disk_ages().remove(node);

        // If a former id is still connected from another address, this machine is a clone of the one that uses it. From the
        // same address, it is a session whose end has not been noticed yet.
        let address = registration.address.map(|address| address.to_string());
        registration.former_ids.retain(|former| {
            let is_connected =
                self.sessions().values().any(|session| session.node == *former && !session.closed.is_cancelled());
            !is_connected
                || self
                    .inner
                    .store
                    .view(|tables| tables.nodes().get(former).map(|node| &node.address) == address.as_ref())
        });
        let instance = registration.instance.clone();
        let store = &self.inner.store;
        let leader = store.supported_protocol();
        let unrecorded_proxy =
            registration.description.proxy.filter(|_| store.view(Tables::protocol) < Protocol::ROUTE_RULES);
        let (id, closed) = (SessionId::random(), CancellationToken::new());
        let close_if_unanswered = closed.clone().drop_guard();
        let written = store
            .update(|tx| {
                if let Some(other) = whose_key(tx, node, &registration.description) {
                    return Ok(Err(SessionRefusal::Key(other)));
                }
                let now = tx.now();
                if let Some(why) = cannot_speak(tx, node, &registration.description, leader) {
                    // Also record the reason in the node's status, where users can see it.
                    if tx.get::<Node>(node).is_some_and(|node| node.status.message != why) {
                        tx.modify::<Node>(node, |node| node.status.message.clone_from(&why))?;
                    }
                    return Ok(Err(SessionRefusal::Protocol(why)));
                }
                tx.modify::<Node>(node, |node| {
                    node.status.state = NodeState::Ready;
                    node.status.message = String::new();
                    node.status.since = now;
                    node.status.late = false;
                    node.status.is_machine_running = false;
                })?;
                registration.write(tx, node)?;

                // The session begins with the write, and not after its commit, for which the caller may not wait. A ready
                // node without a session would never be found silent, and a verdict in between would miss that it is back.
                let now = Instant::now();
                let session = AgentSession {
                    node: node.clone(),
                    deadline: now + self.down_after(),
                    late: Some(now + self.late_after()),
                    closed: closed.clone(),
                    instance,
                    rival: None,
                    unrecorded_proxy,
                };
                self.replace_session(id.clone(), session);
                Ok(Ok(()))
            })
            .await;
        match written {
            Ok(Ok(())) => {}
            Ok(Err(SessionRefusal::Key(other))) => {
                tracing::warn!(%node, "refused a node that announced the tunnel key of node {other} as its own");
                return Err(Status::permission_denied(format!(
                    "the node has the same tunnel key as node {other}: if both are the same machine, remove the old one with hoist node rm {other}"
                )));
            }
            Ok(Err(SessionRefusal::Protocol(why))) => {
                tracing::warn!(%node, "refused a node: {why}");
                return Err(Status::permission_denied(why));
            }
            Err(StoreError::NotFound { .. }) => {
                // This response makes the node stop its tasks, so it must not come from a deposed leader.
                if !self.inner.leadership.caught_up().await || store.view(|tables| tables.nodes().get(node).is_some()) {
                    return Err(Status::unavailable("this manager's state is out of date"));
                }
                return Err(expel(
                    EXPELLED_REMOVED,
                    format!(
                        "node {node} is not in this cluster: it was removed, and its tasks are stopped; run \"hoist swarm leave --force\" before it joins again"
                    ),
                ));
            }
            Err(error) => return Err(unavailable(error)),
        }

        // The agent could not send heartbeats during the commit.
        self.touch(id.as_str())?;
        Ok((id, close_if_unanswered.disarm()))
    }

    /// Makes this the only session of its node.
    fn replace_session(&self, id: SessionId, session: AgentSession) {
        let mut sessions = self.sessions();
        end_sessions(&mut sessions, &session.node);

        // The end of a term clears the sessions. One that is added later would expire in the next term.
        if self.inner.leadership.token().is_some_and(|term| !term.is_cancelled()) {
            sessions.insert(id, session);
            self.inner.changed.notify_one();
        }
    }

    fn has_session(&self, node: &NodeId) -> bool {
        self.sessions().values().any(|session| session.node == *node)
    }

    /// Refuses an agent while another one has the node's session and is alive.
    ///
    /// After a quick reboot, the old session only appears to be alive. The new agent is therefore told to wait, and is
    /// expelled only if the old agent has made a call since then.
    fn refuse_duplicate(&self, node: &NodeId, registration: &NodeRegistration) -> Result<(), Status> {
        // This is longer than any call from the old agent could have been in flight.
        let proof = self.effective_heartbeat_period() * 2;
        let mut sessions = self.sessions();
        let is_other = |session: &&mut AgentSession| {
            session.node == *node
                && session.instance != registration.instance
                && !session.closed.is_cancelled()
                && session.late.is_some_and(|late| late > Instant::now())
        };
        let Some(session) = sessions.values_mut().find(is_other).filter(|_| !registration.instance.is_empty()) else {
            return Ok(());
        };
        let (_, deadline) = session
            .rival
            .take()
            .filter(|(rival, _)| *rival == registration.instance)
            .unwrap_or_else(|| (String::new(), session.deadline));
        session.rival = Some((registration.instance.clone(), deadline));
        if session.deadline < deadline + proof {
            return Err(Status::unavailable("the node's previous session has not ended yet"));
        }
        tracing::warn!(%node, address = ?registration.address, "refused a second machine with the id of this node");
        Err(expel(
            EXPELLED_DUPLICATE,
            format!(
                "another machine is already connected as node {node}: this one has a copy of its data root; run \"hoist swarm leave --force\" here, and join again"
            ),
        ))
    }

    /// Schedules a node that has made contact to be marked as ready, whatever its record says: it may have been marked
    /// as down at the very moment it came back. Does not wait for the write, as the log may be slow on a busy machine,
    /// which would delay the node's next heartbeat.
    pub(crate) fn schedule_mark_ready(&self, node: &NodeId) {
        let there = |node: &Node| node.status.state == NodeState::Ready && !node.status.late;
        if !self.inner.store.view(|tables| tables.get::<Node>(node).is_none_or(|node| there(node))) {
            self.inner.returned.lock().unwrap_or_else(PoisonError::into_inner).insert(node.clone());
            self.inner.changed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests;
