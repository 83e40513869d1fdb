//! This machine's role (standalone, worker or manager), and its connections to other nodes.
//!
//! [`Member`] is the API's handle: it reports the current state, and accepts commands. Behind it, a supervisor owns the
//! manager, the agent and the port, and restarts them when the role changes. Containers are not affected.

#![forbid(unsafe_code)]

mod address;
mod change;
mod disk_age;
mod error;
mod file;
mod generation;
mod images;
mod kept_projects;
mod lock;
mod moved;
mod node_api;
mod passes;
mod remotes;
mod renew;
mod repair;
mod restore;
mod running;
mod serve;
mod supervisor;
mod tunnel;

use std::{
    sync::{Arc, OnceLock, PoisonError, RwLock},
    time::Duration,
};

use hoist_engine::Engine;
use hoist_link::{NodeLink, UnlockKey};
use hoist_manager::{
    Leadership,
    control::{ControlApi, ImageSource},
};
use hoist_proto::{
    clock::SharedClock,
    id::{ClusterId, NodeId},
    protocol::Protocol,
    spec::Role,
    wire::ManagerAddress,
};
use tokio::sync::{Notify, futures::Notified, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

pub use change::{SwarmInitOptions, SwarmJoinOptions};
pub use error::MemberError;
pub use hoist_agent::{standalone_network_spec, status_of_container};
pub use images::ImageLookupResponse;
pub use node_api::{NodeApi, NodeApiAccess};
pub use passes::{PassSource, VolumePass};
pub use restore::SnapshotRestoreOptions;
pub use supervisor::Supervisor;

use images::PeerImageSockets;
use lock::Autolock;
use remotes::Remotes;

/// The default port on which cluster nodes listen.
pub const DEFAULT_CLUSTER_PORT: u16 = 2377;

/// The resources that the supervisor passes to the components that it starts.
pub struct NodeDependencies {
    pub engine: Engine,
    pub proxy: hoist_proxy::Proxy,
    pub images: Arc<dyn ImageSource>,
    pub clock: SharedClock,
    pub data_root: std::path::PathBuf,
    pub run_root: std::path::PathBuf,
    pub hostname: String,
    /// The newest version of the cluster's protocol that this node may use.
    pub protocol: Protocol,
}

/// This machine's membership in a cluster. Clones share the same state.
#[derive(Clone)]
pub struct Member {
    inner: Arc<MemberInner>,
}

struct MemberInner {
    parts: NodeDependencies,
    now: RwLock<MemberSnapshot>,
    /// Notified whenever `now` is replaced.
    changed: Notify,
    wishes: mpsc::Sender<MembershipCommand>,
    /// The API, for requests that arrive through the cluster.
    api: OnceLock<Arc<dyn NodeApi>>,
    lock: Autolock,
}

/// This node's current state.
#[derive(Clone, Default)]
struct MemberSnapshot {
    node: Option<NodeId>,
    control: Option<ControlApi>,
    leadership: Option<Leadership>,
    machine: Option<Arc<dyn hoist_agent::Machine>>,
    place: Option<JoinedCluster>,
    /// Why the node's part of the cluster cannot run, if it cannot.
    error: String,
    locked: bool,
}

/// A node's role and its cluster.
#[derive(Clone)]
struct JoinedCluster {
    link: NodeLink,
    role: Role,
    address: String,
    remotes: Arc<Remotes>,
    images: Arc<PeerImageSockets>,
}

/// A command for the supervisor.
enum MembershipCommand {
    Init(Box<SwarmInitOptions>, oneshot::Sender<Result<NodeId, MemberError>>),
    Restore(Box<SnapshotRestoreOptions>, oneshot::Sender<Result<NodeId, MemberError>>),
    Join(Box<SwarmJoinOptions>, oneshot::Sender<Result<(), MemberError>>),
    Leave {
        force: bool,
        done: oneshot::Sender<Result<(), MemberError>>,
    },
    Unlock(UnlockKey, oneshot::Sender<Result<(), MemberError>>),
    /// The certificate has a new role, or the machine a new address.
    Restart,
}

/// The cluster's part of `info`.
#[derive(Debug, Clone, Default)]
pub struct MembershipInfo {
    pub node: String,
    pub address: String,
    pub state: &'static str,
    pub manager: bool,
    pub error: String,
    pub managers: Vec<ManagerAddress>,
    pub has_session: bool,
}

impl Member {
    fn now(&self) -> MemberSnapshot {
        self.inner.now.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, now: MemberSnapshot) {
        *self.inner.now.write().unwrap_or_else(PoisonError::into_inner) = now;
        self.inner.changed.notify_waiters();
    }

    /// Returns the control plane, if this node has one: on its own, or as a manager.
    pub fn control(&self) -> Option<ControlApi> {
        self.now().control
    }

    /// Asks the leader whether a command is waiting for the deletion of a named volume, or of a service's anonymous ones.
    #[hoist_toolbox::boxed]
    pub async fn is_deletion_ordered(&self, record_id: &str) -> bool {
        let Some(machine) = self.now().machine else { return false };
        machine.may_delete(record_id).await
    }

    /// Waits until this node leads, alone or in a cluster. Returns its control plane, and a token that is cancelled when
    /// that ends.
    #[hoist_toolbox::boxed]
    pub async fn next_term(&self) -> (ControlApi, CancellationToken) {
        loop {
            let changed = self.inner.changed.notified();
            let MemberSnapshot { control: Some(control), leadership: Some(leadership), .. } = self.now() else {
                changed.await;
                continue;
            };
            tokio::select! {
                term = leadership.next_term() => return (control, term),
                () = changed => {}
            }
        }
    }

    /// Returns whether this node is part of a cluster that others can join, even if it is still the only node.
    pub fn is_active(&self) -> bool {
        self.now().place.is_some()
    }

    /// Returns the leader, if this node is a manager but not the leader.
    pub fn other_leader(&self) -> Option<NodeId> {
        let now = self.now();
        now.place?;
        now.leadership.filter(|leadership| !leadership.leads())?.remote_leader().map(|(node, _)| node)
    }

    /// Returns whether this node is one of a cluster's managers, but not their leader.
    pub fn is_follower(&self) -> bool {
        let now = self.now();
        now.place.is_some() && now.leadership.is_some_and(|leadership| !leadership.leads())
    }

    /// Like [`Self::other_leader`], for a change: waits for an election that is under way or due. Without that, a change
    /// could go to a lost leader, or be refused by a new one that has yet to apply its predecessor's last writes.
    #[hoist_toolbox::boxed]
    pub async fn other_leader_for_change(&self) -> Option<NodeId> {
        if self.is_follower() {
            self.caught_up().await;
        }
        self.other_leader()
    }

    /// Waits until this node has received everything that was acknowledged before the call, and returns whether it has.
    /// On a manager that cannot reach a leader, the result is false.
    #[hoist_toolbox::boxed]
    pub async fn caught_up(&self) -> bool {
        match self.now().leadership {
            Some(leadership) => leadership.caught_up().await,
            None => true,
        }
    }

    /// On a standalone machine, waits until the agent has described it. Before that, a command would find a machine that
    /// is not ready and has no CPUs.
    #[hoist_toolbox::boxed]
    pub async fn wait_until_described(&self) {
        // A GPU's driver or a full disk may hold the agent up, and most commands do not need it.
        const TIMEOUT: Duration = Duration::from_secs(5);

        let Some((control, node)) = self.control().zip(self.node()).filter(|_| !self.is_active()) else { return };
        if tokio::time::timeout(TIMEOUT, control.wait_until_ready(&node)).await.is_err() {
            tracing::warn!("the agent has not described this machine yet, so services and jobs cannot start");
        }
    }

    /// Returns the leader's raft id, on a manager.
    pub fn leader(&self) -> Option<u64> {
        self.now().leadership.map(|leadership| leadership.status().leader)
    }

    /// Returns raft's status, on a manager.
    pub fn raft(&self) -> Option<hoist_manager::RaftStatus> {
        self.now().leadership.map(|leadership| leadership.status())
    }

    /// Returns the id of the cluster that this node takes part in.
    pub fn cluster(&self) -> Option<ClusterId> {
        Some(self.now().place?.link.credentials().identity().subject.cluster.clone())
    }

    /// Returns a future that is ready once this node's role or cluster may have changed after this call.
    pub fn changed(&self) -> Notified<'_> {
        self.inner.changed.notified()
    }

    /// Returns this node's id in the cluster.
    pub fn node(&self) -> Option<NodeId> {
        self.now().node
    }

    /// Serves the API to requests that arrive through the cluster.
    pub fn set_node_api(&self, api: Arc<dyn NodeApi>) {
        // This fails only if it is already set, and the daemon has a single API.
        let _ = self.inner.api.set(api);
    }

    /// Returns the cluster's part of `info`.
    pub fn membership_info(&self) -> MembershipInfo {
        let now = self.now();
        if now.locked {
            return MembershipInfo { state: "locked", error: now.error, ..MembershipInfo::default() };
        }
        match now.place {
            None if now.error.is_empty() => MembershipInfo { state: "inactive", ..MembershipInfo::default() },
            None => MembershipInfo { state: "error", error: now.error, ..MembershipInfo::default() },
            Some(place) => {
                let expelled = place.remotes.expelled();
                MembershipInfo {
                    node: now.node.map(|node| node.to_string()).unwrap_or_default(),
                    address: address::host(&place.address).to_owned(),
                    state: if expelled.is_some() { "error" } else { "active" },
                    manager: place.role == Role::Manager,
                    error: expelled.or_else(|| place.remotes.lasting_failure()).unwrap_or(now.error),
                    managers: place.remotes.managers(),
                    has_session: place.remotes.has_session(),
                }
            }
        }
    }

    /// Makes this machine the first manager of a cluster.
    ///
    /// # Errors
    /// Fails if this machine is already in a cluster, or cannot be reached at the given address.
    #[hoist_toolbox::boxed]
    pub async fn init(&self, init: SwarmInitOptions) -> Result<NodeId, MemberError> {
        self.ask(|done| MembershipCommand::Init(Box::new(init), done)).await
    }

    /// Makes this machine the only manager of a saved cluster.
    ///
    /// # Errors
    /// Fails if this machine is in a cluster, if the snapshot cannot be opened, or if other nodes cannot reach it at
    /// the given address.
    #[hoist_toolbox::boxed]
    pub async fn restore(&self, restore: SnapshotRestoreOptions) -> Result<NodeId, MemberError> {
        self.ask(|done| MembershipCommand::Restore(Box::new(restore), done)).await
    }

    /// Adds this machine to a cluster.
    ///
    /// # Errors
    /// Fails if this machine is already in a cluster, or if the cluster rejects it.
    #[hoist_toolbox::boxed]
    pub async fn join(&self, join: SwarmJoinOptions) -> Result<(), MemberError> {
        self.ask(|done| MembershipCommand::Join(Box::new(join), done)).await
    }

    /// Removes this machine from its cluster.
    ///
    /// # Errors
    /// Fails if this machine is not in a cluster, or is a manager and `force` is not set.
    #[hoist_toolbox::boxed]
    pub async fn leave(&self, force: bool) -> Result<(), MemberError> {
        self.ask(|done| MembershipCommand::Leave { force, done }).await?;
        self.wait_until_described().await;
        Ok(())
    }

    /// Starts a manager whose keys are locked.
    ///
    /// # Errors
    /// Fails if the key is wrong, or nothing is locked.
    #[hoist_toolbox::boxed]
    pub async fn unlock(&self, key: &str) -> Result<(), MemberError> {
        let key: UnlockKey = key.parse().map_err(|_| MemberError::WrongKey)?;
        self.ask(|done| MembershipCommand::Unlock(key, done)).await
    }

    /// Brings a change of the unlock key to this manager's disk, before it is acknowledged.
    ///
    /// # Errors
    /// Fails if the files of the keys cannot be written.
    pub fn apply_unlock_key(&self, control: &ControlApi) -> Result<(), MemberError> {
        self.inner.lock.align(control).map(drop)
    }

    async fn ask<R>(
        &self,
        wish: impl FnOnce(oneshot::Sender<Result<R, MemberError>>) -> MembershipCommand,
    ) -> Result<R, MemberError> {
        let (done, answer) = oneshot::channel();
        self.inner.wishes.send(wish(done)).await.map_err(|_| MemberError::Stopping)?;
        answer.await.unwrap_or(Err(MemberError::Stopping))
    }
}
