//! Decides which streams are notified of a commit: each wakes only for changes that concern its node, so that the cost
//! of a commit depends on its changes and not on the number of nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::{Arc, Mutex, PoisonError},
};

use hoist_proto::{
    id::{NetworkId, NodeId, TaskId},
    spec::{Attachment, Cluster, Config, Node, Secret, Service, Task, TaskState},
};
use hoist_store::{AnyRecord, Commit, RecordEvent, RecordKind, Store, Tables, WatchWakeup};
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    assignments::{has_dependencies, mark},
    topology::{self, StaleRecords},
};
use crate::{networks::mesh, sweep::MIN_SWEEP_INTERVAL};

/// The maximum number of nodes that do a full resync at once. With thousands of nodes, resyncing all together would
/// overload the manager.
const MAX_NODES_PER_SWEEP: usize = 50;

/// The parts of the tables that a stream has to read again.
#[derive(Debug, Default)]
pub(super) struct PendingUpdates {
    /// Whether the session data has changed: the node's record, the managers or the root certificates.
    pub(super) session: bool,
    /// Whether the node's own tasks or their dependencies have changed.
    pub(super) own: bool,
    /// Changed tasks of the node that depend on no other record, so that its other tasks need not be read again.
    pub(super) standalone_tasks: BTreeSet<TaskId>,
    /// Changes to other members of the node's networks.
    pub(super) stale: Vec<Arc<StaleRecords>>,
    /// Set if the stream was notified of everything up to this write, and must do a full resync anyway.
    pub(super) heard: Option<u64>,
    /// The ticket that the agent is to confirm when it has applied these changes.
    pub(super) ticket: Option<u64>,
}

impl PendingUpdates {
    fn everything() -> Self {
        Self { session: true, own: true, stale: vec![Arc::new(StaleRecords::everything())], ..Self::default() }
    }

    fn is_empty(&self) -> bool {
        !self.session && !self.may_change_networks() && self.standalone_tasks.is_empty()
    }

    /// Whether anything has changed that may concern the node's networks or their members.
    pub(super) fn may_change_networks(&self) -> bool {
        self.own || !self.stale.is_empty() || self.ticket.is_some()
    }
}

/// Passes updates to the streams. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub(super) struct CommitRouter {
    boxes: Arc<Mutex<CommitRouterState>>,
}

#[derive(Debug, Default)]
struct CommitRouterState {
    of: BTreeMap<NodeId, Vec<Arc<StreamMailbox>>>,
    /// The nodes on each network that spans nodes.
    on: BTreeMap<NetworkId, BTreeSet<NodeId>>,
    /// Whether a service uses the routing mesh, which puts every node on its network.
    meshed: bool,
    /// The last ticket that was issued. Tickets increase monotonically.
    last_ticket: Option<u64>,
    /// The tickets that each node has yet to confirm. A `watch` channel would wake their holders in a random order, and the
    /// simulation must be repeatable.
    unconfirmed: BTreeMap<NodeId, BTreeMap<u64, oneshot::Sender<()>>>,
}

#[derive(Debug, Default)]
struct StreamMailbox {
    news: Mutex<PendingUpdates>,
    arrived: Notify,
}

/// A stream's subscription; dropping it removes its mailbox from the router.
#[derive(Debug)]
pub(super) struct StreamSubscription {
    router: CommitRouter,
    node: NodeId,
    letterbox: Arc<StreamMailbox>,
}

impl StreamSubscription {
    /// Waits for updates. Cancel-safe.
    pub(super) async fn next(&self) -> PendingUpdates {
        loop {
            let news = std::mem::take(&mut *self.letterbox.news.lock().unwrap_or_else(PoisonError::into_inner));
            if !news.is_empty() {
                return news;
            }
            self.letterbox.arrived.notified().await;
        }
    }

    /// Subscribes the stream to changes on these networks, replacing the node's previous networks. Must be called while
    /// the tables that the stream reports are being read, so that no change is missed in between.
    pub(super) fn follow(&self, before: &BTreeSet<NetworkId>, now: &BTreeSet<NetworkId>) {
        let mut boxes = self.router.boxes();
        for network in before.difference(now) {
            boxes.leave(network, &self.node);
        }
        for network in now.difference(before) {
            boxes.on.entry(network.clone()).or_default().insert(self.node.clone());
        }
    }
}

impl Drop for StreamSubscription {
    fn drop(&mut self) {
        let mut boxes = self.router.boxes();
        let Some(of_node) = boxes.of.get_mut(&self.node) else { return };
        of_node.retain(|other| !Arc::ptr_eq(other, &self.letterbox));
        if of_node.is_empty() {
            boxes.of.remove(&self.node);
            boxes.on.retain(|_, nodes| {
                nodes.remove(&self.node);
                !nodes.is_empty()
            });
        }
    }
}

impl CommitRouterState {
    fn leave(&mut self, network: &NetworkId, node: &NodeId) {
        if let Some(nodes) = self.on.get_mut(network) {
            nodes.remove(node);
            if nodes.is_empty() {
                self.on.remove(network);
            }
        }
    }

    fn tell(&self, node: &NodeId, tell: impl Fn(&mut PendingUpdates)) {
        self.of.get(node).into_iter().flatten().for_each(|letterbox| put(letterbox, &tell));
    }

    /// Triggers a full resync of the streams of a batch of nodes: those that follow the node `after`. Returns the last
    /// of them if there are more.
    fn sweep(&self, after: Option<&NodeId>, heard: Option<u64>) -> Option<NodeId> {
        let look = |news: &mut PendingUpdates| {
            let heard = heard.filter(|_| news.is_empty());
            *news = PendingUpdates { heard, ticket: news.ticket, ..PendingUpdates::everything() };
        };
        let next = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let nodes: Vec<_> = self.of.range::<NodeId, _>(next).take(MAX_NODES_PER_SWEEP).collect();
        nodes.iter().flat_map(|(_, letterboxes)| *letterboxes).for_each(|letterbox| put(letterbox, &look));
        nodes.get(MAX_NODES_PER_SWEEP - 1).map(|(node, _)| (*node).clone())
    }

    fn tell_all(&self, tell: impl Fn(&mut PendingUpdates)) {
        self.of.values().flatten().for_each(|letterbox| put(letterbox, &tell));
    }

    /// Notifies the streams that the commits concern.
    fn route(&mut self, tables: &Tables, commits: &[Arc<Commit>]) {
        let events = || commits.iter().flat_map(|commit| &commit.events);
        let mut own: BTreeSet<&NodeId> = BTreeSet::new();
        let (mut all_own, mut all_sessions) = (false, false);
        for event in events() {
            if let Some((before, after)) = event.of::<Task>() {
                if before.zip(after).is_none_or(|(before, after)| is_told(before, after)) {
                    let versions = || before.into_iter().chain(after);
                    let is_standalone = versions().all(|task| !has_dependencies(task));
                    for (node, task) in versions().filter_map(|task| Some((task.node.as_ref()?, task))) {
                        if is_standalone {
                            self.tell(node, |news| _ = news.standalone_tasks.insert(task.id.clone()));
                        } else {
                            own.insert(node);
                        }
                    }
                }
            } else if let Some((before, after)) = event.of::<Attachment>() {
                own.extend(before.into_iter().chain(after).map(|attachment| &attachment.node));
            } else if let Some((before, after)) = event.of::<Node>() {
                let reached = |node: &Arc<Node>| (node.raft.clone(), node.address.clone());
                let is_manager = before.into_iter().chain(after).any(|node| node.raft.is_some());
                if is_manager && before.map(reached) != after.map(reached) {
                    all_sessions = true;
                } else if let Some(node) = after {
                    self.tell(&node.id, |news| news.session = true);
                }
            } else if event.of::<Cluster>().is_some() {
                all_sessions = true;
            } else if event.of::<Service>().is_none() {
                all_own |= has_users(event);
            }
        }

        // The first user of the routing mesh brings its network to every node, and the last one takes it away.
        if events().any(|event| event.of::<Service>().is_some() || event.of::<Node>().is_some()) {
            let meshed = topology::is_meshed(tables);
            all_own |= std::mem::replace(&mut self.meshed, meshed) != meshed;
        }

        if all_sessions {
            self.tell_all(|news| news.session = true);
        }
        if all_own {
            self.tell_all(|news| news.own = true);
        } else {
            own.into_iter().for_each(|node| self.tell(node, |news| news.own = true));
        }
        let mesh = mesh::network(tables).map(|network| network.id.clone());
        for (network, stale) in topology::stale(tables, mesh.as_ref(), events()) {
            let stale = Arc::new(stale);
            for node in self.on.get(&network).into_iter().flatten() {
                self.tell(node, |news| news.stale.push(stale.clone()));
            }
        }
    }
}

/// Whether an agent must be notified of a task's change. An agent is not notified of its own status reports.
fn is_told(before: &Task, after: &Task) -> bool {
    let stage = |task: &Task| {
        let state = task.status.state;
        (state < TaskState::Assigned, state.is_final(), state >= TaskState::Remove)
    };
    before.node != after.node
        || mark(before) != mark(after)
        || before.addresses != after.addresses
        || !Arc::ptr_eq(&before.spec, &after.spec)
        || stage(before) != stage(after)
}

/// Whether tasks that are already assigned may depend on the changed record. No existing task uses a new secret or
/// config.
fn has_users(event: &RecordEvent) -> bool {
    let is_new = event.before.is_none();
    if event.of::<Secret>().is_some() || event.of::<Config>().is_some() {
        return !is_new;
    }
    event
        .before
        .iter()
        .chain(&event.after)
        .map(AnyRecord::kind)
        .any(|kind| matches!(kind, RecordKind::Network | RecordKind::Volume))
}

fn put(letterbox: &StreamMailbox, tell: &impl Fn(&mut PendingUpdates)) {
    tell(&mut letterbox.news.lock().unwrap_or_else(PoisonError::into_inner));
    letterbox.arrived.notify_one();
}

impl CommitRouter {
    fn boxes(&self) -> std::sync::MutexGuard<'_, CommitRouterState> {
        self.boxes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens a mailbox for a stream of a node. It receives whatever is committed from now on.
    pub(super) fn open(&self, node: &NodeId) -> StreamSubscription {
        let mut boxes = self.boxes();
        // A caller may be waiting for this node to reconnect.
        let news = Mutex::new(PendingUpdates { ticket: boxes.last_ticket, ..PendingUpdates::default() });
        let letterbox = Arc::new(StreamMailbox { news, arrived: Notify::new() });
        boxes.of.entry(node.clone()).or_default().push(letterbox.clone());
        StreamSubscription { router: self.clone(), node: node.clone(), letterbox }
    }

    /// Makes the nodes' streams send the current state of `stale`, and returns when all of the nodes have applied it.
    pub(super) async fn request_confirmation(&self, nodes: &BTreeSet<NodeId>, stale: StaleRecords) {
        for confirmation in self.issue_ticket(nodes, &Arc::new(stale)) {
            // The router keeps the senders, so this does not fail.
            let _ = confirmation.await;
        }
    }

    fn issue_ticket(&self, nodes: &BTreeSet<NodeId>, stale: &Arc<StaleRecords>) -> Vec<oneshot::Receiver<()>> {
        let mut boxes = self.boxes();
        let ticket = boxes.last_ticket.unwrap_or(0) + 1;
        boxes.last_ticket = Some(ticket);

        let mut confirmations = Vec::new();
        for node in nodes {
            let (sender, confirmation) = oneshot::channel();
            confirmations.push(confirmation);

            // Those who wait for a silent node give up in the order in which they came.
            let open = boxes.unconfirmed.entry(node.clone()).or_default();
            while let Some(abandoned) = open.first_entry().filter(|oldest| oldest.get().is_closed()) {
                abandoned.remove();
            }
            open.insert(ticket, sender);

            boxes.tell(node, |news| {
                news.stale.push(stale.clone());
                news.ticket = Some(ticket);
            });
        }
        confirmations
    }

    /// Records that a node has applied everything up to the message with this ticket.
    pub(super) fn confirm(&self, node: &NodeId, ticket: u64) {
        let mut boxes = self.boxes();
        let Some(open) = boxes.unconfirmed.get_mut(node) else { return };
        while let Some(confirmed) = open.first_entry().filter(|oldest| *oldest.key() <= ticket) {
            let _ = confirmed.remove().send(());
        }
    }

    /// Follows the store until cancelled. Streams that already have a mailbox do a full resync.
    pub(super) async fn run(&self, store: Store, cancel: CancellationToken) {
        let everything = |tables: &Tables| {
            let mut boxes = self.boxes();
            boxes.meshed = topology::is_meshed(tables);
            boxes.tell_all(|news| *news = PendingUpdates { ticket: news.ticket, ..PendingUpdates::everything() });
        };
        let ((), mut watch) = store.watch(everything);
        let (mut next, mut last) = (Instant::now() + MIN_SWEEP_INTERVAL, None);
        loop {
            let wake = tokio::select! {
                biased;
                () = cancel.cancelled() => return,
                wake = watch.next() => wake,
                () = sleep_until(next) => {
                    next = Instant::now() + MIN_SWEEP_INTERVAL;
                    let index = store.index();
                    last = self.boxes().sweep(last.as_ref(), watch.is_up_to_date().then_some(index));
                    continue;
                }
            };
            match wake {
                WatchWakeup::Commits(commits) => store.view(|tables| self.boxes().route(tables, &commits)),
                WatchWakeup::Resync => store.view(everything),
                WatchWakeup::Closed => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn confirmation_waits_for_every_node_including_one_that_connects_later() {
        let (router, early, late) = (CommitRouter::default(), NodeId::random(), NodeId::random());
        let ticket = |mail: &StreamSubscription| mail.next().now_or_never().unwrap().ticket.unwrap();
        let mail = router.open(&early);
        let nodes = BTreeSet::from([early.clone(), late.clone()]);
        let mut confirmed = Box::pin(router.request_confirmation(&nodes, StaleRecords::default()));
        assert!(confirmed.as_mut().now_or_never().is_none());

        router.confirm(&early, ticket(&mail));
        assert!(confirmed.as_mut().now_or_never().is_none());
        let ticket = ticket(&router.open(&late));
        router.confirm(&late, ticket - 1);
        assert!(confirmed.as_mut().now_or_never().is_none(), "an earlier ticket does not count");
        router.confirm(&late, ticket);
        assert!(confirmed.now_or_never().is_some());
    }
}
