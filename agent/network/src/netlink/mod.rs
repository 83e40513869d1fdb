//! Communication with the kernel: one socket type for all netlink families, and the requests of rtnetlink.
//!
//! Requests are synchronous. The kernel handles netlink requests inside the system call that sends them, so an
//! asynchronous wrapper would only add latency. The number of calls determines the cost, so [`Batch`] sends many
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

pub(crate) use attributes::{Attributes, attributes, read_address};
pub(crate) use generic::Generic;
pub(crate) use link::{IpVlanFlags, IpVlanMode, MacvlanMode, Overlaid, OverlaidLink, VethEnd};
pub(crate) use rtnl::Rtnl;
pub(crate) use rule::{MAIN, Matches, RoutingRule};
pub(crate) use socket::{Batch, Family, Refusal, Socket};
pub(crate) use watch::{Notes, Watch};
