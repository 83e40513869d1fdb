//! What a client may take of the proxy.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use http::HeaderValue;
use tokio::sync::OwnedSemaphorePermit;

use crate::{lock::lock, origin::address_text, settings::ProxySettings};

pub(crate) const MAX_CONNECTIONS: usize = 20_000;
/// The limits of one address, or of one IPv6 network of 64 bits. Trusted proxies have none, but their clients do.
const MAX_CONNECTIONS_PER_CLIENT: usize = 2000;
const MAX_REQUESTS_PER_CLIENT: usize = 4000;
pub(crate) const MAX_STREAMS_PER_CONNECTION: u32 = 250;
pub(crate) const MAX_HEADER_BYTES: u32 = 64 << 10;
pub(crate) const MAX_HEADER_FIELDS: usize = 500;
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client may pause in a body of known length, or leave a response unread.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the rest of a refused upload is read and dropped. Otherwise its connection or stream would be reset, and
/// clients that are still sending would never see the answer.
pub(crate) const LINGER_TIME: Duration = Duration::from_secs(30);

/// The other end of a connection.
#[derive(Debug)]
pub(crate) struct Peer {
    pub address: IpAddr,
    pub text: HeaderValue,
    pub is_tls: bool,
    pub is_trusted: bool,
    /// Whether it is a balancer or has come through one, whose ports need not be the proxy's.
    pub is_balanced: bool,
    idle_timeout: Duration,
}

impl Peer {
    pub fn new(address: IpAddr, is_tls: bool, settings: &ProxySettings) -> Self {
        let is_trusted = settings.trusts(address);
        let idle_timeout = settings.idle_timeout(address);
        Self { address, text: address_text(address), is_tls, is_trusted, is_balanced: is_trusted, idle_timeout }
    }
}

/// What one client has in use.
#[derive(Debug, Default)]
pub(crate) struct ClientUsage {
    /// Its connections, and its requests through trusted proxies. Only changed while [`Clients`] is locked.
    handles: AtomicUsize,
    requests: AtomicUsize,
    /// Held while one of its passwords waits to be hashed, so that clients take turns.
    pub hashing: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
pub(crate) struct Clients(Mutex<HashMap<IpAddr, Arc<ClientUsage>>>);

/// Keeps a client among the [`Clients`].
#[derive(Debug)]
struct ClientHandle {
    clients: Arc<Clients>,
    key: IpAddr,
    usage: Arc<ClientUsage>,
}

impl ClientHandle {
    fn new(clients: &Arc<Clients>, address: IpAddr) -> Self {
        let key = match address {
            IpAddr::V4(_) => address,
            IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        };

        let mut all = lock(&clients.0);
        let usage = all.entry(key).or_default().clone();
        usage.handles.fetch_add(1, Relaxed);
        Self { clients: clients.clone(), key, usage }
    }
}

impl Drop for ClientHandle {
    fn drop(&mut self) {
        let mut all = lock(&self.clients.0);
        if self.usage.handles.fetch_sub(1, Relaxed) == 1 {
            all.remove(&self.key);
        }
    }
}

/// A connection of a client.
#[derive(Debug)]
pub(crate) struct ClientConnection {
    pub peer: Peer,
    client: ClientHandle,
    requests: AtomicUsize,
    opened: Instant,
    /// When the last request ended, in milliseconds since `opened`.
    last_active: AtomicU64,
    _slot: OwnedSemaphorePermit,
}

impl ClientConnection {
    /// Returns `None` if the client has too many connections.
    pub fn admit(clients: &Arc<Clients>, peer: Peer, slot: OwnedSemaphorePermit) -> Option<Self> {
        let client = ClientHandle::new(clients, peer.address);
        let is_admitted = peer.is_trusted || client.usage.handles.load(Relaxed) <= MAX_CONNECTIONS_PER_CLIENT;
        is_admitted.then(|| Self {
            peer,
            client,
            requests: AtomicUsize::new(0),
            opened: Instant::now(),
            last_active: AtomicU64::new(0),
            _slot: slot,
        })
    }

    /// Counts a request of the peer, or of a client behind it.
    pub fn begin_request(self: &Arc<Self>, client: Option<IpAddr>) -> OpenRequest {
        let behind = client.filter(|client| *client != self.peer.address);
        let behind = behind.map(|client| ClientHandle::new(&self.client.clients, client));
        let request = OpenRequest { connection: self.clone(), behind };

        self.requests.fetch_add(1, Relaxed);
        request.client().requests.fetch_add(1, Relaxed);
        request
    }

    /// Returns when the connection has had no request for its idle timeout.
    pub async fn is_idle_for_too_long(&self) {
        loop {
            let idle = match self.requests.load(Relaxed) {
                0 => self.opened.elapsed().saturating_sub(Duration::from_millis(self.last_active.load(Relaxed))),
                _ => Duration::ZERO,
            };
            let Some(left) = self.peer.idle_timeout.checked_sub(idle).filter(|left| !left.is_zero()) else { return };
            tokio::time::sleep(left).await;
        }
    }
}

/// A request in progress.
#[derive(Debug)]
pub(crate) struct OpenRequest {
    connection: Arc<ClientConnection>,
    behind: Option<ClientHandle>,
}

impl OpenRequest {
    pub fn client(&self) -> &ClientUsage {
        &self.behind.as_ref().unwrap_or(&self.connection.client).usage
    }

    pub fn is_one_too_many(&self) -> bool {
        let has_limit = self.behind.is_some() || !self.connection.peer.is_trusted;
        has_limit && self.client().requests.load(Relaxed) > MAX_REQUESTS_PER_CLIENT
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.connection.last_active.store(self.connection.opened.elapsed().as_millis() as u64, Relaxed);
        self.connection.requests.fetch_sub(1, Relaxed);
        self.client().requests.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;

    use super::*;

    #[test]
    fn a_client_has_limits_that_do_not_affect_others() {
        let clients = Arc::default();
        let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let connect = |address: &str, is_trusted| {
            let peer = Peer { is_trusted, ..Peer::new(address.parse().unwrap(), false, &ProxySettings::default()) };
            ClientConnection::admit(&clients, peer, slots.clone().try_acquire_owned().unwrap()).map(Arc::new)
        };
        let open: Vec<_> = std::iter::from_fn(|| connect("2001:db8::1", false)).collect();
        assert_eq!(open.len(), MAX_CONNECTIONS_PER_CLIENT);
        assert!(connect("2001:db8::2", false).is_none());
        assert!(connect("2001:db8::2", true).is_some() && connect("2001:db8:1::1", false).is_some());

        let begin = |connection: &Arc<ClientConnection>, client: &str| {
            Some(connection.begin_request(client.parse().ok())).filter(|request| !request.is_one_too_many())
        };
        let requests: Vec<_> = std::iter::from_fn(|| begin(&open[0], "")).collect();
        assert!(requests.len() == MAX_REQUESTS_PER_CLIENT && begin(&open[1], "").is_none());

        let balancer = connect("10.0.0.1", true).unwrap();
        assert!(begin(&balancer, "2001:db8::1").is_none() && begin(&balancer, "192.0.2.1").is_some());

        drop(requests);
        assert!(begin(&open[1], "").is_some());
        drop((open, balancer));
        assert!(lock(&clients.0).is_empty());
    }
}
