//! Asks any node, this one included. The type of a request decides that of its answer, and its deadline.

use std::time::Duration;

use axum::extract::Request;
use hoist_proto::spec::{Node, NodeState, VolumeStepError};
use hoist_store::Tables;
use hoist_toolbox::chain;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    ApiState,
    error::ApiError,
    proxy::fetch::{self, NodeRequestError},
};

/// A request to a node.
pub trait NodeCall: Send {
    type Answer: Serialize + DeserializeOwned + Send;

    /// `None` if its time depends on the amount of data.
    const TIMEOUT: Option<Duration>;

    /// Returns what is sent to another node.
    fn into_request(self) -> Result<Request, NodeRequestError>;

    /// Does on this node what the route of that request does.
    fn answer(self, state: &ApiState) -> impl Future<Output = Result<Self::Answer, ApiError>> + Send;
}

/// Returns a node's answer.
///
/// # Errors
/// Fails if the node refuses, takes too long, or goes down meanwhile.
pub async fn call_node<C: NodeCall>(state: &ApiState, node: &Node, call: C) -> Result<C::Answer, VolumeStepError> {
    let answer = Box::pin(async {
        if is_own(state, node) {
            return call.answer(state).await.map_err(|error| refused_here(node, error));
        }

        let request = call.into_request().map_err(|error| request_failed(node, &error))?;
        tokio::select! {
            answer = fetch::answer(state, node, request) => answer.map_err(|error| request_failed(node, &error)),
            error = lost(state, node) => Err(error),
        }
    });

    let Some(timeout) = C::TIMEOUT else { return answer.await };
    tokio::time::timeout(timeout, answer).await.unwrap_or_else(|_| {
        let why = format!("it has not answered within {} seconds", timeout.as_secs());
        Err(VolumeStepError::NoAnswer { node: node.display_name().to_owned(), why })
    })
}

pub(crate) fn is_own(state: &ApiState, node: &Node) -> bool {
    state.member.node().as_ref() == Some(&node.id)
}

/// Returns when a node is down or gone, because a request to it would wait for a long time.
pub(super) async fn lost(state: &ApiState, node: &Node) -> VolumeStepError {
    let Some(control) = state.member.control() else { return request_failed(node, &NodeRequestError::NotReady) };
    let is_other = !is_own(state, node);

    let loss = |tables: &Tables| match tables.nodes().get(&node.id).map(|now| now.status.state) {
        None => Some(removed(node.display_name())),
        Some(NodeState::Down) if is_other => Some(request_failed(node, &NodeRequestError::NotReady)),
        Some(_) => None,
    };
    control.store().wait_for(loss).await
}

pub(super) fn removed(node: &str) -> VolumeStepError {
    VolumeStepError::Refused { node: node.to_owned(), why: "it is no longer in the cluster".into() }
}

pub(super) fn request_failed(node: &Node, error: &NodeRequestError) -> VolumeStepError {
    let node = node.display_name().to_owned();
    let why = chain(error);

    match error {
        NodeRequestError::Refused(_) => VolumeStepError::Refused { node, why },
        _ => VolumeStepError::NoAnswer { node, why },
    }
}

pub(super) fn refused_here(node: &Node, error: ApiError) -> VolumeStepError {
    VolumeStepError::Refused { node: node.display_name().to_owned(), why: error.message }
}
