//! rtnetlink requests for routing rules and their tables.

use std::net::IpAddr;

use super::attributes::{AttributeWriter, find, read_ne32};
use super::route;
use super::rtnl::{CREATE_EXCLUSIVE, CREATE_OR_REPLACE, Rtnl, family};
use super::socket::{NetlinkBatch, NetlinkError};
use crate::subnet::Subnet;

/// The size of `struct fib_rule_hdr`.
const FIB_RULE_HEADER_LEN: usize = 12;

// From linux/fib_rules.h.
const FRA_DST: u16 = 1;
const FRA_SRC: u16 = 2;
const FRA_IIFNAME: u16 = 3;
const FRA_PRIORITY: u16 = 6;
const FRA_FWMARK: u16 = 10;
const FRA_SUPPRESS_PREFIXLEN: u16 = 14;
const FRA_TABLE: u16 = 15;
const FRA_PROTOCOL: u16 = 21;
const FR_ACT_UNSPEC: u8 = 0;
const FR_ACT_TO_TBL: u8 = 1;

/// A rule that selects the routing table for some packets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RoutingRule {
    pub(crate) priority: u32,
    pub(crate) table: u32,
    pub(crate) matches: RuleSelector,
}

/// The packets that a rule matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RuleSelector {
    To(Subnet),
    From(IpAddr),
    /// Packets from an address; the table's default route is ignored.
    FromPrecisely(IpAddr),
    /// Packets of a family that have this mark and arrive on this link; `None` matches any link when a rule is deleted.
    Mark {
        v6: bool,
        mark: u32,
        link: Option<String>,
    },
}

/// The kernel's main table.
pub(crate) const MAIN_ROUTE_TABLE: u32 = libc::RT_TABLE_MAIN as u32;

impl Rtnl {
    /// Returns the marks of one family's rules at this priority.
    pub(crate) fn marked_rules(&mut self, v6: bool, priority: u32) -> Result<Vec<u32>, NetlinkError> {
        let mut marks = Vec::new();
        let wanted = header(v6, 0, 0, FR_ACT_UNSPEC);
        self.query(libc::RTM_GETRULE, libc::NLM_F_DUMP, &wanted, &mut |body| marks.extend(mark_at(body, priority)))?;
        Ok(marks)
    }
}

impl NetlinkBatch {
    /// Adds a rule; the kernel rejects one that already exists with `EEXIST`.
    pub(crate) fn add_rule(&mut self, rule: &RoutingRule) {
        let mut body = rule_message(rule);
        // Network managers remove rules that they do not know, but leave the kernel's alone.
        AttributeWriter(&mut body).bytes(FRA_PROTOCOL, &[libc::RTPROT_KERNEL]);
        self.request(libc::RTM_NEWRULE, CREATE_EXCLUSIVE, &body);
    }

    pub(crate) fn delete_rule(&mut self, rule: &RoutingRule) {
        self.request(libc::RTM_DELRULE, 0, &rule_message(rule));
    }

    /// Sets the default route of a table other than the main one.
    pub(crate) fn set_table_route(&mut self, table: u32, index: u32, gateway: IpAddr) {
        // Use the kernel's protocol number, because network managers do not remove the kernel's routes.
        self.request(libc::RTM_NEWROUTE, CREATE_OR_REPLACE, &table_route(table, index, gateway, libc::RTPROT_KERNEL));
    }

    /// Makes all IPv4 addresses local in a table.
    pub(crate) fn set_local_table(&mut self, table: u32) {
        /// The loopback interface is the first of every namespace.
        const LOOPBACK_INDEX: u32 = 1;
        let mut body = route::header(false, 0, libc::RT_TABLE_UNSPEC, libc::RTPROT_BOOT, libc::RTN_LOCAL);
        AttributeWriter(&mut body).ne32(libc::RTA_TABLE, table).ne32(libc::RTA_OIF, LOOPBACK_INDEX);
        self.request(libc::RTM_NEWROUTE, CREATE_OR_REPLACE, &body);
    }

    pub(crate) fn delete_table_route(&mut self, table: u32, index: u32, gateway: IpAddr) {
        // An unspecified protocol matches any.
        self.request(libc::RTM_DELROUTE, 0, &table_route(table, index, gateway, libc::RTPROT_UNSPEC));
    }
}

/// Returns a `struct fib_rule_hdr`. Its table has only eight bits, so we leave it empty and use `FRA_TABLE`.
fn header(v6: bool, destination_prefix: u8, source_prefix: u8, action: u8) -> Vec<u8> {
    vec![family(v6), destination_prefix, source_prefix, 0, 0, 0, 0, action, 0, 0, 0, 0]
}

fn rule_message(rule: &RoutingRule) -> Vec<u8> {
    let mut body = match rule.matches {
        RuleSelector::To(subnet) => header(subnet.is_ipv6(), subnet.prefix(), 0, FR_ACT_TO_TBL),
        RuleSelector::From(address) | RuleSelector::FromPrecisely(address) => {
            header(address.is_ipv6(), 0, if address.is_ipv6() { 128 } else { 32 }, FR_ACT_TO_TBL)
        }
        RuleSelector::Mark { v6, .. } => header(v6, 0, 0, FR_ACT_TO_TBL),
    };
    let mut a = AttributeWriter(&mut body);
    a.ne32(FRA_PRIORITY, rule.priority).ne32(FRA_TABLE, rule.table);
    match &rule.matches {
        RuleSelector::To(subnet) => a.address(FRA_DST, subnet.base()),
        RuleSelector::From(address) => a.address(FRA_SRC, *address),
        RuleSelector::FromPrecisely(address) => a.address(FRA_SRC, *address).ne32(FRA_SUPPRESS_PREFIXLEN, 0),
        RuleSelector::Mark { mark, link: None, .. } => a.ne32(FRA_FWMARK, *mark),
        RuleSelector::Mark { mark, link: Some(link), .. } => a.ne32(FRA_FWMARK, *mark).text(FRA_IIFNAME, link),
    };
    body
}

fn table_route(table: u32, index: u32, gateway: IpAddr, protocol: u8) -> Vec<u8> {
    let mut body = route::header(gateway.is_ipv6(), 0, libc::RT_TABLE_UNSPEC, protocol, libc::RTN_UNICAST);
    AttributeWriter(&mut body)
        .ne32(libc::RTA_TABLE, table)
        .address(libc::RTA_GATEWAY, gateway)
        .ne32(libc::RTA_OIF, index);
    body
}

/// Returns the mark of the rule in `body`, if it has one and is at this priority.
pub(super) fn mark_at(body: &[u8], priority: u32) -> Option<u32> {
    let rest = body.get(FIB_RULE_HEADER_LEN..)?;
    if read_ne32(find(rest, FRA_PRIORITY)?)? != priority {
        return None;
    }
    read_ne32(find(rest, FRA_FWMARK)?)
}
