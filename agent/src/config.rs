//! An agent's identity and connections.

use std::sync::Arc;

use hoist_proto::clock::SharedClock;
use hoist_proto::id::NodeId;
use hoist_proto::protocol::Protocol;

use crate::Dispatchers;

/// The settings that do not depend on the machine.
#[derive(Clone)]
pub struct NodeConfig {
    /// The id of this node: see [`crate::node_id`].
    pub node: NodeId,
    pub clock: SharedClock,
    /// The newest version of the cluster's protocol that the node may use.
    pub protocol: Protocol,
    /// Connects to the leading dispatcher.
    pub dispatchers: Arc<dyn Dispatchers>,
}
