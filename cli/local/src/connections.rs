//! Finds the user at the other end of a TCP connection on this machine.

use std::net::{IpAddr, SocketAddr};

/// Sockets of IPv6 connect to IPv4 addresses too.
const SOCKET_TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];
/// The kernel may skip a line of a table while other sockets are being closed.
const TABLE_READS: usize = 3;

/// Returns whether a connection comes from this user, from the one who has run `sudo`, or from root.
pub fn is_own(client: SocketAddr, server: SocketAddr) -> bool {
    let mut paths = std::iter::repeat_n(SOCKET_TABLES, TABLE_READS).flatten();
    let peer = paths.find_map(|path| socket_owner(&std::fs::read_to_string(path).ok()?, client, server));
    let Some(peer) = peer else { return false };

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
