//! Fetches information that only other nodes have.

use std::time::Duration;

use axum::{body::Body, extract::Request, http::StatusCode, response::Response};
use hoist_proto::spec::{Node, NodeState};
use hoist_toolbox::json;
use serde::de::DeserializeOwned;

use super::to_node;
use crate::ApiState;

/// How long a node may take; after that it is reported as not answering.
const NODE_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of a node's answer.
const MAX_NODE_RESPONSE_BYTES: usize = 16 << 20;

/// Returns a node's answer to a `GET` of this path and query.
///
/// # Errors
/// The reason why there is no answer, worded to follow the node's name.
pub async fn json<T: DeserializeOwned>(state: &ApiState, node: &Node, path: &str) -> Result<T, String> {
    let asked = async {
        let answer = open(state, node, path).await?;
        let body = axum::body::to_bytes(answer.into_body(), MAX_NODE_RESPONSE_BYTES)
            .await
            .map_err(|error| error.to_string())?;
        json::from_slice(&body).map_err(|error| error.to_string())
    };
    tokio::time::timeout(NODE_REQUEST_TIMEOUT, asked).await.unwrap_or_else(|_| Err("it did not answer in time".into()))
}

/// Like [`json`], but returns the response as a stream, because it may be long and take long.
///
/// # Errors
/// Like [`json`].
pub async fn open(state: &ApiState, node: &Node, path: &str) -> Result<Response, String> {
    if node.status.state != NodeState::Ready {
        return Err("it is not ready".into());
    }
    let request = Request::builder().uri(path).body(Body::empty()).map_err(|error| error.to_string())?;
    let answer = to_node(state, &node.id, request).await.map_err(|error| error.message)?;
    match answer.status() {
        StatusCode::OK => Ok(answer),
        other => Err(format!("it answered with status {other}")),
    }
}
