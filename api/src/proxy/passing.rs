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

use crate::{State, error::ApiError, peer::Peer, version::ApiVersion};

/// Marks a request that another manager has already forwarded, so that it is not forwarded again.
const PASSED: &str = "hoist-passed-on";

/// The header with the node that received the client's request, if another one handles it.
const SAID_ON: &str = "hoist-said-on";

/// Returns whether another manager has forwarded the request.
pub fn was_passed(request: &Request) -> bool {
    request.headers().contains_key(PASSED)
}

/// Removes the headers that only nodes may set from a client's request.
pub fn forget(headers: &mut HeaderMap) {
    headers.remove(PASSED);
    headers.remove(SAID_ON);
}

/// Returns the node that the client sent the request to, if it was another one.
pub fn said_on(headers: &HeaderMap) -> Option<NodeId> {
    headers.get(SAID_ON)?.to_str().ok()?.parse().ok()
}

/// Forwards a request to another node's API, and returns its response.
///
/// # Errors
/// Fails if the node cannot be reached.
pub async fn to_node(state: &State, node: &NodeId, mut request: Request) -> Result<Response, ApiError> {
    let stream = state.member.tunnel(node).await?;
    request.headers_mut().insert(PASSED, HeaderValue::from_static("true"));
    through(state, stream, request).await
}

/// Forwards a request over a connection to another node, and returns its response.
///
/// # Errors
/// Fails if the connection breaks.
pub async fn through(state: &State, stream: DuplexStream, mut request: Request) -> Result<Response, ApiError> {
    let lost = |error: hyper::Error| ApiError::unavailable(format!("lost the connection to the other node: {error}"));
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(lost)?;
    state.tasks.spawn(async move {
        if let Err(error) = connection.with_upgrades().await {
            tracing::debug!("the connection of a forwarded request failed: {error}");
        }
    });
    let version = request.extensions().get::<ApiVersion>().copied();
    let peer = Peer::of_request(request.extensions(), request.headers());
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    let path = version.map_or_else(|| path.to_owned(), |version| format!("/v{version}{path}"));
    let path = peer.path_elsewhere(&path);
    *request.uri_mut() = path.parse::<Uri>().map_err(|error| ApiError::bad_request(error.to_string()))?;
    let headers = request.headers_mut();
    if let Some(own) = state.member.node().and_then(|node| HeaderValue::from_str(node.as_str()).ok()) {
        headers.entry(SAID_ON).or_insert(own);
    }
    peer.tell(headers);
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
                let _ = tokio::io::copy_bidirectional(&mut ours, &mut theirs).await;
            }
        });
    }
    Ok(response.map(Body::new))
}
