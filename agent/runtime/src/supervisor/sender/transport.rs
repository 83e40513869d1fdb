//! The connection to a log server.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

use super::tls::{self, TlsStream};

/// How long a server may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) enum Transport {
    Datagram(UnixDatagram),
    Local(UnixStream),
    Udp(UdpSocket),
    Tcp(TcpStream),
    Tls(Box<TlsStream>),
}

impl Transport {
    fn socket(&self) -> BorrowedFd<'_> {
        match self {
            Self::Datagram(socket) => socket.as_fd(),
            Self::Local(socket) => socket.as_fd(),
            Self::Udp(socket) => socket.as_fd(),
            Self::Tcp(socket) => socket.as_fd(),
            Self::Tls(stream) => stream.sock.as_fd(),
        }
    }

    pub(super) fn descriptor(&self) -> RawFd {
        self.socket().as_raw_fd()
    }

    pub(super) fn set_timeouts(&self, write: Option<Duration>, read: Option<Duration>) -> io::Result<()> {
        set_socket_timeout(self.socket(), Timeout::Send, write)?;
        Ok(set_socket_timeout(self.socket(), Timeout::Recv, read)?)
    }

    /// Returns whether the server has ended the connection. One more write would succeed, but its data would be lost.
    pub(super) fn is_closed(&self) -> bool {
        let mut sockets = [PollFd::from_borrowed_fd(self.socket(), PollFlags::RDHUP)];
        rustix::event::poll(&mut sockets, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }

    /// Ends the connection without losing lines that are still on their way.
    pub(super) fn close(self) {
        if let Self::Tls(mut stream) = self {
            // There is nobody to report a failure to.
            let _ = tls::close(&mut stream);
        }
    }

    pub(super) fn write(&mut self, message: &[u8]) -> io::Result<()> {
        match self {
            Self::Datagram(socket) => socket.send(message).map(drop),
            Self::Local(socket) => socket.write_all(message),
            Self::Udp(socket) => socket.send(message).map(drop),
            Self::Tcp(socket) => socket.write_all(message),
            Self::Tls(stream) => tls::write(stream, message),
        }
    }
}

impl Read for Transport {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Datagram(socket) => socket.recv(buffer),
            Self::Local(socket) => socket.read(buffer),
            Self::Udp(socket) => socket.recv(buffer),
            Self::Tcp(socket) => socket.read(buffer),
            Self::Tls(stream) => stream.read(buffer),
        }
    }
}

/// Connects with a write timeout, which also limits the wait for a server that accepts no connections.
pub(super) fn unix(path: &Path) -> io::Result<UnixStream> {
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    set_socket_timeout(&socket, Timeout::Send, Some(CONNECT_TIMEOUT))?;
    rustix::net::connect(&socket, &SocketAddrUnix::new(path)?)?;
    Ok(socket.into())
}

pub(super) fn tcp_with_tls(host: &str, config: Option<&Arc<rustls::ClientConfig>>) -> io::Result<Transport> {
    let config = config.ok_or_else(|| io::Error::other("the TLS certificates were not loaded"))?;
    let stream = tcp(host)?;
    // A server that does not speak TLS might wait for us while we wait for it.
    stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    Ok(Transport::Tls(Box::new(tls::connect(config, host, stream)?)))
}

pub(super) fn datagram(path: &Path) -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::unbound()?;
    socket.connect(path)?;
    Ok(socket)
}

pub(super) fn udp(host: &str) -> io::Result<UdpSocket> {
    udp_to(first(host)?)
}

/// UDP cannot tell which address of a name such as `localhost` has a listener. Docker chooses IPv4 too.
pub(super) fn udp_preferring_ipv4(host: &str) -> io::Result<UdpSocket> {
    udp_to(host.to_socket_addrs()?.min_by_key(SocketAddr::is_ipv6).ok_or(io::ErrorKind::NotFound)?)
}

fn udp_to(to: SocketAddr) -> io::Result<UdpSocket> {
    let from = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(from)?;
    socket.connect(to)?;
    Ok(socket)
}

pub(super) fn tcp(host: &str) -> io::Result<TcpStream> {
    let mut last = None;
    for address in host.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = Some(error),
        }
    }
    Err(last.unwrap_or_else(|| io::ErrorKind::NotFound.into()))
}

fn first(host: &str) -> io::Result<SocketAddr> {
    host.to_socket_addrs()?.next().ok_or_else(|| io::ErrorKind::NotFound.into())
}
