//! Forwards queries to other name servers.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Message, ResponseCode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use super::answer;
use super::scope::ResolverScope;
use crate::files::ResolvConf;
use crate::netns;
use crate::options::DnsOptions;

const DNS_PORT: u16 = 53;
/// resolv.conf(5) uses three servers at most.
const MAX_UPSTREAM_SERVERS: usize = 3;
/// Clients usually repeat a query after five seconds. All attempts together take less.
const UPSTREAM_TIMEOUT: Duration = Duration::from_millis(1600);
const MAX_REPLY_BYTES: usize = 64 * 1024;

/// The protocol of the client's query, which is also used for forwarding it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DnsTransport {
    Datagram,
    Stream,
}

/// Returns the first useful response of the servers, in their order. A truncated response is passed on, and the client
/// then repeats the query over TCP. Returns `fallback` if no server responds.
pub(super) async fn forward(
    scope: &ResolverScope,
    options: &DnsOptions,
    query: &[u8],
    mut fallback: Message,
    transport: DnsTransport,
) -> Vec<u8> {
    // Servers that the user has configured are contacted from inside the container, as they may be containers or run in
    // the container itself. The host's servers are contacted from the host, where loopback addresses refer to the host.
    let (servers, namespace) = if !scope.dns.servers.is_empty() {
        (scope.dns.servers.clone(), Some(&scope.namespace))
    } else if scope.outside {
        (host_servers(options), None)
    } else {
        // From an internal network, nothing outside can be reached.
        fallback.metadata.response_code = ResponseCode::NXDomain;
        return answer::encode(&fallback, None).unwrap_or_default();
    };
    let mut best = None;
    for server in servers.into_iter().take(MAX_UPSTREAM_SERVERS) {
        let asked = async {
            match transport {
                DnsTransport::Datagram => ask_datagram(server, namespace, query).await,
                DnsTransport::Stream => ask_stream(server, namespace, query).await,
            }
        };
        match timeout(UPSTREAM_TIMEOUT, asked).await {
            Ok(Ok(reply)) if is_useful(&reply) => return reply,
            Ok(Ok(reply)) => best = best.or(Some(reply)),
            Ok(Err(error)) => tracing::debug!(%error, %server, "cannot send a query to a name server"),
            Err(_) => tracing::debug!(%server, "an upstream name server did not respond"),
        }
    }
    best.unwrap_or_else(|| {
        fallback.metadata.response_code = ResponseCode::ServFail;
        answer::encode(&fallback, None).unwrap_or_default()
    })
}

/// Returns the name servers on other machines that the host itself uses, directly or through systemd-resolved.
pub(crate) fn upstream_servers(options: &DnsOptions) -> Vec<IpAddr> {
    const RESOLVED_STUB: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 53));
    let read = |path: &std::path::Path| ResolvConf::parse(&fs_err::read_to_string(path).unwrap_or_default()).servers;
    let mut servers = read(&options.resolv_conf);
    if servers.contains(&RESOLVED_STUB) {
        servers.extend(read("/run/systemd/resolve/resolv.conf".as_ref()));
    }
    servers.retain(|server| !server.is_loopback());
    servers
}

fn host_servers(options: &DnsOptions) -> Vec<IpAddr> {
    if !options.servers.is_empty() {
        return options.servers.clone();
    }
    // Read the file for each query, because it changes when the machine connects to another network.
    let text = std::fs::read_to_string(&options.resolv_conf).unwrap_or_default();
    let servers = ResolvConf::parse(&text).servers;
    // As in resolv.conf(5), use the name server on the local machine if none is listed.
    if servers.is_empty() { vec![Ipv4Addr::LOCALHOST.into()] } else { servers }
}

/// Returns whether the response is final. After a refusal or a failure, the next server is asked.
fn is_useful(reply: &[u8]) -> bool {
    const SERVER_FAILURE: u8 = 2;
    const NOT_IMPLEMENTED: u8 = 4;
    const REFUSED: u8 = 5;
    reply.get(3).is_some_and(|flags| !matches!(flags & 0x0f, SERVER_FAILURE | NOT_IMPLEMENTED | REFUSED))
}

/// Returns whether this is the response to the query: it has the same identifier and question, and is marked as a
/// response.
fn answers(query: &[u8], reply: &[u8]) -> bool {
    const DNS_HEADER_BYTES: usize = 12;
    let question = |message: &[u8]| Message::from_vec(message).ok().map(|m| m.queries);
    reply.len() >= DNS_HEADER_BYTES
        && reply[..2] == query[..2]
        && reply[2] & 0x80 != 0
        && question(reply).is_none_or(|queries| Some(queries) == question(query))
}

async fn ask_datagram(server: IpAddr, namespace: Option<&Arc<File>>, query: &[u8]) -> io::Result<Vec<u8>> {
    // A separate socket for each query has an unpredictable port. It is connected, so it only receives packets from
    // this server.
    let socket = within(namespace, move || {
        let any: IpAddr = if server.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        let socket = std::net::UdpSocket::bind((any, 0))?;
        socket.connect((server, DNS_PORT))?;
        socket.set_nonblocking(true)?;
        Ok(socket)
    })
    .await?;
    let socket = UdpSocket::from_std(socket)?;
    socket.send(query).await?;
    let mut reply = vec![0; MAX_REPLY_BYTES];
    loop {
        let length = socket.recv(&mut reply).await?;
        if answers(query, &reply[..length]) {
            reply.truncate(length);
            return Ok(reply);
        }
    }
}

async fn ask_stream(server: IpAddr, namespace: Option<&Arc<File>>, query: &[u8]) -> io::Result<Vec<u8>> {
    let stream = within(namespace, move || {
        let stream = std::net::TcpStream::connect_timeout(&SocketAddr::new(server, DNS_PORT), UPSTREAM_TIMEOUT)?;
        stream.set_nonblocking(true)?;
        Ok(stream)
    })
    .await?;
    let mut stream = TcpStream::from_std(stream)?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), query].concat()).await?;
    let length = stream.read_u16().await?;
    let mut reply = vec![0; usize::from(length)];
    stream.read_exact(&mut reply).await?;
    if answers(query, &reply) { Ok(reply) } else { Err(io::Error::other("the reply belongs to another query")) }
}

/// Creates a socket in the container's namespace, or in the host's.
async fn within<T: Send + 'static>(
    namespace: Option<&Arc<File>>,
    f: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let namespace = namespace.cloned();
    let made = tokio::task::spawn_blocking(move || match namespace {
        Some(namespace) => netns::run_in_namespace(namespace.as_fd(), f),
        None => f(),
    });
    made.await.map_err(io::Error::other)?
}
