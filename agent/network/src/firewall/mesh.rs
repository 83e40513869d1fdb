//! The routing mesh: ports of every machine that lead to a service's tasks on any machine.
//!
//! ```text
//! published  dstnat        protocol, port → verdict map → the port's chain
//! mesh-P-N                 random number → map of tasks → a task's address and port (mesh6-P-N for IPv6)
//! mesh       mangle -150   packets from another machine get that machine's mark, by its link address;
//!                          responses carry the mark, and a routing rule sends them back the same way
//! ```
//!
//! So a task sees its client's own address, and responses go through the machine to which the client has connected.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};

use hoist_proto::spec::Protocol;
use serde::Deserialize;

use super::elements::SetElement;
use super::expression::{MetaKey, PayloadBase, R0, VERDICT_REGISTER};
use super::names::{
    MESH_BRIDGES, MESH_CHAIN, MESH_MACHINES, MESH_PORTS, MESH_PORTS6, MESH_SOURCES, MESH_SOURCES6, POSTROUTING_CHAIN,
    PUBLISHED_CHAIN,
};
use super::objects::{self, NftSet, SET_FLAG_MAP};
use super::spread::SpreadingChain;
use super::table::{Firewall, kind};
use super::wire::{INET, NftTransaction};
use crate::mac::MacAddress;
use crate::netlink::NetlinkError;

/// The upper half of the marks; the lower half identifies the machine.
pub(crate) const MESH_MARK_PREFIX: u32 = 0x6873_0000;
const MARK_MASK: u32 = 0xffff_0000;
/// `new` in `ct state`.
const CT_STATE_NEW: u32 = 1 << 3;
/// Maximum number of machines in one transaction.
const MAX_MACHINES_PER_TRANSACTION: usize = 400;

/// A port that is published on every machine, and its backends.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, Deserialize)]
pub(crate) struct MeshForward {
    pub(crate) protocol: Protocol,
    pub(crate) port: u16,
    /// The addresses of tasks, of both families. A connection goes to an address of its own family.
    pub(crate) backends: Vec<IpAddr>,
    /// The port of the tasks.
    pub(crate) target: u16,
}

/// The parts of the rules that differ between the address families.
struct MeshFamily {
    v6: bool,
    prefix: &'static str,
    ports: &'static str,
    /// nft's number for the address type, and the size of an address in bytes.
    address: (u32, u32),
    number: i32,
}

const MESH_FAMILIES: [MeshFamily; 2] = [
    MeshFamily { v6: false, prefix: "mesh", ports: MESH_PORTS, address: (kind::IPV4, 4), number: libc::NFPROTO_IPV4 },
    MeshFamily { v6: true, prefix: "mesh6", ports: MESH_PORTS6, address: (kind::IPV6, 16), number: libc::NFPROTO_IPV6 },
];

impl MeshForward {
    fn key(&self) -> Vec<u8> {
        let mut key = vec![self.protocol.number(), 0, 0, 0];
        key.extend_from_slice(&self.port.to_be_bytes());
        key.extend_from_slice(&[0; 2]);
        key
    }

    fn chain(&self, family: &MeshFamily) -> String {
        format!("{}-{}-{}", family.prefix, self.protocol, self.port)
    }

    fn leading(&self, family: &MeshFamily) -> SetElement {
        SetElement::to_chain(self.key(), self.chain(family))
    }

    /// Returns each task's address and port, as they are loaded into registers.
    fn tasks(&self, family: &MeshFamily) -> Vec<Vec<u8>> {
        let value = |address: &IpAddr| {
            let mut value = match address {
                IpAddr::V4(v4) => v4.octets().to_vec(),
                IpAddr::V6(v6) => v6.octets().to_vec(),
            };
            value.extend_from_slice(&self.target.to_be_bytes());
            value.extend_from_slice(&[0; 2]);
            value
        };
        self.backends.iter().filter(|backend| backend.is_ipv6() == family.v6).map(value).collect()
    }
}

/// Returns the mesh's sets in the fixed part of the table.
pub(super) fn sets() -> [NftSet<'static>; 6] {
    let port = kind::join(&[kind::PROTOCOL, kind::PORT]);
    let set = |name, key, data: Option<(u32, u32)>| NftSet {
        name,
        flags: if data.is_some() { SET_FLAG_MAP } else { 0 },
        key,
        data,
    };
    [
        set(MESH_BRIDGES, (kind::INTERFACE, 16), None),
        set(MESH_MACHINES, (kind::LINK_ADDRESS, 6), Some((kind::MARK, 4))),
        set(MESH_SOURCES, (kind::IPV4, 4), None),
        set(MESH_SOURCES6, (kind::IPV6, 16), None),
        set(MESH_PORTS, (port, 8), Some((kind::VERDICT, 0))),
        set(MESH_PORTS6, (port, 8), Some((kind::VERDICT, 0))),
    ]
}

/// Another machine of the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, Deserialize)]
pub(crate) struct MeshMachine {
    /// The machine's address on the mesh network.
    pub(crate) address: IpAddr,
    /// The machine's IPv6 address on the mesh network, if the network has IPv6.
    pub(crate) address6: Option<Ipv6Addr>,
    /// The machine's tunnel endpoint.
    pub(crate) node: IpAddr,
}

fn machine(mac: MacAddress, mark: u32) -> SetElement {
    // In a concatenated key, each part is padded to registers of four bytes; a single key is not.
    SetElement::to_value(mac.0.into(), mark.to_ne_bytes().into())
}

impl Firewall {
    /// Adds the mesh's rules to the fixed part of the table.
    pub(super) fn put_mesh(&self, t: &mut NftTransaction) {
        const PREROUTING_HOOK: u32 = 0;
        self.chain(t, MESH_CHAIN, Some(("filter", PREROUTING_HOOK, -150)));
        self.rule(t, MESH_CHAIN, |r| {
            // This applies only to the first packet of a connection: others from that machine are responses to packets
            // that this one has forwarded.
            r.load(MetaKey::InName, R0).in_set(R0, MESH_BRIDGES).connection_state(CT_STATE_NEW);
            r.payload(PayloadBase::Link, 6, 6, R0).map(R0, MESH_MACHINES, R0).mark_connection(R0);
        });
        self.rule(t, MESH_CHAIN, |r| {
            r.load(MetaKey::InName, R0).in_set(R0, MESH_BRIDGES);
            r.connection_mark(MESH_MARK_PREFIX, MARK_MASK).take_connection_mark();
        });
        // A machine does not accept packets with its own source address. For such a client, the connection appears to
        // come from this machine.
        self.rule(t, POSTROUTING_CHAIN, |r| {
            r.load(MetaKey::OutName, R0).in_set(R0, MESH_BRIDGES).ipv4();
            r.payload(PayloadBase::Network, 12, 4, R0).in_set(R0, MESH_SOURCES).masquerade();
        });
        self.rule(t, POSTROUTING_CHAIN, |r| {
            r.load(MetaKey::OutName, R0).in_set(R0, MESH_BRIDGES).ipv6();
            r.payload(PayloadBase::Network, 8, 16, R0).in_set(R0, MESH_SOURCES6).masquerade();
        });
        for family in &MESH_FAMILIES {
            self.rule(t, PUBLISHED_CHAIN, |r| {
                if family.v6 {
                    r.ipv6()
                } else {
                    r.ipv4()
                };
                r.load(MetaKey::Protocol, R0).payload(PayloadBase::Transport, 2, 2, R0 + 1);
                r.map(R0, family.ports, VERDICT_REGISTER);
            });
        }
    }

    /// Sets whether a bridge can carry packets of the mesh.
    pub(crate) fn set_mesh_bridge(&mut self, bridge: &str, add: bool) -> Result<(), NetlinkError> {
        let mut t = NftTransaction::new(INET);
        let element = || SetElement::bridge(bridge);
        // Add the element first, because removing a missing element fails.
        self.elements(&mut t, MESH_BRIDGES, &[element()], true);
        if !add {
            self.elements(&mut t, MESH_BRIDGES, &[element()], false);
        }
        t.commit(&mut self.socket)
    }

    /// Sets the marks of other machines, by the link addresses from which they forward packets.
    pub(crate) fn set_mesh_machines(&mut self, machines: &[MeshMachine], add: bool) -> Result<(), NetlinkError> {
        for some in machines.chunks(MAX_MACHINES_PER_TRANSACTION) {
            let mut t = NftTransaction::new(INET);
            let marked = some.iter().filter_map(|m| Some((MacAddress::for_address(m.address), mark(m.address)?)));
            let all: Vec<SetElement> = marked.map(|(mac, mark)| machine(mac, mark)).collect();
            // A machine that has joined again is there twice, and an element can only be removed once.
            let nodes: BTreeSet<IpAddr> = some.iter().map(|m| m.node).collect();
            let sources = |v6: bool| -> Vec<SetElement> {
                nodes.iter().filter(|node| node.is_ipv6() == v6).map(|node| SetElement::address(*node)).collect()
            };
            let sets = [(MESH_MACHINES, all), (MESH_SOURCES, sources(false)), (MESH_SOURCES6, sources(true))];
            for (set, elements) in &sets {
                self.elements(&mut t, set, elements, true);
                if !add {
                    self.elements(&mut t, set, elements, false);
                }
            }
            t.commit(&mut self.socket)?;
        }
        Ok(())
    }

    /// Sets the destinations of ports, and replaces earlier ones. A port without tasks is closed.
    pub(crate) fn set_mesh_ports(&mut self, forwards: &[MeshForward]) -> Result<(), NetlinkError> {
        for forward in forwards {
            let mut t = NftTransaction::new(INET);
            self.put_mesh_port(&mut t, forward);
            t.commit(&mut self.socket)?;
        }
        Ok(())
    }

    pub(super) fn put_mesh_port(&self, t: &mut NftTransaction, forward: &MeshForward) {
        // Distinguishes the sets of one transaction.
        for (number, family) in (1..).zip(&MESH_FAMILIES) {
            self.put_mesh_family(t, forward, family, number);
        }
    }

    fn put_mesh_family(&self, t: &mut NftTransaction, forward: &MeshForward, family: &MeshFamily, number: u32) {
        let chain = forward.chain(family);
        let tasks = forward.tasks(family);
        let (address, length) = family.address;

        let spreading = SpreadingChain {
            table: &self.table,
            chain: &chain,
            map: &format!("{chain}-tasks"),
            map_id: number,
            backend_type: (kind::join(&[address, kind::PORT]), length + 4),
        };
        spreading.put(t, &tasks, |r| r.redirect(family.number as u8, R0, R0 + length / 4));

        self.elements(t, family.ports, &[forward.leading(family)], true);
        if tasks.is_empty() {
            self.elements(t, family.ports, &[forward.leading(family)], false);
            objects::delete_chain(t, &self.table, &chain);
        }
    }
}

/// Returns the mark of a machine, derived from its own address on the mesh's network.
pub(crate) fn mark(address: IpAddr) -> Option<u32> {
    match address {
        IpAddr::V4(v4) => Some(MESH_MARK_PREFIX | (v4.to_bits() & !MARK_MASK)),
        IpAddr::V6(_) => None,
    }
}
