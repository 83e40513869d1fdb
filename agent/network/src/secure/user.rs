//! WireGuard in this process, for kernels without it. There is a TUN device on one side, a UDP socket on the other, and
//! a thread for each direction.
//!
//! The tunnel exists as long as the process. The addresses of other machines come from the cluster and are not learned
//! from packets.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Packet, Tunn, TunnResult};
use boringtun::x25519;
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};

use crate::key::{NodeKey, PrivateKey};

/// The maximum size of datagrams and packets.
const MAX_PACKET_BYTES: usize = 65535;
/// An upper limit for the size that encryption adds to a packet.
const MAX_ENCRYPTION_OVERHEAD: usize = 256;
/// The messages that start a session have 148 bytes.
const MAX_HANDSHAKE_BYTES: usize = 256;
/// How often the protocol's timers are checked.
const TIMER_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of packets that are processed before anything else is checked.
const MAX_PACKETS_PER_BATCH: usize = 64;
/// The size of the socket's buffers. One TCP connection's burst overflows the default of about 200 KiB.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;
/// If more sessions than this are started in a second, other machines must prove their address first.
const HANDSHAKE_RATE_LIMIT: u64 = 1000;

/// A running userspace tunnel, which is shut down on drop.
#[derive(Debug)]
pub(super) struct UserspaceWireGuard {
    shared: Arc<TunnelShared>,
    threads: Vec<JoinHandle<()>>,
}

struct TunnelShared {
    device: File,
    socket: UdpSocket,
    stop: OwnedFd,
    key: PrivateKey,
    public: x25519::PublicKey,
    limiter: Arc<RateLimiter>,
    peers: RwLock<WireGuardPeerTable>,
}

impl std::fmt::Debug for TunnelShared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("socket", &self.socket).finish_non_exhaustive()
    }
}

#[derive(Default)]
struct WireGuardPeerTable {
    by_key: HashMap<NodeKey, Arc<WireGuardPeer>>,
    by_address: HashMap<Ipv6Addr, Arc<WireGuardPeer>>,
    by_index: HashMap<u32, Arc<WireGuardPeer>>,
    last: u32,
}

struct WireGuardPeer {
    key: NodeKey,
    /// Identifies the peer in responses, with 24 bits.
    index: u32,
    /// The only source address that the peer may use inside the tunnel.
    inner: Ipv6Addr,
    state: Mutex<PeerSession>,
}

struct PeerSession {
    tunnel: Tunn,
    endpoint: SocketAddr,
}

impl WireGuardPeer {
    fn lock(&self) -> MutexGuard<'_, PeerSession> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The result of a poll.
#[derive(PartialEq, Eq)]
enum PollOutcome {
    Packet,
    Time,
    End,
}

/// Creates a TUN device in the calling thread's network namespace.
pub(super) fn device(name: &str) -> io::Result<File> {
    const TUNSETIFF: libc::c_ulong = 0x4004_54ca;
    let file = std::fs::OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(libc::O_NONBLOCK | libc::O_CLOEXEC)
        .open("/dev/net/tun")
        .map_err(|error| io::Error::new(error.kind(), format!("cannot open /dev/net/tun: {error}")))?;
    // SAFETY: all zeros is a valid `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().take(libc::IFNAMSIZ - 1).zip(name.bytes()) {
        *to = from as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: the request lives through the call, and has the type that the call expects.
    let made = unsafe { libc::ioctl(file.as_raw_fd(), TUNSETIFF as _, &raw const request) };
    if made < 0 {
        let error = io::Error::last_os_error();
        return Err(io::Error::new(error.kind(), format!("cannot create a TUN device: {error}")));
    }
    Ok(file)
}

/// Enlarges a socket's buffers: beyond the machine's limit if this process may, otherwise up to it.
fn enlarge_buffers(socket: &UdpSocket) {
    use nix::sys::socket::{setsockopt, sockopt};
    let size = &SOCKET_BUFFER_BYTES;
    let receiving =
        setsockopt(socket, sockopt::RcvBufForce, size).or_else(|_| setsockopt(socket, sockopt::RcvBuf, size));
    let sending = setsockopt(socket, sockopt::SndBufForce, size).or_else(|_| setsockopt(socket, sockopt::SndBuf, size));
    if let Err(error) = receiving.and(sending) {
        tracing::warn!(%error, "cannot enlarge the buffers of the encrypted tunnel");
    }
}

impl UserspaceWireGuard {
    /// Starts the threads. `device` is a TUN device; the socket is bound in the calling thread's network namespace.
    pub(super) fn start(device: File, key: &PrivateKey, local: SocketAddr) -> io::Result<Self> {
        let socket = UdpSocket::bind(local)?;
        socket.set_nonblocking(true)?;
        enlarge_buffers(&socket);
        let public = x25519::PublicKey::from(key.secret());
        let shared = Arc::new(TunnelShared {
            device,
            socket,
            stop: eventfd(0, EventfdFlags::CLOEXEC)?,
            key: key.clone(),
            public,
            limiter: Arc::new(RateLimiter::new(&public, HANDSHAKE_RATE_LIMIT)),
            peers: RwLock::new(WireGuardPeerTable {
                last: crate::ident::random_u32(),
                ..WireGuardPeerTable::default()
            }),
        });
        let mut user = Self { shared, threads: Vec::new() };
        for (name, run) in [("sealing", outgoing as fn(&TunnelShared)), ("opening", incoming)] {
            let shared = user.shared.clone();
            user.threads.push(std::thread::Builder::new().name(name.into()).spawn(move || run(&shared))?);
        }
        Ok(user)
    }

    /// Adds peers, or changes their endpoints.
    pub(super) fn set_peers(&self, peers: &[(NodeKey, SocketAddr)]) {
        let mut buffer = [0; MAX_HANDSHAKE_BYTES];
        for (key, endpoint) in peers {
            let mut all = self.shared.peers.write().unwrap_or_else(PoisonError::into_inner);
            if let Some(peer) = all.by_key.get(key) {
                peer.lock().endpoint = *endpoint;
                continue;
            }
            let index = all.next();
            let tunnel = self.shared.tunnel(key, index);
            let state = Mutex::new(PeerSession { tunnel, endpoint: *endpoint });
            let peer = Arc::new(WireGuardPeer { key: *key, index, inner: key.tunnel_address(), state });
            all.by_key.insert(*key, peer.clone());
            all.by_address.insert(peer.inner, peer.clone());
            all.by_index.insert(index, peer.clone());
            drop(all);
            // Whichever machine learns of the other one last starts the session. Otherwise packets that were sent
            // before the other machine knew this one would wait for the next attempt, five seconds later.
            if let TunnResult::WriteToNetwork(packet) =
                peer.lock().tunnel.format_handshake_initiation(&mut buffer, false)
            {
                self.shared.send(packet, *endpoint);
            }
        }
    }

    pub(super) fn remove_peers(&self, peers: &[NodeKey]) {
        let mut all = self.shared.peers.write().unwrap_or_else(PoisonError::into_inner);
        for key in peers {
            if let Some(peer) = all.by_key.remove(key) {
                all.by_address.remove(&peer.inner);
                all.by_index.remove(&peer.index);
            }
        }
    }
}

impl Drop for UserspaceWireGuard {
    fn drop(&mut self) {
        let _ = rustix::io::write(&self.shared.stop, &1_u64.to_ne_bytes());
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl WireGuardPeerTable {
    /// Returns an unused index with 24 bits.
    fn next(&mut self) -> u32 {
        loop {
            self.last = self.last.wrapping_add(1) & 0x00ff_ffff;
            if !self.by_index.contains_key(&self.last) {
                return self.last;
            }
        }
    }
}

impl TunnelShared {
    fn tunnel(&self, key: &NodeKey, index: u32) -> Tunn {
        let (own, other) = (self.key.secret().clone(), x25519::PublicKey::from(*key.bytes()));
        Tunn::new(own, other, None, None, index, Some(self.limiter.clone()))
    }

    fn find(
        &self,
        which: impl FnOnce(&WireGuardPeerTable) -> Option<&Arc<WireGuardPeer>>,
    ) -> Option<Arc<WireGuardPeer>> {
        which(&self.peers.read().unwrap_or_else(PoisonError::into_inner)).cloned()
    }

    /// Sends a datagram. If that fails, it is lost, as on any network.
    fn send(&self, packet: &[u8], to: SocketAddr) {
        if let Err(error) = self.socket.send_to(packet, to) {
            tracing::debug!(%error, %to, "cannot send an encrypted packet");
        }
    }

    fn wait(&self, on: BorrowedFd<'_>, until: Option<Instant>) -> PollOutcome {
        loop {
            let mut both = [PollFd::from_borrowed_fd(on, PollFlags::IN), PollFd::new(&self.stop, PollFlags::IN)];
            let left = until.map(|until| until.saturating_duration_since(Instant::now()));
            let left = left.and_then(|left| Timespec::try_from(left).ok());
            match poll(&mut both, left.as_ref()) {
                Err(rustix::io::Errno::INTR) => {}
                Err(_) => return PollOutcome::End,
                Ok(_) if !both[1].revents().is_empty() => return PollOutcome::End,
                Ok(0) => return PollOutcome::Time,
                Ok(_) => return PollOutcome::Packet,
            }
        }
    }

    /// Encrypts a packet and sends it to another machine.
    fn seal(&self, packet: &[u8], out: &mut [u8]) {
        let Some(IpAddr::V6(to)) = Tunn::dst_address(packet) else { return };
        let Some(peer) = self.find(|peers| peers.by_address.get(&to)) else { return };
        let mut state = peer.lock();
        let endpoint = state.endpoint;
        if let TunnResult::WriteToNetwork(sealed) = state.tunnel.encapsulate(packet, out) {
            self.send(sealed, endpoint);
        }
    }

    /// Processes a received datagram.
    fn open(&self, datagram: &[u8], from: SocketAddr, out: &mut [u8]) {
        let Ok(parsed) = Tunn::parse_incoming_packet(datagram) else { return };
        let by_index = |index: u32| self.find(|peers| peers.by_index.get(&(index >> 8)));
        let peer = match parsed {
            Packet::HandshakeInit(_) => match self.limiter.verify_packet(Some(from.ip()), datagram, out) {
                Ok(Packet::HandshakeInit(init)) => parse_handshake_anon(self.key.secret(), &self.public, &init)
                    .ok()
                    .map(|half| NodeKey::from_bytes(half.peer_static_public))
                    .and_then(|key| self.find(|peers| peers.by_key.get(&key))),
                Err(TunnResult::WriteToNetwork(cookie)) => return self.send(cookie, from),
                _ => None,
            },
            Packet::HandshakeResponse(packet) => by_index(packet.receiver_idx),
            Packet::PacketCookieReply(packet) => by_index(packet.receiver_idx),
            Packet::PacketData(packet) => by_index(packet.receiver_idx),
        };
        let Some(peer) = peer else { return };
        let mut state = peer.lock();
        match state.tunnel.decapsulate(Some(from.ip()), datagram, out) {
            TunnResult::WriteToNetwork(answer) => self.send(answer, from),
            TunnResult::WriteToTunnelV6(packet, source) if source == peer.inner => {
                // If the device does not accept the packet, it is lost, as on any network.
                let _ = (&self.device).write(packet);
            }
            TunnResult::Err(_) => return,
            _ => {}
        }
        // Send the packets that were queued until the session was established.
        let endpoint = state.endpoint;
        while let TunnResult::WriteToNetwork(sealed) = state.tunnel.decapsulate(None, &[], out) {
            self.send(sealed, endpoint);
        }
    }

    fn tick(&self, out: &mut [u8]) {
        self.limiter.reset_count();
        let all: Vec<Arc<WireGuardPeer>> =
            self.peers.read().unwrap_or_else(PoisonError::into_inner).by_key.values().cloned().collect();
        for peer in all {
            let mut state = peer.lock();
            let endpoint = state.endpoint;
            if let TunnResult::WriteToNetwork(packet) = state.tunnel.update_timers(out) {
                self.send(packet, endpoint);
            }
            if state.tunnel.is_expired() {
                // The peer's session has expired, and its timers have stopped. Replace it by a new one.
                state.tunnel = self.tunnel(&peer.key, peer.index);
            }
        }
    }
}

fn outgoing(shared: &TunnelShared) {
    let (mut packet, mut out) = (vec![0; MAX_PACKET_BYTES], vec![0; MAX_PACKET_BYTES + MAX_ENCRYPTION_OVERHEAD]);
    while shared.wait(shared.device.as_fd(), None) == PollOutcome::Packet {
        for _ in 0..MAX_PACKETS_PER_BATCH {
            match (&shared.device).read(&mut packet) {
                Ok(length) => shared.seal(&packet[..length], &mut out),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => {
                    tracing::error!(%error, "the device of the encrypted tunnel was removed: nothing can be sent");
                    return;
                }
            }
        }
    }
}

fn incoming(shared: &TunnelShared) {
    let (mut datagram, mut out) = (vec![0; MAX_PACKET_BYTES], vec![0; MAX_PACKET_BYTES + MAX_ENCRYPTION_OVERHEAD]);
    let mut tick = Instant::now() + TIMER_INTERVAL;
    while shared.wait(shared.socket.as_fd(), Some(tick)) != PollOutcome::End {
        for _ in 0..MAX_PACKETS_PER_BATCH {
            match shared.socket.recv_from(&mut datagram) {
                Ok((length, from)) => shared.open(&datagram[..length], from, &mut out),
                // An error from an earlier packet is only returned once; received packets are still there.
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => {}
                Err(_) => break,
            }
        }
        if Instant::now() >= tick {
            shared.tick(&mut out);
            tick = Instant::now() + TIMER_INTERVAL;
        }
    }
}
