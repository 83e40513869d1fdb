//! Serves the node's only port.

use std::time::Duration;

use hoist_link::{
    NodeLink, NodeListener,
    grpc::{self, IncomingConnections},
};
use tokio_util::sync::CancellationToken;
use tonic::{service::Routes, transport::Server};

/// How long requests in progress may take once the port is about to close.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
const BIND_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often an idle connection is checked.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves the port until the token is cancelled.
#[hoist_toolbox::boxed]
pub async fn port(listener: NodeListener, link: NodeLink, routes: Routes, cancel: CancellationToken) {
    let incoming = listener.incoming(link, cancel.clone());
    let server = Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(4 << 20);
    until(server, routes, incoming, cancel).await;
}

/// Like [`port`], for a port that could not be bound yet: its address may appear later, or another process may release
/// it.
#[hoist_toolbox::boxed]
pub async fn port_when_free(address: String, link: NodeLink, routes: Routes, cancel: CancellationToken) {
    let bound = async {
        loop {
            tokio::time::sleep(BIND_RETRY_INTERVAL).await;
            if let Ok(listener) = NodeListener::bind(&address).await {
                break listener;
            }
        }
    };
    if let Some(listener) = cancel.run_until_cancelled(bound).await {
        tracing::info!(address, "the node's port is now open");
        port(listener, link, routes, cancel).await;
    }
}

/// Runs a server; its calls end soon after the token is cancelled.
pub async fn until(server: Server, routes: Routes, incoming: IncomingConnections, cancel: CancellationToken) {
    let server = grpc::serve(server, routes, incoming, Box::pin(cancel.clone().cancelled_owned()));
    let late = async {
        cancel.cancelled().await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    };
    tokio::select! {
        ended = server => if let Err(error) = ended {
            tracing::error!(%error, "the server on the node's port failed");
        },
        () = late => {}
    }
}
