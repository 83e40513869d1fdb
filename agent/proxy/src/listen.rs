//! Opens the proxy's ports.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
};

use hoist_network::{ResourceHolder, port_holder};
use hoist_proto::spec::Protocol;
use rustix::{
    io::Errno,
    net::{AddressFamily, SocketFlags, SocketType, sockopt},
};

const LISTEN_BACKLOG: i32 = 4096;

/// Returns the socket for a port: that of the previous proxy if it fits, so that no connection is refused meanwhile.
pub(crate) fn listener(previous: &[TcpListener], address: Option<IpAddr>, port: u16) -> io::Result<TcpListener> {
    let fits =
        |local: SocketAddr| local.port() == port && address.map_or(local.ip().is_unspecified(), |ip| ip == local.ip());
    if let Some(kept) = previous.iter().find(|listener| listener.local_addr().is_ok_and(fits)) {
        return kept.try_clone();
    }
    let ip = address.unwrap_or(Ipv6Addr::UNSPECIFIED.into());
    let bound = match bind((ip, port).into()) {
        Err(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL) if address.is_none() => {
            bind((Ipv4Addr::UNSPECIFIED, port).into())
        }
        bound => bound,
    };
    bound.map_err(|error| {
        let why = match error {
            Errno::ADDRINUSE => match port_holder(ip, port, Protocol::Tcp) {
                ResourceHolder::Process { pid, .. } if pid.to_string() == std::process::id().to_string() => {
                    "it is published by a container".to_owned()
                }
                holder => format!("it is in use by {holder}"),
            },
            Errno::ACCESS => "only root may open it".to_owned(),
            other => other.to_string(),
        };
        io::Error::other(format!(
            "cannot listen on port {port}: {why}; the key \"routes\" of daemon.json can choose other ports"
        ))
    })
}

fn bind(address: SocketAddr) -> Result<TcpListener, Errno> {
    let family = if address.is_ipv6() { AddressFamily::INET6 } else { AddressFamily::INET };
    let socket =
        rustix::net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    rustix::net::bind(&socket, &address)?;
    rustix::net::listen(&socket, LISTEN_BACKLOG)?;
    Ok(socket.into())
}
