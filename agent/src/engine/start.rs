//! Starts an agent on this machine's engine.

use std::{path::PathBuf, sync::Arc};

use hoist_engine::Engine;
use hoist_proto::{clock::SharedClock, id::NodeId, protocol::Protocol};
use hoist_proxy::Proxy;

use super::{EngineMachine, ImageNodes};
use crate::{Agent, Dispatchers, NodeConfig, agent::AgentSharedState};

/// The settings with which an agent starts.
#[derive(Clone)]
pub struct AgentConfig {
    pub engine: Engine,
    pub proxy: Proxy,
    /// The id of this node: see [`crate::node_id`].
    pub node: NodeId,
    /// The assignments that the agent has received are stored below `<data_root>/agent`.
    pub data_root: PathBuf,
    pub clock: SharedClock,
    /// The newest version of the cluster's protocol that the node may use.
    pub protocol: Protocol,
    /// Connects to the leading dispatcher.
    pub dispatchers: Arc<dyn Dispatchers>,
    /// Connects to other nodes' images.
    pub images: Arc<dyn ImageNodes>,
}

impl Agent {
    /// Resumes the saved tasks and looks for a dispatcher. Never fails: operations that cannot succeed yet are retried.
    #[hoist_toolbox::boxed]
    pub async fn start(config: AgentConfig) -> Self {
        let mut shared = AgentSharedState::default();
        let machine = EngineMachine::new(&config, shared.records.clone(), shared.progress.clone());
        // Subscribe before the tasks continue, so that they miss no event of their containers.
        let events = config.engine.events().subscribe(None);
        let port = config.dispatchers.address().parse().ok().map(|own: std::net::SocketAddr| own.port());
        shared.loops.spawn(machine.clone().run_loops(events, port, shared.cancel.clone()));

        let AgentConfig { node, clock, protocol, dispatchers, .. } = config;
        Self::run(Arc::new(machine), NodeConfig { node, clock, protocol, dispatchers }, shared).await
    }
}
