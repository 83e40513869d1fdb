//! Virtual addresses. They are translated in each container's own namespace, so that the called task sees the caller's
//! address.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::fd::AsFd;

use super::{NamespaceResources, NetworkBackend, NetworkCore, overlay::OverlayTunnel, refused};
use crate::error::Error;
use crate::firewall::{Conntrack, MeshForward, VipBackends, VipBalancer};
use crate::model::{Endpoint, OverlayPeer};
use crate::netlink::NetlinkError;
use crate::netns;

/// Members of a network that get no new connections because their node is down, and whose old ones are to be reset.
pub(crate) struct LostPeers {
    /// The network's id.
    network: String,
    peers: Vec<OverlayPeer>,
}

impl NetworkCore {
    /// Returns those of `reported` that are lost and not known as such yet. Must be called before they are applied.
    pub(crate) fn newly_lost(&self, network: &str, reported: &[OverlayPeer]) -> Option<LostPeers> {
        let network = self.find(network).ok()?.network.id.clone();
        let known = &self.tunnel_of(&network)?.peers;

        let lost = reported.iter().filter(|peer| peer.lost && peer.node.is_some() && known.get(&peer.id) != Some(peer));
        let peers: Vec<OverlayPeer> = lost.cloned().collect();
        (!peers.is_empty()).then_some(LostPeers { network, peers })
    }

    /// Updates the members behind the virtual addresses of these services, in all containers of the network.
    pub(super) fn balance(&mut self, network: &str, services: &BTreeSet<String>) -> Result<(), Error> {
        let Some(tunnel) = self.tunnel_of(network) else { return Ok(()) };
        let backends: Vec<ServiceBackends> = services.iter().filter_map(|id| ServiceBackends::of(tunnel, id)).collect();
        let ports: Vec<MeshForward> = services.iter().flat_map(|id| mesh_forwards(tunnel, id)).collect();
        let published = if ports.is_empty() { Ok(()) } else { self.change_mesh_ports(ports, &[]) };
        published.and(self.for_each_container(
            network,
            |balancer, own| balancer.set(&virtuals(&backends, own)),
            backends.is_empty(),
        ))
    }

    /// Makes the kernel forget the balanced connections to lost members, except those that have returned. Their next
    /// packets go to another member, which resets them, instead of waiting for a machine that is gone.
    pub(crate) fn reset_connections_to(&mut self, lost: &LostPeers) {
        let network = lost.network.as_str();
        let Some(tunnel) = self.tunnel_of(network) else { return };

        // Connections are found by address, and a new task may have got that of a lost one.
        let living = tunnel.peers.values().filter(|peer| !peer.lost);
        let in_use: BTreeSet<&IpAddr> = living.flat_map(|peer| &peer.addresses).collect();
        let lost_addresses = lost.peers.iter().flat_map(|peer| &peer.addresses);
        let members: Vec<IpAddr> = lost_addresses.filter(|address| !in_use.contains(address)).copied().collect();
        if members.is_empty() {
            return;
        }
        tracing::info!(network, addresses = ?members, "resetting the connections to tasks on a node that is down");

        let on_network = self
            .containers
            .values()
            .filter(|held| held.record.endpoints.iter().any(|endpoint| endpoint.network == network));
        let namespaces = on_network.filter_map(|held| held.live.as_ref());
        let in_containers = namespaces.map(|live| netns::run_in_namespace(live.namespace.as_fd(), Conntrack::open));
        // The machine's own namespace has the connections of the routing mesh.
        for connections in in_containers.chain([Conntrack::open()]) {
            if let Err(error) =
                connections.and_then(|mut connections| Ok(connections.delete_by_reply_source(&members)?))
            {
                tracing::warn!(%error, "cannot reset the connections to a task on a node that is down");
            }
        }
    }

    /// Removes these virtual addresses.
    pub(super) fn unbalance(&mut self, network: &str, addresses: &[IpAddr]) -> Result<(), Error> {
        self.for_each_container(network, |balancer, _| balancer.remove(addresses), addresses.is_empty())
    }

    /// Sets all virtual addresses of a network, for a container that has joined it.
    pub(super) fn balance_all(&mut self, container: &str, network: &str) -> Result<(), Error> {
        let Some(tunnel) = self.tunnel_of(network) else { return Ok(()) };
        let backends: Vec<ServiceBackends> =
            tunnel.services.keys().filter_map(|id| ServiceBackends::of(tunnel, id.as_str())).collect();
        let Some(held) = self.containers.get_mut(container).filter(|_| !backends.is_empty()) else { return Ok(()) };
        let Some(live) = &mut held.live else { return Ok(()) };
        let own = held.record.endpoints.iter().find(|endpoint| endpoint.network == network);
        let virtuals = virtuals(&backends, &own.map(addresses).unwrap_or_default());
        change(live, |balancer| balancer.set(&virtuals))
            .map_err(refused(format!("balance virtual addresses in container {container}")))
    }

    fn tunnel_of(&self, network: &str) -> Option<&OverlayTunnel> {
        match self.networks.get(network).map(|net| &net.kind) {
            Some(NetworkBackend::Bridge(bridge)) => bridge.tunnel.as_ref(),
            _ => None,
        }
    }

    /// Calls a function for each container of a network, with its addresses there. Continues after a failure, and
    /// returns the first error.
    fn for_each_container(
        &mut self,
        network: &str,
        each: impl Fn(&mut VipBalancer, &[IpAddr]) -> Result<(), NetlinkError>,
        nothing: bool,
    ) -> Result<(), Error> {
        if nothing {
            return Ok(());
        }
        let mut result = Ok(());
        for (container, held) in &mut self.containers {
            let Some(own) = held.record.endpoints.iter().find(|endpoint| endpoint.network == network) else { continue };
            let Some(live) = &mut held.live else { continue };
            let changed = change(live, |balancer| each(balancer, &addresses(own)))
                .map_err(refused(format!("balance virtual addresses in container {container}")));
            result = result.and(changed);
        }
        result
    }
}

fn change(
    live: &mut NamespaceResources,
    each: impl FnOnce(&mut VipBalancer) -> Result<(), NetlinkError>,
) -> Result<(), NetlinkError> {
    if live.balancer.is_none() {
        let opened = netns::run_in_namespace(live.namespace.as_fd(), VipBalancer::open);
        live.balancer = Some(opened.map_err(|error| NetlinkError {
            errno: nix::errno::Errno::from_raw(error.raw_os_error().unwrap_or(libc::EIO)),
            words: None,
        })?);
    }
    live.balancer.as_mut().map_or(Ok(()), each)
}

/// Returns a service's published ports with the addresses of its serving peers.
fn mesh_forwards<'a>(tunnel: &'a OverlayTunnel, service: &str) -> impl Iterator<Item = MeshForward> + 'a {
    let serving = tunnel.serving.get(service).into_iter().flatten();
    let addresses = serving.filter_map(|id| tunnel.peers.get(id)).flat_map(|peer| &peer.addresses);
    let backends: Vec<IpAddr> = addresses.copied().collect();
    let ports = tunnel.services.get(service).into_iter().flat_map(|service| &service.ports);
    ports.map(move |port| MeshForward {
        protocol: port.protocol,
        port: port.published,
        backends: backends.clone(),
        target: port.target,
    })
}

/// The members behind a service's virtual addresses.
struct ServiceBackends {
    virtual_addresses: Vec<IpAddr>,
    /// The members that are serving or, if there are none, those that are starting.
    available: Vec<IpAddr>,
    /// The remaining members, if none is available.
    unhealthy: Vec<IpAddr>,
}

impl ServiceBackends {
    /// Returns `None` for a service without virtual addresses.
    fn of(tunnel: &OverlayTunnel, service: &str) -> Option<Self> {
        let virtual_addresses = tunnel.services.get(service)?.addresses.clone();
        let select = |members: Option<&BTreeSet<String>>, wanted: fn(&OverlayPeer) -> bool| -> Vec<IpAddr> {
            let peers = members.into_iter().flatten().filter_map(|id| tunnel.peers.get(id));
            peers.filter(|peer| wanted(peer)).flat_map(|peer| peer.addresses.iter().copied()).collect()
        };
        let mut available = select(tunnel.serving.get(service), |_| true);
        if available.is_empty() {
            available = select(tunnel.idle.get(service), |peer| peer.starting);
        }
        let unhealthy = if available.is_empty() { select(tunnel.idle.get(service), |_| true) } else { Vec::new() };
        (!virtual_addresses.is_empty()).then_some(Self { virtual_addresses, available, unhealthy })
    }
}

/// Returns the virtual addresses as the container with the addresses `own` sees them. An unhealthy member reaches itself
/// by its service's name, or a health check that uses this name could never pass again.
fn virtuals(services: &[ServiceBackends], own: &[IpAddr]) -> Vec<VipBackends> {
    let mut virtuals = Vec::new();
    for service in services {
        let backends = service.available.iter().chain(service.unhealthy.iter().filter(|member| own.contains(member)));
        virtuals.extend(service.virtual_addresses.iter().map(|address| VipBackends {
            address: *address,
            backends: backends.clone().copied().filter(|backend| backend.is_ipv6() == address.is_ipv6()).collect(),
        }));
    }
    virtuals
}

fn addresses(endpoint: &Endpoint) -> Vec<IpAddr> {
    let (v4, v6) = (endpoint.ipv4.map(|(address, _)| address.into()), endpoint.ipv6.map(|(address, _)| address.into()));
    v4.into_iter().chain(v6).collect()
}
