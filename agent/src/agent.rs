//! Starts and stops the agent.

use std::sync::Arc;

use hoist_toolbox::supervise;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{Machine, config::NodeConfig, progress::ProgressPublisher, records::NodeRecords, session, worker::Worker};

/// A running agent.
pub struct Agent {
    machine: Arc<dyn Machine>,
    confirmed: CancellationToken,
    cancel: CancellationToken,
    loops: JoinSet<()>,
    /// Cancels all loops if the agent is dropped without being stopped.
    _ends: DropGuard,
}

/// State shared between an agent and its machine.
#[derive(Default)]
pub(crate) struct AgentSharedState {
    pub(crate) records: NodeRecords,
    pub(crate) progress: ProgressPublisher,
    /// Cancels all loops.
    pub(crate) cancel: CancellationToken,
    pub(crate) loops: JoinSet<()>,
}

impl std::fmt::Debug for Agent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Agent").finish_non_exhaustive()
    }
}

impl Agent {
    /// Starts an agent on a machine without an engine. For simulations.
    #[hoist_toolbox::boxed]
    pub async fn start_on_machine(machine: Arc<dyn Machine>, config: NodeConfig) -> Self {
        Self::run(machine, config, AgentSharedState::default()).await
    }

    pub(crate) async fn run(machine: Arc<dyn Machine>, config: NodeConfig, shared: AgentSharedState) -> Self {
        let AgentSharedState { records, progress, cancel, mut loops } = shared;
        let ends = cancel.clone().drop_guard();
        let worker = Worker::load(machine.clone(), &config, records, progress, cancel.clone()).await;
        machine.agent_started().await;
        machine.restore_secrets().await;
        let confirmed = worker.confirmation();
        let keeper = worker.clone();
        loops.spawn(async move { supervise("saving assignments", || keeper.run_save_loop()).await });
        let ending = cancel.clone();
        let run_sessions =
            move || session::run(config.dispatchers.clone(), config.node.clone(), worker.clone(), ending.clone());
        loops.spawn(supervise("session", run_sessions));
        Self { machine, confirmed, cancel, loops, _ends: ends }
    }

    /// Returns the machine that the agent manages.
    pub fn machine(&self) -> Arc<dyn Machine> {
        self.machine.clone()
    }

    /// Returns a token that is cancelled once the managers have sent the node's first assignments, or have refused it.
    pub fn confirmation(&self) -> CancellationToken {
        self.confirmed.clone()
    }

    /// Stops the agent; containers continue to run.
    #[hoist_toolbox::boxed]
    pub async fn stop(mut self) {
        self.machine.agent_stopped();
        self.cancel.cancel();
        while self.loops.join_next().await.is_some() {}
    }
}
