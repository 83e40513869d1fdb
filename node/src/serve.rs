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
