//! Owns the running manager, agent and port, and changes them one command at a time.

use std::sync::{Arc, OnceLock, RwLock};

use hoist_link::UnlockKey;
use hoist_manager::ManagerError;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{
    Inner, Member, MemberError, Now, Parts, Wish, change,
    lock::Lock,
    restore,
    running::{Beginning, Running, set_log_aside},
};

/// Owns everything that runs. [`Member`] is its handle.
pub struct Supervisor {
    pub(super) member: Member,
    running: Option<Running>,
    wishes: mpsc::Receiver<Wish>,
    sender: mpsc::Sender<Wish>,
}

impl Supervisor {
    /// Starts this node in the role that its files define.
    ///
    /// # Errors
    /// Fails if the node cannot start in this role.
    #[hoist_toolbox::boxed]
    pub async fn start(parts: Parts) -> Result<Self, MemberError> {
        let (sender, wishes) = mpsc::channel(8);
        let lock = Lock::new(parts.data_root.join("cluster"));
        let inner = Inner { parts, now: RwLock::default(), wishes: sender.clone(), api: OnceLock::new(), lock };
        let member = Member { inner: Arc::new(inner) };
        let mut supervisor = Self { member, running: None, wishes, sender };
        match supervisor.begin().await {
            Err(MemberError::Locked) => supervisor.wait_locked(),
            outcome => outcome?,
        }
        Ok(supervisor)
    }

    /// Returns the handle.
    pub fn member(&self) -> &Member {
        &self.member
    }

    /// Waits for the unlock key. Until a user enters it, only the containers keep running.
    fn wait_locked(&self) {
        tracing::warn!("the manager's keys are locked: run \"hoist swarm unlock\" to start it");
        let node = hoist_agent::node_id(&self.member.inner.parts.data_root).ok();
        self.member.set(Now { node, locked: true, ..Now::default() });
    }

    async fn unlock(&mut self, key: UnlockKey) -> Result<(), MemberError> {
        if !self.member.now().locked {
            return Err(MemberError::NotLocked);
        }
        let lock = &self.member.inner.lock;
        lock.learn(Some(key));
        let checked = lock.check();
        if checked.is_err() {
            lock.learn(None);
            return checked;
        }
        self.begin().await
    }

    /// Starts this node in the role that its files define.
    pub(super) async fn begin(&mut self) -> Result<(), MemberError> {
        self.begin_with(Beginning::Log).await
    }

    /// Like [`begin`](Self::begin), but may start with something other than the existing log.
    pub(super) async fn begin_with(&mut self, beginning: Beginning) -> Result<(), MemberError> {
        let with_own_log = matches!(beginning, Beginning::Log);
        let (running, now) = match Running::start(&self.member, self.sender.clone(), beginning).await {
            Err(MemberError::Manager(error)) if with_own_log && error.is_log_unusable() => {
                if !set_log_aside(&self.member, &error)? {
                    return Err(MemberError::OnlyLog(error));
                }
                Running::start(&self.member, self.sender.clone(), Beginning::Log).await?
            }
            started => started?,
        };
        self.running = Some(running);
        self.member.set(now);
        Ok(())
    }

    /// Stops everything that runs.
    pub(super) async fn end(&mut self) {
        self.member.set(Now { node: self.member.node(), ..Now::default() });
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
                    self.end().await;
                    match set_log_aside(&self.member, &error) {
                        Ok(true) => Some(Wish::Restart),
                        Ok(false) => break Err(error.into()),
                        Err(error) => break Err(error),
                    }
                }
            };
            match wish {
                None => break Ok(()),
                Some(Wish::Unlock(key, done)) => {
                    let outcome = self.unlock(key).await;
                    let _ = done.send(outcome);
                }
                Some(Wish::Init(init, done)) => {
                    let outcome = change::init(&mut self, *init).await;
                    let _ = done.send(outcome);
                }
                Some(Wish::Join(join, done)) => {
                    let outcome = change::join(&mut self, *join).await;
                    let _ = done.send(outcome);
                }
                Some(Wish::Restore(restore, done)) => {
                    let outcome = restore::restore(&mut self, *restore).await;
                    let _ = done.send(outcome);
                }
                Some(Wish::Leave { force, done }) => {
                    let outcome = change::leave(&mut self, force).await;
                    let _ = done.send(outcome);
                }
                Some(Wish::Restart) => {
                    self.end().await;
                    self.begin_again().await;
                }
            }
        };
        self.end().await;
        ended
    }

    /// Starts this node in the role that its files define. If that fails, the node's status shows the error.
    pub(super) async fn begin_again(&mut self) {
        if let Err(error) = self.begin().await {
            let error = hoist_toolbox::chain(&error);
            tracing::error!("cannot run this node's part of the cluster: {error}");
            self.member.set(Now { node: self.member.node(), error, ..Now::default() });
        }
    }
}
