//! Tracks whether this manager is the leader, and runs the work that only the leader does.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use hoist_proto::id::NodeId;
use hoist_raft::{Raft, RaftLeaderStatus as RaftStatus};
use hoist_store::{ProposeError, StoreError};
use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;
use tonic::{Status, metadata::MetadataValue};

use crate::error::ManagerError;

/// The metadata keys under which a refusal names the leader.
pub const LEADER_ADDRESS_KEY: &str = "hoist-leader-address";
pub const LEADER_NODE_KEY: &str = "hoist-leader-node";

/// How long a read waits for the leader's confirmation: longer than the managers need to elect another one.
const READ_BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

/// Finds a manager's node and address by its raft id.
pub(crate) type ManagerLookup = Arc<dyn Fn(u64) -> Option<(NodeId, String)> + Send + Sync>;

/// Tracks whether this manager is the leader. Clones share the same state.
#[derive(Clone)]
pub struct Leadership {
    raft: Raft,
    status: watch::Receiver<RaftStatus>,
    /// Whether the last read timed out.
    is_cut_off: Arc<AtomicBool>,
    /// Holds a token while this manager is the leader; the token is cancelled when leadership is lost.
    token: Arc<watch::Sender<Option<CancellationToken>>>,
    lookup: ManagerLookup,
}

impl std::fmt::Debug for Leadership {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Leadership").field("status", &*self.status.borrow()).finish_non_exhaustive()
    }
}

impl Leadership {
    pub(crate) fn new(raft: &Raft, lookup: ManagerLookup) -> Self {
        Self {
            raft: raft.clone(),
            status: raft.status(),
            is_cut_off: Arc::default(),
            token: Arc::new(watch::Sender::new(None)),
            lookup,
        }
    }

    /// Whether this manager is the leader and its loops are running.
    pub fn leads(&self) -> bool {
        self.token().is_some()
    }

    /// Waits until this manager is the leader and its loops are running.
    pub(crate) async fn wait_until_leading(&self) {
        // The sender lives as long as `self`.
        let _ = self.token.subscribe().wait_for(Option::is_some).await;
    }

    /// Waits until this manager is the leader; returns a token that is cancelled when it no longer is.
    #[hoist_toolbox::boxed]
    pub async fn next_term(&self) -> CancellationToken {
        let mut tokens = self.token.subscribe();
        loop {
            if let Some(token) = tokens.borrow_and_update().clone().filter(|token| !token.is_cancelled()) {
                return token;
            }
            // The sender lives as long as `self`.
            let _ = tokens.changed().await;
        }
    }

    /// Returns true when this manager, leader or not, has applied everything that was acknowledged before the call.
    /// Returns false if no leader could confirm that, in which case its state may be out of date.
    #[hoist_toolbox::boxed]
    pub async fn caught_up(&self) -> bool {
        // Once a read has timed out, others do not wait as long as no leader is known.
        if self.is_cut_off.load(Ordering::Relaxed) && self.status().leader == 0 {
            return false;
        }
        let heard = matches!(tokio::time::timeout(READ_BARRIER_TIMEOUT, self.raft.barrier()).await, Ok(Ok(_)));
        self.is_cut_off.store(!heard, Ordering::Relaxed);
        heard
    }

    /// Returns raft's status.
    pub fn status(&self) -> RaftStatus {
        *self.status.borrow()
    }

    /// Returns the leader's node and address, if another manager is the leader.
    pub fn remote_leader(&self) -> Option<(NodeId, String)> {
        let status = self.status();
        if status.leader == 0 || status.leader == status.id { None } else { (self.lookup)(status.leader) }
    }

    /// Returns the token that is cancelled when this manager loses leadership; `None` if it is not the leader.
    pub(crate) fn token(&self) -> Option<CancellationToken> {
        self.token.borrow().clone()
    }

    /// Returns the leader's token, or an error that identifies the current leader.
    pub(crate) fn require(&self) -> Result<CancellationToken, Status> {
        if let Some(token) = self.token() {
            return Ok(token);
        }
        let Some((node, address)) = self.remote_leader() else {
            return Err(Status::unavailable("the managers have no leader now: too few of them can reach each other"));
        };
        let mut status = Status::failed_precondition(format!("this manager is not the leader ({address} is)"));
        if let (Ok(node), Ok(address)) = (MetadataValue::try_from(node.as_str()), MetadataValue::try_from(&address)) {
            status.metadata_mut().insert(LEADER_NODE_KEY, node);
            status.metadata_mut().insert(LEADER_ADDRESS_KEY, address);
        }
        Err(status)
    }

    fn set(&self, token: Option<CancellationToken>) {
        self.token.send_replace(token);
    }

    /// Starts the loops with `begin` whenever this manager becomes the leader, and stops them when it loses leadership;
    /// runs until cancelled.
    ///
    /// A loop exits immediately when a write shows that this manager is no longer the leader; that is not an error.
    pub(crate) async fn run<B, F>(&self, begin: B, cancel: CancellationToken) -> Result<(), ManagerError>
    where
        B: Fn(CancellationToken) -> F + Send,
        F: Future<Output = Result<JoinSet<Result<(), ManagerError>>, ManagerError>> + Send,
    {
        let mut status = self.status.clone();
        loop {
            let led = tokio::select! {
                biased;
                () = cancel.cancelled() => return Ok(()),
                led = status.wait_for(|status| status.leads) => match led {
                    Ok(led) => *led,
                    Err(_) => return Ok(()),
                },
            };
            let token = cancel.child_token();
            let work = async {
                let mut loops = begin(token.clone()).await?;
                tracing::info!(term = led.term, "this manager is now the leader");
                self.set(Some(token.clone()));
                let ended = loop {
                    match loops.join_next().await {
                        Some(Ok(Ok(()))) => {}
                        Some(Ok(Err(error))) => break Err(error),
                        Some(Err(error)) if error.is_panic() => break Err(ManagerError::Panicked("control plane")),
                        Some(Err(_)) => {}
                        None => break Ok(()),
                    }
                };
                token.cancel();
                while loops.join_next().await.is_some() {}
                ended
            };
            tokio::pin!(work);
            let ended = tokio::select! {
                biased;
                ended = &mut work => ended,
                () = over(&mut status, led.term) => {
                    token.cancel();
                    self.set(None);
                    work.await
                }
            };
            token.cancel();
            self.set(None);
            match ended {
                Ok(()) => {}
                Err(error) if is_deposed(&error) => {}
                Err(error) => return Err(error),
            }
            if cancel.is_cancelled() {
                return Ok(());
            }
            tracing::info!("this manager is no longer the leader");
            // A loop may fail on its own while raft sees nothing wrong: do not start over without a pause.
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    }
}

/// Waits until this manager is no longer the leader in the given term.
async fn over(status: &mut watch::Receiver<RaftStatus>, term: u64) {
    let _ = status.wait_for(|status| !status.leads || status.term != term).await;
}

/// Whether a loop exited because its manager is no longer the leader. Running loops wait for an unwritable log; if the
/// log is unwritable before they have started, the next term has to try again.
fn is_deposed(error: &ManagerError) -> bool {
    if let ManagerError::Bootstrap(StoreError::Propose(ProposeError::Storage(why))) = error {
        tracing::error!("this manager cannot take over as the leader: {why}");
        return true;
    }
    let (ManagerError::Loop(_, error) | ManagerError::Bootstrap(error)) = error else { return false };
    matches!(error, StoreError::Propose(ProposeError::NotLeader { .. } | ProposeError::Dropped | ProposeError::Stopped))
}
