//! Starts, runs and stops the control plane.

use std::{path::PathBuf, sync::Arc, time::Duration};

use hoist_link::NodeLink;
use hoist_proto::{
    clock::SharedClock,
    id::{ClusterId, NodeId},
    protocol::Protocol,
    spec::{Cluster, ClusterSpec, Node, NodeDescription, NodeSpec, NodeState, NodeStatus, RecordMeta, Role},
    wire::ManagerAddress,
};
use hoist_raft::{LogBootstrap, NoPeersTransport, Raft};
use hoist_store::{Store, StoreError};
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::service::Routes;
use tracing::Instrument;

use crate::{
    ProgressBroadcaster, allocator,
    ca::{self, MembershipService},
    chronicle::{self, Chronicle},
    control::{ControlApi, ImageSource},
    decisions,
    dispatcher::{CallerPolicy, Dispatcher, orphans},
    error::ManagerError,
    leader::Leadership,
    members, orchestrator,
    peers::{RaftPeers, RaftService},
    protocol_version, queue, revisions, scheduler,
};

const DEFAULT_TASK_HISTORY: u32 = 5;
/// How long a leader that is stopping waits for another manager to take over.
const LEADERSHIP_TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// The settings with which a manager starts.
pub struct ManagerConfig {
    /// The log's directory: `<data root>/cluster`.
    pub dir: PathBuf,
    /// The log's key; when it is `None`, the key is read from its file in `dir`, or created there.
    pub log_key: Option<[u8; 32]>,
    /// The tables from which a new log is initialized ([`crate::ClusterBackup::into_tables_of`]).
    pub restore: Option<Vec<u8>>,
    /// This machine's own node.
    pub node: NodeId,
    pub hostname: String,
    pub clock: SharedClock,
    /// The newest version of the cluster's protocol that this manager may use.
    pub protocol: Protocol,
    /// Fetches images before containers that exist are replaced.
    pub images: Arc<dyn ImageSource>,
    /// The settings for reaching the other managers; `None` for a single-node cluster, which has no port.
    pub cluster: Option<ClusterMembership>,
}

/// The settings of a manager in a cluster with several nodes.
pub struct ClusterMembership {
    pub link: NodeLink,
    /// How the log is initialized if it does not exist yet.
    pub begin: LogBootstrap,
    /// The managers that are known before the log lists them.
    pub managers: Vec<ManagerAddress>,
}

/// A running control plane.
pub struct Manager {
    store: Store,
    raft: Raft,
    control: ControlApi,
    dispatcher: Dispatcher,
    leadership: Leadership,
    peers: Option<RaftPeers>,
    /// The loops; the first error ends the control plane.
    running: JoinSet<Result<(), ManagerError>>,
    cancel: CancellationToken,
    /// Cancels all work if the manager is dropped without having been stopped.
    _ends: DropGuard,
}

/// The parts that a manager is built on.
struct ManagerParts {
    raft: Raft,
    store: Store,
    peers: Option<RaftPeers>,
    callers: CallerPolicy,
    cancel: CancellationToken,
}

/// The settings that are specific to this machine.
struct LocalNodeSettings {
    node: NodeId,
    hostname: String,
    images: Arc<dyn ImageSource>,
}

impl std::fmt::Debug for Manager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Manager").field("leadership", &self.leadership).finish_non_exhaustive()
    }
}

impl Manager {
    /// Opens the log, creates a single-node cluster if no cluster exists, and starts the loops.
    ///
    /// For a single manager, returns once it is the leader; with several managers, returns as soon as the log is open.
    #[hoist_toolbox::boxed]
    pub async fn start(config: ManagerConfig) -> Result<Self, ManagerError> {
        let store = Store::with_protocol(config.clock.clone(), config.protocol);
        // The log's own directory may not exist yet.
        if let Err(error) = store.shelve_in(config.dir.parent().unwrap_or(&config.dir)) {
            tracing::warn!(%error, "cannot create the file for finished jobs, so they stay in memory");
        }

        let cancel = CancellationToken::new();
        let (begin, callers) = match &config.cluster {
            Some(membership) => (membership.begin, CallerPolicy::Certified),
            None => (LogBootstrap::Alone, CallerPolicy::Own),
        };
        let raft_config = hoist_raft::RaftNodeConfig {
            dir: config.dir,
            begin,
            key: config.log_key,
            restore: config.restore,
            simulated: None,
        };
        let (raft, peers) = match config.cluster {
            None => (Raft::start(raft_config, store.clone(), NoPeersTransport).await?, None),
            Some(membership) => {
                let peers = RaftPeers::new(membership.link, cancel.child_token());
                peers.update_addresses(membership.managers);
                let raft = Raft::start(raft_config, store.clone(), peers.clone()).await?;
                peers.set_raft(raft.clone());
                (raft, Some(peers))
            }
        };
        let own = LocalNodeSettings { node: config.node, hostname: config.hostname, images: config.images };
        Self::begin(ManagerParts { raft, store, peers, callers, cancel }, own).await
    }

    /// Like `start`, but on a raft node that already runs and has its own transport. Callers are trusted to be the node
    /// that they claim to be. For simulations.
    #[hoist_toolbox::boxed]
    pub async fn start_on_raft(
        raft: Raft,
        store: Store,
        node: NodeId,
        hostname: String,
        images: Arc<dyn ImageSource>,
    ) -> Result<Self, ManagerError> {
        let opened =
            ManagerParts { raft, store, peers: None, callers: CallerPolicy::Own, cancel: CancellationToken::new() };
        Self::begin(opened, LocalNodeSettings { node, hostname, images }).await
    }

    async fn begin(opened: ManagerParts, own: LocalNodeSettings) -> Result<Self, ManagerError> {
        let ManagerParts { raft, store, peers, callers, cancel } = opened;
        let lookup = peers.clone();
        let lookup = Arc::new(move |id| lookup.as_ref().and_then(|peers: &RaftPeers| peers.address(id)));
        let leadership = Leadership::new(&raft, lookup);
        let progress = ProgressBroadcaster::default();

        let control = ControlApi::new(
            store.clone(),
            progress.clone(),
            own.node.clone(),
            own.images.clone(),
            cancel.child_token(),
        );
        let dispatcher = Dispatcher::new(
            store.clone(),
            progress,
            control.inner.routes.clone(),
            control.inner.deletions.clone(),
            crate::dispatcher::ClusterImages { catalog: control.inner.catalog.clone(), source: own.images.clone() },
            leadership.clone(),
            callers,
        );
        let mut running = JoinSet::new();
        if let Some(peers) = peers.clone() {
            let (store, cancel) = (store.clone(), cancel.child_token());
            running.spawn(async move {
                peers.follow(store, cancel).instrument(tracing::info_span!("loop", name = "peers")).await;
                Ok(())
            });
        }
        let me = raft.status().borrow().id;
        let alone = matches!(raft.members().await.as_slice(), [only] if only.voter && only.id == me);
        let loops = LeaderLoopContext {
            attendance: control.inner.attendance.clone(),
            store: store.clone(),
            raft: raft.clone(),
            dispatcher: dispatcher.clone(),
            node: own.node,
            hostname: own.hostname,
            images: own.images,
        };
        let (failure, end) = (raft.clone(), cancel.child_token());
        running.spawn(async move {
            tokio::select! {
                biased;
                why = failure.failed() => Err(ManagerError::Log(why)),
                () = end.cancelled() => Ok(()),
            }
        });
        let (leading, token) = (leadership.clone(), cancel.child_token());
        running.spawn(async move {
            tokio::select! {
                biased;
                never = chronicle::leaders::run(&loops.store, loops.raft.status()) => match never {},
                ended = leading.run(|token| loops.begin(token), token) => ended,
            }
        });
        let ends = cancel.clone().drop_guard();
        let mut manager = Self { store, raft, control, dispatcher, leadership, peers, running, cancel, _ends: ends };
        if alone {
            let leads = manager.leadership.clone();
            tokio::select! {
                biased;
                () = leads.wait_until_leading() => {}
                error = manager.failed() => return Err(error),
            }
        }
        Ok(manager)
    }

    /// Returns the API for clients.
    pub fn control(&self) -> &ControlApi {
        &self.control
    }

    /// Returns the service for agents; serve it with [`Dispatcher::server`].
    pub fn dispatcher(&self) -> &Dispatcher {
        &self.dispatcher
    }

    /// Returns all gRPC services that a manager offers on its port.
    pub fn routes(&self) -> Routes {
        let membership = MembershipService {
            store: self.store.clone(),
            raft: self.raft.clone(),
            leadership: self.leadership.clone(),
        };
        let raft = RaftService::new(self.raft.clone(), self.cancel.child_token());
        Routes::new(raft.server()).add_service(membership.server()).add_service(self.dispatcher.server())
    }

    /// Returns the handle that tracks whether this manager is the leader.
    pub fn leadership(&self) -> &Leadership {
        &self.leadership
    }

    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Returns the store, with the tables as this manager knows them.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Waits for a loop to fail: without one of its loops, the control plane does not work.
    #[hoist_toolbox::boxed]
    pub async fn failed(&mut self) -> ManagerError {
        loop {
            match self.running.join_next().await {
                Some(Ok(Err(error))) => return error,
                Some(Err(error)) if error.is_panic() => return ManagerError::Panicked("control plane"),
                Some(_) => {}
                None => std::future::pending().await,
            }
        }
    }

    /// Transfers leadership if this manager is the leader, stops the loops and closes the log.
    #[hoist_toolbox::boxed]
    pub async fn stop(mut self) {
        self.hand_over().await;
        self.cancel.cancel();
        self.control.drain().await;
        while self.running.join_next().await.is_some() {}
        self.raft.stop().await;
        if let Some(peers) = self.peers {
            peers.drain().await;
        }
    }

    async fn hand_over(&self) {
        if !self.leadership.leads() {
            return;
        }
        let (mut status, members) = (self.raft.status(), self.raft.members().await);
        let me = status.borrow().id;
        let heirs = members.iter().filter(|member| member.id != me && member.voter && member.active);
        let Some(heir) = heirs.min_by_key(|member| member.behind) else { return };
        self.raft.transfer_to(heir.id);
        let _ = tokio::time::timeout(
            LEADERSHIP_TRANSFER_TIMEOUT,
            status.wait_for(|status| !status.leads && status.leader != 0),
        )
        .await;
    }
}

/// Everything that the leader's loops need.
struct LeaderLoopContext {
    attendance: queue::Attendance,
    store: Store,
    raft: Raft,
    dispatcher: Dispatcher,
    node: NodeId,
    hostname: String,
    images: Arc<dyn ImageSource>,
}

impl LeaderLoopContext {
    /// Starts the loops that run only on the leader.
    async fn begin(&self, token: CancellationToken) -> Result<JoinSet<Result<(), ManagerError>>, ManagerError> {
        let chronicle = Chronicle::begin(&self.store);
        bootstrap(&self.store, &self.node, &self.hostname).await.map_err(ManagerError::Bootstrap)?;
        let mut loops = JoinSet::new();
        let store = &self.store;
        loops.spawn(named("log of decisions", decisions::run(store.clone(), token.clone())));
        loops.spawn(named("chronicle", chronicle.run(token.clone())));
        loops.spawn(named("orchestrator", orchestrator::run(store.clone(), token.clone())));
        loops.spawn(named("rebalancing", orchestrator::rebalancing(store.clone(), token.clone())));
        loops.spawn(named("allocator", allocator::run(store.clone(), token.clone())));
        loops.spawn(named("scheduler", scheduler::run(store.clone(), token.clone())));
        loops.spawn(named(
            "queue",
            queue::run(store.clone(), self.dispatcher.device_usage(), self.images.clone(), token.clone()),
        ));
        let attendance = queue::abandoned::run(store.clone(), self.attendance.clone(), token.clone());
        loops.spawn(named("attendance loop", attendance));
        loops.spawn(named("archiver", queue::archiver::run(store.clone(), token.clone())));
        loops.spawn(named("revisions' loop", revisions::run(store.clone(), token.clone())));
        loops.spawn(named("members' loop", members::run(store.clone(), self.raft.clone(), token.clone())));
        loops.spawn(named("protocol version loop", protocol_version::run(store.clone(), token.clone())));
        loops.spawn(named("root's rotation", ca::rotate::run(store.clone(), token.clone())));
        loops.spawn(named("orphans' loop", orphans::run(store.clone(), token.clone())));
        let (router, watchdog) = (self.dispatcher.clone(), self.dispatcher.clone());
        let routing = token.clone();
        loops.spawn(async move {
            router.route(routing).instrument(tracing::info_span!("loop", name = "assignments")).await;
            Ok(())
        });
        loops.spawn(async move { named("dispatcher", watchdog.watch_nodes(token)).await });
        Ok(loops)
    }
}

async fn named(name: &'static str, work: impl Future<Output = Result<(), StoreError>>) -> Result<(), ManagerError> {
    work.instrument(tracing::info_span!(parent: None, "loop", name))
        .await
        .map_err(|error| ManagerError::Loop(name, error))
}

/// Writes the records of the cluster and of this node if there is no cluster yet. Nodes do not count as ready until
/// they have called this leader.
async fn bootstrap(store: &Store, node: &NodeId, hostname: &str) -> Result<(), StoreError> {
    store
        .update(|tx| {
            if tx.cluster().is_none() {
                tx.put(Cluster {
                    id: ClusterId::random(),
                    meta: RecordMeta::default(),
                    name: "default".into(),
                    task_history_limit: DEFAULT_TASK_HISTORY,
                    spec: ClusterSpec::default(),
                    pki: None,
                    // A new cluster has no other manager that could run an older version.
                    protocol: store.supported_protocol(),
                    mesh_by_hand: false,
                    generations: Vec::new(),
                })?;
                if tx.nodes().get(node).is_none() {
                    tx.put(own(node, hostname, store.supported_protocol()))?;
                }
            }
            let ready: Vec<_> = tx
                .nodes()
                .iter()
                .filter(|node| node.status.state == NodeState::Ready)
                .map(|node| node.id.clone())
                .collect();
            let now = tx.now();
            for id in ready {
                tx.modify::<Node>(&id, |node| {
                    node.status.state = NodeState::Unknown;
                    node.status.message =
                        "the leader has changed, and the node has not contacted the new one yet".into();
                    node.status.since = now;
                })?;
            }
            Ok(())
        })
        .await
}

/// The record of the first node.
fn own(node: &NodeId, hostname: &str, protocol: Protocol) -> Node {
    Node {
        id: node.clone(),
        meta: RecordMeta::default(),
        spec: NodeSpec { role: Role::Manager, ..NodeSpec::default() },
        description: NodeDescription { hostname: hostname.to_owned(), protocol, ..NodeDescription::default() },
        status: NodeStatus::default(),
        manager: true,
        address: String::new(),
        data_address: String::new(),
        raft: None,
        mesh_address: None,
        mesh_address6: None,
    }
}
