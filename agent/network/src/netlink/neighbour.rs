//! Rtnetlink requests for neighbour entries (IP address to MAC address) and FDB entries (MAC address to machine).

use std::net::IpAddr;
use std::os::fd::AsFd;

use super::attributes::{AttributeWriter, find, read_address, read_ne32};
use super::link::{named, put_kind, put_mtu, put_namespace};
use super::rtnl::{CREATE_EXCLUSIVE, CREATE_OR_REPLACE, Rtnl, family};
use super::socket::{NetlinkBatch, NetlinkError};
use crate::mac::MacAddress;
use crate::model::Overlay;

/// The size of `struct ndmsg`.
const NDMSG_LEN: usize = 12;
/// The family of a tunnel's entries, whatever the family of their addresses is.
const FDB_FAMILY: u8 = libc::AF_BRIDGE as u8;

// From linux/if_link.h.
const IFLA_VXLAN_ID: u16 = 1;
const IFLA_VXLAN_LOCAL: u16 = 4;
const IFLA_VXLAN_LEARNING: u16 = 7;
const IFLA_VXLAN_PROXY: u16 = 11;
const IFLA_VXLAN_PORT: u16 = 15;
const IFLA_VXLAN_LOCAL6: u16 = 17;
const IFLA_VXLAN_UDP_CSUM: u16 = 18;
const IFLA_VXLAN_UDP_ZERO_CSUM6_TX: u16 = 19;
const IFLA_VXLAN_UDP_ZERO_CSUM6_RX: u16 = 20;

/// A neighbour or a tunnel's entry, as the kernel describes it.
pub(super) struct NeighbourEntry {
    link: u32,
    permanent: bool,
    address: IpAddr,
    mac: MacAddress,
}

impl Rtnl {
    /// Returns a tunnel's FDB entries: for each MAC address, the machine that has it.
    pub(crate) fn forwards(&mut self, tunnel: u32) -> Result<Vec<(MacAddress, IpAddr)>, NetlinkError> {
        let mut all = Vec::new();
        self.query(libc::RTM_GETNEIGH, libc::NLM_F_DUMP, &header(FDB_FAMILY, tunnel, 0, 0), &mut |body| {
            all.extend(parse(body).filter(|e| e.link == tunnel).map(|e| (e.mac, e.address)));
        })?;
        Ok(all)
    }

    /// Returns the permanent neighbours of a link.
    pub(crate) fn neighbours(&mut self, link: u32) -> Result<Vec<(IpAddr, MacAddress)>, NetlinkError> {
        let mut all = Vec::new();
        for v6 in [false, true] {
            self.query(libc::RTM_GETNEIGH, libc::NLM_F_DUMP, &header(family(v6), 0, 0, 0), &mut |body| {
                all.extend(parse(body).filter(|e| e.link == link && e.permanent).map(|e| (e.address, e.mac)));
            })?;
        }
        Ok(all)
    }
}

impl NetlinkBatch {
    /// Adds a VXLAN tunnel with learning disabled: it only sends to configured machines, and answers ARP requests
    /// itself, so that they do not leave the machine.
    ///
    /// The tunnel sends and receives in the socket's namespace, even if it is created in another one.
    pub(crate) fn add_tunnel(&mut self, name: &str, overlay: &Overlay, mtu: Option<u32>, born_in: Option<&dyn AsFd>) {
        let mut body = named(name);
        put_kind(&mut body, "vxlan", &|a| {
            a.ne32(IFLA_VXLAN_ID, overlay.vni);
            a.address(if overlay.local.is_ipv6() { IFLA_VXLAN_LOCAL6 } else { IFLA_VXLAN_LOCAL }, overlay.local);
            // Unlike the identifier, the port is in network byte order.
            a.bytes(IFLA_VXLAN_PORT, &overlay.port.to_be_bytes());
            a.boolean(IFLA_VXLAN_LEARNING, false).boolean(IFLA_VXLAN_PROXY, true);
            if overlay.local.is_ipv4() {
                a.boolean(IFLA_VXLAN_UDP_CSUM, false);
            }
            if born_in.is_some() {
                // The encrypted tunnel that carries its packets already has a better checksum.
                a.boolean(IFLA_VXLAN_UDP_ZERO_CSUM6_TX, true).boolean(IFLA_VXLAN_UDP_ZERO_CSUM6_RX, true);
            }
        });
        if let Some(namespace) = born_in {
            put_namespace(&mut body, namespace.as_fd());
        }
        put_mtu(&mut body, mtu);
        self.request(libc::RTM_NEWLINK, CREATE_EXCLUSIVE, &body);
    }

    /// Makes packets to this link address go through the tunnel to `machine`.
    pub(crate) fn set_forward(&mut self, tunnel: u32, mac: MacAddress, machine: IpAddr) {
        self.request(libc::RTM_NEWNEIGH, CREATE_OR_REPLACE, &forward(tunnel, mac, machine));
    }

    pub(crate) fn delete_forward(&mut self, tunnel: u32, mac: MacAddress, machine: IpAddr) {
        self.request(libc::RTM_DELNEIGH, 0, &forward(tunnel, mac, machine));
    }

    /// Makes a bridge forget that it has seen a link address on one of its ports.
    pub(crate) fn delete_learned(&mut self, port: u32, mac: MacAddress) {
        let mut body = header(FDB_FAMILY, port, 0, libc::NTF_MASTER);
        AttributeWriter(&mut body).bytes(libc::NDA_LLADDR, &mac.0);
        self.request(libc::RTM_DELNEIGH, 0, &body);
    }

    /// Sets a neighbour's link address permanently, so that no ARP request is needed.
    pub(crate) fn set_neighbour(&mut self, link: u32, address: IpAddr, mac: MacAddress) {
        self.request(libc::RTM_NEWNEIGH, CREATE_OR_REPLACE, &neighbour(link, address, mac));
    }

    pub(crate) fn delete_neighbour(&mut self, link: u32, address: IpAddr, mac: MacAddress) {
        self.request(libc::RTM_DELNEIGH, 0, &neighbour(link, address, mac));
    }
}

/// Returns a `struct ndmsg`.
fn header(family: u8, link: u32, state: u16, flags: u8) -> Vec<u8> {
    let state = state.to_ne_bytes();
    [[family, 0, 0, 0], link.to_ne_bytes(), [state[0], state[1], flags, 0]].concat()
}

fn forward(tunnel: u32, mac: MacAddress, machine: IpAddr) -> Vec<u8> {
    let mut body = header(FDB_FAMILY, tunnel, libc::NUD_PERMANENT, libc::NTF_SELF);
    AttributeWriter(&mut body).address(libc::NDA_DST, machine).bytes(libc::NDA_LLADDR, &mac.0);
    body
}

fn neighbour(link: u32, address: IpAddr, mac: MacAddress) -> Vec<u8> {
    let mut body = header(family(address.is_ipv6()), link, libc::NUD_PERMANENT, 0);
    AttributeWriter(&mut body).address(libc::NDA_DST, address).bytes(libc::NDA_LLADDR, &mac.0);
    body
}

pub(super) fn parse(body: &[u8]) -> Option<NeighbourEntry> {
    let (header, rest) = body.split_first_chunk::<NDMSG_LEN>()?;
    Some(NeighbourEntry {
        link: read_ne32(&header[4..8])?,
        permanent: header[8..10] == libc::NUD_PERMANENT.to_ne_bytes(),
        address: read_address(find(rest, libc::NDA_DST)?)?,
        mac: MacAddress(find(rest, libc::NDA_LLADDR)?.try_into().ok()?),
    })
}
