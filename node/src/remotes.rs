//! The managers that this node knows, and the connection to the leader.

use std::{
    future::Future,
    path::PathBuf,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use hoist_agent::{Dispatchers, ManagerConnection, connection};
use hoist_link::{DialTarget, NodeLink};
use hoist_manager::{LEADER_ADDRESS_KEY, LEADER_NODE_KEY};
use hoist_proto::{
    id::NodeId,
    spec::{Node, NodeTls, Role},
    wire::{EXPELLED, EXPELLED_DUPLICATE, ManagerAddress, SessionMessage},
};
use hoist_toolbox::json;
use tokio::sync::{Notify, watch};
use tonic::{Code, Status};

use super::{Member, disk_age::DiskAge, file::NodeFile};

/// Longer than an election takes.
const REPORTED_AFTER: Duration = Duration::from_secs(10);

/// The known managers, and the leader's record of this node.
pub struct Remotes {
    member: Member,
    link: NodeLink,
    dir: PathBuf,
    state: Mutex<RemotesState>,
    /// The address at which others reach this node now.
    address: String,
    /// Notified when the certificate has to be renewed.
    pub renew: Notify,
    /// This node's record, as the leader sent it.
    pub record: watch::Sender<Option<Arc<Node>>>,
    pub disk_age: DiskAge,
}

struct RemotesState {
    file: NodeFile,
    /// The leader that the last manager named when it refused a request.
    leader: Option<(NodeId, String)>,
    next: usize,
    /// The address of the latest connection.
    current: String,
    /// How many managers have been tried since the last response.
    tried: usize,
    /// Why the managers permanently reject this node, if they do.
    expelled: Option<String>,
    /// Whether the reason is that its original is connected.
    is_duplicate: bool,
    /// Since when it has no session, and why the last attempt has failed.
    failure: Option<(Instant, String)>,
}

impl Remotes {
    pub fn new(link: NodeLink, dir: PathBuf, file: NodeFile, address: String, member: Member) -> Self {
        let state = Mutex::new(RemotesState {
            file,
            leader: None,
            next: 0,
            current: String::new(),
            tried: 0,
            expelled: None,
            is_duplicate: false,
            failure: None,
        });
        Self {
            disk_age: DiskAge::load(&dir),
            member,
            link,
            dir,
            state,
            address,
            renew: Notify::new(),
            record: watch::Sender::new(None),
        }
    }

    fn state(&self) -> MutexGuard<'_, RemotesState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns why the managers permanently reject this node, if they do.
    pub fn expelled(&self) -> Option<String> {
        self.state().expelled.clone()
    }

    pub fn is_duplicate(&self) -> bool {
        self.state().is_duplicate
    }

    /// Returns whether a leader has accepted this node, and that session has not ended.
    pub fn has_session(&self) -> bool {
        let was_accepted = self.record.borrow().is_some();
        was_accepted && self.state().failure.is_none()
    }

    /// Says why the node has been without a leader for a while, if it has.
    pub fn lasting_failure(&self) -> Option<String> {
        let (_, why) = self.state().failure.clone().filter(|(since, _)| since.elapsed() > REPORTED_AFTER)?;
        Some(format!(
            "this node reaches no leader: {why}. If the managers have new addresses or another root certificate, it has to join again"
        ))
    }

    /// Waits until the managers have taken this machine for the node that it says it is.
    pub async fn accepted(&self) {
        // The sender lives as long as `self`.
        let _ = self.record.subscribe().wait_for(Option::is_some).await;
    }

    pub fn save_generation(&self, generation: u64) {
        self.change_file(|file| file.generation = Some(generation));
    }

    fn change_file(&self, change: impl FnOnce(&mut NodeFile)) {
        let mut state = self.state();
        let before = state.file.clone();
        change(&mut state.file);
        if state.file != before
            && let Err(error) = state.file.save(&self.dir)
        {
            tracing::error!(%error, "cannot save what the node knows about its managers");
        }
    }

    /// Chooses the manager for the next attempt after a failed request, and returns whether to make it at once. That
    /// says nothing about the node's session, which may be working.
    pub fn try_another(&self, why: &Status) -> bool {
        let mut state = self.state();
        let text = |name: &str| why.metadata().get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
        let hint = text(LEADER_NODE_KEY).and_then(|node| node.parse().ok()).zip(text(LEADER_ADDRESS_KEY));
        if let Some(reason) = text(EXPELLED) {
            state.is_duplicate = reason == EXPELLED_DUPLICATE;
            state.expelled = Some(why.message().to_owned());
        }
        if why.code() == Code::Aborted {
            // This node ended the session itself.
            return true;
        }
        if state.tried == 0
            && let Some(at) = state.file.managers.iter().position(|manager| manager.address == state.current)
        {
            // Try this manager last: if its machine is lost, a connection takes seconds to fail.
            state.next = at + 1;
        }
        state.tried += 1;
        if hint.is_some() && hint != state.leader {
            state.leader = hint;
            return state.tried <= state.file.managers.len() + 1;
        }
        state.leader = None;
        // Try every manager once before pausing.
        if state.tried <= state.file.managers.len() {
            return true;
        }
        state.tried = 0;
        false
    }

    /// Returns all known managers.
    pub fn managers(&self) -> Vec<ManagerAddress> {
        self.state().file.managers.iter().cloned().map(Into::into).collect()
    }

    /// Replaces the known managers, and stores them.
    pub fn set_managers(&self, managers: Vec<ManagerAddress>) {
        if managers.is_empty() {
            return;
        }

        let mut managers: Vec<super::file::KnownManager> = managers.into_iter().map(Into::into).collect();
        managers.sort_by(|a, b| a.node.cmp(&b.node));
        self.change_file(|file| file.managers = managers);
    }
}

impl Dispatchers for Remotes {
    fn next(&self) -> ManagerConnection {
        let mut state = self.state();
        if let Some((node, address)) = state.leader.clone() {
            state.current = address;
            return connection(self.link.channel(&state.current, DialTarget::Node(node)));
        }
        let count = state.file.managers.len().max(1);
        let at = state.next % count;
        state.next = at + 1;
        // If no manager is known, this node itself may be one.
        let address = state.file.managers.get(at).map_or(&state.file.advertise, |manager| &manager.address).clone();
        state.current = if address == state.file.advertise { self.address.clone() } else { address };
        connection(self.link.channel(&state.current, DialTarget::Manager))
    }

    fn ended(&self, why: &Status) -> bool {
        let has_next = self.try_another(why);

        let mut state = self.state();
        let since = state.failure.as_ref().map_or_else(Instant::now, |(since, _)| *since);
        state.failure = Some((since, why.message().to_owned()));
        has_next
    }

    fn heard(&self, news: SessionMessage) {
        {
            let mut state = self.state();
            (state.tried, state.expelled) = (0, None);
            state.failure = None;
        }
        self.set_managers(news.managers);
        let credentials = self.link.credentials();
        if !news.roots.is_empty() && news.roots != credentials.roots_pem() {
            match credentials.with_roots(&news.roots) {
                Ok(fresh) => {
                    if let Err(error) = fresh.save(&self.dir, |key| self.member.inner.lock.seal(key)) {
                        tracing::error!(%error, "cannot save the cluster's root certificates");
                    }
                    tracing::info!("the cluster's root certificates have changed");
                    self.link.replace(fresh);
                }
                Err(error) => tracing::error!(%error, "cannot use the cluster's new root certificates"),
            }
        }
        let Ok(record) = json::from_slice::<Node>(&news.node) else { return };
        let manager = credentials.identity().subject.role == Role::Manager;
        if news.renew || record.manager != manager {
            self.renew.notify_one();
        }
        self.record.send_replace(Some(Arc::new(record)));
    }

    fn address(&self) -> String {
        self.address.clone()
    }

    fn disk_age(&self) -> u64 {
        self.disk_age.seconds()
    }

    fn tls(&self) -> Option<NodeTls> {
        let credentials = self.link.credentials();
        let identity = credentials.identity();
        Some(NodeTls {
            trust: credentials.roots_pem(),
            issuer: identity.issuer.clone(),
            issuer_key: identity.issuer_key.clone(),
            generation: identity.subject.generation,
        })
    }

    fn changed(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        let mut changes = self.link.changes();
        changes.mark_unchanged();
        Box::pin(async move {
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        })
    }
}
