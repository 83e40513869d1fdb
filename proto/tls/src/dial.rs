//! Connects to other nodes, with credentials that can change.

use std::{io, sync::Arc, time::Duration};

use hoist_proto::{id::NodeId, spec::Role};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{net::TcpStream, sync::watch};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::transport::{Channel, Endpoint};

use crate::{
    CertificateSubject, NodeCredentials, NodeIdentity, PeerConnection,
    grpc::{ConnectFn, lazy_channel},
    tls::HANDSHAKE_TIMEOUT,
};

/// The timeout for connecting; a running node accepts a connection within this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How often an idle connection is checked.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(4);
/// Each frame costs the sender a system call. This is about as much as TLS takes at once.
const BULK_FRAME_BYTES: u32 = 63 << 10;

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
    /// The latest generation of the cluster that this node knows of. Only its managers count as such.
    generation: watch::Sender<u64>,
}

impl NodeLink {
    /// Creates a link with these credentials.
    pub fn new(credentials: NodeCredentials) -> Self {
        let generation = watch::Sender::new(credentials.identity().subject.generation);
        Self { credentials: watch::Sender::new(Arc::new(credentials)), generation }
    }

    pub fn generation(&self) -> watch::Receiver<u64> {
        self.generation.subscribe()
    }

    /// Raises the generation, unless it is later already.
    pub fn follow_generation(&self, generation: u64) {
        self.generation.send_if_modified(|known| std::mem::replace(known, generation.max(*known)) < generation);
    }

    /// Checks a node that this one has connected to. Only this way leads to a later generation: a copy of the cluster that
    /// was restored for a rehearsal may call its nodes, but they never look for it.
    fn check_called(&self, called: &CertificateSubject) -> io::Result<()> {
        if called.role != Role::Manager {
            return Ok(());
        }

        self.follow_generation(called.generation);
        if called.generation < *self.generation.borrow() {
            return Err(io::Error::other("a recovery of the cluster has replaced this manager"));
        }
        Ok(())
    }

    /// Returns what a caller counts as. A manager of another generation may only do what a worker may.
    pub(crate) fn standing_of(&self, mut caller: NodeIdentity) -> NodeIdentity {
        if caller.subject.generation != *self.generation.borrow() {
            caller.subject.role = Role::Worker;
        }
        caller
    }

    /// Connects to the manager at an address, only to learn its generation.
    ///
    /// # Errors
    /// Fails if there is none of this generation or a later one.
    pub async fn greet(&self, address: &str) -> io::Result<()> {
        self.connect(address, DialTarget::Manager.name()).await.map(drop)
    }

    async fn connect(&self, address: &str, name: ServerName<'static>) -> io::Result<TlsStream<TcpStream>> {
        let stream = connect(address, name, self.credentials().client.clone()).await?;
        if let Some(certificate) = stream.get_ref().1.peer_certificates().and_then(<[_]>::first) {
            self.check_called(&NodeIdentity::of(certificate).map_err(io::Error::other)?.subject)?;
        }
        Ok(stream)
    }

    /// Returns the credentials for new connections.
    pub fn credentials(&self) -> Arc<NodeCredentials> {
        self.credentials.borrow().clone()
    }

    /// Replaces the credentials for all future connections.
    pub fn replace(&self, credentials: NodeCredentials) {
        self.follow_generation(credentials.identity().subject.generation);
        self.credentials.send_replace(Arc::new(credentials));
    }

    /// Returns a receiver that is notified of new credentials.
    pub fn changes(&self) -> watch::Receiver<Arc<NodeCredentials>> {
        self.credentials.subscribe()
    }

    /// Returns a channel to `address` (`host:port`) that connects when it is used, and again after it breaks.
    pub fn channel(&self, address: &str, to: DialTarget) -> Channel {
        dial(self.connector(address, to))
    }

    /// Like [`Self::channel`], for one large download.
    pub fn bulk_channel(&self, address: &str, to: DialTarget) -> Channel {
        let endpoint = endpoint().max_frame_size(BULK_FRAME_BYTES);
        lazy_channel(&endpoint, self.connector(address, to))
    }

    fn connector(&self, address: &str, to: DialTarget) -> ConnectFn {
        let link = self.clone();
        let address = address.to_owned();
        Arc::new(move || {
            let (link, address, name) = (link.clone(), address.clone(), to.name());
            Box::pin(async move { link.connect(&address, name).await.map(PeerConnection::anonymous) })
        })
    }
}

impl DialTarget {
    /// Returns a channel with separate TLS settings, for a machine that is not a member yet.
    pub fn channel(&self, address: &str, config: Arc<ClientConfig>) -> Channel {
        let name = self.name();
        let address = address.to_owned();
        dial(Arc::new(move || {
            let (address, name, config) = (address.clone(), name.clone(), config.clone());
            Box::pin(async move { connect(&address, name, config).await.map(PeerConnection::anonymous) })
        }))
    }
}

async fn connect(
    address: &str,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
) -> io::Result<TlsStream<TcpStream>> {
    let late = |what: &str| io::Error::new(io::ErrorKind::TimedOut, format!("{address}: the {what} timed out"));
    let with_address = |error: io::Error| io::Error::new(error.kind(), format!("{address}: {error}"));

    let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    let stream = connected.map_err(|_| late("connection"))?.map_err(with_address)?;
    stream.set_nodelay(true)?;

    let secured = tokio::time::timeout(HANDSHAKE_TIMEOUT, TlsConnector::from(config).connect(name, stream)).await;
    secured.map_err(|_| late("handshake"))?.map_err(with_address)
}

fn dial(connect: ConnectFn) -> Channel {
    lazy_channel(&endpoint(), connect)
}

fn endpoint() -> Endpoint {
    // This address is only for display; the connector has the real one.
    Endpoint::from_static("http://node.hoist")
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(4 << 20)
}
