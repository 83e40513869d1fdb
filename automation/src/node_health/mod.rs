//! Keeps jobs from nodes that are not fit for them.
//!
//! - `checks` runs the partitions' health checks, and returns nodes that have recovered.
//! - `admission` answers tasks whose nodes lack a directory, or that wait for each other's prologs.
//! - `blame` decides whether a missing directory is the node's fault.

pub(crate) mod admission;
mod blame;
pub(crate) mod checks;

use hoist_proto::{
    protocol::Protocol,
    spec::{Node, NodeState},
};

fn can_be_asked(node: &Node) -> bool {
    node.status.state == NodeState::Ready && !node.status.late && node.description.protocol >= Protocol::SHARED_LAB
}
