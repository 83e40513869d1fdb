//! The HTTP server for ports beside the API's, with or without TLS: the dashboard and the metrics.

use std::io;
use std::net::{IpAddr, SocketAddr};

use axum::{
    Router,
    extract::connect_info::Connected,
    serve::{IncomingStream, Listener},
};
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use hoist_link::PeerConnection;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

/// The incoming connections of a port.
pub struct IncomingConnections(pub BoxStream<'static, (PeerConnection, SocketAddr)>);

/// The address of a request's client, for axum's `ConnectInfo`.
#[derive(Debug, Clone, Copy)]
pub struct ClientAddress(pub IpAddr);

impl Connected<IncomingStream<'_, IncomingConnections>> for ClientAddress {
    fn connect_info(stream: IncomingStream<'_, IncomingConnections>) -> Self {
        Self(stream.remote_addr().ip())
    }
}

impl IncomingConnections {
    /// Accepts connections without TLS.
    pub fn plain(listener: TcpListener) -> Self {
        Self(Box::pin(stream::unfold(listener, |mut listener| async move {
            let (stream, address) = Listener::accept(&mut listener).await;
            // Send small responses without delay. If this fails, they are only slower.
            let _ = stream.set_nodelay(true);
            Some(((PeerConnection::anonymous(stream), address), listener))
        })))
    }

    /// Serves the connections until `stop` is cancelled and the responses in progress have ended.
    #[hoist_toolbox::boxed]
    pub async fn serve(self, router: Router, stop: CancellationToken) -> io::Result<()> {
        axum::serve(self, router.into_make_service_with_connect_info::<ClientAddress>())
            .with_graceful_shutdown(stop.cancelled_owned())
            .await
    }
}

impl Listener for IncomingConnections {
    type Io = PeerConnection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (PeerConnection, SocketAddr) {
        match self.0.next().await {
            Some(connection) => connection,
            // The port is being closed.
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
