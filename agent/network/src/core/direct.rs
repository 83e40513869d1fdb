//! Networks that connect containers directly to an interface of the host: macvlan and ipvlan.
//!
//! They have no bridge, no firewall rules and no published ports. With macvlan, each container has its own MAC address,
//! which is visible to the neighbours of the parent interface. With ipvlan, all containers use the parent's MAC address
//! and are distinguished by their IP addresses.

use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;

use hoist_proto::spec::NetworkSpec;
use hoist_toolbox::CleanUp;

use super::endpoint::{JoinContext, apply_sysctls, enable_ipv6, interface_name, release_from, take_addresses};
use super::{ActiveNetwork, NetworkBackend, NetworkCore, bridge, refused, refused_batch};
use crate::error::Error;
use crate::ident;
use crate::ipam::{self, AddressAllocator, UsedSubnets};
use crate::model::{Endpoint, Network, link_local_prefix};
use crate::netlink::{IpVlanFlags, IpVlanMode, MacvlanMode, NetlinkBatch, Rtnl, StackedLink, StackedLinkKind};
use crate::settings::{EndpointSettings, check_interface_name, mtu};
use crate::subnet::Subnet;

/// The state of a macvlan or ipvlan network.
pub(super) struct DirectNetwork {
    settings: DirectSettings,
    /// The interface on which the containers' links are created.
    pub(super) parent: String,
    pub(super) ipv4: Option<AddressAllocator>,
    pub(super) ipv6: Option<AddressAllocator>,
}

/// The settings from the driver options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DirectSettings {
    parent: Option<String>,
    kind: StackedLinkKind,
    mtu: Option<u32>,
    interface_prefix: String,
    /// The options that the driver does not have.
    pub(super) unknown: Vec<String>,
}

impl DirectSettings {
    pub(super) fn parse(spec: &NetworkSpec, default_mtu: Option<u32>) -> Result<Self, Error> {
        let ipvlan = spec.driver == "ipvlan";
        let (mut mode, mut flags) = (IpVlanMode::L2, IpVlanFlags::Bridge);
        let kind = StackedLinkKind::Macvlan(MacvlanMode::Bridge);
        let mut settings =
            Self { parent: None, kind, mtu: default_mtu, interface_prefix: "eth".into(), unknown: Vec::new() };
        for (option, value) in &spec.options {
            let wrong = |reason: &str| Error::DriverOption {
                option: option.clone(),
                value: value.clone(),
                reason: reason.to_owned(),
            };
            match option.as_str() {
                "parent" => {
                    if value == "lo" {
                        return Err(wrong("the loopback interface cannot be a parent"));
                    }
                    check_interface_name(value)?;
                    settings.parent = Some(value.clone());
                }
                "macvlan_mode" if !ipvlan => {
                    settings.kind = StackedLinkKind::Macvlan(match value.as_str() {
                        "" | "bridge" => MacvlanMode::Bridge,
                        "private" => MacvlanMode::Private,
                        "vepa" => MacvlanMode::Vepa,
                        "passthru" => MacvlanMode::Passthrough,
                        _ => return Err(wrong("expected bridge, private, vepa or passthru")),
                    });
                }
                "ipvlan_mode" if ipvlan => {
                    mode = match value.as_str() {
                        "" | "l2" => IpVlanMode::L2,
                        "l3" => IpVlanMode::L3,
                        "l3s" => IpVlanMode::L3S,
                        _ => return Err(wrong("expected l2, l3 or l3s")),
                    };
                }
                "ipvlan_flag" if ipvlan => {
                    flags = match value.as_str() {
                        "" | "bridge" => IpVlanFlags::Bridge,
                        "private" => IpVlanFlags::Private,
                        "vepa" => IpVlanFlags::Vepa,
                        _ => return Err(wrong("expected bridge, private or vepa")),
                    };
                }
                "com.docker.network.driver.mtu" => settings.mtu = Some(mtu(value).map_err(wrong)?),
                "com.docker.network.container_iface_prefix" => {
                    check_interface_name(&format!("{value}0"))?;
                    settings.interface_prefix.clone_from(value);
                }
                _ => settings.unknown.push(option.clone()),
            }
        }
        if ipvlan {
            settings.kind = StackedLinkKind::Ipvlan(mode, flags);
        }
        Ok(settings)
    }
}

/// Splits the name of an 802.1Q sub-interface: `eth0.50` is number 50 of `eth0`.
fn sub_interface(name: &str) -> Option<(&str, u16)> {
    let (over, id) = name.rsplit_once('.')?;
    let id = id.parse().ok().filter(|id| (1..=4094).contains(id))?;
    (!over.is_empty()).then_some((over, id))
}

impl NetworkCore {
    /// Creates a network on an interface of the host, or on a new interface if no parent is given.
    pub(super) fn create_direct(&mut self, mut spec: NetworkSpec) -> Result<Network, Error> {
        let settings = DirectSettings::parse(&spec, self.options.mtu)?;
        let id = ident::random_id();
        if settings.parent.is_none() {
            // A network without a parent gets an interface that is connected to nothing.
            spec.internal = true;
        }
        let parent = settings.parent.clone().unwrap_or_else(|| own_wire(&id));
        self.check_parent(&parent, settings.kind)?;
        let taken = self.subnets_to_avoid(&spec, &parent)?;
        let subnets = ipam::plan(&spec, &self.options.pools, &taken)?;
        spec.ipam.pools.clear();
        let network =
            Network { id, created: jiff::Timestamp::now(), spec, subnets, bridge: None, existing: None, overlay: None };
        let made = self
            .build_direct(&network)
            .and_then(|net| self.try_kind(settings.kind, &parent).map(|()| net))
            .and_then(|net| self.store.save_network(&network).map(|()| net));
        match made {
            Ok(net) => {
                self.networks.insert(network.id.clone(), net);
                Ok(network)
            }
            Err(error) => {
                self.remove_parent(&network, &parent).or_warn("remove a network's parent interface", &parent);
                Err(error)
            }
        }
    }

    fn subnets_to_avoid(&mut self, spec: &NetworkSpec, parent: &str) -> Result<UsedSubnets, Error> {
        let mut taken = self.used_subnets(parent)?;
        let mut given = spec.ipam.pools.iter().filter_map(|pool| pool.subnet.as_deref()?.parse::<Subnet>().ok());
        if given.any(|subnet| !subnet.base().is_unspecified()) {
            // The subnet is that of the connected network, to which the host has a route as well.
            taken.routes.clear();
        }
        Ok(taken)
    }

    /// Checks a network's settings, and that its parent exists or can be created. Returns the subnets that it must avoid.
    pub(super) fn check_direct(&mut self, spec: &NetworkSpec) -> Result<UsedSubnets, Error> {
        let settings = DirectSettings::parse(spec, self.options.mtu)?;
        let Some(parent) = settings.parent else { return self.subnets_to_avoid(spec, "") };

        let base = sub_interface(&parent).map(|(base, _)| base);
        for name in [parent.as_str()].into_iter().chain(base) {
            if self.rtnl.link(name).map_err(refused(format!("look up interface {name}")))?.is_some() {
                return self.subnets_to_avoid(spec, &parent);
            }
        }
        Err(Error::Interface { name: parent, reason: "there is no such interface on this machine".to_owned() })
    }

    /// Sets up the parent interface, which is created if it is ours.
    pub(super) fn build_direct(&mut self, network: &Network) -> Result<ActiveNetwork, Error> {
        let settings = DirectSettings::parse(&network.spec, self.options.mtu)?;
        let parent = settings.parent.clone().unwrap_or_else(|| own_wire(&network.id));
        self.ensure_parent(network, &parent, settings.parent.is_none())?;
        let addresses = |v6| network.subnet(v6).map(|own| AddressAllocator::new(&network.spec.name, own));
        let direct = DirectNetwork { settings, parent, ipv4: addresses(false), ipv6: addresses(true) };
        Ok(ActiveNetwork { kind: NetworkBackend::Direct(Box::new(direct)), network: network.clone() })
    }

    /// Checks that the parent can be used: in passthru mode, only one network can use it, and the kernel allows only
    /// links of one kind on a parent (for ipvlan, also only one mode).
    fn check_parent(&self, parent: &str, kind: StackedLinkKind) -> Result<(), Error> {
        const PASSTHRU_MODE: StackedLinkKind = StackedLinkKind::Macvlan(MacvlanMode::Passthrough);
        for net in self.networks.values() {
            let NetworkBackend::Direct(other) = &net.kind else { continue };
            if other.parent != parent {
                continue;
            }
            let name = &net.network.spec.name;
            let reason = match (kind, other.settings.kind) {
                (PASSTHRU_MODE, _) | (_, PASSTHRU_MODE) => {
                    format!("network {name} uses the interface, and mode passthru allows only one network")
                }
                (StackedLinkKind::Macvlan(_), StackedLinkKind::Macvlan(_)) => continue,
                (StackedLinkKind::Ipvlan(one, flags), StackedLinkKind::Ipvlan(two, others))
                    if (one, flags) == (two, others) =>
                {
                    continue;
                }
                (StackedLinkKind::Ipvlan(..), StackedLinkKind::Ipvlan(..)) => {
                    format!("network {name} uses the interface with a different mode or flag")
                }
                _ => format!("network {name} uses the interface, with driver {}", net.network.spec.driver),
            };
            return Err(Error::Interface { name: parent.to_owned(), reason });
        }
        Ok(())
    }

    /// Checks whether the kernel supports the driver, so that creating the network fails instead of starting the first
    /// container.
    fn try_kind(&mut self, kind: StackedLinkKind, parent: &str) -> Result<(), Error> {
        let action = || format!("create an ipvlan link on {parent}, which not every kernel supports");
        if let StackedLinkKind::Macvlan(_) = kind {
            return Ok(());
        }
        let Some(over) = self.rtnl.link(parent).map_err(refused(action()))? else { return Ok(()) };
        let here = std::fs::File::open("/proc/thread-self/ns/net").map_err(Error::State)?;
        let name = "hoist-try";
        let mut batch = NetlinkBatch::default();
        batch.add_stacked_link(StackedLink { name, parent: over.index, kind, mac: None, mtu: None }, here.as_fd());
        batch.delete_link(name);
        self.rtnl.send(batch).map_err(refused_batch(action()))
    }

    fn ensure_parent(&mut self, network: &Network, parent: &str, own: bool) -> Result<(), Error> {
        let action = || format!("set up the parent interface {parent} of network {}", network.spec.name);
        let found = self.rtnl.link(parent).map_err(refused(action()))?;
        if let Some(link) = found {
            if !link.up && link.alias == Some(bridge::label(&self.options.instance, &network.id)) {
                let mut batch = NetlinkBatch::default();
                batch.set_up(parent);
                self.rtnl.send(batch).map_err(refused_batch(action()))?;
            }
            return Ok(());
        }
        let mut batch = NetlinkBatch::default();
        if own {
            // Not every kernel supports dummy interfaces. An interface pair works everywhere, and has a carrier.
            let peer = parent.replacen("dm-", "dp-", 1);
            batch.add_local_veth(parent, &peer);
            batch.no_automatic_ipv6(&peer);
            batch.set_up(&peer);
        } else {
            let missing = |reason: &str| Error::Interface { name: parent.to_owned(), reason: reason.to_owned() };
            let (over, id) = sub_interface(parent).ok_or_else(|| {
                missing("there is no such interface on this machine, and it is not a sub-interface such as eth0.50")
            })?;
            let over = self.rtnl.link(over).map_err(refused(action()))?;
            let over = over.ok_or_else(|| missing("the base interface of this sub-interface does not exist"))?;
            batch.add_vlan(parent, over.index, id);
        }
        batch.set_alias(parent, &bridge::label(&self.options.instance, &network.id));
        batch.no_automatic_ipv6(parent);
        batch.set_up(parent);
        self.rtnl.send(batch).map_err(refused_batch(action()))
    }

    /// Removes the parent interface if it was created for this network.
    pub(super) fn remove_parent(&mut self, network: &Network, parent: &str) -> Result<(), Error> {
        let action = || format!("remove the parent interface {parent} of network {}", network.spec.name);
        let link = self.rtnl.link(parent).map_err(refused(action()))?;
        if link.is_none_or(|link| link.alias != Some(bridge::label(&self.options.instance, &network.id))) {
            return Ok(());
        }
        let mut batch = NetlinkBatch::default();
        batch.delete_link(parent);
        self.rtnl.send(batch).map_err(refused_batch(action()))
    }

    /// Connects a container.
    pub(super) fn join_direct(&mut self, network: &Network, endpoint: &mut Endpoint) -> Result<(), Error> {
        let settings = EndpointSettings::parse(&endpoint.request.driver_opts)?;
        let JoinContext { kind, live, rtnl, taken } = self.join_context(network, &endpoint.container)?;
        let NetworkBackend::Direct(direct) = kind else { unreachable!("the caller has checked the network's driver") };
        let name = interface_name(&endpoint.request, &settings, &direct.settings.interface_prefix, &taken)?;
        let ipvlan = matches!(direct.settings.kind, StackedLinkKind::Ipvlan(..));
        if ipvlan && endpoint.request.mac.is_some() {
            let reason = "containers of an ipvlan network use the parent's link address, so none can be set".to_owned();
            return Err(Error::Interface { name: direct.parent.clone(), reason });
        }
        let DirectNetwork { ipv4, ipv6, .. } = &mut **direct;
        take_addresses(ipv4, ipv6, network, endpoint)?;
        if ipvlan || direct.settings.kind == StackedLinkKind::Macvlan(MacvlanMode::Passthrough) {
            // The MAC address is the parent's, unless the user requests another one.
            endpoint.mac = endpoint.request.mac;
        }
        endpoint.interface = Some(name);
        let made = link(rtnl, live, direct, endpoint, &settings);
        if made.is_err() {
            release_from(&mut direct.ipv4, &mut direct.ipv6, endpoint);
        }
        made
    }
}

/// Returns the name of the interface of a network without a parent: as much of the network's id as fits.
fn own_wire(id: &str) -> String {
    format!("dm-{}", &id[..12])
}

/// Creates the container's link with all its addresses.
fn link(
    rtnl: &mut Rtnl,
    live: &mut super::NamespaceResources,
    direct: &DirectNetwork,
    endpoint: &mut Endpoint,
    settings: &EndpointSettings,
) -> Result<(), Error> {
    let name = endpoint.interface.clone().expect("the interface name was chosen earlier");
    let action = || format!("connect container {} to network {}", endpoint.container, endpoint.network_name);
    let io_error = |source: io::Error| Error::Netlink { action: action(), source };
    let parent = rtnl.link(&direct.parent).map_err(refused(action()))?;
    let parent = parent.ok_or_else(|| Error::Interface {
        name: direct.parent.clone(),
        reason: format!("it no longer exists, but network {} needs it", endpoint.network_name),
    })?;
    let link = StackedLink {
        name: &name,
        parent: parent.index,
        kind: direct.settings.kind,
        mac: endpoint.mac,
        mtu: direct.settings.mtu,
    };
    let mut outside = NetlinkBatch::default();
    outside.add_stacked_link(link, live.namespace.as_fd());
    rtnl.send(outside).map_err(refused_batch(action()))?;
    let result = (|| {
        let made = live.rtnl.link(&name).map_err(refused(action()))?;
        let made =
            made.ok_or_else(|| io_error(io::Error::other(format!("link {name} was removed after it was created"))))?;
        if endpoint.ipv6.is_some() || endpoint.request.link_local.iter().any(IpAddr::is_ipv6) {
            enable_ipv6(live, &name).map_err(io_error)?;
        }
        let mut inside = NetlinkBatch::default();
        if let Some((address, prefix)) = endpoint.ipv4 {
            inside.add_address(made.index, address.into(), prefix);
        }
        if let Some((address, prefix)) = endpoint.ipv6 {
            inside.add_address(made.index, address.into(), prefix);
        }
        for address in &endpoint.request.link_local {
            inside.add_address(made.index, *address, link_local_prefix(*address));
        }
        inside.set_up(&name);
        live.rtnl.send(inside).map_err(refused_batch(action()))?;
        apply_sysctls(live, &name, settings).map_err(io_error)?;
        Ok((made.index, made.mac))
    })();
    match result {
        Ok((index, mac)) => {
            endpoint.mac = endpoint.mac.or(mac);
            live.links.insert(name, index);
            Ok(())
        }
        Err(error) => {
            let mut undo = NetlinkBatch::default();
            undo.delete_link(&name);
            let _ = live.rtnl.send(undo);
            Err(error)
        }
    }
}
