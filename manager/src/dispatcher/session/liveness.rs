//! Decides when a node is late or down, and records it.

use std::{collections::BTreeMap, sync::PoisonError};

use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    protocol::Protocol,
    spec::{Node, NodeState, ProxyPorts},
};
use hoist_store::{StoreError, Tables};
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{AgentSession, end_sessions};
use crate::dispatcher::{
    CallerPolicy, Dispatcher, SMALL_CLUSTER_HEARTBEAT, probe,
    registration::set_down,
    restarts::AwaitedRestarts,
    running_machines::{self, RunningMachines},
};

impl Dispatcher {
    /// Marks the nodes that have made contact in the meantime as ready.
    async fn mark_returned(&self) -> Result<(), StoreError> {
        let returned = std::mem::take(&mut *self.inner.returned.lock().unwrap_or_else(PoisonError::into_inner));
        self.mark(returned.into_iter().collect(), |node, now| {
            node.status.late = false;
            node.status.is_machine_running = false;
            if node.status.state != NodeState::Ready {
                node.status.state = NodeState::Ready;
                node.status.message = String::new();
                node.status.since = now;
            }
        })
        .await
    }

    /// Completes the records of nodes that have registered before the last manager was upgraded.
    async fn record_proxy_ports(&self) -> Result<(), StoreError> {
        if self.inner.store.view(Tables::protocol) < Protocol::ROUTE_RULES {
            return Ok(());
        }

        let take =
            |session: &mut AgentSession| session.unrecorded_proxy.take().map(|ports| (session.node.clone(), ports));
        let ports: BTreeMap<NodeId, ProxyPorts> = self.sessions().values_mut().filter_map(take).collect();
        self.mark(ports.keys().cloned().collect(), |node, _| node.description.proxy = ports.get(&node.id).copied())
            .await
    }

    /// Marks nodes that have missed their heartbeats as down; runs until cancelled. It starts without sessions, because
    /// those of an earlier leader are not valid here.
    ///
    /// Nodes that have not made contact since this manager became the leader get one grace period. As soon as a node
    /// has missed a heartbeat, its machine is probed; if it does not respond, the node is marked as down before the
    /// grace period is over. Other managers are checked first, because the loss of a manager is the usual reason for a
    /// new leader. Like a node with a session, such a node is late before it is down, so that its tasks have no requests
    /// in progress by then.
    pub(crate) async fn watch_nodes(&self, cancel: CancellationToken) -> Result<(), StoreError> {
        let started = Instant::now() + self.down_after();
        let mut first_look = Some((Instant::now() + self.late_after()).min(started));
        // A lost leader has already been silent for as long as the election took.
        let mut managers_look = Some((Instant::now() + self.late_after() - SMALL_CLUSTER_HEARTBEAT / 2).min(started));
        // Twice the usual time, because the nodes must find the new leader first.
        let mut silent_are_late = Some(Instant::now() + self.late_after() * 2);
        let mut graced = false;
        let mut probes: JoinSet<(NodeId, bool)> = JoinSet::new();
        let mut restarts = AwaitedRestarts::default();
        let mut machines = RunningMachines::default();
        loop {
            self.mark_returned().await?;
            self.record_proxy_ports().await?;
            let next = self.sessions().values().map(|s| s.late.map_or(s.deadline, |late| late.min(s.deadline))).min();
            let waits =
                [next, managers_look, first_look, silent_are_late, (!graced).then_some(started), restarts.next_check()];
            let next = waits.into_iter().flatten().chain(machines.next_probe()).min();
            let timer = async {
                match next {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = cancel.cancelled() => {
                    self.sessions().clear();
                    self.disk_ages().clear();
                    return Ok(());
                }
                () = self.inner.changed.notified() => continue,
                Some(probed) = probes.join_next(), if !probes.is_empty() => {
                    let Ok((node, has_answered)) = probed else { continue };
                    machines.note_probe(&node, has_answered);
                    if !has_answered {
                        self.note_lost_machine(&node).await?;
                    }
                    if !has_answered && !self.give_up(&node, &mut restarts, &mut machines).await? && !graced {
                        // After a leader change, the other nodes reconnect one after the other.
                        first_look = Some(Instant::now() + SMALL_CLUSTER_HEARTBEAT);
                    }
                    continue;
                }
                () = timer => {}
            }
            let now = Instant::now();
            if managers_look.take_if(|at| *at <= now).is_some() {
                let managers: Vec<NodeId> = self.silent().into_iter().filter(|id| self.is_silent_manager(id)).collect();
                self.probe(&managers, &mut probes);
            }
            if first_look.take_if(|at| *at <= now).is_some() {
                self.probe(&self.silent(), &mut probes);
            }
            if silent_are_late.take_if(|at| *at <= now).is_some() {
                self.mark_silent_as_late().await?;
            }
            let (mut down, mut late) = (Vec::new(), Vec::new());
            self.sessions().retain(|_, session| {
                let over = session.deadline <= now;
                if over {
                    session.closed.cancel();
                    down.push(session.node.clone());
                } else if session.late.take_if(|late| *late <= now).is_some() {
                    late.push(session.node.clone());
                }
                !over
            });
            if !graced && now >= started {
                graced = true;
                down.extend(self.silent());
            }
            self.probe(&late, &mut probes);
            self.probe(&machines.take_due(&self.inner.store), &mut probes);
            self.mark(late, |node, _| node.status.late = true).await?;
            self.mark_down(down, "the node has not sent a heartbeat for too long", &mut restarts, &mut machines)
                .await?;
            self.end_overdue_restarts(&mut restarts, &mut machines).await?;
        }
    }

    /// Marks silent nodes as down. Those that are being restarted are only late: they keep their tasks, and get
    /// requests only for services that no other node runs.
    async fn mark_down(
        &self,
        nodes: Vec<NodeId>,
        why: &str,
        restarts: &mut AwaitedRestarts,
        machines: &mut RunningMachines,
    ) -> Result<(), StoreError> {
        let (restarting, down) = nodes.into_iter().partition(|node| restarts.awaits(&self.inner.store, node));

        self.mark(restarting, |node, _| node.status.late |= node.status.state != NodeState::Down).await?;
        self.declare_down(down, why, machines).await
    }

    /// Records a verdict, except for nodes that have registered since it was reached. This is checked in the transaction,
    /// where registrations begin their sessions too, so that neither can overtake the other.
    pub(super) async fn declare_down(
        &self,
        nodes: Vec<NodeId>,
        why: &str,
        machines: &mut RunningMachines,
    ) -> Result<(), StoreError> {
        let running: Vec<NodeId> = nodes.iter().filter(|node| machines.watch(node)).cloned().collect();

        self.mark(nodes, |node, now| {
            if self.has_session(&node.id) {
                tracing::info!(node = %node.id, "the node is not declared down, because it has just registered");
            } else {
                set_down(node, now, why);
                node.status.is_machine_running = running.contains(&node.id);
            }
        })
        .await
    }

    /// Marks the nodes as down that have not come back from their restart in time.
    async fn end_overdue_restarts(
        &self,
        restarts: &mut AwaitedRestarts,
        machines: &mut RunningMachines,
    ) -> Result<(), StoreError> {
        let overdue = restarts.take_overdue(&self.inner.store, |node| self.has_session(node));

        self.declare_down(overdue, "the node has not come back from its restart", machines).await
    }

    async fn mark_silent_as_late(&self) -> Result<(), StoreError> {
        let silent = self.silent();
        for node in &silent {
            tracing::info!(%node, "the node has not contacted the new leader; new connections go to other nodes");
        }

        // A node that registers before this is written is ready, and must stay so.
        self.mark(silent, |node, _| node.status.late |= node.status.state == NodeState::Unknown).await
    }

    /// Returns the nodes that have not contacted this manager since it became the leader.
    fn silent(&self) -> Vec<NodeId> {
        let called: Vec<NodeId> = self.sessions().values().map(|session| session.node.clone()).collect();
        let silent = |node: &Node| node.status.state == NodeState::Unknown && !called.contains(&node.id);
        self.inner
            .store
            .view(|tables| tables.nodes().iter().filter(|node| silent(node)).map(|node| node.id.clone()).collect())
    }

    /// Returns whether a node is another manager that has not contacted this one since it became the leader.
    fn is_silent_manager(&self, id: &NodeId) -> bool {
        let own = self.inner.leadership.status().id;
        let is_other = |node: &Node| node.raft.as_ref().is_some_and(|member| member.id != own);
        self.inner.store.view(|tables| {
            tables.get::<Node>(id).is_some_and(|node| node.status.state == NodeState::Unknown && is_other(node))
        })
    }

    /// Finds out in the background whether the machines of these nodes answer at all.
    fn probe(&self, nodes: &[NodeId], probes: &mut JoinSet<(NodeId, bool)>) {
        if self.inner.callers == CallerPolicy::Own {
            let lost = self.inner.lost.lock().unwrap_or_else(PoisonError::into_inner);
            for id in nodes.iter().filter(|id| lost.contains(*id)).cloned() {
                probes.spawn(async move {
                    tokio::time::sleep(probe::TOTAL_PROBE_TIMEOUT).await;
                    (id, false)
                });
            }
            return;
        }
        for id in nodes {
            let address = self.inner.store.view(|tables| tables.get::<Node>(id).map(|node| node.address.clone()));
            if let Some(address) = address.filter(|address| !address.is_empty()) {
                let id = id.clone();
                probes.spawn(async move { (id, probe::is_reachable(&address).await) });
            }
        }
    }

    /// Marks a node whose machine does not respond as down, unless it has made contact meanwhile. If most nodes are
    /// silent, this manager's own network is the more likely cause: they get their full grace period, and this returns
    /// false.
    ///
    /// A manager that has not made contact since the election does not get the full grace period. The other nodes may
    /// still be looking for the new leader, and the votes that the leader has just received show that it can reach the
    /// managers.
    async fn give_up(
        &self,
        node: &NodeId,
        restarts: &mut AwaitedRestarts,
        machines: &mut RunningMachines,
    ) -> Result<bool, StoreError> {
        let is_there = |node: &Node| node.status.state != NodeState::Down;
        if !self.inner.store.view(|tables| tables.get::<Node>(node).is_some_and(|node| is_there(node))) {
            return Ok(true);
        }
        let is_silent_manager = self.is_silent_manager(node);
        let all = self.inner.store.view(|tables| tables.nodes().iter().filter(|node| is_there(node)).count());
        {
            let mut sessions = self.sessions();
            let calls = |session: &AgentSession| session.late.is_some();
            let calling = sessions.values().filter(|session| calls(session)).count();
            if sessions.values().any(|session| session.node == *node && calls(session)) {
                return Ok(true);
            }
            if calling * 2 < all && !is_silent_manager {
                return Ok(false);
            }
            end_sessions(&mut sessions, node);
        }
        self.mark_down(vec![node.clone()], "the node's machine does not answer", restarts, machines).await?;
        Ok(true)
    }

    /// Lets all tasks of a node that is already down be replaced, now that its machine is gone too.
    async fn note_lost_machine(&self, node: &NodeId) -> Result<(), StoreError> {
        let was_running =
            |tables: &Tables| tables.nodes().get(node).is_some_and(|node| running_machines::is_watched(node));
        if !self.inner.store.view(was_running) {
            return Ok(());
        }

        tracing::warn!(%node, "the machine of a node that is down has stopped answering");
        self.mark(vec![node.clone()], |node, _| node.status.is_machine_running = false).await
    }

    /// Changes the records of nodes.
    async fn mark(
        &self,
        nodes: Vec<NodeId>,
        change: impl Fn(&mut Node, Timestamp) + Send + Sync,
    ) -> Result<(), StoreError> {
        if nodes.is_empty() {
            return Ok(());
        }
        let outcome = self
            .inner
            .store
            .update(|tx| {
                let now = tx.now();
                // A node that was removed meanwhile must not keep the others from being marked.
                let known: Vec<&NodeId> = nodes.iter().filter(|id| tx.nodes().get(id).is_some()).collect();
                known.into_iter().try_for_each(|id| {
                    tx.modify::<Node>(id, |node| {
                        node.status.disk_age = self.disk_ages().get(id).copied().unwrap_or(node.status.disk_age);
                        change(node, now);
                    })
                })
            })
            .await;
        match outcome {
            // A full disk is reported elsewhere.
            Err(error @ StoreError::Propose(_)) => {
                tracing::error!(%error, "cannot record that a node is down");
                Ok(())
            }
            other => other,
        }
    }
}
