//! The sockets of a container's name server.
//!
//! They are bound to 127.0.0.11 inside the container's namespace, where programs expect a name server that comes with
//! the container. So neither the host's firewall nor its own name server interferes, networks of any shape can send
//! queries, and it is certain which container a query comes from.
//!
//! Port 53 itself stays free, because containers often run their own name servers on all addresses. Our sockets use a
//! port above the kernel's ephemeral range, and two rules in the namespace rewrite the port in packets. This avoids
//! connection tracking, which would slow down all packets of the container.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};

use crate::files::RESOLVER_ADDRESS;
use crate::firewall::ResolverPort;

/// The preferred port; using the same one again keeps the rules of an earlier daemon valid.
const PREFERRED_PORT: u16 = 61053;
const MAX_BIND_ATTEMPTS: u32 = 16;

/// The sockets of a container's name server, bound inside its namespace.
#[derive(Debug)]
pub(crate) struct ResolverSockets {
    pub(crate) udp: UdpSocket,
    pub(crate) tcp: TcpListener,
}

/// Binds the sockets in the calling thread's namespace, and redirects port 53 to them. `fresh` means that the namespace
/// has no rules yet.
pub(crate) fn bind(fresh: bool) -> io::Result<ResolverSockets> {
    let mut port = PREFERRED_PORT;
    let mut left = MAX_BIND_ATTEMPTS;
    let (sockets, port) = loop {
        match bind_port(RESOLVER_ADDRESS, port) {
            Ok(bound) => break bound,
            Err(error) if left == 0 => return Err(error),
            Err(_) => (port, left) = (0, left - 1),
        }
    };
    ResolverPort::open()?.redirect_to(port, fresh)?;
    Ok(sockets)
}

/// Binds both sockets to the same port; if `port` is zero, to any free one.
fn bind_port(address: IpAddr, port: u16) -> io::Result<(ResolverSockets, u16)> {
    let tcp = TcpListener::bind(SocketAddr::new(address, port))?;
    let bound = tcp.local_addr()?;
    let udp = UdpSocket::bind(bound)?;
    tcp.set_nonblocking(true)?;
    udp.set_nonblocking(true)?;
    Ok((ResolverSockets { udp, tcp }, bound.port()))
}
