//! The way out of a user's own network namespace, which has no link to the host: this process carries what leaves it.
//!
//! - Connections (TCP): the firewall leads them to a socket of this process, which connects to their destination from
//!   the host's namespace and copies both ways ([`streams`]). The kernel does the work of the protocol.
//! - Datagrams (UDP) leave by a pair of links whose other end this process reads ([`datagrams`]). This needs no device
//!   node, as a TUN device would, which many machines keep for root.
//!
//! In the other direction, callers of published ports reach containers under their own addresses. The replies go to
//! addresses outside, but must end here: marks on the connections select a routing table in which all addresses are
//! local.

mod datagrams;
mod streams;

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket};
use std::os::fd::AsFd as _;

use nix::errno::Errno;
use tokio::task::JoinSet;

use crate::mac::MacAddress;
use crate::netlink::{Batch, Matches, RoutingRule, Rtnl, VethEnd};

/// The addresses of the link's two ends. They are reserved for transitions to IPv6 (RFC 7335), so that no network that
/// containers want to reach has them.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 1);
const GATEWAY: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 2);
const PREFIX: u8 = 30;
const LINK: &str = "uplink";
const END: &str = "uplink-end";
/// Datagrams need not be fragmented on this link.
const MTU: u32 = 65520;

/// The mark of packets that this process sends under a caller's address.
pub(crate) const CALLED: u32 = 0x6875_0001;
/// The mark of the replies.
pub(crate) const REPLIES: u32 = 0x6875_0002;
const TABLE: u32 = 0x6875;
const PRIORITY: u32 = 100;

/// The link and the socket to which the firewall leads connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Exit {
    /// The link's index.
    pub(crate) link: u32,
    pub(crate) address: Ipv4Addr,
    pub(crate) port: u16,
}

/// The open ends of the link.
#[derive(Debug)]
pub(crate) struct Uplink {
    listener: TcpListener,
    end: datagrams::End,
    pub(crate) exit: Exit,
}

impl Uplink {
    /// Sets the link up in the calling thread's namespace.
    pub(crate) fn open(rtnl: &mut Rtnl) -> io::Result<Self> {
        let mut batch = Batch::default();
        batch.set_up("lo");
        rtnl.send(batch).map_err(|(_, refusal)| refusal)?;
        let (near, far) = (MacAddress::standing_for(ADDRESS.into()), MacAddress::standing_for(GATEWAY.into()));
        if rtnl.link(LINK)?.is_none() {
            let namespace = File::open("/proc/thread-self/ns/net")?;
            let end = |name, mac| VethEnd { name, mac: Some(mac), mtu: Some(MTU) };
            let mut batch = Batch::default();
            batch.add_veth(end(LINK, near), end(END, far), namespace.as_fd());
            for name in [LINK, END] {
                batch.no_automatic_ipv6(name);
                batch.set_plain(name);
                batch.set_up(name);
            }
            rtnl.send(batch).map_err(|(_, refusal)| refusal)?;
        }
        let mut index = |name| -> io::Result<u32> {
            Ok(rtnl
                .link(name)?
                .ok_or_else(|| io::Error::other(format!("link {name} is gone after it was made")))?
                .index)
        };
        let (link, end) = (index(LINK)?, index(END)?);
        let mut batch = Batch::default();
        batch.add_address(link, ADDRESS.into(), PREFIX);
        batch.set_default_route(link, GATEWAY.into());
        batch.set_local_table(TABLE);
        rtnl.send(batch).map_err(|(_, refusal)| refusal)?;
        let mut batch = Batch::default();
        let matches = Matches::Mark { v6: false, mark: REPLIES, link: None };
        batch.add_rule(&RoutingRule { priority: PRIORITY, table: TABLE, matches });
        match rtnl.send(batch) {
            Err((_, refusal)) if refusal.errno != Errno::EEXIST => return Err(refusal.into()),
            _ => {}
        }
        let listener = TcpListener::bind((ADDRESS, 0))?;
        listener.set_nonblocking(true)?;
        let exit = Exit { link, address: ADDRESS, port: listener.local_addr()?.port() };
        Ok(Self { listener, end: datagrams::End::open(end, near, far)?, exit })
    }

    /// Carries until the result is dropped. Must be called within a tokio runtime whose threads are in the host's
    /// namespace.
    pub(crate) fn start(self) -> io::Result<JoinSet<()>> {
        let mut tasks = JoinSet::new();
        tasks.spawn(streams::carry(tokio::net::TcpListener::from_std(self.listener)?));
        tasks.spawn(datagrams::carry(datagrams::Device::new(self.end)?));
        Ok(tasks)
    }
}

/// Returns whether packets to an address leave the calling thread's namespace by the uplink.
pub(crate) fn leads_to(address: IpAddr) -> bool {
    // Connecting a datagram socket only looks up the route.
    let local = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).and_then(|socket| {
        socket.connect((address, 9))?;
        socket.local_addr()
    });
    local.is_ok_and(|local| local.ip() == IpAddr::V4(ADDRESS))
}
