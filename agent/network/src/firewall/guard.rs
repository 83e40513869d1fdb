//! The table that keeps containers from the routed tasks on the routing mesh.
//!
//! A machine sends what is meant for a task to that task's machine, which routes it. So the proxies' requests and those
//! to published ports never enter a bridge with a task's link address, and no container needs a machine to reach its
//! own subnet. Both are dropped. The `inet` table already drops what is routed here from other networks.
//!
//! ```text
//! arriving        prerouting   before a published port is translated: from a container or from the tunnel?
//! from-container               no address of a machine or of a routed task as the source; no detour through a machine
//! answering                    a task that is only here for its route may answer machines, and nothing else
//! from-tunnel                  nothing for a routed task but the tunnel's own answers about neighbours
//! flooding        forward      no broadcasts for a routed task
//! ```
//!
//! It is of the `bridge` family, because `inet` sees bridged packets only on some machines, and never their port. It is
//! outside the containers, so their capabilities do not matter.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::elements::{SetElement, octets};
use super::expression::{MetaKey, PayloadBase, R0, RuleBuilder, Verdict, interface};
use super::objects::{self, NftSet};
use super::table::{Firewall, kind};
use super::wire::{BRIDGE, NftTransaction};
use crate::mac::MacAddress;
use crate::model::{Endpoint, MeshRole};
use crate::netlink::NetlinkError;
use crate::subnet::Subnet;

const ARRIVING_CHAIN: &str = "arriving";
const CONTAINER_CHAIN: &str = "from-container";
const ANSWERING_CHAIN: &str = "answering";
const TUNNEL_CHAIN: &str = "from-tunnel";
const FLOODING_CHAIN: &str = "flooding";

const CONTAINER_PORTS: &str = "container-ports";
const ROUTED_PORTS: &str = "routed-ports";
const ANSWERING_PORTS: &str = "answering-ports";
const ROUTED_MACS: &str = "routed-macs";
const MACHINE_MACS: &str = "machine-macs";
const MACHINES4: &str = "machines4";
const MACHINES6: &str = "machines6";
const ROUTED4: &str = "routed4";
/// The port of each routed task, with its address.
const OWN_MACS: &str = "own-macs";
const OWN4: &str = "own4";

const GUARD_SETS: [(&str, (u32, u32)); 10] = [
    (CONTAINER_PORTS, (kind::INTERFACE, 16)),
    (ROUTED_PORTS, (kind::INTERFACE, 16)),
    (ANSWERING_PORTS, (kind::INTERFACE, 16)),
    (ROUTED_MACS, (kind::LINK_ADDRESS, 6)),
    (MACHINE_MACS, (kind::LINK_ADDRESS, 6)),
    (MACHINES4, (kind::IPV4, 4)),
    (MACHINES6, (kind::IPV6, 16)),
    (ROUTED4, (kind::IPV4, 4)),
    (OWN_MACS, (kind::join(&[kind::INTERFACE, kind::LINK_ADDRESS]), 24)),
    (OWN4, (kind::join(&[kind::INTERFACE, kind::IPV4]), 20)),
];

/// The register after an interface's name in a concatenated key.
const AFTER_NAME: u32 = R0 + 4;
const NEIGHBOUR_SOLICITATION: u8 = 135;
const NEIGHBOUR_ADVERTISEMENT: u8 = 136;

/// The contents of the table.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MeshGuard {
    tunnel: String,
    subnets: Vec<Subnet>,
    /// The keys of all sets, each with the name of its set.
    keys: BTreeSet<(&'static str, Vec<u8>)>,
}

impl MeshGuard {
    pub(crate) fn new(tunnel: String, subnets: Vec<Subnet>) -> Self {
        Self { tunnel, subnets, keys: BTreeSet::new() }
    }

    pub(crate) fn add_machine(&mut self, address: IpAddr) {
        self.keys.insert((machines(address.is_ipv6()), octets(address)));
        if address.is_ipv4() {
            self.keys.insert((MACHINE_MACS, MacAddress::for_address(address).0.into()));
        }
    }

    pub(crate) fn add_container(&mut self, endpoint: &Endpoint) {
        let Some(port) = endpoint.host_interface.as_deref().map(interface) else { return };
        self.keys.insert((CONTAINER_PORTS, port.into()));

        let Some(role) = endpoint.mesh_role() else { return };
        self.keys.insert((ROUTED_PORTS, port.into()));
        if role == MeshRole::RoutedOnly {
            self.keys.insert((ANSWERING_PORTS, port.into()));
        }

        if let Some(MacAddress(mac)) = endpoint.mac {
            self.keys.insert((ROUTED_MACS, mac.into()));
            self.keys.insert((OWN_MACS, [&port[..], &mac, &[0; 2]].concat()));
        }
        if let Some((address, _)) = endpoint.ipv4 {
            self.keys.insert((ROUTED4, address.octets().into()));
            self.keys.insert((OWN4, [&port[..], &address.octets()].concat()));
        }
    }
}

fn machines(v6: bool) -> &'static str {
    if v6 { MACHINES6 } else { MACHINES4 }
}

impl Firewall {
    pub(crate) fn has_guard(&mut self) -> Result<bool, NetlinkError> {
        self.exists_in(BRIDGE)
    }

    /// Changes the table in one step. `written` is what it contains, if that is known.
    pub(crate) fn write_guard(&mut self, written: Option<&MeshGuard>, wanted: &MeshGuard) -> Result<(), NetlinkError> {
        let mut t = NftTransaction::new(BRIDGE);
        let nothing = BTreeSet::new();
        let present = match written {
            Some(written) if written.tunnel == wanted.tunnel && written.subnets == wanted.subnets => &written.keys,
            _ => {
                self.put_empty_guard(&mut t, wanted);
                &nothing
            }
        };

        for (keys, add) in [(present - &wanted.keys, false), (&wanted.keys - present, true)] {
            for (set, _) in GUARD_SETS {
                let own = keys.iter().filter(|(name, _)| *name == set);
                let elements: Vec<_> =
                    own.map(|(_, key)| SetElement { key: key.clone(), data: None, interval_end: false }).collect();
                self.elements(&mut t, set, &elements, add);
            }
        }
        t.commit(&mut self.socket)
    }

    pub(crate) fn remove_guard(&mut self) -> Result<(), NetlinkError> {
        let mut t = NftTransaction::new(BRIDGE);
        if self.has_guard()? {
            objects::drop_table(&mut t, &self.table);
        }
        t.commit(&mut self.socket)
    }

    fn put_empty_guard(&self, t: &mut NftTransaction, guard: &MeshGuard) {
        const PREROUTING_HOOK: u32 = 0;
        const FORWARD_HOOK: u32 = 2;
        const FILTER_PRIORITY: i32 = -200;
        const GROUP_BIT: u8 = 1;

        // Deleting a table that does not exist fails, so create it first.
        objects::put_table(t, &self.table);
        objects::drop_table(t, &self.table);
        objects::put_table(t, &self.table);
        for (number, (name, key)) in (1..).zip(GUARD_SETS) {
            let set = NftSet { name, flags: 0, key, data: None };
            objects::put_set(t, &self.table, &set, number, key.0 == kind::INTERFACE);
        }

        self.put_answering_chain(t);
        self.put_container_chain(t, &guard.subnets);
        self.put_tunnel_chain(t);

        self.chain(t, ARRIVING_CHAIN, Some(("filter", PREROUTING_HOOK, FILTER_PRIORITY)));
        self.rule(t, ARRIVING_CHAIN, |r| {
            r.load(MetaKey::InName, R0).in_set(R0, CONTAINER_PORTS).verdict(Verdict::Goto(CONTAINER_CHAIN));
        });
        self.rule(t, ARRIVING_CHAIN, |r| {
            r.load(MetaKey::InName, R0).is(R0, &interface(&guard.tunnel)).verdict(Verdict::Goto(TUNNEL_CHAIN));
        });

        self.chain(t, FLOODING_CHAIN, Some(("filter", FORWARD_HOOK, FILTER_PRIORITY)));
        self.rule(t, FLOODING_CHAIN, |r| {
            r.destination_mac().has_any_bit(&[GROUP_BIT, 0, 0, 0, 0, 0]);
            r.load(MetaKey::OutName, R0).in_set(R0, ROUTED_PORTS).verdict(Verdict::Drop);
        });
    }

    fn put_container_chain(&self, t: &mut NftTransaction, subnets: &[Subnet]) {
        const FOR_THIS_HOST: u8 = 0;

        self.chain(t, CONTAINER_CHAIN, None);
        self.rule(t, CONTAINER_CHAIN, |r| r.destination_mac().in_set(R0, ROUTED_MACS).verdict(Verdict::Drop));
        self.put_source_checks(t);

        // The kernel has removed one VLAN tag by now. A second one would hide the addresses from these rules.
        for tag in [libc::ETH_P_8021Q, libc::ETH_P_8021AD] {
            self.rule(t, CONTAINER_CHAIN, |r| r.carries(tag).verdict(Verdict::Drop));
        }

        for subnet in subnets {
            self.rule(t, CONTAINER_CHAIN, |r| {
                r.is_for_container_in(*subnet).destination_mac().in_set(R0, MACHINE_MACS).verdict(Verdict::Drop);
            });
            // This machine also takes frames for the address of the container's port.
            self.rule(t, CONTAINER_CHAIN, |r| {
                r.is_for_container_in(*subnet);
                r.load(MetaKey::PacketType, R0).is(R0, &[FOR_THIS_HOST]).verdict(Verdict::Drop);
            });
        }

        self.rule(t, CONTAINER_CHAIN, |r| {
            r.load(MetaKey::InName, R0).in_set(R0, ANSWERING_PORTS).verdict(Verdict::Goto(ANSWERING_CHAIN));
        });
    }

    /// With another's address, a container would get that one's requests or responses.
    fn put_source_checks(&self, t: &mut NftTransaction) {
        const ARP_SENDER_OFFSET: u32 = 14;
        const IPV4_SOURCE_OFFSET: u32 = 12;

        self.rule(t, CONTAINER_CHAIN, |r| r.source_mac(R0).in_set(R0, MACHINE_MACS).verdict(Verdict::Drop));
        self.rule(t, CONTAINER_CHAIN, |r| {
            r.source_mac(R0).in_set(R0, ROUTED_MACS);
            r.load(MetaKey::InName, R0).source_mac(AFTER_NAME).not_in_set(R0, OWN_MACS).verdict(Verdict::Drop);
        });

        for (protocol, offset) in [(libc::ETH_P_ARP, ARP_SENDER_OFFSET), (libc::ETH_P_IP, IPV4_SOURCE_OFFSET)] {
            self.rule(t, CONTAINER_CHAIN, |r| {
                r.carries(protocol).payload(PayloadBase::Network, offset, 4, R0);
                r.in_set(R0, MACHINES4).verdict(Verdict::Drop);
            });
            self.rule(t, CONTAINER_CHAIN, |r| {
                r.carries(protocol).payload(PayloadBase::Network, offset, 4, R0).in_set(R0, ROUTED4);
                r.load(MetaKey::InName, R0).payload(PayloadBase::Network, offset, 4, AFTER_NAME);
                r.not_in_set(R0, OWN4).verdict(Verdict::Drop);
            });
        }
    }

    fn put_answering_chain(&self, t: &mut NftTransaction) {
        const TCP_FLAGS_OFFSET: u32 = 13;
        /// Only the segment that opens a connection has neither.
        const ACK_OR_RESET: u8 = 0x14;

        self.chain(t, ANSWERING_CHAIN, None);
        for v6 in [false, true] {
            self.rule(t, ANSWERING_CHAIN, |r| {
                r.destination_ip(v6).in_set(R0, machines(v6));
                r.load(MetaKey::Protocol, R0).is(R0, &[libc::IPPROTO_TCP as u8]);
                r.payload(PayloadBase::Transport, TCP_FLAGS_OFFSET, 1, R0).has_any_bit(&[ACK_OR_RESET]);
                r.verdict(Verdict::Accept);
            });
        }

        self.rule(t, ANSWERING_CHAIN, |r| r.carries(libc::ETH_P_ARP).verdict(Verdict::Accept));
        for message in [NEIGHBOUR_SOLICITATION, NEIGHBOUR_ADVERTISEMENT] {
            self.rule(t, ANSWERING_CHAIN, |r| r.is_icmpv6(message).verdict(Verdict::Accept));
        }
        self.rule(t, ANSWERING_CHAIN, |r| r.verdict(Verdict::Drop));
    }

    fn put_tunnel_chain(&self, t: &mut NftTransaction) {
        self.chain(t, TUNNEL_CHAIN, None);
        self.rule(t, TUNNEL_CHAIN, |r| r.source_mac(R0).in_set(R0, ROUTED_MACS).verdict(Verdict::Drop));
        self.rule(t, TUNNEL_CHAIN, |r| r.destination_mac().not_in_set(R0, ROUTED_MACS).verdict(Verdict::Accept));

        self.rule(t, TUNNEL_CHAIN, |r| r.source_mac(R0).not_in_set(R0, MACHINE_MACS).verdict(Verdict::Drop));
        self.rule(t, TUNNEL_CHAIN, |r| r.carries(libc::ETH_P_ARP).verdict(Verdict::Accept));
        self.rule(t, TUNNEL_CHAIN, |r| r.is_icmpv6(NEIGHBOUR_ADVERTISEMENT).verdict(Verdict::Accept));
        self.rule(t, TUNNEL_CHAIN, |r| r.verdict(Verdict::Drop));
    }
}

/// The parts of an Ethernet frame.
impl RuleBuilder<'_, '_> {
    fn carries(&mut self, protocol: i32) -> &mut Self {
        self.load(MetaKey::EtherType, R0).is(R0, &(protocol as u16).to_be_bytes())
    }

    fn destination_mac(&mut self) -> &mut Self {
        self.payload(PayloadBase::Link, 0, 6, R0)
    }

    fn source_mac(&mut self, register: u32) -> &mut Self {
        self.payload(PayloadBase::Link, 6, 6, register)
    }

    fn destination_ip(&mut self, v6: bool) -> &mut Self {
        match v6 {
            false => self.carries(libc::ETH_P_IP).payload(PayloadBase::Network, 16, 4, R0),
            true => self.carries(libc::ETH_P_IPV6).payload(PayloadBase::Network, 24, 16, R0),
        }
    }

    fn is_for_container_in(&mut self, subnet: Subnet) -> &mut Self {
        self.destination_ip(subnet.is_ipv6()).is_between(R0, &octets(subnet.base()), &octets(subnet.last()));
        self.not_in_set(R0, machines(subnet.is_ipv6()))
    }

    fn is_icmpv6(&mut self, message: u8) -> &mut Self {
        self.carries(libc::ETH_P_IPV6).load(MetaKey::Protocol, R0).is(R0, &[libc::IPPROTO_ICMPV6 as u8]);
        self.payload(PayloadBase::Transport, 0, 1, R0).is(R0, &[message])
    }
}
