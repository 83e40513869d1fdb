//! A network's bridge in the kernel.

use std::net::IpAddr;

use super::{NetworkBackend, NetworkCore, refused, refused_batch, sysctl};
use crate::error::Error;
use crate::firewall::{BridgeRules, DirectAccess};
use crate::ident::fnv;
use crate::mac::MacAddress;
use crate::model::{Endpoint, Network};
use crate::netlink::NetlinkBatch;
use crate::settings::{BridgeSettings, GatewayMode};

/// When a network's bridge is deleted.
#[derive(Debug, Clone, Copy)]
pub(super) enum BridgeDeletion {
    Now,
    /// The bridge is only put into this group of links, which the caller deletes.
    WithGroup(u32),
}

/// Returns the text that marks a bridge as ours, so that it is recognised after a crash.
pub(super) fn label(instance: &str, network: &str) -> String {
    format!("hoist:{instance}:{network}")
}

pub(super) fn rules(network: &Network, bridge: &str, settings: &BridgeSettings) -> BridgeRules {
    let internal = network.spec.internal;
    let mut rules = BridgeRules { bridge: bridge.to_owned(), internal, icc: settings.icc, ..BridgeRules::default() };
    if internal {
        return rules;
    }

    for subnet in network.subnets.iter().map(|own| own.subnet) {
        let v6 = subnet.is_ipv6();
        let gateway = settings.gateway(v6);
        if settings.masquerade && gateway.mode != GatewayMode::Routed {
            rules.masquerade.push(subnet);
            rules.sources.extend(gateway.source);
        }

        match gateway.mode {
            GatewayMode::Routed => rules.direct.push(DirectAccess::OpenPorts { v6 }),
            GatewayMode::NatUnprotected => rules.direct.push(DirectAccess::Everything { v6 }),
            GatewayMode::Nat | GatewayMode::Isolated => {
                let trusted = settings.trusted_interfaces.iter().cloned();
                rules.direct.extend(trusted.map(|interface| DirectAccess::OpenPortsFrom { v6, interface }));
            }
        }
    }
    rules
}

impl NetworkCore {
    /// Creates the bridge with the network's settings, or completes an existing one; returns its index.
    pub(super) fn ensure_bridge(
        &mut self,
        network: &Network,
        name: &str,
        settings: &BridgeSettings,
    ) -> Result<u32, Error> {
        let action = || format!("set up bridge {name}");
        let alias = label(&self.options.instance, &network.id);
        let link = match self.rtnl.link(name).map_err(refused(action()))? {
            Some(link) if !link.bridge => {
                return Err(Error::Interface { name: name.to_owned(), reason: "it exists and is not a bridge".into() });
            }
            Some(link) => link,
            None => {
                let mut batch = NetlinkBatch::default();
                batch.add_bridge(name, bridge_mac(network), settings.mtu);
                batch.set_alias(name, &alias);
                self.rtnl.send(batch).map_err(refused_batch(action()))?;
                let made = self.rtnl.link(name).map_err(refused(action()))?;
                made.ok_or_else(|| Error::Interface {
                    name: name.to_owned(),
                    reason: "the interface was removed concurrently".into(),
                })?
            }
        };
        self.prepare_bridge(network, name, settings)?;
        let mut batch = NetlinkBatch::default();
        if let Some(mtu) = settings.mtu.filter(|m| *m != link.mtu) {
            batch.set_mtu(name, mtu);
        }
        for (address, prefix) in bridge_addresses(network, settings) {
            batch.add_address(link.index, address, prefix);
        }
        batch.set_up(name);
        self.rtnl.send(batch).map_err(refused_batch(action()))?;
        if network.overlay.is_some_and(|overlay| overlay.mesh) {
            self.open_mesh(network, name)?;
        }
        Ok(link.index)
    }

    /// Creates the bridge again if another program has removed it, and connects its containers. Returns false if it
    /// exists.
    pub(super) fn recreate_bridge(&mut self, network: &Network) -> Result<bool, Error> {
        let Some(name) = &network.bridge else { return Ok(false) };
        let Some(NetworkBackend::Bridge(bridge)) = self.networks.get(&network.id).map(|net| &net.kind) else {
            return Ok(false);
        };
        let (before, settings) = (bridge.index, bridge.settings.clone());
        // For the mesh's bridge, the entries about other machines are only restored by a restart.
        let mesh = network.overlay.is_some_and(|overlay| overlay.mesh);
        let link = self.rtnl.link(name).map_err(refused(format!("look up bridge {name}")))?;
        if mesh || link.is_some_and(|link| link.index == before) {
            return Ok(false);
        }
        tracing::warn!(network = network.spec.name, bridge = name, "the bridge was removed: recreating it");
        let index = self.ensure_bridge(network, name, &settings)?;
        let Some(NetworkBackend::Bridge(bridge)) = self.networks.get_mut(&network.id).map(|net| &mut net.kind) else {
            return Ok(false);
        };
        bridge.index = index;
        if let Some(tunnel) = &mut bridge.tunnel {
            tunnel.move_to(&mut self.rtnl, network, index)?;
        }
        let endpoints = self.containers.values().flat_map(|held| &held.record.endpoints);
        let here: Vec<Endpoint> = endpoints.filter(|endpoint| endpoint.network == network.id).cloned().collect();
        for endpoint in &here {
            self.reattach(endpoint)?;
        }
        Ok(true)
    }

    /// Returns the addresses of an existing bridge.
    pub(super) fn existing_addresses(&mut self, name: &str) -> Result<Option<Vec<IpAddr>>, Error> {
        let action = || format!("look up interface {name}");
        let Some(link) = self.rtnl.link(name).map_err(refused(action()))? else { return Ok(None) };
        let all = self.rtnl.addresses().map_err(refused(action()))?;
        Ok(Some(all.into_iter().filter(|(index, ..)| *index == link.index).map(|(_, address, _)| address).collect()))
    }

    /// Applies the kernel settings that a bridge needs.
    fn prepare_bridge(&self, network: &Network, name: &str, settings: &BridgeSettings) -> Result<(), Error> {
        if network.spec.enable_ipv4 {
            // Lets the host reach ports that are published on its loopback address. The firewall prevents containers
            // from using this.
            sysctl::set(&format!("net/ipv4/conf/{name}/route_localnet"), "1")?;
            if !network.spec.internal {
                sysctl::enable_forwarding(false)?;
            }
        }
        // An isolated bridge must not have a link-local address either.
        if network.spec.enable_ipv6 && settings.gateway(true).mode != GatewayMode::Isolated {
            sysctl::set(&format!("net/ipv6/conf/{name}/disable_ipv6"), "0")?;
            sysctl::set(&format!("net/ipv6/conf/{name}/accept_dad"), "0")?;
            // The host is the router here, and must not accept routes from containers.
            sysctl::set_if_present(&format!("net/ipv6/conf/{name}/accept_ra"), "0")?;
            if !network.spec.internal {
                sysctl::enable_forwarding(true)?;
            }
        } else {
            sysctl::set_if_present(&format!("net/ipv6/conf/{name}/disable_ipv6"), "1")?;
        }
        Ok(())
    }

    /// Removes the bridge, or only our addresses if the bridge existed before the network.
    pub(super) fn remove_bridge(
        &mut self,
        network: &Network,
        settings: &BridgeSettings,
        deletion: BridgeDeletion,
    ) -> Result<(), Error> {
        let Some(name) = &network.bridge else { return Ok(()) };
        let action = format!("remove bridge {name}");
        if let Some(overlay) = network.overlay {
            if overlay.mesh {
                self.close_mesh(network)?;
            }
            self.remove_tunnel(network)?;
        }
        let Some(link) = self.rtnl.link(name).map_err(refused(action.clone()))? else { return Ok(()) };
        let mut batch = NetlinkBatch::default();
        match &network.existing {
            None => match deletion {
                BridgeDeletion::Now => {
                    return self.rtnl.remove_link(name).map_err(|source| Error::Netlink { action, source });
                }
                BridgeDeletion::WithGroup(group) => batch.set_group(name, group),
            },
            Some(_) if !link.bridge => {}
            Some(before) => {
                for (address, prefix) in bridge_addresses(network, settings) {
                    if !before.contains(&address) {
                        batch.delete_address(link.index, address, prefix);
                    }
                }
            }
        }
        self.rtnl.send(batch).map_err(refused_batch(action))
    }
}

fn bridge_addresses(network: &Network, settings: &BridgeSettings) -> Vec<(IpAddr, u8)> {
    let all = network.subnets.iter().map(|own| (own.gateway, own.subnet.prefix()));
    let connected = all.filter(|(address, _)| settings.gateway(address.is_ipv6()).mode != GatewayMode::Isolated);
    connected.filter(|(address, _)| address.is_ipv6() || !settings.inhibit_ipv4).collect()
}

/// Returns a locally administered address that stays the same as long as the network exists.
fn bridge_mac(network: &Network) -> MacAddress {
    if network.overlay.is_some_and(|overlay| overlay.mesh)
        && let Some(gateway) = network.gateway(false)
    {
        // Other machines send packets for containers of this machine to this address.
        return MacAddress::for_address(gateway);
    }
    let hash = fnv(network.id.as_bytes()).to_be_bytes();
    MacAddress([0x02, 0x42, hash[0], hash[1], hash[2], hash[3]])
}
