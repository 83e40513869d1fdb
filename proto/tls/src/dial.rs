//! Connects to other nodes, with credentials that can change.

use std::{io, sync::Arc, time::Duration};

use hoist_proto::id::NodeId;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{net::TcpStream, sync::watch};
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};

use crate::{
    NodeCredentials, PeerConnection,
    grpc::{ConnectFn, lazy_channel},
    tls::HANDSHAKE_TIMEOUT,
};

/// The timeout for connecting; a running node accepts a connection within this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How often an idle connection is checked.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(4);

/// The node that a connection must reach; any other is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DialTarget {
    /// Any manager of the cluster.
    Manager,
    /// One node.
    Node(NodeId),
}

impl DialTarget {
    fn name(&self) -> ServerName<'static> {
        let name = match self {
            Self::Manager => "swarm-manager".to_owned(),
            Self::Node(id) => id.to_string(),
        };
        ServerName::try_from(name).expect("ids and roles are letters, digits and hyphens")
    }
}

/// The node's credentials, which can be replaced while they are in use. Clones share the same state.
#[derive(Debug, Clone)]
pub struct NodeLink {
    credentials: watch::Sender<Arc<NodeCredentials>>,
}

impl NodeLink {
    /// Creates a link with these credentials.
    pub fn new(credentials: NodeCredentials) -> Self {
        Self { credentials: watch::Sender::new(Arc::new(credentials)) }
    }

    /// Returns the credentials for new connections.
    pub fn credentials(&self) -> Arc<NodeCredentials> {
        self.credentials.borrow().clone()
    }

    /// Replaces the credentials for all future connections.
    pub fn replace(&self, credentials: NodeCredentials) {
        self.credentials.send_replace(Arc::new(credentials));
    }

    /// Returns a receiver that is notified of new credentials.
    pub fn changes(&self) -> watch::Receiver<Arc<NodeCredentials>> {
        self.credentials.subscribe()
    }

    /// Returns a channel to `address` (`host:port`) that connects when it is used, and again after it breaks.
    pub fn channel(&self, address: &str, to: DialTarget) -> Channel {
        let (link, name) = (self.clone(), to.name());
        dial(address, name, move || link.credentials().client.clone())
    }
}

impl DialTarget {
    /// Returns a channel with separate TLS settings, for a machine that is not a member yet.
    pub fn channel(&self, address: &str, config: Arc<ClientConfig>) -> Channel {
        dial(address, self.name(), move || config.clone())
    }
}

fn dial(
    address: &str,
    name: ServerName<'static>,
    config: impl Fn() -> Arc<ClientConfig> + Send + Sync + 'static,
) -> Channel {
    let address = address.to_owned();
    let connect: ConnectFn = Arc::new(move || {
        let (address, name, config) = (address.clone(), name.clone(), config());
        Box::pin(async move {
            let late = |what: &str| io::Error::new(io::ErrorKind::TimedOut, format!("{address}: the {what} timed out"));
            let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(&address))
                .await
                .map_err(|_| late("connection"))?
                .map_err(|err| io::Error::new(err.kind(), format!("{address}: {err}")))?;
            stream.set_nodelay(true)?;
            let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, TlsConnector::from(config).connect(name, stream))
                .await
                .map_err(|_| late("handshake"))?
                .map_err(|err| io::Error::new(err.kind(), format!("{address}: {err}")))?;
            Ok(PeerConnection::anonymous(stream))
        })
    });
    // This address is only for display; the connector has the real one.
    let endpoint = Endpoint::from_static("http://node.hoist")
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(4 << 20);
    lazy_channel(&endpoint, connect)
}
