//! gRPC servers and channels over any kind of connection.

use std::{io, sync::Arc};

use futures_util::{future::BoxFuture, stream::BoxStream};
use hyper_util::rt::TokioIo;
use tonic::{
    codegen::http::Uri,
    service::Routes,
    transport::{Channel, Endpoint, Error, Server},
};
use tower::util::BoxService;

use crate::PeerConnection;

/// The connections that a server accepts.
pub type IncomingConnections = BoxStream<'static, io::Result<PeerConnection>>;

/// Opens a channel's connection, initially and on each reconnect.
pub type ConnectFn = Arc<dyn Fn() -> BoxFuture<'static, io::Result<PeerConnection>> + Send + Sync>;

/// Serves until `end` is ready and the calls in progress have ended.
pub fn serve(
    mut server: Server,
    routes: Routes,
    incoming: IncomingConnections,
    end: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(server.add_routes(routes).serve_with_incoming_shutdown(incoming, end))
}

/// Returns a channel that is connected.
///
/// # Errors
/// Fails if `connect` or the HTTP/2 handshake fails.
#[hoist_toolbox::boxed]
pub async fn channel(endpoint: Endpoint, connect: ConnectFn) -> Result<Channel, Error> {
    endpoint.connect_with_connector(connector(connect)).await
}

/// Returns a channel that connects when it is used.
pub fn lazy_channel(endpoint: &Endpoint, connect: ConnectFn) -> Channel {
    endpoint.connect_with_connector_lazy(connector(connect))
}

fn connector(connect: ConnectFn) -> BoxService<Uri, TokioIo<PeerConnection>, io::Error> {
    BoxService::new(tower::service_fn(move |_| {
        let connecting = connect();
        async move { connecting.await.map(TokioIo::new) }
    }))
}
