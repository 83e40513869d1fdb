//! A local port that leads into a job or a session. On a login node, everyone can reach it, so it checks who connects.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hoist_toolbox::blocking;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::failure::Failure;

/// Sockets of IPv6 connect to IPv4 addresses too.
const SOCKET_TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];
/// The kernel may skip a line of a table while other sockets are being closed.
const TABLE_READS: usize = 3;
/// The pause after an error such as a lack of descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(200);

pub struct PortListener {
    listener: TcpListener,
    address: SocketAddr,
}

impl PortListener {
    pub async fn bind(address: SocketAddr) -> Result<Self, Failure> {
        let listener = TcpListener::bind(address).await;
        let listener = listener.map_err(|error| Failure::new(format!("cannot listen on {address}: {error}")))?;

        Ok(Self { address: listener.local_addr()?, listener })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns whether the user has chosen an address for other machines, whose users cannot be identified.
    pub fn is_public(&self) -> bool {
        !self.address.ip().to_canonical().is_loopback()
    }

    /// Joins each permitted connection to a stream from `connect`, or closes it if there is none. Never returns; dropping
    /// the future ends all connections.
    pub async fn forward<F, S>(&self, connect: impl Fn() -> F)
    where
        F: Future<Output = Option<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let is_public = self.is_public();
        let mut connections = JoinSet::new();
        loop {
            let Ok((mut stream, _)) = self.listener.accept().await else {
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            while connections.try_join_next().is_some() {}

            let connecting = connect();
            connections.spawn(async move {
                if (is_public || is_own(&stream).await)
                    && stream.set_nodelay(true).is_ok()
                    && let Some(mut inside) = connecting.await
                {
                    // Either side may close the connection.
                    let _ = tokio::io::copy_bidirectional(&mut stream, &mut inside).await;
                }
            });
        }
    }
}

/// Returns whether a connection comes from this user, from the one who has run `sudo`, or from root.
async fn is_own(stream: &TcpStream) -> bool {
    let (Ok(client), Ok(server)) = (stream.peer_addr(), stream.local_addr()) else { return false };
    let find = move || {
        let mut paths = std::iter::repeat_n(SOCKET_TABLES, TABLE_READS).flatten();
        paths.find_map(|path| socket_owner(&std::fs::read_to_string(path).ok()?, client, server))
    };
    let Some(peer) = blocking(find).await else { return false };

    let own = rustix::process::geteuid().as_raw();
    peer == own || peer == 0 || own == 0 && std::env::var("SUDO_UID").is_ok_and(|uid| uid == peer.to_string())
}

/// Finds the user of a connected socket in one of the kernel's tables.
fn socket_owner(table: &str, local: SocketAddr, remote: SocketAddr) -> Option<u32> {
    let is =
        |text: &str, address: SocketAddr| parse_address(text) == Some((address.ip().to_canonical(), address.port()));

    table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        // A socket that has been closed has no inode, and is listed as root's.
        [_, from, to, _, _, _, _, uid, _, inode, ..] if inode != "0" && is(from, local) && is(to, remote) => {
            uid.parse().ok()
        }
        _ => None,
    })
}

/// Parses `0100007F:1F40`. The address consists of words in the machine's byte order.
fn parse_address(text: &str) -> Option<(IpAddr, u16)> {
    let (words, port) = text.split_once(':')?;
    let word = |index: usize| u32::from_str_radix(words.get(index * 8..index * 8 + 8)?, 16).ok().map(u32::to_ne_bytes);

    let address = match words.len() {
        8 => IpAddr::from(word(0)?),
        _ => IpAddr::from(<[u8; 16]>::try_from([word(0)?, word(1)?, word(2)?, word(3)?].concat()).ok()?),
    };
    Some((address.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(all(test, target_endian = "little"))]
mod tests {
    use super::*;

    #[test]
    fn only_open_sockets_with_both_addresses_have_an_owner() {
        let owner = |listed: &str, inode: u32, ip: &str| {
            let table = format!("0: {listed}:0001 {listed}:0002 01 0:0 0:0 0 1000 0 {inode} 1");
            let ip = ip.parse().unwrap();
            socket_owner(&table, SocketAddr::new(ip, 1), SocketAddr::new(ip, 2))
        };

        assert_eq!(owner("0100007F", 7, "127.0.0.1"), Some(1000));
        assert_eq!(owner("0000000000000000FFFF00000100007F", 7, "127.0.0.1"), Some(1000));
        assert_eq!(owner("00000000000000000000000001000000", 7, "::1"), Some(1000));
        assert_eq!(owner("000000FD00000000000000000100007F", 7, "127.0.0.1"), None);
        assert_eq!(owner("0100007F", 0, "127.0.0.1"), None);
    }
}
