//! Tests the path to another machine with ICMP echo requests, which its kernel answers.

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use hoist_proto::spec::DataPathState;
use hoist_toolbox::blocking;
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use tokio::net::UdpSocket;

use crate::netns::run_in_namespace;

const SMALL_ECHO_BYTES: usize = 16;
/// More than the MTU of any link, so that the request is split into packets of the largest size.
const LARGE_ECHO_BYTES: usize = 10_000;
const ECHO_ATTEMPTS: u32 = 3;
const ECHO_TIMEOUT: Duration = Duration::from_millis(400);
const ECHO_REQUEST: u8 = 8;
const ECHO_REPLY: u8 = 0;

/// An address on another machine, and the namespace from which it is reached if that is not the machine's own.
pub(crate) struct EchoTarget {
    pub address: Ipv4Addr,
    pub namespace: Option<Arc<File>>,
}

/// Returns whether small and large packets get through a tunnel and back; `None` if no test could be made.
pub(crate) async fn test_tunnel(targets: Vec<EchoTarget>) -> Option<DataPathState> {
    let mut state = None;
    for target in targets {
        state = test_path(target).await.ok().or(state);
        if state == Some(DataPathState::Working) {
            break;
        }
    }
    state
}

async fn test_path(EchoTarget { address, namespace }: EchoTarget) -> io::Result<DataPathState> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let create = move || Ok(socket(AddressFamily::Inet, SockType::Raw, flags, SockProtocol::Icmp)?);
    let raw = match namespace {
        Some(namespace) => blocking(move || run_in_namespace(namespace.as_fd(), create)).await?,
        None => create()?,
    };
    // A raw socket sends and receives datagrams like one for UDP.
    let socket = UdpSocket::from_std(raw.into())?;
    socket.connect((address, 0)).await?;
    Ok(if !is_answered(&socket, SMALL_ECHO_BYTES).await {
        DataPathState::Blocked
    } else if !is_answered(&socket, LARGE_ECHO_BYTES).await {
        DataPathState::DropsLargePackets
    } else {
        DataPathState::Working
    })
}

async fn is_answered(socket: &UdpSocket, length: usize) -> bool {
    let request = echo_request(length, hoist_toolbox::random());
    let reply = async || {
        // Replies begin with their IP header, which has at most 60 bytes.
        let mut packet = vec![0; length + 60];
        socket.send(&request).await.ok()?;
        loop {
            let received = socket.recv(&mut packet).await.ok()?;
            let Some(reply) = received.checked_sub(length).map(|start| &packet[start..received]) else { continue };
            if reply[0] == ECHO_REPLY && reply[4..] == request[4..] {
                return Some(());
            }
        }
    };
    for _ in 0..ECHO_ATTEMPTS {
        if matches!(tokio::time::timeout(ECHO_TIMEOUT, reply()).await, Ok(Some(()))) {
            return true;
        }
    }
    false
}

/// Returns a request with this identifier and sequence number, and zeros as its data (RFC 792).
fn echo_request(length: usize, id: [u8; 4]) -> Vec<u8> {
    let words = [[ECHO_REQUEST, 0], [id[0], id[1]], [id[2], id[3]]].map(u16::from_be_bytes);
    let sum = words.into_iter().fold(0u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    });
    let mut request = [[ECHO_REQUEST, 0].as_slice(), &(!sum).to_be_bytes(), &id].concat();
    request.resize(length, 0);
    request
}
