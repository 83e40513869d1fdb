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

use crate::lock::lock;

pub(crate) const MAX_CONNECTIONS: usize = 20_000;
/// The limits of one address, or of one IPv6 network of 64 bits. Trusted proxies have none.
const MAX_CONNECTIONS_PER_CLIENT: usize = 2000;
const MAX_REQUESTS_PER_CLIENT: usize = 4000;
pub(crate) const MAX_STREAMS_PER_CONNECTION: u32 = 250;
pub(crate) const MAX_HEADER_BYTES: u32 = 64 << 10;
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a connection may be without a request whose header is complete.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a client may pause in a body of known length, or leave a response unread.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The open requests of each client that has a connection.
#[derive(Debug, Default)]
pub(crate) struct Clients(Mutex<HashMap<IpAddr, Arc<AtomicUsize>>>);

/// A connection of a client.
#[derive(Debug)]
pub(crate) struct ClientConnection {
    pub peer: IpAddr,
    pub is_tls: bool,
    pub is_trusted: bool,
    clients: Arc<Clients>,
    /// Shared by the client's connections, which its reference count therefore counts. `None` only while dropped.
    client_requests: Option<Arc<AtomicUsize>>,
    requests: AtomicUsize,
    opened: Instant,
    /// When the last request ended, in seconds since `opened`.
    last_active: AtomicU64,
    _slot: tokio::sync::OwnedSemaphorePermit,
}

fn client_key(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
    }
}

impl ClientConnection {
    /// Returns `None` if the client has too many connections.
    pub fn admit(
        clients: &Arc<Clients>,
        peer: IpAddr,
        is_tls: bool,
        is_trusted: bool,
        slot: tokio::sync::OwnedSemaphorePermit,
    ) -> Option<Self> {
        let mut all = lock(&clients.0);
        let requests = all.entry(client_key(peer)).or_default();
        (is_trusted || Arc::strong_count(requests) <= MAX_CONNECTIONS_PER_CLIENT).then(|| Self {
            peer,
            is_tls,
            is_trusted,
            clients: clients.clone(),
            client_requests: Some(requests.clone()),
            requests: AtomicUsize::new(0),
            opened: Instant::now(),
            last_active: AtomicU64::new(0),
            _slot: slot,
        })
    }

    /// Counts a request; `None` if the client has too many.
    pub fn begin_request(self: &Arc<Self>) -> Option<OpenRequest> {
        self.requests.fetch_add(1, Relaxed);
        let others = self.client_requests.as_ref().map_or(0, |requests| requests.fetch_add(1, Relaxed));
        Some(OpenRequest(self.clone())).filter(|_| self.is_trusted || others < MAX_REQUESTS_PER_CLIENT)
    }

    /// Returns when the connection has had no request for [`IDLE_TIMEOUT`].
    pub async fn is_idle_for_too_long(&self) {
        loop {
            let idle = match self.requests.load(Relaxed) {
                0 => self.opened.elapsed().saturating_sub(Duration::from_secs(self.last_active.load(Relaxed))),
                _ => Duration::ZERO,
            };
            let Some(left) = IDLE_TIMEOUT.checked_sub(idle).filter(|left| !left.is_zero()) else { return };
            tokio::time::sleep(left).await;
        }
    }
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        let (mut all, key) = (lock(&self.clients.0), client_key(self.peer));
        self.client_requests = None;
        if all.get(&key).is_some_and(|requests| Arc::strong_count(requests) == 1) {
            all.remove(&key);
        }
    }
}

/// A request in progress.
#[derive(Debug)]
pub(crate) struct OpenRequest(Arc<ClientConnection>);

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.last_active.store(self.0.opened.elapsed().as_secs(), Relaxed);
        self.0.requests.fetch_sub(1, Relaxed);
        self.0.client_requests.iter().for_each(|requests| _ = requests.fetch_sub(1, Relaxed));
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;

    use super::*;

    #[test]
    fn a_client_has_limits_that_do_not_affect_others() {
        let (clients, slots) = (Arc::default(), Arc::new(Semaphore::new(MAX_CONNECTIONS)));
        let connect = |peer: &str, is_trusted| {
            let slot = slots.clone().try_acquire_owned().unwrap();
            ClientConnection::admit(&clients, peer.parse().unwrap(), false, is_trusted, slot).map(Arc::new)
        };
        let open: Vec<_> = std::iter::from_fn(|| connect("2001:db8::1", false)).collect();
        assert_eq!(open.len(), MAX_CONNECTIONS_PER_CLIENT);
        assert!(connect("2001:db8::2", false).is_none());
        assert!(connect("2001:db8::2", true).is_some() && connect("2001:db8:1::1", false).is_some());

        let requests: Vec<_> = std::iter::from_fn(|| open[0].begin_request()).collect();
        assert!(requests.len() == MAX_REQUESTS_PER_CLIENT && open[1].begin_request().is_none());
        drop(requests);
        assert!(open[1].begin_request().is_some());
        drop(open);
        assert!(lock(&clients.0).is_empty());
    }
}
