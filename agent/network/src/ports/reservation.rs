//! Reserves a port of the host.
//!
//! Packets do not pass through any process: the firewall's map sends them to the container before the kernel looks for
//! a socket. Nevertheless, a socket is bound to the port. It prevents other processes from binding the port, where they
//! would never receive a connection, and binding it is the only reliable way to find out whether the port is already in
//! use. On an IPv6 address, the socket also belongs to a [`PortRelay`] for connections that the kernel cannot translate; on
//! an IPv4 address, it has no other purpose.
//!
//! While no daemon is running, no socket is bound, but the firewall's map continues to work. If another process binds
//! the port during that time, it receives no packets, as they still go to the container. The next daemon logs this, and
//! does not change the container.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};

use hoist_proto::spec::Protocol;
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, bind, listen, setsockopt, sockopt,
};

use super::relay::PortRelay;
use crate::namespaces::NetworkNamespaces;

/// A reserved port, which is released when this is dropped.
#[derive(Debug)]
pub(crate) struct PortReservation(ReservationHandle);

#[derive(Debug)]
enum ReservationHandle {
    Socket(#[allow(dead_code, reason = "only held to keep the port bound")] OwnedFd),
    Relay(PortRelay),
    Nothing,
}

/// Why a port cannot be reserved.
#[derive(Debug)]
pub(crate) enum ReservationError {
    Taken,
    NotOurAddress,
    Other(io::Error),
}

impl PortReservation {
    /// Reserves a port. If there is a `target`, the socket's connections are forwarded to it. Must be called within a
    /// tokio runtime.
    pub(crate) fn new(
        address: IpAddr,
        port: u16,
        protocol: Protocol,
        target: Option<SocketAddr>,
        place: &NetworkNamespaces,
    ) -> Result<Self, ReservationError> {
        if place.is_rootless() && !PortRelay::supports_protocol(protocol) {
            return Err(ReservationError::Other(io::Error::other("only root can publish ports of this protocol")));
        }
        let target = target.filter(|_| PortRelay::supports_protocol(protocol));
        let listens = target.is_some();
        match (place.run_on_host(move || bound(address, port, protocol, listens)), target) {
            (Ok(socket), None) => Ok(Self(ReservationHandle::Socket(socket))),
            (Ok(socket), Some(target)) => {
                let relay =
                    PortRelay::start(socket, protocol, target, place.clone()).map_err(ReservationError::Other)?;
                Ok(Self(ReservationHandle::Relay(relay)))
            }
            // If the kernel does not support SCTP, no process of the host can use such a port.
            (Err(Errno::EPROTONOSUPPORT | Errno::ESOCKTNOSUPPORT), _) if protocol == Protocol::Sctp => {
                Ok(Self(ReservationHandle::Nothing))
            }
            (Err(Errno::EADDRINUSE), _) => Err(ReservationError::Taken),
            (Err(Errno::EADDRNOTAVAIL), _) => Err(ReservationError::NotOurAddress),
            (Err(errno), _) => Err(ReservationError::Other(errno.into())),
        }
    }

    /// Returns a reservation without a socket, for a port that another process has bound. Only used for ports that an
    /// earlier daemon already published.
    pub(crate) fn absent() -> Self {
        Self(ReservationHandle::Nothing)
    }

    /// Forwards new connections to another address from now on.
    pub(crate) fn redirect(&self, target: SocketAddr) {
        if let ReservationHandle::Relay(relay) = &self.0 {
            relay.redirect(target);
        }
    }
}

fn bound(address: IpAddr, port: u16, protocol: Protocol, listens: bool) -> Result<OwnedFd, Errno> {
    let family = if address.is_ipv6() { AddressFamily::Inet6 } else { AddressFamily::Inet };
    let (kind, number) = match protocol {
        Protocol::Tcp => (SockType::Stream, libc::IPPROTO_TCP),
        Protocol::Udp => (SockType::Datagram, libc::IPPROTO_UDP),
        Protocol::Sctp => (SockType::Stream, libc::IPPROTO_SCTP),
    };
    let socket = raw_socket(family, kind, number)?;
    if address.is_ipv6() {
        setsockopt(&socket, sockopt::Ipv6V6Only, &true)?;
    }
    let address = SockaddrStorage::from(SocketAddr::new(address, port));
    // Try without `SO_REUSEADDR` first: up to Linux 6.1, a port that is bound with it can also be bound by other
    // processes that set it, such as a second daemon.
    match bind(socket.as_raw_fd(), &address) {
        Err(Errno::EADDRINUSE) if protocol == Protocol::Tcp => {
            // With `SO_REUSEADDR`, a previous owner's connections in TIME_WAIT do not prevent binding.
            setsockopt(&socket, sockopt::ReuseAddr, &true)?;
            bind(socket.as_raw_fd(), &address)?;
        }
        done => done?,
    }
    if protocol == Protocol::Tcp {
        if listens {
            // A port on which a socket listens cannot be shared.
            listen(&socket, Backlog::MAXCONN)?;
        }
        // Connections inherit the option, so that ours do not prevent the next daemon from binding the port.
        setsockopt(&socket, sockopt::ReuseAddr, &listens)?;
    }
    Ok(socket)
}

/// Creates an SCTP socket, which nix's `socket` does not support.
fn raw_socket(family: AddressFamily, kind: SockType, protocol: i32) -> Result<OwnedFd, Errno> {
    use std::os::fd::FromRawFd as _;
    let flags = SockFlag::SOCK_CLOEXEC.bits() | SockFlag::SOCK_NONBLOCK.bits();
    // SAFETY: the call has only integer arguments.
    let fd = Errno::result(unsafe { libc::socket(family as i32, kind as i32 | flags, protocol) })?;
    // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}
