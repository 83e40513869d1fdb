//! Forwards datagrams, and their responses to the right client.

use std::collections::HashMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn6, recvmsg, sendmsg, setsockopt, sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::ERROR_BACKOFF;

/// Maximum size of a datagram.
const MAX_DATAGRAM_BYTES: usize = 65535;
/// Maximum number of concurrent clients of one port; datagrams of further ones are dropped.
const MAX_CLIENTS_PER_PORT: usize = 1024;
/// A client with no datagrams in either direction for this long is forgotten, as with connection tracking.
const UDP_IDLE_TIMEOUT: Duration = Duration::from_mins(2);

/// A client, and the host address that it sent to. The response must come from that address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct UdpClient {
    from: SocketAddrV6,
    at: Ipv6Addr,
    interface: u32,
}

/// The socket that reserves the port.
#[derive(Debug)]
pub(super) struct PublishedUdpSocket {
    socket: UdpSocket,
    /// A buffer for one datagram at a time, in either direction.
    buffer: Mutex<Vec<u8>>,
}

impl PublishedUdpSocket {
    pub(super) fn new(socket: OwnedFd) -> io::Result<Self> {
        setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
        let socket = UdpSocket::from_std(socket.into())?;
        Ok(Self { socket, buffer: Mutex::new(vec![0; MAX_DATAGRAM_BYTES]) })
    }

    /// Receives a datagram, and passes it on with its client.
    async fn receive<T>(&self, mut hand_over: impl FnMut(UdpClient, &[u8]) -> T) -> io::Result<T> {
        self.socket
            .async_io(Interest::READABLE, || {
                let mut buffer = self.buffer.lock().unwrap_or_else(PoisonError::into_inner);
                let mut control = nix::cmsg_space!(libc::in6_pktinfo);
                let (length, caller) = {
                    let mut parts = [IoSliceMut::new(&mut buffer)];
                    let received = recvmsg::<SockaddrIn6>(
                        self.socket.as_raw_fd(),
                        &mut parts,
                        Some(&mut control),
                        MsgFlags::MSG_DONTWAIT,
                    )?;
                    let info = received.cmsgs()?.find_map(|message| match message {
                        ControlMessageOwned::Ipv6PacketInfo(info) => Some(info),
                        _ => None,
                    });
                    let (Some(from), Some(info)) = (received.address, info) else {
                        return Err(io::Error::from(io::ErrorKind::InvalidData));
                    };
                    let from = SocketAddrV6::new(from.ip(), from.port(), from.flowinfo(), from.scope_id());
                    let at = Ipv6Addr::from(info.ipi6_addr.s6_addr);
                    (received.bytes, UdpClient { from, at, interface: info.ipi6_ifindex })
                };
                Ok(hand_over(caller, &buffer[..length]))
            })
            .await
    }

    /// Sends a pending response to the client. If it cannot be sent immediately, it is dropped, as UDP allows.
    fn answer(&self, caller: &UdpClient, from: &UdpSocket) -> io::Result<()> {
        let mut buffer = self.buffer.lock().unwrap_or_else(PoisonError::into_inner);
        let length = from.try_recv(&mut buffer)?;
        let info = libc::in6_pktinfo {
            ipi6_addr: libc::in6_addr { s6_addr: caller.at.octets() },
            // A link-local address is only valid on its interface.
            ipi6_ifindex: if caller.at.is_unicast_link_local() { caller.interface } else { 0 },
        };
        let parts = [IoSlice::new(&buffer[..length])];
        let control = [ControlMessage::Ipv6PacketInfo(&info)];
        let to = SockaddrIn6::from(caller.from);
        let sent = sendmsg(self.socket.as_raw_fd(), &parts, &control, MsgFlags::MSG_DONTWAIT, Some(&to));
        sent.map(drop).map_err(io::Error::from)
    }
}

impl AsRawFd for PublishedUdpSocket {
    fn as_raw_fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }
}

/// The socket between one client and the container, and whether the client has used it recently.
struct RelayedUdpFlow {
    socket: Arc<UdpSocket>,
    used: Arc<AtomicBool>,
}

pub(super) async fn relay_datagrams(incoming: Arc<PublishedUdpSocket>, mut target: watch::Receiver<SocketAddr>) {
    let mut conversations: HashMap<UdpClient, RelayedUdpFlow> = HashMap::new();
    let mut answers: JoinSet<UdpClient> = JoinSet::new();
    loop {
        let send = |caller: UdpClient, datagram: &[u8]| match conversations.get(&caller) {
            Some(there) => {
                there.used.store(true, Ordering::Relaxed);
                // If the socket's buffer is full or the port is closed, the datagram is dropped, as UDP allows.
                let _ = there.socket.try_send(datagram);
                None
            }
            None => Some((caller, datagram.to_vec())),
        };
        let new = tokio::select! {
            received = incoming.receive(send) => received,
            Some(ended) = answers.join_next() => {
                if let Ok(caller) = ended {
                    conversations.remove(&caller);
                }
                continue;
            }
            changed = target.changed() => {
                if changed.is_err() {
                    return;
                }
                // Later datagrams of the client are sent to the new address.
                answers = JoinSet::new();
                conversations.clear();
                continue;
            }
        };
        match new {
            Ok(Some((caller, datagram))) if conversations.len() < MAX_CLIENTS_PER_PORT => {
                let to = *target.borrow_and_update();
                match begin(to).await {
                    Ok(socket) => {
                        let _ = socket.send(&datagram).await;
                        let (socket, used) = (Arc::new(socket), Arc::new(AtomicBool::new(false)));
                        answers.spawn(answer(incoming.clone(), caller, socket.clone(), used.clone()));
                        conversations.insert(caller, RelayedUdpFlow { socket, used });
                    }
                    Err(error) => tracing::debug!(%error, %to, "cannot forward a datagram"),
                }
            }
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(%error, "cannot receive a datagram");
                tokio::time::sleep(ERROR_BACKOFF).await;
            }
        }
    }
}

async fn begin(to: SocketAddr) -> io::Result<UdpSocket> {
    let any =
        if to.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)) };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(to).await?;
    Ok(socket)
}

/// Forwards responses until the flow is idle in both directions.
async fn answer(
    incoming: Arc<PublishedUdpSocket>,
    caller: UdpClient,
    socket: Arc<UdpSocket>,
    used: Arc<AtomicBool>,
) -> UdpClient {
    loop {
        match tokio::time::timeout(UDP_IDLE_TIMEOUT, socket.readable()).await {
            Err(_) if used.swap(false, Ordering::Relaxed) => {}
            Err(_) | Ok(Err(_)) => return caller,
            // An error means that nothing in the container listens on the port; reading it clears it.
            Ok(Ok(())) => drop(incoming.answer(&caller, &socket)),
        }
    }
}
