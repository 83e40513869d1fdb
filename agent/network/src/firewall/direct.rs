//! Rules for connections from other networks to containers' own addresses, which are dropped by default.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::elements::{SetElement, octets};
use super::expression::{self, MetaKey, PayloadBase, R0, RuleBuilder, Verdict};
use super::names::{self, OPEN_PORTS4, OPEN_PORTS6};
use super::table::Firewall;
use super::wire::{INET, NftTransaction};
use crate::netlink::NetlinkError;

/// What a bridge lets in, for one address family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DirectAccess {
    Everything {
        v6: bool,
    },
    /// Connections to open ports, and ICMP.
    OpenPorts {
        v6: bool,
    },
    /// Connections to open ports that arrive on one interface of the host.
    OpenPortsFrom {
        v6: bool,
        interface: String,
    },
}

/// A published port at a container's own address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OpenPort {
    pub(crate) address: IpAddr,
    pub(crate) protocol: u8,
    pub(crate) port: u16,
}

impl OpenPort {
    fn element(&self) -> SetElement {
        let [high, low] = self.port.to_be_bytes();
        let mut key = octets(self.address);
        key.extend([self.protocol, 0, 0, 0, high, low, 0, 0]);
        SetElement { key, data: None, interval_end: false }
    }
}

impl Firewall {
    /// Replaces the open ports of a container.
    pub(crate) fn set_open_ports(&mut self, container: &str, wanted: &BTreeSet<OpenPort>) -> Result<(), NetlinkError> {
        let present = self.open_ports.get(container).cloned().unwrap_or_default();
        if present == *wanted {
            return Ok(());
        }

        let mut t = NftTransaction::new(INET);
        self.put_open_ports(&mut t, &(&present - wanted), false);
        self.put_open_ports(&mut t, &(wanted - &present), true);
        t.commit(&mut self.socket)?;

        if wanted.is_empty() {
            self.open_ports.remove(container);
        } else {
            self.open_ports.insert(container.to_owned(), wanted.clone());
        }
        Ok(())
    }

    pub(super) fn put_open_ports(&self, t: &mut NftTransaction, ports: &BTreeSet<OpenPort>, add: bool) {
        for (set, v6) in [(OPEN_PORTS4, false), (OPEN_PORTS6, true)] {
            let of_family = ports.iter().filter(|port| port.address.is_ipv6() == v6);
            let elements: Vec<_> = of_family.map(OpenPort::element).collect();
            self.elements(t, set, &elements, add);
        }
    }

    pub(super) fn put_direct_access(&self, t: &mut NftTransaction, bridge: &str, access: &DirectAccess) {
        let chain = names::enter_chain(bridge);
        // Only `enable_icc` decides about packets between the bridge's own containers.
        let own = expression::interface(bridge);
        match access {
            DirectAccess::Everything { v6 } => self.rule(t, &chain, |r| {
                r.load(MetaKey::InName, R0).is_not(R0, &own).family(*v6).verdict(Verdict::Accept);
            }),
            DirectAccess::OpenPorts { v6 } => {
                let icmp = if *v6 { libc::IPPROTO_ICMPV6 } else { libc::IPPROTO_ICMP };
                self.rule(t, &chain, |r| accept_open_ports(r.load(MetaKey::InName, R0).is_not(R0, &own), *v6));
                self.rule(t, &chain, |r| {
                    r.load(MetaKey::InName, R0).is_not(R0, &own).family(*v6);
                    r.load(MetaKey::Protocol, R0).is(R0, &[icmp as u8]).verdict(Verdict::Accept);
                });
            }
            DirectAccess::OpenPortsFrom { v6, interface } => self.rule(t, &chain, |r| {
                accept_open_ports(r.load(MetaKey::InName, R0).is(R0, &expression::interface(interface)), *v6);
            }),
        }
    }
}

fn accept_open_ports(r: &mut RuleBuilder<'_, '_>, v6: bool) {
    let (set, offset, length) = if v6 { (OPEN_PORTS6, 24, 16) } else { (OPEN_PORTS4, 16, 4) };
    let protocol = R0 + length / 4;

    r.family(v6).payload(PayloadBase::Network, offset, length, R0);
    r.load(MetaKey::Protocol, protocol).payload(PayloadBase::Transport, 2, 2, protocol + 1);
    r.in_set(R0, set).verdict(Verdict::Accept);
}
