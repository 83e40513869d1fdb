//! The HTTP server for ports beside the API's, with or without TLS: the dashboard and the metrics.

use std::io;

use axum::{Router, serve::Listener};
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use hoist_link::Connection;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

/// The connections of a port.
pub struct Arrivals(pub BoxStream<'static, Connection>);

impl Arrivals {
    /// Accepts connections without TLS.
    pub fn plain(listener: TcpListener) -> Self {
        Self(Box::pin(stream::unfold(listener, |mut listener| async move {
            let (stream, _) = Listener::accept(&mut listener).await;
            // Small answers must not wait for each other. If this fails, they do.
            let _ = stream.set_nodelay(true);
            Some((Connection::anonymous(stream), listener))
        })))
    }

    /// Serves the connections until `stop` is cancelled and the responses in progress have ended.
    #[hoist_toolbox::boxed]
    pub async fn serve(self, router: Router, stop: CancellationToken) -> io::Result<()> {
        axum::serve(self, router).with_graceful_shutdown(stop.cancelled_owned()).await
    }
}

impl Listener for Arrivals {
    type Io = Connection;
    type Addr = ();

    async fn accept(&mut self) -> (Connection, ()) {
        match self.0.next().await {
            Some(connection) => (connection, ()),
            // The port is being closed.
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<()> {
        Ok(())
    }
}
