//! Creates and removes networks.

use std::collections::{HashMap, HashSet};

use hoist_proto::spec::NetworkSpec;
use hoist_toolbox::CleanUp;
use nix::errno::Errno;

use super::{
    ActiveNetwork, BridgeState, NetworkBackend, NetworkCore,
    bridge::{self, BridgeDeletion},
    refused, sysctl,
};
use crate::dns::SavedServices;
use crate::error::{Error, short};
use crate::ident;
use crate::ipam::{self, AddressAllocator, UsedRoute, UsedSubnets};
use crate::model::{Network, Overlay};
use crate::netlink::NetlinkBatch;
use crate::settings::BridgeSettings;
use crate::subnet::Subnet;

/// Returns whether a driver attaches containers directly to an interface of the host.
pub(super) fn is_direct(driver: &str) -> bool {
    matches!(driver, "macvlan" | "ipvlan")
}

impl NetworkCore {
    /// Creates a network; a failed attempt leaves nothing behind.
    pub(crate) fn create(&mut self, mut spec: NetworkSpec) -> Result<Network, Error> {
        check_name(&spec.name)?;
        if self.networks.values().any(|n| n.network.spec.name == spec.name) {
            return Err(Error::Exists(spec.name));
        }
        if spec.config_only {
            return self.create_config(spec);
        }
        self.complete(&mut spec)?;
        if is_direct(&spec.driver) { self.create_direct(spec) } else { self.create_bridge_network(spec, None, None) }
    }

    /// Checks that a network could be created once those with the `replaced` names are gone. Changes nothing.
    pub(crate) fn check_replacement(&mut self, mut spec: NetworkSpec, replaced: &[String]) -> Result<(), Error> {
        self.complete(&mut spec)?;
        let mut taken = if is_direct(&spec.driver) {
            self.check_direct(&spec)?
        } else {
            let settings = BridgeSettings::parse(&spec, self.options.mtu)?;
            settings.name.iter().try_for_each(|name| self.check_bridge_name(name, replaced))?;
            self.used_subnets(settings.name.as_deref().unwrap_or_default())?
        };

        taken.networks.retain(|(_, name)| !replaced.contains(name));
        ipam::plan(&spec, &self.options.pools, &taken).map(drop)
    }

    fn check_bridge_name(&mut self, name: &str, replaced: &[String]) -> Result<(), Error> {
        let refuse = |reason: String| Err(Error::Interface { name: name.to_owned(), reason });

        let mut staying =
            self.networks.values().map(|net| &net.network).filter(|net| !replaced.contains(&net.spec.name));
        if let Some(other) = staying.find(|network| network.bridge.as_deref() == Some(name)) {
            return refuse(format!("it is the bridge of network {}", other.spec.name));
        }

        match self.rtnl.link(name).map_err(refused(format!("look up interface {name}")))? {
            Some(link) if !link.bridge => refuse("it exists and is not a bridge".to_owned()),
            _ => Ok(()),
        }
    }

    /// Fills in a definition from its template and the daemon's defaults, and checks its driver.
    fn complete(&mut self, spec: &mut NetworkSpec) -> Result<(), Error> {
        if let Some(name) = spec.config_from.clone() {
            self.configure(spec, &name)?;
        }
        match spec.driver.as_str() {
            "" => spec.driver = "bridge".into(),
            "bridge" => {}
            driver if is_direct(driver) => {}
            "host" | "null" | "none" => return Err(Error::Single(spec.driver.clone())),
            // Networks that span machines are created by the cluster: see `create_overlay`.
            _ => return Err(Error::Driver(spec.driver.clone())),
        }
        if let Some(defaults) = self.options.network_options.get(&spec.driver) {
            for (option, value) in defaults {
                spec.options.entry(option.clone()).or_insert_with(|| value.clone());
            }
        }
        Ok(())
    }

    /// Creates this machine's part of a network that spans machines, with everything as the cluster has decided it.
    pub(crate) fn create_overlay(&mut self, spec: NetworkSpec, overlay: Overlay) -> Result<Network, Error> {
        check_name(&spec.name)?;
        if self.networks.values().any(|n| n.network.spec.name == spec.name) {
            return Err(Error::Exists(spec.name));
        }
        if !(1..1 << 24).contains(&overlay.vni) {
            return Err(Error::Overlay {
                network: spec.name,
                reason: format!("VXLAN identifier {} is not between 1 and 16777215", overlay.vni),
            });
        }
        self.create_bridge_network(spec, None, Some(overlay))
    }

    /// Creates a network with a bridge. `bridge_name` is for the default network, whose options do not name its bridge.
    pub(super) fn create_bridge_network(
        &mut self,
        mut spec: NetworkSpec,
        bridge_name: Option<String>,
        overlay: Option<Overlay>,
    ) -> Result<Network, Error> {
        let mut settings = BridgeSettings::parse(&spec, self.options.mtu)?;
        if self.place.is_rootless() && settings.needs_host_routing() {
            let reason = "the gateway modes routed and nat-unprotected, host_ipv4, host_ipv6 and \
                          trusted_host_interfaces need a daemon that runs as root";
            return Err(Error::Config { network: spec.name, reason: reason.to_owned() });
        }

        let id = ident::random_id();
        let name = settings.name.clone().or(bridge_name).unwrap_or_else(|| format!("hst-{}", &id[..11]));
        if let Some(other) = self.networks.values().find(|n| n.network.bridge.as_ref() == Some(&name)) {
            let reason = format!("it is the bridge of network {}", other.network.spec.name);
            return Err(Error::Interface { name, reason });
        }
        let taken = self.used_subnets(&name)?;
        let subnets = ipam::plan(&spec, &self.options.pools, &taken)?;
        spec.ipam.pools.clear();
        let existing = self.existing_addresses(&name)?;
        let network =
            Network { id, created: jiff::Timestamp::now(), spec, subnets, bridge: Some(name), existing, overlay };
        self.reduce_mtu_for_tunnel(&network, &mut settings)?;
        let made = self.build(&network, &settings).and_then(|net| {
            self.change_firewall(|f| f.add_bridge(&bridge_of(&net).rules))
                .map_err(refused(format!("write the firewall rules of network {}", network.spec.name)))?;
            if overlay.is_some_and(|overlay| overlay.mesh) {
                let bridge = network.bridge.clone().unwrap_or_default();
                self.change_firewall(|f| f.set_mesh_bridge(&bridge, true))
                    .map_err(refused("write the firewall rules of the routing mesh"))?;
            }
            self.store.save_network(&network).inspect_err(|_| {
                // The rules could be added, so removing them should work as well.
                self.firewall
                    .remove_bridge(&bridge_of(&net).rules)
                    .or_warn("remove a network's firewall rules", &network.id);
            })?;
            Ok(net)
        });
        match made {
            Ok(net) => {
                self.networks.insert(network.id.clone(), net);
                self.allow_named_bridge(network.bridge.as_deref().unwrap_or_default());
                Ok(network)
            }
            Err(error) => {
                self.remove_bridge(&network, &settings, BridgeDeletion::Now)
                    .or_warn("remove a network's bridge", &network.id);
                Err(error)
            }
        }
    }

    /// Creates everything that a network needs in the kernel, except for the firewall rules.
    pub(super) fn build(&mut self, network: &Network, settings: &BridgeSettings) -> Result<ActiveNetwork, Error> {
        let name = network.bridge.as_deref().unwrap_or_default();
        let index = self.ensure_bridge(network, name, settings)?;
        let tunnel = match &network.overlay {
            Some(overlay) => Some(self.ensure_tunnel(network, overlay, index, settings)?),
            None => None,
        };
        let addresses = |v6| network.subnet(v6).map(|own| AddressAllocator::new(&network.spec.name, own));
        Ok(ActiveNetwork {
            kind: NetworkBackend::Bridge(Box::new(BridgeState {
                rules: bridge::rules(network, name, settings),
                settings: settings.clone(),
                index,
                filtered: sysctl::is_set("net/bridge/bridge-nf-call-iptables"),
                ipv4: addresses(false),
                ipv6: addresses(true),
                tunnel,
            })),
            network: network.clone(),
        })
    }

    /// Removes a network that is not in use.
    pub(crate) fn remove(&mut self, name_or_id: &str) -> Result<Network, Error> {
        self.remove_with(name_or_id, BridgeDeletion::Now)
    }

    /// Removes those of the networks that can be removed, and returns them.
    ///
    /// Each request to delete links makes the kernel wait some 30 ms, so all bridges are deleted with one.
    pub(crate) fn remove_unused(&mut self, ids: &[String]) -> Result<Vec<Network>, Error> {
        // Administrators give their groups small numbers. The kernel reads the number as a positive `int`.
        let group = 1 << 30 | ident::random_u32() >> 2;
        let removed = ids.iter().filter_map(|id| self.remove_with(id, BridgeDeletion::WithGroup(group)).ok()).collect();
        let mut batch = NetlinkBatch::default();
        batch.delete_group(group);
        match self.rtnl.send(batch) {
            Err((_, refusal)) if refusal.errno != Errno::ENODEV => {
                Err(refused("remove the networks' bridges")(refusal))
            }
            _ => Ok(removed),
        }
    }

    fn remove_with(&mut self, name_or_id: &str, deletion: BridgeDeletion) -> Result<Network, Error> {
        let net = self.find(name_or_id)?;
        let network = net.network.clone();
        if network.is_predefined() {
            return Err(Error::Predefined(network.spec.name, "removed"));
        }
        let mut users: Vec<String> = self
            .containers
            .values()
            .filter_map(|c| c.record.endpoints.iter().find(|e| e.network == network.id))
            .map(|e| short(&self.name_of(&e.container)).to_owned())
            .collect();
        let from = |n: &&ActiveNetwork| n.network.spec.config_from.as_ref() == Some(&network.spec.name);
        users.extend(self.networks.values().filter(from).map(|n| format!("network {}", n.network.spec.name)));
        if !users.is_empty() {
            users.sort();
            return Err(Error::InUse { name: network.spec.name, containers: users });
        }
        // The file is removed first, so that a partly removed network is not restored later.
        self.store.remove_network(&network.id)?;
        let net = self.networks.remove(&network.id).expect("the network was found above");
        self.directory.forget_network(&network.id);
        if network.overlay.is_some() {
            SavedServices::of(&self.options.run_root, &network.id).clear();
        }
        let bridge = match net.kind {
            NetworkBackend::Bridge(bridge) => bridge,
            NetworkBackend::Direct(direct) => return self.remove_parent(&network, &direct.parent).map(|()| network),
            _ => return Ok(network),
        };
        if network.overlay.is_some_and(|overlay| overlay.mesh) {
            let name = network.bridge.clone().unwrap_or_default();
            self.change_firewall(|f| f.set_mesh_bridge(&name, false))
                .map_err(refused("remove the firewall rules of the routing mesh"))?;
        }
        let rules = self.change_firewall(|f| f.remove_bridge(&bridge.rules));
        self.allow_named_bridge(&bridge.rules.bridge);
        let left = bridge.tunnel.as_ref().map_or(Ok(()), |tunnel| self.leave_encrypted(&network, tunnel));
        let link = left.and(self.remove_bridge(&network, &bridge.settings, deletion));
        rules.map_err(refused(format!("remove the firewall rules of network {}", network.spec.name)))?;
        link.map(|()| network)
    }

    /// Returns the subnets that a new one must not overlap. Routes over Hoist's bridges are omitted, as they belong to
    /// its networks.
    pub(crate) fn used_subnets(&mut self, bridge: &str) -> Result<UsedSubnets, Error> {
        let action = || "read the host's routes";
        let (mut taken, mut bridges, mut names) = (UsedSubnets::default(), HashSet::new(), HashSet::from([bridge]));
        for net in self.networks.values().filter(|n| !matches!(n.kind, NetworkBackend::Config)) {
            taken.networks.extend(net.network.subnets.iter().map(|own| (own.subnet, net.network.spec.name.clone())));
            names.extend(net.network.bridge.as_deref());
            if let NetworkBackend::Bridge(bridge) = &net.kind {
                bridges.insert(bridge.index);
            }
        }
        // Most routes lead over Hoist's bridges. Only the other interfaces are looked up, because a list of all links
        // would make each network more expensive than the one before.
        let mut others: HashMap<u32, String> = HashMap::new();
        for route in self.rtnl.routes().map_err(refused(action()))? {
            let index = route.interface;
            if bridges.contains(&index) {
                continue;
            }
            if index != 0 && !others.contains_key(&index) {
                let link = self.rtnl.link_at(index).map_err(refused(action()))?;
                others.insert(index, link.map(|link| link.name).unwrap_or_default());
            }
            let interface = others.get(&index).map(String::as_str).unwrap_or_default();
            if !names.contains(interface) {
                let (destination, on_link) = (route.destination, route.on_link);
                taken.routes.push(UsedRoute { destination, interface: interface.to_owned(), on_link });
            }
        }
        let servers = crate::dns::upstream_servers(&self.options.dns).into_iter();
        taken.name_servers = servers.filter_map(|ip| Subnet::new(ip, if ip.is_ipv6() { 128 } else { 32 })).collect();
        Ok(taken)
    }
}

pub(super) fn bridge_of(net: &ActiveNetwork) -> &BridgeState {
    match &net.kind {
        NetworkBackend::Bridge(bridge) => bridge,
        _ => unreachable!("only bridge networks are built"),
    }
}

fn check_name(name: &str) -> Result<(), Error> {
    // As in Docker, where users often choose names with spaces, such as "my network".
    let fits = !name.is_empty() && name.trim() == name && !name.chars().any(char::is_control);
    if fits { Ok(()) } else { Err(Error::Name(name.to_owned())) }
}
