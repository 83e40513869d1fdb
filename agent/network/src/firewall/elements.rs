//! The elements of the table's maps.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hoist_proto::spec::PublishedPort;

use super::expression::{Verdict, interface, value};
use super::names::{PORTS4, PORTS4_AT, PORTS6, PORTS6_AT, SOURCES4, SOURCES6};
use crate::netlink::AttributeWriter;
use crate::subnet::Subnet;

/// A published port and its destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PortForwardEntry {
    pub(crate) host: IpAddr,
    pub(crate) host_port: u16,
    pub(crate) protocol: u8,
    pub(crate) target: IpAddr,
    pub(crate) target_port: u16,
    /// Whether containers also reach the port at the gateway of their own network.
    pub(crate) on_all_gateways: bool,
}

impl PortForwardEntry {
    pub(crate) fn new(port: &PublishedPort, target: IpAddr) -> Self {
        Self {
            host: port.host_ip,
            host_port: port.host_port,
            protocol: port.protocol.number(),
            target,
            target_port: port.container_port,
            on_all_gateways: false,
        }
    }

    /// Returns the name of the map that contains this entry.
    pub(super) fn map(&self) -> &'static str {
        match (self.target, self.host.is_unspecified()) {
            (IpAddr::V4(_), true) => PORTS4,
            (IpAddr::V4(_), false) => PORTS4_AT,
            (IpAddr::V6(_), true) => PORTS6,
            (IpAddr::V6(_), false) => PORTS6_AT,
        }
    }

    /// Returns the element for the map of ports on all gateways, whose keys have no address.
    pub(super) fn gateway_element(&self) -> Option<SetElement> {
        self.on_all_gateways.then(|| Self { host: Ipv4Addr::UNSPECIFIED.into(), ..*self }.element())
    }

    pub(super) fn element(&self) -> SetElement {
        let mut key = Vec::with_capacity(24);
        if !self.host.is_unspecified() {
            push_address(&mut key, self.host);
        }
        // In a concatenated key, each part is padded to registers of four bytes.
        key.extend_from_slice(&[self.protocol, 0, 0, 0]);
        key.extend_from_slice(&self.host_port.to_be_bytes());
        key.extend_from_slice(&[0; 2]);
        let mut data = Vec::with_capacity(20);
        push_address(&mut data, self.target);
        data.extend_from_slice(&self.target_port.to_be_bytes());
        data.extend_from_slice(&[0; 2]);
        SetElement { key, data: Some(ElementValue::Value(data)), interval_end: false }
    }
}

/// The value of a map's element.
pub(super) enum ElementValue {
    Value(Vec<u8>),
    Goto(String),
}

/// An element of a set or map.
pub(super) struct SetElement {
    pub(super) key: Vec<u8>,
    pub(super) data: Option<ElementValue>,
    /// Whether this marks the end of an interval: the first value after it.
    pub(super) interval_end: bool,
}

impl SetElement {
    /// Returns the element for an address in a set.
    pub(super) fn address(address: IpAddr) -> Self {
        Self { key: octets(address), data: None, interval_end: false }
    }

    /// Returns an element that maps a key to a chain.
    pub(super) fn to_chain(key: Vec<u8>, chain: String) -> Self {
        Self { key, data: Some(ElementValue::Goto(chain)), interval_end: false }
    }

    /// Returns an element that maps a key to a value.
    pub(super) fn to_value(key: Vec<u8>, data: Vec<u8>) -> Self {
        Self { key, data: Some(ElementValue::Value(data)), interval_end: false }
    }

    /// Returns the element for a bridge in a set.
    pub(super) fn bridge(name: &str) -> Self {
        Self { key: interface(name).into(), data: None, interval_end: false }
    }

    /// Returns an element that maps a bridge to a chain.
    pub(super) fn bridge_to(name: &str, chain: String) -> Self {
        Self { key: interface(name).into(), data: Some(ElementValue::Goto(chain)), interval_end: false }
    }

    /// Returns the elements that map a subnet to a chain, one for each end of the range, and the name of their map.
    pub(super) fn subnet_to(subnet: Subnet, chain: String) -> (&'static str, Vec<Self>) {
        let mut elements =
            vec![Self { key: octets(subnet.base()), data: Some(ElementValue::Goto(chain)), interval_end: false }];
        if let Some(behind) = successor(subnet.last()) {
            elements.push(Self { key: octets(behind), data: None, interval_end: true });
        }
        (if subnet.is_ipv6() { SOURCES6 } else { SOURCES4 }, elements)
    }

    pub(super) fn write(&self, attributes: &mut AttributeWriter<'_>) {
        const NFTA_SET_ELEM_KEY: u16 = 1;
        const NFTA_SET_ELEM_DATA: u16 = 2;
        const NFTA_SET_ELEM_FLAGS: u16 = 3;
        attributes.nest(NFTA_SET_ELEM_KEY, |k| value(k, &self.key));
        match &self.data {
            Some(ElementValue::Value(bytes)) => {
                attributes.nest(NFTA_SET_ELEM_DATA, |d| value(d, bytes));
            }
            Some(ElementValue::Goto(chain)) => {
                attributes.nest(NFTA_SET_ELEM_DATA, |d| Verdict::Goto(chain).write(d));
            }
            None => {}
        }
        if self.interval_end {
            attributes.be32(NFTA_SET_ELEM_FLAGS, 1);
        }
    }
}

fn push_address(bytes: &mut Vec<u8>, address: IpAddr) {
    bytes.extend(octets(address));
}

pub(super) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(a) => a.octets().into(),
        IpAddr::V6(a) => a.octets().into(),
    }
}

fn successor(address: IpAddr) -> Option<IpAddr> {
    match address {
        IpAddr::V4(a) => a.to_bits().checked_add(1).map(|n| IpAddr::V4(n.into())),
        IpAddr::V6(a) => a.to_bits().checked_add(1).map(|n| IpAddr::V6(Ipv6Addr::from_bits(n))),
    }
}
