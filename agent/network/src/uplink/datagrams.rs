//! Relays containers' outbound datagrams: reads them from the uplink's far end, sends them through one host socket per
//! flow, and writes the responses back as packets.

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

const MAX_PACKET_BYTES: usize = 65535;
/// The Ethernet header: both MAC addresses and the protocol.
const ETHERNET_HEADER_LEN: usize = 14;
const IP_HEADER_LEN: usize = 20;
const UDP_HEADER_LEN: usize = 8;
const UDP_PROTOCOL: u8 = 17;
/// Maximum number of concurrent flows; datagrams of further ones are dropped.
const MAX_UDP_FLOWS: usize = 4096;
/// A flow without datagrams for this long expires, as with connection tracking.
const UDP_IDLE_TIMEOUT: Duration = Duration::from_mins(2);
const ERROR_BACKOFF: Duration = Duration::from_millis(50);

/// A socket for the packets of one link.
#[derive(Debug)]
pub(super) struct UplinkPacketSocket {
    socket: OwnedFd,
    /// The Ethernet header of responses.
    header: [u8; ETHERNET_HEADER_LEN],
}

impl UplinkPacketSocket {
    /// Opens the far end of the uplink, given by its index and the link addresses of both ends, in the calling thread's
    /// namespace.
    pub(super) fn open(link: u32, near: MacAddress, far: MacAddress) -> io::Result<Self> {
        let protocol = (libc::ETH_P_IP as u16).to_be();
        let kind = libc::SOCK_RAW | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
        // SAFETY: the call has only integer arguments.
        let socket = Errno::result(unsafe { libc::socket(libc::AF_PACKET, kind, protocol.into()) })?;
        // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
        let socket = unsafe { OwnedFd::from_raw_fd(socket) };
        // SAFETY: all zeros is a valid `sockaddr_ll`.
        let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
        address.sll_family = libc::AF_PACKET as u16;
        address.sll_protocol = protocol;
        address.sll_ifindex = link.cast_signed();
        let length = size_of::<libc::sockaddr_ll>() as libc::socklen_t;
        // SAFETY: the address outlives the call, and its length is passed.
        Errno::result(unsafe { libc::bind(socket.as_raw_fd(), (&raw const address).cast(), length) })?;
        let mut header = [0; ETHERNET_HEADER_LEN];
        header[..6].copy_from_slice(&near.0);
        header[6..12].copy_from_slice(&far.0);
        header[12..].copy_from_slice(&(libc::ETH_P_IP as u16).to_be_bytes());
        Ok(Self { socket, header })
    }
}

/// The uplink's far end, and a buffer for one response at a time.
#[derive(Debug)]
pub(super) struct UplinkDevice {
    socket: AsyncFd<OwnedFd>,
    answer: Mutex<Vec<u8>>,
}

impl UplinkDevice {
    pub(super) fn new(end: UplinkPacketSocket) -> io::Result<Arc<Self>> {
        // The other constructor is unsafe because a type may return a wrong descriptor; `OwnedFd` returns its own.
        #[allow(deprecated)]
        let socket = AsyncFd::new(end.socket)?;
        let mut answer = vec![0; ETHERNET_HEADER_LEN + MAX_PACKET_BYTES];
        answer[..ETHERNET_HEADER_LEN].copy_from_slice(&end.header);
        Ok(Arc::new(Self { socket, answer: Mutex::new(answer) }))
    }

    async fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let receive = |socket: &OwnedFd| Ok(rustix::net::recv(socket, &mut *buffer, RecvFlags::DONTWAIT)?.1);
        self.socket.async_io(Interest::READABLE, receive).await
    }

    /// Forwards a pending response to the container. One that does not fit is dropped, as UDP allows.
    fn answer(&self, conversation: UdpFlowKey, from: &UdpSocket) -> io::Result<()> {
        let mut buffer = self.answer.lock().unwrap_or_else(PoisonError::into_inner);
        let data = ETHERNET_HEADER_LEN + IP_HEADER_LEN + UDP_HEADER_LEN;
        let length = from.try_recv(&mut buffer[data..])?;
        headers(&mut buffer[ETHERNET_HEADER_LEN..data + length], conversation.to, conversation.from);
        Ok(rustix::net::send(self.socket.get_ref(), &buffer[..data + length], SendFlags::DONTWAIT).map(drop)?)
    }
}

/// The two ends of a UDP flow, as the container sees them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct UdpFlowKey {
    from: SocketAddrV4,
    to: SocketAddrV4,
}

/// The host's socket for a flow, and whether the container has sent something recently.
struct UdpFlowSocket {
    socket: Arc<UdpSocket>,
    used: Arc<AtomicBool>,
}

pub(super) async fn relay_datagrams(device: Arc<UplinkDevice>) {
    let mut buffer = vec![0; ETHERNET_HEADER_LEN + MAX_PACKET_BYTES];
    let mut known: HashMap<UdpFlowKey, UdpFlowSocket> = HashMap::new();
    let mut answers: JoinSet<UdpFlowKey> = JoinSet::new();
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
            tokio::time::sleep(ERROR_BACKOFF).await;
            continue;
        };
        let Some((conversation, datagram)) = parse(buffer.get(ETHERNET_HEADER_LEN..length).unwrap_or_default()) else {
            continue;
        };
        if let Some(there) = known.get(&conversation) {
            there.used.store(true, Ordering::Relaxed);
            let _ = there.socket.try_send(datagram);
            continue;
        }
        if known.len() >= MAX_UDP_FLOWS {
            continue;
        }
        match begin(conversation.to).await {
            Ok(socket) => {
                let _ = socket.send(datagram).await;
                let (socket, used) = (Arc::new(socket), Arc::new(AtomicBool::new(false)));
                answers.spawn(answer(device.clone(), conversation, socket.clone(), used.clone()));
                known.insert(conversation, UdpFlowSocket { socket, used });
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

/// Forwards responses until neither end has sent anything for a while.
async fn answer(
    device: Arc<UplinkDevice>,
    conversation: UdpFlowKey,
    socket: Arc<UdpSocket>,
    used: Arc<AtomicBool>,
) -> UdpFlowKey {
    loop {
        match tokio::time::timeout(UDP_IDLE_TIMEOUT, socket.readable()).await {
            Err(_) if used.swap(false, Ordering::Relaxed) => {}
            Err(_) | Ok(Err(_)) => return conversation,
            Ok(Ok(())) => drop(device.answer(conversation, &socket)),
        }
    }
}

/// Parses an IPv4 UDP packet; returns `None` for all others, and for fragments, which the kernel does not create on
/// this link.
fn parse(packet: &[u8]) -> Option<(UdpFlowKey, &[u8])> {
    let number = |at: usize| Some(u16::from_be_bytes(*packet.get(at..)?.first_chunk()?));
    let address = |at: usize| Some(Ipv4Addr::from(*packet.get(at..)?.first_chunk::<4>()?));
    let first = *packet.first()?;
    let header = usize::from(first & 0x0f) * 4;
    let is_fragment = number(6)? & 0x3fff != 0;
    if first >> 4 != 4 || *packet.get(9)? != UDP_PROTOCOL || is_fragment {
        return None;
    }
    let from = SocketAddrV4::new(address(12)?, number(header)?);
    let to = SocketAddrV4::new(address(16)?, number(header + 2)?);
    let end = header + usize::from(number(header + 4)?);
    Some((UdpFlowKey { from, to }, packet.get(header + UDP_HEADER_LEN..end)?))
}

/// Writes both headers of a packet whose data is already in place.
fn headers(packet: &mut [u8], from: SocketAddrV4, to: SocketAddrV4) {
    const VERSION_AND_LENGTH: u8 = 0x45;
    const TIME_TO_LIVE: u8 = 64;
    let length = u16::try_from(packet.len()).unwrap_or(u16::MAX);
    let mut ip = [0; IP_HEADER_LEN];
    (ip[0], ip[8], ip[9]) = (VERSION_AND_LENGTH, TIME_TO_LIVE, UDP_PROTOCOL);
    ip[2..4].copy_from_slice(&length.to_be_bytes());
    ip[12..16].copy_from_slice(&from.ip().octets());
    ip[16..20].copy_from_slice(&to.ip().octets());
    let sum = ip.as_chunks().0.iter().fold(0_u32, |sum, pair| sum + u32::from(u16::from_be_bytes(*pair)));
    let sum = (sum & 0xffff) + (sum >> 16);
    let checksum = !((sum & 0xffff) + (sum >> 16)) as u16;
    ip[10..12].copy_from_slice(&checksum.to_be_bytes());
    // A checksum of zero means that there is none: the packet does not leave this machine.
    let mut udp = [0; UDP_HEADER_LEN];
    udp[0..2].copy_from_slice(&from.port().to_be_bytes());
    udp[2..4].copy_from_slice(&to.port().to_be_bytes());
    udp[4..6].copy_from_slice(&length.saturating_sub(IP_HEADER_LEN as u16).to_be_bytes());
    packet[..IP_HEADER_LEN].copy_from_slice(&ip);
    packet[IP_HEADER_LEN..IP_HEADER_LEN + UDP_HEADER_LEN].copy_from_slice(&udp);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn udp_packet_headers_round_trip() {
        let (from, to) =
            (SocketAddrV4::new([10, 1, 2, 3].into(), 53), SocketAddrV4::new([172, 17, 0, 2].into(), 40000));
        let mut packet = [&[0; IP_HEADER_LEN + UDP_HEADER_LEN][..], b"answer"].concat();
        headers(&mut packet, from, to);
        assert_eq!(parse(&packet), Some((UdpFlowKey { from, to }, &b"answer"[..])));
        // The sum over a correct header, with its checksum, has all bits set.
        let words = packet[..IP_HEADER_LEN].as_chunks().0.iter().map(|pair| u32::from(u16::from_be_bytes(*pair)));
        let sum: u32 = words.sum();
        assert_eq!((sum & 0xffff) + (sum >> 16), 0xffff);
        packet[9] = 6;
        assert_eq!(parse(&packet), None);
        assert_eq!(parse(&packet[..10]), None);
        assert_eq!(parse(&[]), None);
    }
}
