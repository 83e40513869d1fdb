//! Networks that span machines. Their tunnel is an additional port of the network's bridge.
//!
//! On every machine, the bridge has the network's gateway addresses. The tunnel does not carry ARP requests, so each
//! container finds its own machine's gateway. The cluster supplies the tunnel's remote endpoints; they are never
//! learned from packets.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;

use hoist_proto::id::ServiceId;
use hoist_proto::spec::VirtualService;

use super::secure::{EncryptedPeerChanges, change_encrypted};
use super::{NetworkBackend, NetworkCore, bridge, refused, refused_batch};
use crate::dns::{NameChange, SavedServices};
use crate::error::Error;
use crate::firewall::MeshMachine;
use crate::key::NodeKey;
use crate::mac::MacAddress;
use crate::model::{Network, Overlay, OverlayPeer};
use crate::netlink::{NetlinkBatch, NetlinkError, Rtnl};
use crate::secure;
use crate::secure::inner_mtu;
use crate::settings::BridgeSettings;

/// The size of the headers that VXLAN adds to a frame: Ethernet, IP, UDP and its own.
const VXLAN_OVERHEAD_IPV4: u32 = 14 + 20 + 8 + 8;
const VXLAN_OVERHEAD_IPV6: u32 = 14 + 40 + 8 + 8;
/// The number of requests that are sent together. The kernel's default buffer has room for about 256 refusals.
const NETLINK_BATCH_SIZE: usize = 128;

/// The tunnel to other machines.
pub(super) struct OverlayTunnel {
    index: u32,
    /// The index of the bridge to which the tunnel belongs.
    bridge: u32,
    /// All containers that the cluster has reported, by their ids.
    pub(super) peers: HashMap<String, OverlayPeer>,
    pub(super) services: HashMap<ServiceId, VirtualService>,
    /// For each service, the ids of the peers that accept new connections.
    pub(super) serving: HashMap<String, BTreeSet<String>>,
    /// For each service, the ids of its other peers.
    pub(super) idle: HashMap<String, BTreeSet<String>>,
    /// The entries that are installed in the kernel.
    told: InstalledEntries,
}

/// The changes of one call.
#[derive(Debug, Default)]
struct PeerChanges {
    steps: Vec<TunnelUpdate>,
    names: Vec<NameChange>,
    /// Services whose members have changed.
    unbalanced: BTreeSet<String>,
    machines: EncryptedPeerChanges,
}

/// The kernel's forwarding and neighbour entries for the remote ends of a tunnel.
#[derive(Debug, Default, PartialEq, Eq)]
struct InstalledEntries {
    /// Whether machines are reached through the encrypted tunnel, by their inner addresses.
    encrypted: bool,
    /// For each MAC address, the machine that hosts it.
    forwards: BTreeMap<MacAddress, IpAddr>,
    neighbours: BTreeMap<IpAddr, MacAddress>,
    /// The machine's own neighbours on the routing mesh's network: for each container, the link address of its machine.
    hosts: BTreeMap<IpAddr, MacAddress>,
}

/// A request to the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TunnelUpdate {
    Forward(MacAddress, IpAddr),
    NoForward(MacAddress, IpAddr),
    Neighbour(IpAddr, MacAddress),
    NoNeighbour(IpAddr, MacAddress),
    Host(IpAddr, MacAddress),
    NoHost(IpAddr, MacAddress),
}

impl OverlayTunnel {
    /// Makes the tunnel a port of another bridge.
    pub(super) fn move_to(&mut self, rtnl: &mut Rtnl, network: &Network, bridge: u32) -> Result<(), Error> {
        let name = link_name(network);
        let mut batch = NetlinkBatch::default();
        batch.set_master(&name, bridge);
        batch.set_up(&name);
        let action = format!("set up the tunnel {name} of network {}", network.spec.name);
        rtnl.send(batch).map_err(refused_batch(action))?;
        self.bridge = bridge;
        Ok(())
    }

    fn announce(&mut self, peer: OverlayPeer, changes: &mut PeerChanges) {
        if peer.node.is_some() {
            changes.names.push(NameChange::Add(peer.clone()));
        }
        if let Some(machine) = self.encrypted_machine(&peer) {
            changes.machines.come.push(machine);
        }
        self.told.come(&peer, &mut changes.steps);
        if let Some(service) = &peer.service {
            let members = if peer.serving { &mut self.serving } else { &mut self.idle };
            members.entry(service.clone()).or_default().insert(peer.id.clone());
            changes.unbalanced.insert(service.clone());
        }
        self.peers.insert(peer.id.clone(), peer);
    }

    fn withdraw(&mut self, peer: &OverlayPeer, changes: &mut PeerChanges) {
        if peer.node.is_some() {
            changes.names.push(NameChange::Remove(peer.clone()));
        }
        changes.machines.gone.extend(self.encrypted_machine(peer).map(|(key, _)| key));
        self.told.remove_peer_entries(peer, &mut changes.steps);
        let members = if peer.serving { &mut self.serving } else { &mut self.idle };
        if let Some(service) = &peer.service
            && let Some(ids) = members.get_mut(service)
            && ids.remove(&peer.id)
        {
            if ids.is_empty() {
                members.remove(service);
            }
            changes.unbalanced.insert(service.clone());
        }
    }

    /// Returns the key of a peer's machine, on an encrypted network.
    fn encrypted_machine(&self, peer: &OverlayPeer) -> Option<(NodeKey, IpAddr)> {
        peer.key.zip(peer.node).filter(|_| self.told.encrypted)
    }

    /// Returns the keys of all peers' machines, once for each peer.
    pub(super) fn keys(&self) -> Vec<NodeKey> {
        self.peers.values().filter_map(|peer| self.encrypted_machine(peer)).map(|(key, _)| key).collect()
    }
}

/// Returns another machine's address on the routing mesh's network if the peer is that machine itself.
fn machine(peer: &OverlayPeer) -> Option<MeshMachine> {
    let address = peer.via.filter(|via| peer.addresses.contains(via))?;
    let address6 = peer.addresses.iter().find_map(|address| match address {
        IpAddr::V6(v6) => Some(*v6),
        IpAddr::V4(_) => None,
    });
    Some(MeshMachine { address, address6, node: peer.node? })
}

fn mac_of(peer: &OverlayPeer) -> Option<MacAddress> {
    let first = || peer.addresses.iter().find(|a| a.is_ipv4()).or(peer.addresses.first());
    peer.mac.or_else(|| first().map(|a| MacAddress::for_address(*a)))
}

impl InstalledEntries {
    /// Returns the address to which packets for the peer are sent; none if the network is encrypted and the peer's
    /// machine has no key.
    fn machine_of(&self, peer: &OverlayPeer) -> Option<IpAddr> {
        let node = peer.node?;
        if self.encrypted { peer.key.map(|key| key.tunnel_address().into()) } else { Some(node) }
    }

    fn come(&mut self, peer: &OverlayPeer, steps: &mut Vec<TunnelUpdate>) {
        let Some((mac, node)) = mac_of(peer).zip(self.machine_of(peer)) else { return };
        if self.forwards.insert(mac, node) != Some(node) {
            steps.push(TunnelUpdate::Forward(mac, node));
        }
        for address in &peer.addresses {
            if self.neighbours.insert(*address, mac) != Some(mac) {
                steps.push(TunnelUpdate::Neighbour(*address, mac));
            }
        }
        let Some(machine) = peer.via.map(MacAddress::for_address) else { return };
        for address in &peer.addresses {
            if self.hosts.insert(*address, machine) != Some(machine) {
                steps.push(TunnelUpdate::Host(*address, machine));
            }
        }
    }

    fn needs_entry_removed_by(&self, step: &TunnelUpdate) -> bool {
        match step {
            TunnelUpdate::NoForward(mac, _) => self.forwards.contains_key(mac),
            TunnelUpdate::NoNeighbour(address, _) => self.neighbours.contains_key(address),
            TunnelUpdate::NoHost(address, _) => self.hosts.contains_key(address),
            TunnelUpdate::Forward(..) | TunnelUpdate::Neighbour(..) | TunnelUpdate::Host(..) => false,
        }
    }

    /// Removes a peer's entries, unless another peer has got its address in the meantime.
    fn remove_peer_entries(&mut self, peer: &OverlayPeer, steps: &mut Vec<TunnelUpdate>) {
        let Some((mac, node)) = mac_of(peer).zip(self.machine_of(peer)) else { return };
        for address in &peer.addresses {
            if self.neighbours.get(address) == Some(&mac) {
                self.neighbours.remove(address);
                steps.push(TunnelUpdate::NoNeighbour(*address, mac));
            }
        }
        if let Some(machine) = peer.via.map(MacAddress::for_address) {
            for address in peer.addresses.iter().filter(|address| self.hosts.get(*address) == Some(&machine)) {
                steps.push(TunnelUpdate::NoHost(*address, machine));
            }
            self.hosts.retain(|address, _| !peer.addresses.contains(address));
        }
        if self.forwards.get(&mac) == Some(&node) {
            self.forwards.remove(&mac);
            steps.push(TunnelUpdate::NoForward(mac, node));
        }
    }
}

pub(super) fn link_name(network: &Network) -> String {
    format!("hsv-{}", network.id.get(..11).unwrap_or(&network.id))
}

impl NetworkCore {
    /// Reduces the MTU by the size of the tunnel's headers.
    pub(super) fn reduce_mtu_for_tunnel(
        &mut self,
        network: &Network,
        settings: &mut BridgeSettings,
    ) -> Result<(), Error> {
        let Some(overlay) = &network.overlay else { return Ok(()) };
        let outer = self.outer_mtu(network, overlay)?;
        let around = if settings.encrypted {
            VXLAN_OVERHEAD_IPV6 + secure::wireguard_overhead(overlay.local)
        } else if overlay.local.is_ipv6() {
            VXLAN_OVERHEAD_IPV6
        } else {
            VXLAN_OVERHEAD_IPV4
        };
        // A user who sets an MTU may know that a later part of the path has a smaller one.
        settings.mtu = Some(settings.mtu.unwrap_or(outer).min(inner_mtu(outer, around)));
        Ok(())
    }

    /// Returns the MTU of the interface through which the machine reaches others.
    pub(super) fn outer_mtu(&mut self, network: &Network, overlay: &Overlay) -> Result<u32, Error> {
        let action = || format!("look up the interface with address {}", overlay.local);
        let addresses = self.rtnl.addresses().map_err(refused(action()))?;
        let Some((index, ..)) = addresses.into_iter().find(|(_, address, _)| *address == overlay.local) else {
            return Err(Error::Overlay {
                network: network.spec.name.clone(),
                reason: format!("no interface of this machine has the address {} of its data path", overlay.local),
            });
        };
        let links = self.rtnl.links().map_err(refused(action()))?;
        let mut used = vec![index];
        if links.iter().any(|link| link.index == index && link.local_only) {
            // With a routing protocol such as BGP, packets may leave through any link that has a gateway.
            used = self.rtnl.gateway_links(overlay.local.is_ipv6()).map_err(refused(action()))?;
        }
        let used = links.iter().filter(|link| used.contains(&link.index) && !link.local_only);
        Ok(used.map(|link| link.mtu.min(65535)).min().unwrap_or(1500))
    }

    /// Creates the tunnel, or takes over an existing one with all its entries in the kernel.
    pub(super) fn ensure_tunnel(
        &mut self,
        network: &Network,
        overlay: &Overlay,
        bridge: u32,
        settings: &BridgeSettings,
    ) -> Result<OverlayTunnel, Error> {
        let name = link_name(network);
        let action = || format!("set up the tunnel {name} of network {}", network.spec.name);
        let mut told = InstalledEntries { encrypted: settings.encrypted, ..InstalledEntries::default() };
        if settings.encrypted {
            self.ensure_encrypted_link(network, overlay, &name, settings)?;
        }
        if overlay.mesh {
            told.hosts = self.rtnl.neighbours(bridge).map_err(refused(action()))?.into_iter().collect();
        }
        let index = if let Some(link) = self.rtnl.link(&name).map_err(refused(action()))? {
            told.forwards = self.rtnl.forwards(link.index).map_err(refused(action()))?.into_iter().collect();
            told.neighbours = self.rtnl.neighbours(link.index).map_err(refused(action()))?.into_iter().collect();
            link.index
        } else {
            let mut batch = NetlinkBatch::default();
            batch.add_tunnel(&name, overlay, settings.mtu, None);
            self.rtnl.send(batch).map_err(refused_batch(action()))?;
            let made = self.rtnl.link(&name).map_err(refused(action()))?;
            made.ok_or_else(|| Error::Interface {
                name: name.clone(),
                reason: "the interface was removed concurrently".into(),
            })?
            .index
        };
        let mut batch = NetlinkBatch::default();
        batch.set_alias(&name, &bridge::label(&self.options.instance, &network.id));
        batch.no_automatic_ipv6(&name);
        batch.set_master(&name, bridge);
        batch.set_up(&name);
        self.rtnl.send(batch).map_err(refused_batch(action()))?;
        let (services, serving) = (HashMap::new(), HashMap::new());
        Ok(OverlayTunnel { index, bridge, peers: HashMap::new(), services, serving, idle: HashMap::new(), told })
    }

    pub(super) fn remove_tunnel(&mut self, network: &Network) -> Result<(), Error> {
        let name = link_name(network);
        let action = || format!("remove the tunnel {name} of network {}", network.spec.name);
        self.rtnl.remove_link(&name).map_err(|source| Error::Netlink { action: action(), source })?;
        self.drop_unused_secure()
    }

    pub(crate) fn change_peers(&mut self, network: &str, come: Vec<OverlayPeer>, gone: &[String]) -> Result<(), Error> {
        let network = self.find(network)?.network.clone();
        let Self { networks, rtnl, directory, secure, .. } = self;
        let tunnel = tunnel(networks.get_mut(&network.id).map(|n| &mut n.kind), &network)?;
        let mut changes = PeerChanges::default();
        let (mut machines, mut lost) = (Vec::new(), Vec::new());
        for id in gone {
            if let Some(peer) = tunnel.peers.remove(id) {
                lost.extend(machine(&peer));
                tunnel.withdraw(&peer, &mut changes);
            }
        }
        for peer in come {
            if tunnel.peers.get(&peer.id) == Some(&peer) {
                continue;
            }
            machines.extend(machine(&peer));
            if let Some(before) = tunnel.peers.remove(&peer.id) {
                lost.extend(machine(&before).filter(|before| machine(&peer) != Some(*before)));
                tunnel.withdraw(&before, &mut changes);
            }
            tunnel.announce(peer, &mut changes);
        }

        // The kernel replaces an entry in one step. Removing it first would drop the packets that come in between.
        changes.steps.retain(|step| !tunnel.told.needs_entry_removed_by(step));

        // Add the machines to the encrypted tunnel before anything is sent to them.
        let met = secure.as_mut().map_or(Ok(()), |secure| change_encrypted(secure, &network, &changes.machines));
        let told = send_updates(rtnl, tunnel, &changes.steps)
            .map_err(refused(format!("change the members of network {} on other machines", network.spec.name)));
        directory.change_peers(&network.id, &network.spec.name, &changes.names);

        let told = met.and(told);
        let told = told.and(self.change_machines(&network, &machines, &lost));
        told.and(self.balance(&network.id, &changes.unbalanced))
    }

    pub(crate) fn replace_peers(&mut self, name: &str, all: Vec<OverlayPeer>) -> Result<(), Error> {
        let network = self.find(name)?.network.clone();
        let tunnel = tunnel(self.networks.get_mut(&network.id).map(|n| &mut n.kind), &network)?;
        let ids: HashSet<&str> = all.iter().map(|peer| peer.id.as_str()).collect();
        let gone: Vec<String> = tunnel.peers.keys().filter(|id| !ids.contains(id.as_str())).cloned().collect();
        let is_mesh = network.overlay.is_some_and(|overlay| overlay.mesh);
        if is_mesh {
            // Remove old machines before new ones are added, as a new one may have the address of a machine that has
            // left.
            self.keep_machines(&network, &all.iter().filter_map(machine).collect::<Vec<_>>())?;
        }
        self.change_peers(&network.id, all, &gone)?;
        if is_mesh {
            self.sweep_machines()?;
        }
        self.mark_encrypted_synced(&network)?;
        self.sweep(&network)
    }

    pub(crate) fn change_services(
        &mut self,
        network: &str,
        come: Vec<VirtualService>,
        gone: &[String],
    ) -> Result<(), Error> {
        let network = self.find(network)?.network.clone();
        let saved = SavedServices::of(&self.options.run_root, &network.id);
        let Self { networks, directory, .. } = self;
        let tunnel = tunnel(networks.get_mut(&network.id).map(|n| &mut n.kind), &network)?;
        let mut unbalanced = BTreeSet::new();
        let mut names = Vec::new();
        let (mut withdrawn, mut closed) = (Vec::new(), Vec::new());
        for id in gone {
            saved.remove(id);
            if let Some(service) = tunnel.services.remove(id.as_str()) {
                names.push(NameChange::Remove(OverlayPeer::of_service(&service)));
                closed.extend(service.ports.iter().map(|port| (port.protocol, port.published)));
                withdrawn.extend(service.addresses);
            }
        }
        for service in come {
            if tunnel.services.get(&service.service) == Some(&service) {
                continue;
            }
            if let Some(before) = tunnel.services.remove(&service.service) {
                names.push(NameChange::Remove(OverlayPeer::of_service(&before)));
                let old = before.ports.iter().map(|port| (port.protocol, port.published));
                closed.extend(old.filter(|key| !service.ports.iter().any(|p| (p.protocol, p.published) == *key)));
                withdrawn.extend(before.addresses.into_iter().filter(|a| !service.addresses.contains(a)));
            }
            names.push(NameChange::Add(OverlayPeer::of_service(&service)));
            saved.save(&service);
            unbalanced.insert(service.service.to_string());
            tunnel.services.insert(service.service.clone(), service);
        }
        directory.change_peers(&network.id, &network.spec.name, &names);

        let gone = self.unbalance(&network.id, &withdrawn);
        let gone = gone.and(if closed.is_empty() { Ok(()) } else { self.change_mesh_ports(Vec::new(), &closed) });
        gone.and(self.balance(&network.id, &unbalanced))
    }

    pub(crate) fn replace_services(&mut self, name: &str, all: Vec<VirtualService>) -> Result<(), Error> {
        let network = self.find(name)?.network.clone();
        let tunnel = tunnel(self.networks.get_mut(&network.id).map(|n| &mut n.kind), &network)?;
        let ids: HashSet<&str> = all.iter().map(|service| service.service.as_str()).collect();
        let of_earlier_daemon = SavedServices::of(&self.options.run_root, &network.id).load();
        let known = tunnel.services.keys().chain(of_earlier_daemon.iter().map(|service| &service.service));
        let gone: Vec<String> = known.filter(|id| !ids.contains(id.as_str())).map(ToString::to_string).collect();
        let ports = all.iter().flat_map(|service| &service.ports).map(|port| (port.protocol, port.published)).collect();
        let changed = self.change_services(&network.id, all, &gone);
        self.directory.pending.arrived(&network.id);

        let is_mesh = network.overlay.is_some_and(|overlay| overlay.mesh);
        changed.and(if is_mesh { self.keep_mesh_ports(&ports) } else { Ok(()) })
    }

    /// Removes the kernel entries that an earlier daemon created and that are no longer reported.
    fn sweep(&mut self, network: &Network) -> Result<(), Error> {
        let Self { networks, rtnl, .. } = self;
        let tunnel = tunnel(networks.get_mut(&network.id).map(|n| &mut n.kind), network)?;
        let mut wanted = InstalledEntries { encrypted: tunnel.told.encrypted, ..InstalledEntries::default() };
        tunnel.peers.values().for_each(|peer| wanted.come(peer, &mut Vec::new()));
        let stale = tunnel.told.neighbours.iter().filter(|(a, _)| !wanted.neighbours.contains_key(a));
        let mut steps: Vec<TunnelUpdate> = stale.map(|(a, mac)| TunnelUpdate::NoNeighbour(*a, *mac)).collect();
        let stale = tunnel.told.forwards.iter().filter(|(mac, _)| !wanted.forwards.contains_key(mac));
        steps.extend(stale.map(|(mac, node)| TunnelUpdate::NoForward(*mac, *node)));
        let stale = tunnel.told.hosts.iter().filter(|(a, _)| !wanted.hosts.contains_key(a));
        steps.extend(stale.map(|(a, mac)| TunnelUpdate::NoHost(*a, *mac)));
        tunnel.told = wanted;
        send_updates(rtnl, tunnel, &steps)
            .map_err(refused(format!("remove old members of network {} on other machines", network.spec.name)))
    }
}

pub(super) fn tunnel<'a>(
    kind: Option<&'a mut NetworkBackend>,
    network: &Network,
) -> Result<&'a mut OverlayTunnel, Error> {
    let tunnel = match kind {
        Some(NetworkBackend::Bridge(bridge)) => bridge.tunnel.as_mut(),
        _ => None,
    };
    tunnel.ok_or_else(|| Error::Overlay {
        network: network.spec.name.clone(),
        reason: "the network was created with local scope".into(),
    })
}

/// Sends all requests, even if the kernel refuses some. It is not an error if an entry to be removed does not exist.
fn send_updates(rtnl: &mut Rtnl, tunnel: &OverlayTunnel, steps: &[TunnelUpdate]) -> Result<(), NetlinkError> {
    let (tunnel, bridge) = (tunnel.index, tunnel.bridge);
    let mut result = Ok(());
    for steps in steps.chunks(NETLINK_BATCH_SIZE) {
        let mut batch = NetlinkBatch::default();
        // A separate batch: only a batch's first refusal is reported, and most addresses were never learned.
        let mut learned = NetlinkBatch::default();
        for step in steps {
            match *step {
                TunnelUpdate::Forward(mac, node) => batch.set_forward(tunnel, mac, node),
                TunnelUpdate::NoForward(mac, node) => {
                    batch.delete_forward(tunnel, mac, node);
                    // The address's next owner has the same link address, and may be on this machine.
                    learned.delete_learned(tunnel, mac);
                }
                TunnelUpdate::Neighbour(address, mac) => batch.set_neighbour(tunnel, address, mac),
                TunnelUpdate::NoNeighbour(address, mac) => batch.delete_neighbour(tunnel, address, mac),
                TunnelUpdate::Host(address, mac) => batch.set_neighbour(bridge, address, mac),
                TunnelUpdate::NoHost(address, mac) => batch.delete_neighbour(bridge, address, mac),
            }
        }

        for batch in [batch, learned] {
            if let Err((_, refusal)) = rtnl.send(batch)
                && refusal.errno != nix::errno::Errno::ENOENT
            {
                result = result.and(Err(refusal));
            }
        }
    }
    result
}
