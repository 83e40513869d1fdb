//! Owns the running manager, agent and port, and changes them one command at a time.

use std::sync::{Arc, OnceLock, RwLock};

use hoist_agent::IdentityError;
use hoist_link::UnlockKey;
use hoist_manager::ManagerError;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{
    Member, MemberError, MemberInner, MemberSnapshot, MembershipCommand, NodeDependencies, change,
    lock::Autolock,
    repair, restore,
    running::{ManagerStartMode, RunningNode, set_log_aside},
};

/// Owns the node's running components. [`Member`] is its handle.
pub struct Supervisor {
    pub(super) member: Member,
    running: Option<RunningNode>,
    wishes: mpsc::Receiver<MembershipCommand>,
    sender: mpsc::Sender<MembershipCommand>,
}

impl Supervisor {
    /// Starts this node in the role that its files define.
    ///
    /// # Errors
    /// Fails if the node cannot start in this role.
    #[hoist_toolbox::boxed]
    pub async fn start(parts: NodeDependencies) -> Result<Self, MemberError> {
        let (sender, wishes) = mpsc::channel(8);
        let lock = Autolock::new(parts.data_root.join("cluster"));
        let inner = MemberInner {
            parts,
            now: RwLock::default(),
            changed: tokio::sync::Notify::new(),
            wishes: sender.clone(),
            api: OnceLock::new(),
            lock,
        };
        let member = Member { inner: Arc::new(inner) };
        let mut supervisor = Self { member, running: None, wishes, sender };
        match supervisor.start_node().await {
            Err(MemberError::Locked) => supervisor.wait_locked().await,
            Err(error @ MemberError::Damaged { .. }) => supervisor.report_failure(&error).await,
            outcome => outcome?,
        }
        Ok(supervisor)
    }

    pub fn member(&self) -> &Member {
        &self.member
    }

    /// Waits for the unlock key. Until a user enters it, the node runs the tasks that it had.
    async fn wait_locked(&mut self) {
        tracing::warn!("the manager's keys are locked: run \"hoist swarm unlock\" to start it");
        self.run_offline(MemberSnapshot { locked: true, ..MemberSnapshot::default() }).await;
    }

    async fn report_failure(&mut self, error: &MemberError) {
        let error = hoist_toolbox::chain(error);
        tracing::error!("cannot run this node's part of the cluster: {error}");
        self.run_offline(MemberSnapshot { error, ..MemberSnapshot::default() }).await;
    }

    async fn run_offline(&mut self, state: MemberSnapshot) {
        let node = hoist_agent::node_id(&self.member.inner.parts.data_root).ok();
        if let Some(node) = &node {
            self.running = Some(RunningNode::start_offline(&self.member, node).await);
        }
        self.member.set(MemberSnapshot { node, ..state });
    }

    async fn unlock(&mut self, key: UnlockKey) -> Result<(), MemberError> {
        if !self.member.now().locked {
            return Err(MemberError::NotLocked);
        }
        let lock = &self.member.inner.lock;
        lock.set_unlock_key(Some(key));
        let checked = lock.check();
        if checked.is_err() {
            lock.set_unlock_key(None);
            return checked;
        }

        let started = self.start_node().await;
        if let Err(error) = &started {
            self.report_failure(error).await;
        }
        started
    }

    /// Starts this node in the role that its files define.
    pub(super) async fn start_node(&mut self) -> Result<(), MemberError> {
        self.start_node_with(ManagerStartMode::Log).await
    }

    /// Like [`start_node`](Self::start_node), but may start with something other than the existing log.
    pub(super) async fn start_node_with(&mut self, beginning: ManagerStartMode) -> Result<(), MemberError> {
        if let Some(offline) = self.running.take() {
            offline.stop().await;
        }

        let with_own_log = matches!(beginning, ManagerStartMode::Log);
        let (running, now) = match RunningNode::start(&self.member, self.sender.clone(), beginning).await {
            Err(MemberError::Manager(error)) if with_own_log && error.is_log_unusable() => {
                if !set_log_aside(&self.member, &error)? {
                    return Err(MemberError::OnlyLog(error));
                }
                RunningNode::start(&self.member, self.sender.clone(), ManagerStartMode::Log).await?
            }
            Err(MemberError::Damaged { path, .. } | MemberError::Identity(IdentityError::Malformed { path }))
                if repair::from_log(&self.member, &path)? =>
            {
                RunningNode::start(&self.member, self.sender.clone(), ManagerStartMode::Log).await?
            }
            started => started?,
        };
        self.running = Some(running);
        self.member.set(now);
        Ok(())
    }

    /// Stops the node's running components.
    pub(super) async fn stop_node(&mut self) {
        self.member.set(MemberSnapshot { node: self.member.node(), ..MemberSnapshot::default() });
        if let Some(running) = self.running.take() {
            running.stop().await;
        }
    }

    /// Executes commands until the token is cancelled, or a part of the node fails permanently.
    #[hoist_toolbox::boxed]
    pub async fn run(mut self, stop: CancellationToken) -> Result<(), MemberError> {
        let ended = loop {
            let failed = async {
                match &mut self.running {
                    Some(running) => running.failed().await,
                    None => std::future::pending::<ManagerError>().await,
                }
            };
            let wish = tokio::select! {
                () = stop.cancelled() => break Ok(()),
                error = failed => Err(error),
                wish = self.wishes.recv() => Ok(wish),
            };
            let wish = match wish {
                Ok(wish) => wish,
                Err(error) => {
                    self.stop_node().await;
                    match set_log_aside(&self.member, &error) {
                        Ok(true) => Some(MembershipCommand::Restart),
                        Ok(false) => break Err(error.into()),
                        Err(error) => break Err(error),
                    }
                }
            };
            match wish {
                None => break Ok(()),
                Some(MembershipCommand::Unlock(key, done)) => {
                    let outcome = self.unlock(key).await;
                    let _ = done.send(outcome);
                }
                Some(MembershipCommand::Init(init, done)) => {
                    let outcome = change::init(&mut self, *init).await;
                    let _ = done.send(outcome);
                }
                Some(MembershipCommand::Join(join, done)) => {
                    let outcome = change::join(&mut self, *join).await;
                    let _ = done.send(outcome);
                }
                Some(MembershipCommand::Restore(restore, done)) => {
                    let outcome = restore::restore(&mut self, *restore).await;
                    let _ = done.send(outcome);
                }
                Some(MembershipCommand::Leave { force, done }) => {
                    let outcome = change::leave(&mut self, force).await;
                    let _ = done.send(outcome);
                }
                Some(MembershipCommand::Restart) => {
                    self.stop_node().await;
                    self.restart_node().await;
                }
            }
        };
        self.stop_node().await;
        ended
    }

    /// Waits until the managers have heard from this node's agent, so that they can give it tasks.
    pub(super) async fn wait_until_registered(&self) {
        if let Some(confirmation) = self.running.as_ref().map(RunningNode::confirmation) {
            confirmation.cancelled().await;
        }
    }

    /// Starts this node in the role that its files define. If that fails, the node's status shows the error.
    pub(super) async fn restart_node(&mut self) {
        if let Err(error) = self.start_node().await {
            self.report_failure(&error).await;
        }
    }
}
