//! rtnetlink requests for routes.

use std::net::{IpAddr, Ipv6Addr};

use super::attributes::{AttributeWriter, attributes, find, read_address, read_ne32};
use super::rtnl::{CREATE_OR_REPLACE, Rtnl, family};
use super::socket::{NetlinkBatch, NetlinkError};
use crate::subnet::Subnet;

/// The size of `struct rtmsg`.
const RTMSG_LEN: usize = 12;
/// The size of `struct rtnexthop`: length, flags, weight, and the link's index.
const RTNEXTHOP_LEN: usize = 8;
/// A gateway of another address family.
const RTA_VIA: u16 = 18;

/// A route of the host's main table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HostRoute {
    pub(crate) destination: Subnet,
    /// The interface's index; zero for a route over several interfaces.
    pub(crate) interface: u32,
    /// Whether the destination is reached directly, without a gateway.
    pub(crate) on_link: bool,
}

impl Rtnl {
    /// Returns all unicast routes of the main table except default routes.
    pub(crate) fn routes(&mut self) -> Result<Vec<HostRoute>, NetlinkError> {
        let mut routes = Vec::new();
        for v6 in [false, true] {
            // The kernel returns only these routes, except for versions before 4.20, which ignore the filter.
            let wanted = header(v6, 0, libc::RT_TABLE_MAIN, libc::RTPROT_UNSPEC, libc::RTN_UNICAST);
            self.query(libc::RTM_GETROUTE, libc::NLM_F_DUMP, &wanted, &mut |body| routes.extend(host_route(body)))?;
        }
        Ok(routes)
    }

    /// Returns the indexes of the links through which the main table reaches gateways, for one address family.
    pub(crate) fn gateway_links(&mut self, v6: bool) -> Result<Vec<u32>, NetlinkError> {
        let mut links = Vec::new();
        let wanted = header(v6, 0, libc::RT_TABLE_MAIN, libc::RTPROT_UNSPEC, libc::RTN_UNICAST);
        self.query(libc::RTM_GETROUTE, libc::NLM_F_DUMP, &wanted, &mut |body| {
            let rest = body.get(RTMSG_LEN..).unwrap_or_default();
            if find(rest, libc::RTA_GATEWAY).or_else(|| find(rest, RTA_VIA)).is_some() {
                links.extend(find(rest, libc::RTA_OIF).and_then(read_ne32));
            }
            let mut hops = find(rest, libc::RTA_MULTIPATH).unwrap_or_default();
            while let Some(hop) = hops.first_chunk::<RTNEXTHOP_LEN>() {
                links.extend(read_ne32(&hop[4..]));
                let length = usize::from(u16::from_ne_bytes([hop[0], hop[1]])).max(RTNEXTHOP_LEN);
                hops = hops.get(length.next_multiple_of(4)..).unwrap_or_default();
            }
        })?;
        Ok(links)
    }
}

/// Parses a route, reading only the required attributes, because a host can have thousands of routes.
pub(super) fn host_route(body: &[u8]) -> Option<HostRoute> {
    let (header, rest) = body.split_first_chunk::<RTMSG_LEN>()?;
    let (prefix, table, kind) = (header[1], header[4], header[7]);
    if table != libc::RT_TABLE_MAIN || kind != libc::RTN_UNICAST || prefix == 0 {
        return None;
    }
    let (mut destination, mut interface, mut on_link) = (None, 0, true);
    for (kind, value) in attributes(rest) {
        match kind {
            libc::RTA_DST => destination = read_address(value),
            libc::RTA_OIF => interface = read_ne32(value).unwrap_or(0),
            libc::RTA_GATEWAY | libc::RTA_MULTIPATH | RTA_VIA => on_link = false,
            _ => {}
        }
    }
    Some(HostRoute { destination: Subnet::new(destination?, prefix)?, interface, on_link })
}

impl NetlinkBatch {
    /// Sets the default route of the gateway's family, and replaces an existing one.
    pub(crate) fn set_default_route(&mut self, index: u32, gateway: IpAddr) {
        let mut body = header(gateway.is_ipv6(), 0, libc::RT_TABLE_MAIN, libc::RTPROT_BOOT, libc::RTN_UNICAST);
        AttributeWriter(&mut body).address(libc::RTA_GATEWAY, gateway).ne32(libc::RTA_OIF, index);
        self.request(libc::RTM_NEWROUTE, CREATE_OR_REPLACE, &body);
    }

    /// Adds a route that sends a destination prefix through a link.
    pub(crate) fn set_link_route(&mut self, index: u32, destination: Ipv6Addr, prefix: u8) {
        let mut body = header(true, prefix, libc::RT_TABLE_MAIN, libc::RTPROT_BOOT, libc::RTN_UNICAST);
        AttributeWriter(&mut body).address(libc::RTA_DST, destination.into()).ne32(libc::RTA_OIF, index);
        self.request(libc::RTM_NEWROUTE, CREATE_OR_REPLACE, &body);
    }
}

/// Returns a `struct rtmsg`. Its `table` has only eight bits; `RTA_TABLE` has 32 and takes precedence.
pub(super) fn header(v6: bool, prefix: u8, table: u8, protocol: u8, kind: u8) -> Vec<u8> {
    let scope = if kind == libc::RTN_LOCAL { libc::RT_SCOPE_HOST } else { libc::RT_SCOPE_UNIVERSE };
    vec![family(v6), prefix, 0, 0, table, protocol, scope, kind, 0, 0, 0, 0]
}
