//! Serves the node's only port.

use std::time::Duration;

use hoist_link::{
    Link, Listener,
    grpc::{self, Incoming},
};
use tokio_util::sync::CancellationToken;
use tonic::{service::Routes, transport::Server};

/// How long requests in progress may take once the port is about to close.
const DRAIN: Duration = Duration::from_millis(500);
const BIND_EVERY: Duration = Duration::from_secs(1);
/// How often a silent connection is checked.
const ALIVE_EVERY: Duration = Duration::from_secs(5);
const ALIVE_WITHIN: Duration = Duration::from_secs(10);

/// Serves the port until the token is cancelled.
#[hoist_toolbox::boxed]
pub async fn port(listener: Listener, link: Link, routes: Routes, cancel: CancellationToken) {
    let incoming = listener.incoming(link, cancel.clone());
    let server = Server::builder()
        .http2_keepalive_interval(Some(ALIVE_EVERY))
        .http2_keepalive_timeout(Some(ALIVE_WITHIN))
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(4 << 20);
    until(server, routes, incoming, cancel).await;
}

/// Like [`port`], for a port that could not be opened yet: its address may come later, or another program may leave it.
#[hoist_toolbox::boxed]
pub async fn port_when_free(address: String, link: Link, routes: Routes, cancel: CancellationToken) {
    let bound = async {
        loop {
            tokio::time::sleep(BIND_EVERY).await;
            if let Ok(listener) = Listener::bind(&address).await {
                break listener;
            }
        }
    };
    if let Some(listener) = cancel.run_until_cancelled(bound).await {
        tracing::info!(address, "the node's port is open now");
        port(listener, link, routes, cancel).await;
    }
}

/// Runs a server; its calls end soon after the token is cancelled.
pub async fn until(server: Server, routes: Routes, incoming: Incoming, cancel: CancellationToken) {
    let server = grpc::serve(server, routes, incoming, Box::pin(cancel.clone().cancelled_owned()));
    let late = async {
        cancel.cancelled().await;
        tokio::time::sleep(DRAIN).await;
    };
    tokio::select! {
        ended = server => if let Err(error) = ended {
            tracing::error!(%error, "the server on the node's port failed");
        },
        () = late => {}
    }
}
