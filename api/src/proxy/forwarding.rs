//! Forwards requests to another node's API through the cluster's port, and returns the answers. Connections can be
//! upgraded on the way, as for `attach`.

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderValue, Uri, header},
    response::Response,
};
use hoist_proto::id::NodeId;
use hyper_util::rt::TokioIo;
use tokio::io::DuplexStream;

use crate::{ApiState, client_identity::ClientIdentity, error::ApiError, version::ApiVersion};

/// Marks a request that another manager has already forwarded, so that it is not forwarded again.
const FORWARDED_HEADER: &str = "hoist-passed-on";

/// The header with the node that received the client's request, if another one handles it.
const ORIGIN_NODE_HEADER: &str = "hoist-said-on";

const COPY_BUFFER_BYTES: usize = 64 << 10;

/// Returns whether another manager has forwarded the request.
pub fn was_forwarded(request: &Request) -> bool {
    request.headers().contains_key(FORWARDED_HEADER)
}

/// Removes the headers that only nodes may set from a client's request.
pub fn strip_node_headers(headers: &mut HeaderMap) {
    headers.remove(FORWARDED_HEADER);
    headers.remove(ORIGIN_NODE_HEADER);
}

/// Returns the node that the client sent the request to, if it was another one.
pub fn origin_node(headers: &HeaderMap) -> Option<NodeId> {
    headers.get(ORIGIN_NODE_HEADER)?.to_str().ok()?.parse().ok()
}

/// Forwards a request to another node's API, and returns its response.
///
/// # Errors
/// Fails if the node cannot be reached.
pub async fn to_node(state: &ApiState, node: &NodeId, mut request: Request) -> Result<Response, ApiError> {
    let stream = state.member.tunnel(node).await?;
    request.headers_mut().insert(FORWARDED_HEADER, HeaderValue::from_static("true"));
    forward_over(state, stream, request).await
}

/// Like [`to_node`], for a request that this node makes itself.
///
/// # Errors
/// Fails if the node cannot be reached.
pub async fn ask_node(state: &ApiState, node: &NodeId, mut request: Request) -> Result<Response, ApiError> {
    request.extensions_mut().insert(ClientIdentity::of_node());
    to_node(state, node, request).await
}

/// Forwards a request over a connection to another node, and returns its response.
///
/// # Errors
/// Fails if the connection breaks.
pub async fn forward_over(state: &ApiState, stream: DuplexStream, mut request: Request) -> Result<Response, ApiError> {
    let lost = |error: hyper::Error| ApiError::unavailable(format!("lost the connection to the other node: {error}"));
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(lost)?;
    state.tasks.spawn(async move {
        if let Err(error) = connection.with_upgrades().await {
            tracing::debug!("the connection of a forwarded request failed: {error}");
        }
    });
    let version = request.extensions().get::<ApiVersion>().copied();
    let peer = ClientIdentity::of_request(request.extensions(), request.headers());
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let path = version.map_or_else(|| path.to_owned(), |version| format!("/v{version}{path}"));
    let path = peer.forwarded_path(&path);
    *request.uri_mut() = path.parse::<Uri>().map_err(|error| ApiError::bad_request(error.to_string()))?;
    let headers = request.headers_mut();
    if let Some(own) = state.member.node().and_then(|node| HeaderValue::from_str(node.as_str()).ok()) {
        headers.entry(ORIGIN_NODE_HEADER).or_insert(own);
    }
    peer.add_caller_headers(headers);
    headers.insert(header::HOST, HeaderValue::from_static("hoist"));
    let wants = headers.contains_key(header::UPGRADE);
    let ours = wants.then(|| hyper::upgrade::on(&mut request));
    let mut response = sender.send_request(request).await.map_err(lost)?;
    if let Some(ours) = ours
        && response.status() == axum::http::StatusCode::SWITCHING_PROTOCOLS
    {
        let theirs = hyper::upgrade::on(&mut response);
        state.tasks.spawn(async move {
            if let (Ok(ours), Ok(theirs)) = tokio::join!(ours, theirs) {
                let (mut ours, mut theirs) = (TokioIo::new(ours), TokioIo::new(theirs));
                // Either side may close the connection.
                let _ = tokio::io::copy_bidirectional_with_sizes(
                    &mut ours,
                    &mut theirs,
                    COPY_BUFFER_BYTES,
                    COPY_BUFFER_BYTES,
                )
                .await;
            }
        });
    }
    Ok(response.map(Body::new))
}
