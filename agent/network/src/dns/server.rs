//! A container's name server.

use std::io;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use hickory_proto::op::Message;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::answer::{self, QueryAction};
use super::directory::DnsDirectory;
use super::forward::{self, DnsTransport};
use super::scope::ResolverScope;
use super::socket::ResolverSockets;

/// Maximum size of a query over UDP (RFC 6891 recommends at most 4096).
const MAX_UDP_QUERY_BYTES: usize = 4096;
/// Maximum number of a container's queries that wait for other name servers. Further ones are dropped, and the client
/// repeats them.
const MAX_PENDING_FORWARDS: usize = 256;
/// Maximum number of concurrent connections from one container.
const MAX_TCP_CONNECTIONS: usize = 32;
const TCP_IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failure that would occur again immediately.
const ERROR_BACKOFF: Duration = Duration::from_millis(50);

/// A running name server, which stops when this is dropped.
#[derive(Debug)]
pub(crate) struct DnsServer {
    shared: Arc<DnsServerState>,
    /// The server's tasks, which are aborted when it is dropped.
    _tasks: JoinSet<()>,
}

#[derive(Debug)]
pub(super) struct DnsServerState {
    pub(super) directory: Arc<DnsDirectory>,
    scope: RwLock<Arc<ResolverScope>>,
}

impl DnsServerState {
    pub(super) fn scope(&self) -> Arc<ResolverScope> {
        self.scope.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl DnsServer {
    /// Starts a server on sockets that are already bound. Must be called within a tokio runtime.
    pub(crate) fn start(
        sockets: ResolverSockets,
        scope: ResolverScope,
        directory: Arc<DnsDirectory>,
    ) -> io::Result<Self> {
        let udp = UdpSocket::from_std(sockets.udp)?;
        let tcp = TcpListener::from_std(sockets.tcp)?;
        let shared = Arc::new(DnsServerState { directory, scope: RwLock::new(Arc::new(scope)) });
        super::keep::register(&shared);
        let mut tasks = JoinSet::new();
        tasks.spawn(datagrams(shared.clone(), Arc::new(udp)));
        tasks.spawn(connections(shared.clone(), tcp));
        Ok(Self { shared, _tasks: tasks })
    }

    pub(crate) fn set_scope(&self, scope: ResolverScope) {
        *self.shared.scope.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(scope);
    }
}

impl Drop for DnsServer {
    fn drop(&mut self) {
        super::keep::unregister(&self.shared);
    }
}

async fn datagrams(shared: Arc<DnsServerState>, socket: Arc<UdpSocket>) {
    let mut buffer = vec![0; MAX_UDP_QUERY_BYTES];
    let mut waiting = JoinSet::new();
    loop {
        let received = tokio::select! {
            received = socket.recv_from(&mut buffer) => received,
            Some(_) = waiting.join_next() => continue,
        };
        let Ok((length, client)) = received else {
            // The error belongs to an earlier response whose receiver is gone. If it persists, avoid a busy loop.
            tokio::time::sleep(ERROR_BACKOFF).await;
            continue;
        };
        let query = &buffer[..length];
        let scope = shared.scope();
        match answer::decide(&shared.directory, &scope.container, query) {
            QueryAction::Ignore => {}
            QueryAction::Answer(message) => {
                if let Some(bytes) = answer::encode(&message, Some(limit(query))) {
                    let _ = socket.send_to(&bytes, client).await;
                }
            }
            QueryAction::Forward(_) if waiting.len() < MAX_PENDING_FORWARDS => {
                let (socket, shared, query) = (socket.clone(), shared.clone(), query.to_vec());
                waiting.spawn(async move {
                    if let Some(reply) = resolve_unknown(&shared, &query, DnsTransport::Datagram).await {
                        let _ = socket.send_to(&reply, client).await;
                    }
                });
            }
            QueryAction::Forward(_) => {
                tracing::debug!(container = scope.container, "too many pending DNS queries")
            }
        }
    }
}

async fn connections(shared: Arc<DnsServerState>, listener: TcpListener) {
    let mut open = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept(), if open.len() < MAX_TCP_CONNECTIONS => accepted,
            Some(_) = open.join_next() => continue,
        };
        match accepted {
            Ok((stream, _)) => {
                open.spawn(connection(shared.clone(), stream));
            }
            // No file descriptor is free, so let the waiting clients wait a little longer.
            Err(_) => tokio::time::sleep(ERROR_BACKOFF).await,
        }
    }
}

/// Answers the queries of one connection in turn; each is preceded by its length (RFC 1035, 4.2.2).
async fn connection(shared: Arc<DnsServerState>, mut stream: TcpStream) {
    loop {
        let Ok(Ok(length)) = timeout(TCP_IDLE_TIMEOUT, stream.read_u16()).await else { return };
        let mut query = vec![0; usize::from(length)];
        let Ok(Ok(_)) = timeout(TCP_IDLE_TIMEOUT, stream.read_exact(&mut query)).await else { return };
        let scope = shared.scope();
        let reply = match answer::decide(&shared.directory, &scope.container, &query) {
            QueryAction::Ignore => return,
            QueryAction::Answer(message) => answer::encode(&message, None),
            QueryAction::Forward(_) => resolve_unknown(&shared, &query, DnsTransport::Stream).await,
        };
        let Some(reply) = reply else { return };
        let Ok(length) = u16::try_from(reply.len()) else { return };
        let framed = [&length.to_be_bytes(), reply.as_slice()].concat();
        if stream.write_all(&framed).await.is_err() {
            return;
        }
    }
}

/// Answers a query for a name that the directory lacks. Other servers are asked only once it is certain to be none of ours.
async fn resolve_unknown(shared: &DnsServerState, query: &[u8], transport: DnsTransport) -> Option<Vec<u8>> {
    let directory = &shared.directory;
    let scope = shared.scope();
    directory.wait_until_complete(&scope.container).await;

    match answer::decide(directory, &scope.container, query) {
        QueryAction::Ignore => None,
        QueryAction::Answer(message) => {
            answer::encode(&message, (transport == DnsTransport::Datagram).then(|| limit(query)))
        }
        QueryAction::Forward(fallback) => {
            Some(forward::forward(&scope, &directory.options, query, fallback, transport).await)
        }
    }
}

fn limit(query: &[u8]) -> u16 {
    Message::from_vec(query).map_or(512, |m| answer::datagram_limit(&m))
}
