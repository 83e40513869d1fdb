//! The machine's own interfaces: which of them lead to other machines.

use std::{io, net::IpAddr};

use crate::{firewall::BRIDGE_PREFIX, netlink::Rtnl};

/// How the names of Hoist's bridges begin, unless a user chooses others.
pub const OWN_BRIDGE_PREFIXES: [&str; 2] = [BRIDGE_PREFIX, "hoist"];

/// An interface with an address that is not link-local.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostInterface {
    pub name: String,
    pub addresses: Vec<IpAddr>,
    /// Whether it is up and has a carrier.
    pub is_running: bool,
    /// Whether its packets leave through a network card, in contrast to a bridge of containers or a tunnel.
    pub is_physical: bool,
}

/// Returns the interfaces of this thread's network namespace, in the kernel's order.
///
/// # Errors
/// Fails if the kernel refuses the requests.
pub fn list() -> io::Result<Vec<HostInterface>> {
    let mut rtnl = Rtnl::open()?;
    let links = rtnl.links()?;
    let mut addresses = rtnl.addresses()?;
    addresses.retain(|(_, address, _)| !matches!(address, IpAddr::V6(address) if address.is_unicast_link_local()));

    let uplinked: Vec<u32> = links.iter().filter(|port| port.physical).filter_map(|port| port.master).collect();
    let interfaces = links.into_iter().map(|link| HostInterface {
        addresses: addresses.iter().filter(|(at, ..)| *at == link.index).map(|(_, address, _)| *address).collect(),
        is_running: link.running,
        is_physical: !link.local_only && (link.physical || uplinked.contains(&link.index)),
        name: link.name,
    });
    Ok(interfaces.filter(|interface| !interface.addresses.is_empty()).collect())
}
