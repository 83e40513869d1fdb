//! The thread that drives the raft node, and the handle that other modules use to access it.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        mpsc::{Receiver, RecvTimeoutError, SendError, Sender, TryRecvError, channel},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use hoist_store::{Proposal, ProposeError, Proposer, RecordChange, Store};
use raft::{
    SnapshotStatus,
    eraftpb::{ConfChangeV2, Message},
};
use tokio::sync::{Notify, oneshot, watch};

use crate::{
    RaftFailure, RaftLeaderStatus, RaftMemberStatus, RaftStartError, RaftTransport,
    config::{LogBootstrap, RaftNodeConfig},
    node::RaftNode,
    waiter::ProposalWaiter,
};

/// Raft's unit of time when there are peers. An election takes ten to twenty ticks.
pub const TICK_INTERVAL: Duration = Duration::from_millis(40);
/// How long to wait before a log that failed is opened again without a request.
const LOG_REOPEN_DELAY: Duration = Duration::from_secs(1);
/// The maximum number of requests that share one write.
const MAX_BATCH_REQUESTS: usize = 256;

enum RaftRequest {
    Propose { base: u64, changes: Vec<RecordChange>, waiter: ProposalWaiter },
    Step(Box<Message>),
    ChangeMembership { change: ConfChangeV2, waiter: ProposalWaiter },
    ReadIndex(ProposalWaiter),
    Members(oneshot::Sender<Vec<RaftMemberStatus>>),
    Transfer(u64),
    Unreachable(u64),
    SnapshotSent { to: u64, arrived: bool },
    Welcome(oneshot::Sender<Result<(), RaftStartError>>),
    Stop,
}

/// A running raft node. Cheap to clone; the node stops on [`Raft::stop`] or when the last clone is dropped.
#[derive(Clone)]
pub struct Raft {
    requests: Sender<RaftRequest>,
    /// For a manually driven node: notified when there is something to do.
    asked: Option<Arc<Notify>>,
    status: watch::Receiver<RaftLeaderStatus>,
    failure: watch::Receiver<Option<RaftFailure>>,
    thread: Arc<Mutex<Option<JoinHandle<()>>>>,
}

impl std::fmt::Debug for Raft {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Raft").finish_non_exhaustive()
    }
}

impl Raft {
    /// Opens the log, replays it into `store` and becomes the store's proposer.
    ///
    /// Returns when the store is as it was when the log was last written (with peers: as far as this node's own log
    /// goes).
    pub async fn start(
        config: RaftNodeConfig,
        store: Store,
        transport: impl RaftTransport,
    ) -> Result<Self, RaftStartError> {
        let (requests, receiver) = channel();
        let (ready, started) = oneshot::channel();
        let (report, status) = watch::channel(RaftLeaderStatus::default());
        let (failing, failure) = watch::channel(None);
        let for_thread = store.clone();
        let thread = std::thread::Builder::new()
            .name("raft".into())
            .spawn(move || {
                let transport = Box::new(transport);
                let driver = RaftDriver { config, store: for_thread, transport, node: None, report, failing };
                driver.run(&receiver, ready);
            })
            .map_err(RaftStartError::Thread)?;
        started.await.unwrap_or(Err(RaftStartError::Ended))?;
        let raft = Self { requests, asked: None, status, failure, thread: Arc::new(Mutex::new(Some(thread))) };
        store.serve(Arc::new(raft.clone()));
        Ok(raft)
    }

    /// Like `start`, but without a thread or a clock: the owner of the [`ManualRaftDriver`] decides when requests are
    /// handled and when time passes.
    pub fn start_manual(
        config: RaftNodeConfig,
        store: Store,
        transport: impl RaftTransport,
    ) -> Result<(Self, ManualRaftDriver), RaftStartError> {
        let (requests, receiver) = channel();
        let (report, status) = watch::channel(RaftLeaderStatus::default());
        let (failing, failure) = watch::channel(None);
        let asked = Arc::new(Notify::new());
        let transport = Box::new(transport);
        let mut driver = RaftDriver { config, store: store.clone(), transport, node: None, report, failing };
        driver.open()?;
        driver.publish_status();
        let raft = Self { requests, asked: Some(asked.clone()), status, failure, thread: Arc::default() };
        store.serve(Arc::new(raft.clone()));
        Ok((raft, ManualRaftDriver { driver, requests: receiver, asked }))
    }

    fn send(&self, request: RaftRequest) -> Result<(), SendError<RaftRequest>> {
        let sent = self.requests.send(request);
        if let Some(asked) = &self.asked {
            asked.notify_one();
        }
        sent
    }

    /// Passes on a message from a peer.
    pub fn step(&self, message: Message) {
        // A stopped node ignores messages, like a node that is down.
        let _ = self.send(RaftRequest::Step(Box::new(message)));
    }

    /// Returns a receiver for the current leader, as far as this manager knows it; it is notified when the leader
    /// changes.
    pub fn status(&self) -> watch::Receiver<RaftLeaderStatus> {
        self.status.clone()
    }

    /// Waits until the node has failed permanently, and returns the reason.
    pub async fn failed(&self) -> RaftFailure {
        let mut failure = self.failure.clone();
        let why = failure.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        match why {
            Some(why) => why,
            // The node was stopped deliberately and has not failed.
            None => std::future::pending().await,
        }
    }

    /// Changes the membership; returns when the change has been applied or lost.
    pub async fn change_membership(&self, change: ConfChangeV2) -> Result<(), ProposeError> {
        self.ask(|waiter| RaftRequest::ChangeMembership { change, waiter }).await.map(drop)
    }

    /// Returns when everything that was acknowledged before the call has been applied here; works on any manager. Waits
    /// while there is no leader.
    pub async fn barrier(&self) -> Result<u64, ProposeError> {
        self.ask(RaftRequest::ReadIndex).await
    }

    /// Returns the managers as the leader sees them. A follower returns its local view without querying the leader.
    pub async fn members(&self) -> Vec<RaftMemberStatus> {
        let (sender, answer) = oneshot::channel();
        let _ = self.send(RaftRequest::Members(sender));
        answer.await.unwrap_or_default()
    }

    /// Asks the leader to hand over to another manager.
    pub fn transfer_to(&self, id: u64) {
        let _ = self.send(RaftRequest::Transfer(id));
    }

    /// Reports that messages to a manager do not arrive.
    pub fn unreachable(&self, id: u64) {
        let _ = self.send(RaftRequest::Unreachable(id));
    }

    /// Reports whether a snapshot that was sent has arrived.
    pub fn snapshot_sent(&self, to: u64, arrived: bool) {
        let _ = self.send(RaftRequest::SnapshotSent { to, arrived });
    }

    /// Prepares the log for managers that join with an empty one: they need a snapshot instead of the first entries,
    /// because no entry contains the first membership.
    pub async fn prepare_for_joiners(&self) -> Result<(), RaftStartError> {
        let (sender, answer) = oneshot::channel();
        let _ = self.send(RaftRequest::Welcome(sender));
        answer.await.unwrap_or(Err(RaftStartError::Ended))
    }

    async fn ask(&self, request: impl FnOnce(ProposalWaiter) -> RaftRequest) -> Result<u64, ProposeError> {
        let (waiter, answer) = oneshot::channel();
        let sent = self.send(request(waiter));
        sent.map_err(|_| ProposeError::Stopped)?;
        answer.await.unwrap_or(Err(ProposeError::Stopped))
    }

    /// Stops the node after it has handled earlier proposals. Returns when the log is closed.
    pub async fn stop(&self) {
        let _ = self.send(RaftRequest::Stop);
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(thread) = thread
            && tokio::task::spawn_blocking(move || thread.join()).await.is_ok_and(|joined| joined.is_err())
        {
            tracing::error!("the raft thread panicked");
        }
    }
}

impl Proposer for Raft {
    fn propose(&self, base: u64, changes: Vec<RecordChange>) -> Proposal<'_> {
        let (waiter, answer) = oneshot::channel();
        let sent = self.send(RaftRequest::Propose { base, changes, waiter });
        Box::pin(async move {
            sent.map_err(|_| ProposeError::Stopped)?;
            answer.await.unwrap_or(Err(ProposeError::Stopped))
        })
    }
}

/// The state that the thread owns.
struct RaftDriver {
    config: RaftNodeConfig,
    store: Store,
    transport: Box<dyn RaftTransport>,
    /// `None` after a write has failed; the next request opens the log again, or else the next attempt after a pause.
    node: Option<RaftNode>,
    report: watch::Sender<RaftLeaderStatus>,
    /// Why the node has failed permanently, if it has.
    failing: watch::Sender<Option<RaftFailure>>,
}

impl Drop for RaftDriver {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.failing.send_replace(Some(RaftFailure::Panicked));
        }
        if let Some(node) = &mut self.node {
            node.fail_waiting(&ProposeError::Stopped);
        }
    }
}

/// Drives a node that has no thread. Dropping it is like a power cut: nothing is handled any more.
pub struct ManualRaftDriver {
    driver: RaftDriver,
    requests: Receiver<RaftRequest>,
    asked: Arc<Notify>,
}

impl std::fmt::Debug for ManualRaftDriver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Hand").finish_non_exhaustive()
    }
}

impl ManualRaftDriver {
    /// Waits until there is a request.
    pub async fn wait_for_request(&self) {
        self.asked.notified().await;
    }

    /// Handles pending requests; `tick` indicates that one [`TICK_INTERVAL`] has passed. Returns false after a request
    /// to stop.
    pub fn run_once(&mut self, tick: bool) -> bool {
        if tick {
            self.driver.reopen();
        }
        self.driver.run_once(None, &self.requests, tick)
    }
}

impl RaftDriver {
    fn run(mut self, requests: &Receiver<RaftRequest>, ready: oneshot::Sender<Result<(), RaftStartError>>) {
        if let Err(err) = self.open() {
            let _ = ready.send(Err(err));
            return;
        }
        self.publish_status();
        if ready.send(Ok(())).is_err() {
            return;
        }
        let mut next_tick = Instant::now() + TICK_INTERVAL;
        loop {
            let first = match self.wait(requests, next_tick) {
                Ok(request) => Some(request),
                Err(RecvTimeoutError::Timeout) => {
                    self.reopen();
                    None
                }
                Err(RecvTimeoutError::Disconnected) => break,
            };
            let is_time = Instant::now() >= next_tick;
            let goes_on = self.run_once(first, requests, is_time);
            if is_time {
                next_tick = Instant::now() + TICK_INTERVAL;
            }
            if !goes_on {
                break;
            }
        }
    }

    /// Handles pending requests and the work that results from them; returns false after a request to stop.
    fn run_once(&mut self, first: Option<RaftRequest>, requests: &Receiver<RaftRequest>, tick: bool) -> bool {
        let mut stopping = false;
        let mut batch: Vec<RaftRequest> = first.into_iter().collect();
        while batch.len() < MAX_BATCH_REQUESTS {
            match requests.try_recv() {
                Ok(request) => batch.push(request),
                Err(TryRecvError::Empty | TryRecvError::Disconnected) => break,
            }
        }
        for request in batch {
            stopping |= matches!(request, RaftRequest::Stop);
            self.take(request);
        }
        if let Some(node) = &mut self.node {
            if tick {
                node.tick();
            }
            if let Err(err) = node.run_ready(&mut *self.transport) {
                self.fail(&err);
            }
        }
        self.publish_status();
        !stopping && self.failing.borrow().is_none()
    }

    /// Waits for the next request or tick. A single node needs no clock: it sleeps until there is a request.
    fn wait(&self, requests: &Receiver<RaftRequest>, next_tick: Instant) -> Result<RaftRequest, RecvTimeoutError> {
        match &self.node {
            Some(node) if node.is_sole_voter() && !node.is_compacting() => {
                requests.recv().map_err(|_| RecvTimeoutError::Disconnected)
            }
            Some(_) => requests.recv_timeout(next_tick.saturating_duration_since(Instant::now())),
            // No further requests may arrive, because a leader's control loops stop when its log fails.
            None => requests.recv_timeout(LOG_REOPEN_DELAY),
        }
    }

    /// Publishes the leadership status if it has changed.
    fn publish_status(&self) {
        let now = self.node.as_ref().map(RaftNode::status).unwrap_or_default();
        self.report.send_if_modified(|told| {
            let news = !told.same_leadership(&now);
            *told = now;
            news
        });
    }

    fn open(&mut self) -> Result<(), RaftStartError> {
        let mut node = RaftNode::open(&self.config, self.store.clone())?;
        // This applies to the first start only: managers that join later must stay.
        self.config.begin = LogBootstrap::Alone;
        self.config.restore = None;
        node.run_ready(&mut *self.transport)?;
        if node.is_sole_voter() && !node.is_caught_up() {
            return Err(RaftStartError::Ended);
        }
        self.node = Some(node);
        Ok(())
    }

    /// Opens a log that failed, if it can be written again.
    fn reopen(&mut self) {
        if self.node.is_none()
            && self.failing.borrow().is_none()
            && let Err(err) = self.open()
        {
            tracing::error!("cannot open the cluster's log: {}", hoist_toolbox::chain(&err));
        }
    }

    fn take(&mut self, request: RaftRequest) {
        match request {
            RaftRequest::Stop => {}
            RaftRequest::Propose { base, changes, waiter } => {
                if let Some(why) = self.failing.borrow().clone() {
                    let _ = waiter.send(Err(ProposeError::Storage(why.to_string())));
                    return;
                }
                if self.node.is_none()
                    && let Err(err) = self.open()
                {
                    let _ = waiter.send(Err(ProposeError::Storage(hoist_toolbox::chain(&err))));
                    return;
                }
                if let Some(node) = &mut self.node {
                    node.propose(base, &changes, waiter);
                }
            }
            RaftRequest::Step(message) => {
                // A follower receives no proposals, so the log is reopened when a peer's message arrives.
                self.reopen();
                match &mut self.node {
                    // A manager that has set its log aside has a new id, and the leader still sends to the old one.
                    Some(node) if message.to != node.status().id => {}
                    Some(node) if node.is_outdated_by(&message) => {
                        drop(self.failing.send_replace(Some(RaftFailure::Outdated)))
                    }
                    Some(node) => node.step(*message),
                    None => {}
                }
            }
            RaftRequest::ChangeMembership { change, waiter } => match &mut self.node {
                Some(node) => node.change_membership(change, waiter),
                None => drop(waiter.send(Err(ProposeError::Dropped))),
            },
            RaftRequest::ReadIndex(waiter) => match &mut self.node {
                Some(node) => node.read_index(waiter),
                None => drop(waiter.send(Err(ProposeError::Dropped))),
            },
            RaftRequest::Members(answer) => {
                let _ = answer.send(self.node.as_ref().map(RaftNode::members).unwrap_or_default());
            }
            RaftRequest::Welcome(answer) => {
                let outcome = self.node.as_mut().map_or(Err(RaftStartError::Ended), RaftNode::prepare_for_joiners);
                let _ = answer.send(outcome);
            }
            RaftRequest::Transfer(id) => self.with_node(|node| node.transfer_to(id)),
            RaftRequest::Unreachable(id) => self.with_node(|node| node.unreachable(id)),
            RaftRequest::SnapshotSent { to, arrived } => {
                let status = if arrived { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
                self.with_node(|node| node.snapshot_sent(to, status));
            }
        }
    }

    fn with_node(&mut self, act: impl FnOnce(&mut RaftNode)) {
        if let Some(node) = &mut self.node {
            act(node);
        }
    }

    /// Handles a failed write (the disk may be full): reports it to all waiting callers, and closes the log, because
    /// its contents in memory and on disk may differ.
    fn fail(&mut self, err: &RaftStartError) {
        let text = hoist_toolbox::chain(err);
        tracing::error!("the cluster's log failed: {text}");
        if let Some(mut node) = self.node.take() {
            node.fail_waiting(&ProposeError::Storage(text.clone()));
        }
        if matches!(err, RaftStartError::Decode(_)) {
            // Reopening the log would fail with the same error.
            self.failing.send_replace(Some(RaftFailure::Unreadable(text)));
        }
    }
}
