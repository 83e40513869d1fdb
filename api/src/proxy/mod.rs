//! Determines which node answers a request, and forwards it there.
//!
//! - [`RouteTarget`]: the node that answers a route; the table in [`routes`](crate::routes) assigns one to each route.
//! - `leader`: changes of the cluster's state. `node`: requests about a container on another node. `workers`: requests
//!   about jobs that workers may send to managers. `unprivileged`: requests that unprivileged users may make.
//! - [`forwarding`]: forwards a request to another node and returns its answer. [`fetch`]: fetches information that only
//!   other nodes have.

mod callers;
pub mod fetch;
pub mod forwarding;
mod gaps;
pub mod leader;
mod node;
pub mod unprivileged;
pub mod workers;

use axum::{Router, middleware::from_fn_with_state};

pub use forwarding::{ask_node, origin_node, to_node, was_forwarded};
pub use node::RemoteExecs;
pub(crate) use node::remote_task;

use crate::{ApiState, docker::networks};

/// The node that answers a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RouteTarget {
    /// The node that received the request.
    Here,
    /// The node that runs the container that the request refers to.
    ContainersNode(ContainerLocator),
    /// Reads are answered here and see all acknowledged changes. Changes go to the cluster's leader.
    Leader,
    /// Like [`Leader`](Self::Leader) for networks that span the cluster, and like [`Here`](Self::Here) for local
    /// networks.
    LeaderIfSpanning,
}

/// Where a request names its container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContainerLocator {
    /// By `/containers/{id}/` in the path.
    InPath,
    /// By `/exec/{id}/` in the path: the id of a process that was created in the container before.
    ByExec,
    /// By `container` in the JSON body.
    InBody,
}

impl RouteTarget {
    /// Adds the middleware that forwards these routes' requests to their node.
    pub fn apply(self, routes: Router<ApiState>, state: &ApiState) -> Router<ApiState> {
        match self {
            Self::Here => routes,
            Self::ContainersNode(named) => routes.layer(from_fn_with_state((state.clone(), named), node::to_container)),
            Self::Leader => routes.layer(from_fn_with_state(state.clone(), leader::to_leader)),
            Self::LeaderIfSpanning => routes.layer(from_fn_with_state(state.clone(), networks::to_leader)),
        }
    }
}
