//! Fetches information that only other nodes have.

use std::time::Duration;

use axum::{
    body::Body,
    extract::Request,
    http::{StatusCode, header},
    response::Response,
};
use bytes::Bytes;
use hoist_proto::spec::{Node, NodeState};
use hoist_toolbox::json;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::ask_node;
use crate::ApiState;
use crate::error::ApiError;

/// How long a node may take to respond before it is reported as unresponsive.
pub const NODE_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of a node's answer.
const MAX_NODE_RESPONSE_BYTES: usize = 16 << 20;

/// Returns a node's answer to a `GET` of this path and query.
///
/// # Errors
/// Returns the reason why the node did not respond, worded to follow the node's name.
pub async fn json<T: DeserializeOwned>(state: &ApiState, node: &Node, path: &str) -> Result<T, NodeRequestError> {
    Ok(json::from_slice(&bytes(state, node, path).await?)?)
}

/// Like [`json`], for any content.
///
/// # Errors
/// The same errors as [`json`].
pub async fn bytes(state: &ApiState, node: &Node, path: &str) -> Result<Bytes, NodeRequestError> {
    let asked =
        async { Ok(axum::body::to_bytes(open(state, node, path).await?.into_body(), MAX_NODE_RESPONSE_BYTES).await?) };
    tokio::time::timeout(NODE_REQUEST_TIMEOUT, asked).await.unwrap_or(Err(NodeRequestError::Timeout))
}

/// Like [`json`], but returns the response as a stream, because it may be large and slow.
///
/// # Errors
/// The same errors as [`json`].
pub async fn open(state: &ApiState, node: &Node, path: &str) -> Result<Response, NodeRequestError> {
    let answer = send(state, node, get_request(path)?).await?;
    match answer.status() {
        StatusCode::OK => Ok(answer),
        other => Err(NodeRequestError::Status(other)),
    }
}

pub fn get_request(path: &str) -> Result<Request, NodeRequestError> {
    Ok(Request::get(path).body(Body::empty())?)
}

pub fn post_request(path: &str, body: &impl Serialize) -> Result<Request, NodeRequestError> {
    let request = Request::post(path).header(header::CONTENT_TYPE, "application/json");
    Ok(request.body(serde_json::to_vec(body)?.into())?)
}

/// Waits for a node's answer however long that takes.
///
/// # Errors
/// The same errors as [`json`], or the node's own.
pub async fn answer<T: DeserializeOwned>(
    state: &ApiState,
    node: &Node,
    request: Request,
) -> Result<T, NodeRequestError> {
    let answer = exchange(state, node, request).await?;
    Ok(json::from_slice(&axum::body::to_bytes(answer, MAX_NODE_RESPONSE_BYTES).await?)?)
}

/// Sends any request to a node, and returns the body of a successful response.
///
/// # Errors
/// The same errors as [`answer`].
pub async fn exchange(state: &ApiState, node: &Node, request: Request) -> Result<Body, NodeRequestError> {
    let (head, body) = send(state, node, request).await?.into_parts();
    if head.status.is_success() {
        return Ok(body);
    }
    let body = axum::body::to_bytes(body, MAX_NODE_RESPONSE_BYTES).await?;
    Err(json::from_slice(&body).map_or(NodeRequestError::Status(head.status), NodeRequestError::Refused))
}

/// Sends any request to a node, and returns its response whatever the status.
pub async fn send(state: &ApiState, node: &Node, request: Request) -> Result<Response, NodeRequestError> {
    if node.status.state != NodeState::Ready {
        return Err(NodeRequestError::NotReady);
    }
    Ok(ask_node(state, &node.id, request).await?)
}

/// The body of an error response.
#[derive(Debug, Deserialize)]
pub struct NodeRefusal {
    message: String,
}

/// Why another node's API gave no usable response.
#[derive(Debug, thiserror::Error)]
pub enum NodeRequestError {
    #[error("the node is not ready")]
    NotReady,
    #[error("the request timed out")]
    Timeout,
    #[error("the node responded with status {0}")]
    Status(StatusCode),
    #[error("{}", .0.message)]
    Refused(NodeRefusal),
    #[error(transparent)]
    Request(#[from] axum::http::Error),
    #[error(transparent)]
    Connection(#[from] ApiError),
    #[error(transparent)]
    Body(#[from] axum::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}
