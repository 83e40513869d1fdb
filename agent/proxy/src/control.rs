//! The messages between the daemon and the proxy process.
//!
//! A daemon that connects first gets a greeting with the proxy's identity and listening sockets. After that, both sides
//! send lines of JSON. A proxy of another release is only ever sent [`ProxyCommand::Retire`], so only that and the
//! greeting must stay as they are.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
};

use hoist_proto::spec::{RouteTable, ServiceLoad};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::settings::ProxySettings;

/// The name under which the binary runs as the proxy.
pub(crate) const PROCESS_NAME: &str = "hoist-proxy";
const MAX_GREETING_BYTES: usize = 256;
const MAX_DESCRIPTORS: usize = 5;

/// The upper bounds of the histogram of latencies, in seconds.
pub const LATENCY_BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ProxyCommand {
    Configure {
        settings: ProxySettings,
        table: Box<RouteTable>,
    },
    /// Closes the ports, and exits when the last request has ended or after this many seconds.
    Retire {
        seconds: u64,
    },
}

/// What the proxy reports after each command, and whenever it changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyStatus {
    pub version: u64,
    /// The tasks that have left the table and still have requests.
    pub draining: BTreeSet<String>,
    /// The services for which requests wait, because they have no task.
    #[serde(default)]
    pub awaited: BTreeSet<String>,
    /// By the name of the service.
    pub services: BTreeMap<String, ServiceTraffic>,
    /// Why entries of the access log are being lost.
    pub log_error: Option<String>,
}

/// The requests to a service since the proxy has started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceTraffic {
    pub load: ServiceLoad,
    /// The number of responses with a status of 1xx, 2xx, and so on.
    pub responses: [u64; 5],
    /// The number of responses that began within each of [`LATENCY_BUCKETS`], but not the one before.
    pub latencies: [u64; LATENCY_BUCKETS.len()],
    pub total_micros: u64,
}

pub(crate) async fn send_line(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    stream.write_all(&line).await
}

/// Sends a short text with descriptors, as the first message on a socket.
pub(crate) fn send_descriptors(socket: impl AsFd, text: &str, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(descriptors));
    rustix::net::sendmsg(socket, &[IoSlice::new(text.as_bytes())], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Receives what [`send_descriptors`] has sent. Blocks.
pub(crate) fn receive_descriptors(socket: impl AsFd) -> io::Result<(String, Vec<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let (mut control, mut text) = (RecvAncillaryBuffer::new(&mut space), [0; MAX_GREETING_BYTES]);
    let received =
        rustix::net::recvmsg(socket, &mut [IoSliceMut::new(&mut text)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let mut descriptors = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = message {
            descriptors.extend(rights);
        }
    }
    Ok((String::from_utf8_lossy(&text[..received.bytes]).into_owned(), descriptors))
}
