//! Communication with the kernel: one socket type for all netlink families, and the requests of rtnetlink.
//!
//! Requests are synchronous. The kernel handles netlink requests inside the system call that sends them, so an
//! asynchronous wrapper would only add latency. The number of calls determines the cost, so [`NetlinkBatch`] sends many
//! requests in one.

mod address;
mod attributes;
mod generic;
mod link;
mod neighbour;
mod route;
mod rtnl;
mod rule;
mod socket;
#[cfg(test)]
mod tests;
mod watch;

pub(crate) use attributes::{AttributeWriter, attributes, read_address};
pub(crate) use generic::GenericNetlinkSocket;
pub(crate) use link::{IpVlanFlags, IpVlanMode, MacvlanMode, StackedLink, StackedLinkKind, VethEnd};
pub(crate) use rtnl::Rtnl;
pub(crate) use rule::{MAIN_ROUTE_TABLE, RoutingRule, RuleSelector};
pub(crate) use socket::{NetlinkBatch, NetlinkError, NetlinkFamily, NetlinkSocket};
pub(crate) use watch::{NetlinkWatcher, NotificationSockets};
