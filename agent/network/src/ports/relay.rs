//! Forwards connections to containers that the kernel cannot translate: those to `::1`, and those over IPv6 to a
//! container that only has IPv4. For an ordinary user, whose networks are in a separate namespace, this applies to all
//! connections.
//!
//! The kernel does not translate packets between address families, and it drops responses that are translated back to
//! `::1`. IPv6 has no `route_localnet`. A route for `::1` on the bridge does not help either if bridges pass their
//! packets to the firewall, because responses are then translated back before their address is checked. All other
//! connections are handled by the firewall's maps, which come before any socket, so a relay never receives them.
//!
//! The relays use the sockets that reserve the ports, and are part of the daemon. While no daemon is running, only
//! these connections fail. The container sees its gateway as the client.

mod callers;
mod datagrams;

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hoist_proto::spec::Protocol;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::datagrams::PublishedUdpSocket;
use crate::namespaces::NetworkNamespaces;

/// Maximum number of concurrent connections of one port; further ones wait.
const MAX_CONNECTIONS_PER_PORT: usize = 2048;
/// The delay before retrying after an error that would otherwise recur immediately.
const ERROR_BACKOFF: Duration = Duration::from_millis(50);

/// A running relay, which stops when this is dropped.
#[derive(Debug)]
pub(super) struct PortRelay {
    target: watch::Sender<SocketAddr>,
    socket: RelaySocket,
    /// The relay's task, which is aborted when this is dropped.
    _task: JoinSet<()>,
}

/// The socket that reserves the port. The task also uses it, and only releases it some time after it was aborted, which
/// is too late for the port's next user.
#[derive(Debug)]
enum RelaySocket {
    Tcp(Arc<TcpListener>),
    Udp(Arc<PublishedUdpSocket>),
    /// A UDP socket whose datagrams are relayed into the rootless network namespace.
    Callers(Arc<UdpSocket>),
}

/// The file that replaces the socket when it is closed.
static PLACEHOLDER_FD: OnceLock<OwnedFd> = OnceLock::new();

impl RelaySocket {
    /// Closes the socket, even if others still use it.
    fn close(&self) {
        let descriptor = match self {
            Self::Tcp(listener) => listener.as_raw_fd(),
            Self::Udp(incoming) => incoming.as_raw_fd(),
            Self::Callers(socket) => socket.as_raw_fd(),
        };
        if let Some(nothing) = PLACEHOLDER_FD.get() {
            // SAFETY: both descriptors are open. The socket's stays ours until its last user drops it, and then closes
            // its replacement. Until then, all operations on it fail, as it is no longer a socket.
            unsafe { libc::dup3(nothing.as_raw_fd(), descriptor, libc::O_CLOEXEC) };
        }
    }
}

impl Drop for PortRelay {
    fn drop(&mut self) {
        self.socket.close();
    }
}

impl PortRelay {
    /// Returns whether there are relays for a protocol.
    pub(super) fn supports_protocol(protocol: Protocol) -> bool {
        protocol != Protocol::Sctp
    }

    /// Starts forwarding the traffic that a socket receives. The socket must be bound and, for TCP, listening. Must be
    /// called within a tokio runtime.
    pub(super) fn start(
        socket: OwnedFd,
        protocol: Protocol,
        target: SocketAddr,
        place: NetworkNamespaces,
    ) -> io::Result<Self> {
        if PLACEHOLDER_FD.get().is_none() {
            let _ = PLACEHOLDER_FD.set(std::fs::File::open("/dev/null")?.into());
        }
        let (sender, target) = watch::channel(target);
        let mut task = JoinSet::new();
        let socket = match protocol {
            Protocol::Tcp => RelaySocket::Tcp(Arc::new(TcpListener::from_std(socket.into())?)),
            _ if place.is_rootless() => RelaySocket::Callers(Arc::new(UdpSocket::from_std(socket.into())?)),
            _ => RelaySocket::Udp(Arc::new(PublishedUdpSocket::new(socket)?)),
        };
        match &socket {
            RelaySocket::Tcp(listener) => task.spawn(connections(listener.clone(), target, place)),
            RelaySocket::Udp(incoming) => task.spawn(datagrams::relay_datagrams(incoming.clone(), target)),
            RelaySocket::Callers(socket) => task.spawn(callers::relay_datagrams(socket.clone(), target, place)),
        };
        Ok(Self { target: sender, socket, _task: task })
    }

    /// Forwards new connections to another address from now on.
    pub(super) fn redirect(&self, target: SocketAddr) {
        self.target.send_if_modified(|old| std::mem::replace(old, target) != target);
    }
}

async fn connections(listener: Arc<TcpListener>, target: watch::Receiver<SocketAddr>, place: NetworkNamespaces) {
    let mut open = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept(), if open.len() < MAX_CONNECTIONS_PER_PORT => accepted,
            Some(_) = open.join_next() => continue,
        };
        match accepted {
            Ok((caller, from)) => {
                let target = *target.borrow();
                open.spawn(connection(caller, from, target, place.clone()));
            }
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection");
                tokio::time::sleep(ERROR_BACKOFF).await;
            }
        }
    }
}

/// Copies data in both directions of a connection, each until it reaches EOF.
async fn connection(mut caller: TcpStream, from: SocketAddr, target: SocketAddr, place: NetworkNamespaces) {
    let mut container = match place.dial(target, from).await {
        Ok(container) => container,
        Err(error) => {
            tracing::debug!(%error, %target, "cannot forward a connection");
            return;
        }
    };
    let _ = (caller.set_nodelay(true), container.set_nodelay(true));
    let _ = tokio::io::copy_bidirectional(&mut caller, &mut container).await;
}
