//! Datagrams of containers to other machines: read from the uplink's far end, sent by a socket of the host for each
//! conversation, and the answers written back as packets.

use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use nix::errno::Errno;
use rustix::net::{RecvFlags, SendFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use crate::mac::MacAddress;

/// The largest packet.
const LARGEST: usize = 65535;
/// Both link addresses and the protocol.
const LINK_HEADER: usize = 14;
const IP_HEADER: usize = 20;
const UDP_HEADER: usize = 8;
const UDP: u8 = 17;
/// Maximum number of concurrent conversations; datagrams of further ones are dropped.
const CONVERSATIONS: usize = 4096;
/// A conversation without datagrams for this long is forgotten, as with connection tracking.
const IDLE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(50);

/// A socket for the packets of one link.
#[derive(Debug)]
pub(super) struct End {
    socket: OwnedFd,
    /// The header of answers.
    header: [u8; LINK_HEADER],
}

impl End {
    /// Opens the far end of the uplink, given by its index and the link addresses of both ends, in the calling thread's
    /// namespace.
    pub(super) fn open(link: u32, near: MacAddress, far: MacAddress) -> io::Result<Self> {
        let protocol = (libc::ETH_P_IP as u16).to_be();
        let kind = libc::SOCK_RAW | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
        // SAFETY: the call takes numbers only.
        let socket = Errno::result(unsafe { libc::socket(libc::AF_PACKET, kind, protocol.into()) })?;
        // SAFETY: the kernel has just created this descriptor, and nothing else knows it.
        let socket = unsafe { OwnedFd::from_raw_fd(socket) };
        // SAFETY: all zeros is a value of this type.
        let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
        address.sll_family = libc::AF_PACKET as u16;
        address.sll_protocol = protocol;
        address.sll_ifindex = link.cast_signed();
        let length = size_of::<libc::sockaddr_ll>() as libc::socklen_t;
        // SAFETY: the address lives over the call, and its length is given.
        Errno::result(unsafe { libc::bind(socket.as_raw_fd(), (&raw const address).cast(), length) })?;
        let mut header = [0; LINK_HEADER];
        header[..6].copy_from_slice(&near.0);
        header[6..12].copy_from_slice(&far.0);
        header[12..].copy_from_slice(&(libc::ETH_P_IP as u16).to_be_bytes());
        Ok(Self { socket, header })
    }
}

/// The far end, and a buffer for answers, one at a time.
#[derive(Debug)]
pub(super) struct Device {
    socket: AsyncFd<OwnedFd>,
    answer: Mutex<Vec<u8>>,
}

impl Device {
    pub(super) fn new(end: End) -> io::Result<Arc<Self>> {
        // The other constructor is unsafe because a type may return a wrong descriptor; `OwnedFd` returns its own.
        #[allow(deprecated)]
        let socket = AsyncFd::new(end.socket)?;
        let mut answer = vec![0; LINK_HEADER + LARGEST];
        answer[..LINK_HEADER].copy_from_slice(&end.header);
        Ok(Arc::new(Self { socket, answer: Mutex::new(answer) }))
    }

    async fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let receive = |socket: &OwnedFd| Ok(rustix::net::recv(socket, &mut *buffer, RecvFlags::DONTWAIT)?.1);
        self.socket.async_io(Interest::READABLE, receive).await
    }

    /// Passes an answer that is ready on to the container. One that does not fit is lost, as datagrams are.
    fn answer(&self, conversation: Conversation, from: &UdpSocket) -> io::Result<()> {
        let mut buffer = self.answer.lock().unwrap_or_else(PoisonError::into_inner);
        let data = LINK_HEADER + IP_HEADER + UDP_HEADER;
        let length = from.try_recv(&mut buffer[data..])?;
        headers(&mut buffer[LINK_HEADER..data + length], conversation.to, conversation.from);
        Ok(rustix::net::send(self.socket.get_ref(), &buffer[..data + length], SendFlags::DONTWAIT).map(drop)?)
    }
}

/// The two ends of a conversation, as the container sees them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Conversation {
    from: SocketAddrV4,
    to: SocketAddrV4,
}

/// The host's socket for a conversation, and whether the container has sent something lately.
struct Socket {
    socket: Arc<UdpSocket>,
    used: Arc<AtomicBool>,
}

pub(super) async fn carry(device: Arc<Device>) {
    let mut buffer = vec![0; LINK_HEADER + LARGEST];
    let mut known: HashMap<Conversation, Socket> = HashMap::new();
    let mut answers: JoinSet<Conversation> = JoinSet::new();
    loop {
        let read = tokio::select! {
            read = device.read(&mut buffer) => read,
            Some(ended) = answers.join_next() => {
                if let Ok(ended) = ended {
                    known.remove(&ended);
                }
                continue;
            }
        };
        let Ok(length) = read else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        let Some((conversation, datagram)) = parse(buffer.get(LINK_HEADER..length).unwrap_or_default()) else {
            continue;
        };
        if let Some(there) = known.get(&conversation) {
            there.used.store(true, Ordering::Relaxed);
            let _ = there.socket.try_send(datagram);
            continue;
        }
        if known.len() >= CONVERSATIONS {
            continue;
        }
        match begin(conversation.to).await {
            Ok(socket) => {
                let _ = socket.send(datagram).await;
                let (socket, used) = (Arc::new(socket), Arc::new(AtomicBool::new(false)));
                answers.spawn(answer(device.clone(), conversation, socket.clone(), used.clone()));
                known.insert(conversation, Socket { socket, used });
            }
            Err(error) => tracing::debug!(%error, to = %conversation.to, "cannot send a container's datagram"),
        }
    }
}

async fn begin(to: SocketAddrV4) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.connect(to).await?;
    Ok(socket)
}

/// Passes answers on until neither end has sent anything for a while.
async fn answer(
    device: Arc<Device>,
    conversation: Conversation,
    socket: Arc<UdpSocket>,
    used: Arc<AtomicBool>,
) -> Conversation {
    loop {
        match tokio::time::timeout(IDLE, socket.readable()).await {
            Err(_) if used.swap(false, Ordering::Relaxed) => {}
            Err(_) | Ok(Err(_)) => return conversation,
            Ok(Ok(())) => drop(device.answer(conversation, &socket)),
        }
    }
}

/// Reads a UDP packet of IPv4; returns `None` for all others, and for fragments, of which the kernel makes none here.
fn parse(packet: &[u8]) -> Option<(Conversation, &[u8])> {
    let number = |at: usize| Some(u16::from_be_bytes(*packet.get(at..)?.first_chunk()?));
    let address = |at: usize| Some(Ipv4Addr::from(*packet.get(at..)?.first_chunk::<4>()?));
    let first = *packet.first()?;
    let header = usize::from(first & 0x0f) * 4;
    let is_fragment = number(6)? & 0x3fff != 0;
    if first >> 4 != 4 || *packet.get(9)? != UDP || is_fragment {
        return None;
    }
    let from = SocketAddrV4::new(address(12)?, number(header)?);
    let to = SocketAddrV4::new(address(16)?, number(header + 2)?);
    let end = header + usize::from(number(header + 4)?);
    Some((Conversation { from, to }, packet.get(header + UDP_HEADER..end)?))
}

/// Writes both headers of a packet whose data is already in place.
fn headers(packet: &mut [u8], from: SocketAddrV4, to: SocketAddrV4) {
    const VERSION_AND_LENGTH: u8 = 0x45;
    const TIME_TO_LIVE: u8 = 64;
    let length = u16::try_from(packet.len()).unwrap_or(u16::MAX);
    let mut ip = [0; IP_HEADER];
    (ip[0], ip[8], ip[9]) = (VERSION_AND_LENGTH, TIME_TO_LIVE, UDP);
    ip[2..4].copy_from_slice(&length.to_be_bytes());
    ip[12..16].copy_from_slice(&from.ip().octets());
    ip[16..20].copy_from_slice(&to.ip().octets());
    let sum = ip.chunks_exact(2).fold(0_u32, |sum, pair| sum + u32::from(u16::from_be_bytes([pair[0], pair[1]])));
    let sum = (sum & 0xffff) + (sum >> 16);
    let checksum = !((sum & 0xffff) + (sum >> 16)) as u16;
    ip[10..12].copy_from_slice(&checksum.to_be_bytes());
    // A checksum of zero means that there is none: the packet does not leave this machine.
    let mut udp = [0; UDP_HEADER];
    udp[0..2].copy_from_slice(&from.port().to_be_bytes());
    udp[2..4].copy_from_slice(&to.port().to_be_bytes());
    udp[4..6].copy_from_slice(&length.saturating_sub(IP_HEADER as u16).to_be_bytes());
    packet[..IP_HEADER].copy_from_slice(&ip);
    packet[IP_HEADER..IP_HEADER + UDP_HEADER].copy_from_slice(&udp);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        let (from, to) =
            (SocketAddrV4::new([10, 1, 2, 3].into(), 53), SocketAddrV4::new([172, 17, 0, 2].into(), 40000));
        let mut packet = [&[0; IP_HEADER + UDP_HEADER][..], b"answer"].concat();
        headers(&mut packet, from, to);
        assert_eq!(parse(&packet), Some((Conversation { from, to }, &b"answer"[..])));
        // The sum over a correct header, with its checksum, has all bits set.
        let words = packet[..IP_HEADER].chunks_exact(2).map(|pair| u32::from(u16::from_be_bytes([pair[0], pair[1]])));
        let sum: u32 = words.sum();
        assert_eq!((sum & 0xffff) + (sum >> 16), 0xffff);
        packet[9] = 6;
        assert_eq!(parse(&packet), None);
        assert_eq!(parse(&packet[..10]), None);
        assert_eq!(parse(&[]), None);
    }
}
