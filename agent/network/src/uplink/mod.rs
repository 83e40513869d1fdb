//! Outbound networking for the rootless network namespace, which has no link to the host: this process relays its
//! traffic.
//!
//! - Connections (TCP): the firewall redirects them to a socket of this process, which connects to their destination
//!   from the host's namespace and copies both ways ([`streams`]). The kernel implements the protocol.
//! - Datagrams (UDP) leave through a veth pair whose other end this process reads ([`datagrams`]). Unlike a TUN device,
//!   this needs no device node, which many machines restrict to root.
//!
//! In the other direction, clients of published ports reach containers with their own source addresses. The replies go
//! to external addresses, but must be delivered here: connection marks select a routing table in which all addresses
//! are local.

mod datagrams;
mod streams;

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket};
use std::os::fd::AsFd as _;

use nix::errno::Errno;
use tokio::task::JoinSet;

use crate::mac::MacAddress;
use crate::netlink::{NetlinkBatch, RoutingRule, Rtnl, RuleSelector, VethEnd};

/// The addresses of the link's two ends. They are reserved for transitions to IPv6 (RFC 7335), so that no network that
/// containers want to reach has them.
const UPLINK_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 1);
const UPLINK_GATEWAY: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 2);
const UPLINK_PREFIX_LEN: u8 = 30;
const UPLINK_NAME: &str = "uplink";
const UPLINK_PEER_NAME: &str = "uplink-end";
/// Datagrams need not be fragmented on this link.
const UPLINK_MTU: u32 = 65520;

/// The mark of packets that this process sends with a client's source address.
pub(crate) const CLIENT_SOURCE_MARK: u32 = 0x6875_0001;
/// The mark of the replies.
pub(crate) const CLIENT_REPLY_MARK: u32 = 0x6875_0002;
const REPLY_ROUTE_TABLE: u32 = 0x6875;
const REPLY_RULE_PRIORITY: u32 = 100;

/// The link and the socket to which the firewall redirects connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UplinkRedirect {
    /// The link's index.
    pub(crate) link: u32,
    pub(crate) address: Ipv4Addr,
    pub(crate) port: u16,
}

/// The open ends of the link.
#[derive(Debug)]
pub(crate) struct Uplink {
    listener: TcpListener,
    end: datagrams::UplinkPacketSocket,
    pub(crate) exit: UplinkRedirect,
}

impl Uplink {
    /// Sets the link up in the calling thread's namespace.
    pub(crate) fn open(rtnl: &mut Rtnl) -> io::Result<Self> {
        let mut batch = NetlinkBatch::default();
        batch.set_up("lo");
        rtnl.send(batch).map_err(|(_, refusal)| refusal)?;
        let (near, far) =
            (MacAddress::for_address(UPLINK_ADDRESS.into()), MacAddress::for_address(UPLINK_GATEWAY.into()));
        if rtnl.link(UPLINK_NAME)?.is_none() {
            let namespace = File::open("/proc/thread-self/ns/net")?;
            let end = |name, mac| VethEnd { name, mac: Some(mac), mtu: Some(UPLINK_MTU) };
            let mut batch = NetlinkBatch::default();
            batch.add_veth(end(UPLINK_NAME, near), end(UPLINK_PEER_NAME, far), namespace.as_fd());
            for name in [UPLINK_NAME, UPLINK_PEER_NAME] {
                batch.no_automatic_ipv6(name);
                batch.disable_arp_and_gso(name);
                batch.set_up(name);
            }
            rtnl.send(batch).map_err(|(_, refusal)| refusal)?;
        }
        let mut index = |name| -> io::Result<u32> {
            Ok(rtnl
                .link(name)?
                .ok_or_else(|| io::Error::other(format!("link {name} was removed after it was created")))?
                .index)
        };
        let (link, end) = (index(UPLINK_NAME)?, index(UPLINK_PEER_NAME)?);
        let mut batch = NetlinkBatch::default();
        batch.add_address(link, UPLINK_ADDRESS.into(), UPLINK_PREFIX_LEN);
        batch.set_default_route(link, UPLINK_GATEWAY.into());
        batch.set_local_table(REPLY_ROUTE_TABLE);
        rtnl.send(batch).map_err(|(_, refusal)| refusal)?;
        let mut batch = NetlinkBatch::default();
        let matches = RuleSelector::Mark { v6: false, mark: CLIENT_REPLY_MARK, link: None };
        batch.add_rule(&RoutingRule { priority: REPLY_RULE_PRIORITY, table: REPLY_ROUTE_TABLE, matches });
        match rtnl.send(batch) {
            Err((_, refusal)) if refusal.errno != Errno::EEXIST => return Err(refusal.into()),
            _ => {}
        }
        let listener = TcpListener::bind((UPLINK_ADDRESS, 0))?;
        listener.set_nonblocking(true)?;
        let exit = UplinkRedirect { link, address: UPLINK_ADDRESS, port: listener.local_addr()?.port() };
        Ok(Self { listener, end: datagrams::UplinkPacketSocket::open(end, near, far)?, exit })
    }

    /// Relays traffic until the result is dropped. Must be called within a tokio runtime whose threads are in the
    /// host's namespace.
    pub(crate) fn start(self) -> io::Result<JoinSet<()>> {
        let mut tasks = JoinSet::new();
        tasks.spawn(streams::relay_connections(tokio::net::TcpListener::from_std(self.listener)?));
        tasks.spawn(datagrams::relay_datagrams(datagrams::UplinkDevice::new(self.end)?));
        Ok(tasks)
    }
}

/// Returns whether packets to an address leave the calling thread's namespace by the uplink.
pub(crate) fn routes_via_uplink(address: IpAddr) -> bool {
    // Connecting a datagram socket only looks up the route.
    let local = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).and_then(|socket| {
        socket.connect((address, 9))?;
        socket.local_addr()
    });
    local.is_ok_and(|local| local.ip() == IpAddr::V4(UPLINK_ADDRESS))
}
