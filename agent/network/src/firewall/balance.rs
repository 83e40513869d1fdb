//! The table in a container's namespace that redirects connections from virtual addresses to their members.
//!
//! ```text
//! output   dstnat   destination → verdict map → the address's chain
//! to-ADDR           random number → map of members → the member's address
//! refuse   filter   connections to a virtual address without members are refused immediately
//! ```
//!
//! Only the first packet of a connection is redirected, and connection tracking handles the others. So a connection
//! stays with its member as long as it exists. Every change can be repeated: entries of an earlier daemon are
//! overwritten without reading them first.

use std::io;
use std::net::IpAddr;

use super::elements::SetElement;
use super::expression::{MetaKey, PayloadBase, R0, VERDICT_REGISTER};
use super::objects::{self, NftSet, SET_FLAG_MAP};
use super::spread::SpreadingChain;
use super::table::kind;
use super::wire::{self, INET, NftTransaction};
use crate::netlink::{NetlinkError, NetlinkSocket};

const SERVICES_TABLE: &str = "hoist-services";
const OUTPUT_CHAIN: &str = "output";
const REJECT_CHAIN: &str = "refuse";
/// Maps virtual addresses to verdicts.
const VIP_VERDICT_MAP_V4: &str = "lead4";
const VIP_VERDICT_MAP_V6: &str = "lead6";
/// Virtual addresses without members.
const EMPTY_VIP_SET_V4: &str = "alone4";
const EMPTY_VIP_SET_V6: &str = "alone6";
/// Maximum number of addresses in one transaction, because the kernel limits the size of messages.
const MAX_VIPS_PER_TRANSACTION: usize = 16;

/// A virtual address, and the addresses of its members, all of the same family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VipBackends {
    pub(crate) address: IpAddr,
    pub(crate) backends: Vec<IpAddr>,
}

/// The table of one namespace.
#[derive(Debug)]
pub(crate) struct VipBalancer {
    socket: NetlinkSocket,
    /// Whether the fixed part of the table has been created.
    made: bool,
}

impl VipBalancer {
    /// Opens the table in the calling thread's namespace.
    pub(crate) fn open() -> io::Result<Self> {
        Ok(Self { socket: wire::open()?, made: false })
    }

    /// Sets the current members of addresses.
    pub(crate) fn set(&mut self, virtuals: &[VipBackends]) -> Result<(), NetlinkError> {
        for some in virtuals.chunks(MAX_VIPS_PER_TRANSACTION) {
            let mut t = self.begin();
            for one in some {
                put(&mut t, one);
            }
            t.commit(&mut self.socket)?;
            self.made = true;
        }
        Ok(())
    }

    /// Removes virtual addresses.
    pub(crate) fn remove(&mut self, addresses: &[IpAddr]) -> Result<(), NetlinkError> {
        for some in addresses.chunks(MAX_VIPS_PER_TRANSACTION) {
            let mut t = self.begin();
            for address in some {
                let nobody = VipBackends { address: *address, backends: Vec::new() };
                put(&mut t, &nobody);
                let v6 = address.is_ipv6();
                objects::change_elements(&mut t, SERVICES_TABLE, alone(v6), &[plain(*address)], false);
                objects::change_elements(&mut t, SERVICES_TABLE, lead(v6), &[leading(*address)], false);
                objects::delete_chain(&mut t, SERVICES_TABLE, &chain(*address));
            }
            t.commit(&mut self.socket)?;
            self.made = true;
        }
        Ok(())
    }

    fn begin(&self) -> NftTransaction {
        let mut t = NftTransaction::new(INET);
        if !self.made {
            put_fixed(&mut t);
        }
        t
    }
}

fn lead(v6: bool) -> &'static str {
    if v6 { VIP_VERDICT_MAP_V6 } else { VIP_VERDICT_MAP_V4 }
}

fn alone(v6: bool) -> &'static str {
    if v6 { EMPTY_VIP_SET_V6 } else { EMPTY_VIP_SET_V4 }
}

fn chain(address: IpAddr) -> String {
    format!("to-{}", spelt(address))
}

fn members(address: IpAddr) -> String {
    format!("of-{}", spelt(address))
}

/// Replaces colons, which nft does not allow in the names of objects.
fn spelt(address: IpAddr) -> String {
    address.to_string().replace(':', "-")
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(v4) => v4.octets().into(),
        IpAddr::V6(v6) => v6.octets().into(),
    }
}

fn plain(address: IpAddr) -> SetElement {
    SetElement { key: octets(address), data: None, interval_end: false }
}

fn leading(address: IpAddr) -> SetElement {
    SetElement::to_chain(octets(address), chain(address))
}

fn put_fixed(t: &mut NftTransaction) {
    const OUTPUT_HOOK: u32 = 3;
    objects::put_table(t, SERVICES_TABLE);
    const VERDICT_DATA_TYPE: (u32, u32) = (kind::VERDICT, 0);
    let sets = [
        (VIP_VERDICT_MAP_V4, (kind::IPV4, 4), Some(VERDICT_DATA_TYPE)),
        (VIP_VERDICT_MAP_V6, (kind::IPV6, 16), Some(VERDICT_DATA_TYPE)),
        (EMPTY_VIP_SET_V4, (kind::IPV4, 4), None),
        (EMPTY_VIP_SET_V6, (kind::IPV6, 16), None),
    ];
    for (name, key, data) in sets {
        let flags = if data.is_some() { SET_FLAG_MAP } else { 0 };
        objects::put_set(t, SERVICES_TABLE, &NftSet { name, flags, key, data }, 1, false);
    }
    for (name, hook) in [(OUTPUT_CHAIN, ("nat", OUTPUT_HOOK, -100)), (REJECT_CHAIN, ("filter", OUTPUT_HOOK, 0))] {
        objects::put_chain(t, SERVICES_TABLE, name, Some(hook));
        objects::empty_chain(t, SERVICES_TABLE, name);
    }
    objects::put_rule(t, SERVICES_TABLE, OUTPUT_CHAIN, |r| {
        r.ipv4().payload(PayloadBase::Network, 16, 4, R0).map(R0, VIP_VERDICT_MAP_V4, VERDICT_REGISTER);
    });
    objects::put_rule(t, SERVICES_TABLE, OUTPUT_CHAIN, |r| {
        r.ipv6().payload(PayloadBase::Network, 24, 16, R0).map(R0, VIP_VERDICT_MAP_V6, VERDICT_REGISTER);
    });
    for (v6, offset, length) in [(false, 16, 4), (true, 24, 16)] {
        for tcp in [true, false] {
            objects::put_rule(t, SERVICES_TABLE, REJECT_CHAIN, |r| {
                if v6 { r.ipv6() } else { r.ipv4() }
                    .payload(PayloadBase::Network, offset, length, R0)
                    .in_set(R0, alone(v6));
                if tcp {
                    r.load(MetaKey::Protocol, R0).is(R0, &[libc::IPPROTO_TCP as u8]);
                }
                r.reject(tcp);
            });
        }
    }
}

/// Adds everything for one address, and replaces what was there before.
fn put(t: &mut NftTransaction, one: &VipBackends) {
    let (address, v6) = (one.address, one.address.is_ipv6());
    let family = if v6 { libc::NFPROTO_IPV6 } else { libc::NFPROTO_IPV4 } as u8;
    let backends: Vec<Vec<u8>> = one.backends.iter().copied().map(octets).collect();

    let spreading = SpreadingChain {
        table: SERVICES_TABLE,
        chain: &chain(address),
        map: &members(address),
        map_id: 1,
        backend_type: if v6 { (kind::IPV6, 16) } else { (kind::IPV4, 4) },
    };
    spreading.put(t, &backends, |r| r.dnat_to_address(family, R0));

    objects::change_elements(t, SERVICES_TABLE, lead(v6), &[leading(address)], true);
    objects::change_elements(t, SERVICES_TABLE, alone(v6), &[plain(address)], true);
    if !one.backends.is_empty() {
        objects::change_elements(t, SERVICES_TABLE, alone(v6), &[plain(address)], false);
    }
}
