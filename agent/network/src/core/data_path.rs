//! Chooses the addresses with which the tunnels to other machines are tested.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::NetworkCore;
use crate::echo::EchoTarget;

/// More than one, because a container may have just stopped.
const TARGETS_PER_TUNNEL: usize = 2;

impl NetworkCore {
    /// Returns addresses behind each tunnel, by the other machine's address and the tunnel's port.
    pub(crate) fn echo_targets(&mut self) -> BTreeMap<(IpAddr, u16), Vec<EchoTarget>> {
        let mut tunnels: BTreeMap<(IpAddr, u16), Vec<EchoTarget>> = BTreeMap::new();
        for net in self.networks.values_mut() {
            let Some(overlay) = net.network.overlay else { continue };
            let Ok(tunnel) = super::overlay::tunnel(Some(&mut net.kind), &net.network) else { continue };
            // The machine has an address of its own only on the routing mesh. Elsewhere, a container's is used.
            let mut members = self.containers.values().filter(|container| {
                !overlay.mesh && container.record.endpoints.iter().any(|endpoint| endpoint.network == net.network.id)
            });
            let namespace = members.find_map(|container| Some(container.live.as_ref()?.namespace.clone()));
            for peer in tunnel.peers.values() {
                let address = if overlay.mesh {
                    peer.via.filter(|via| peer.addresses.contains(via))
                } else {
                    peer.addresses
                        .iter()
                        .copied()
                        .find(|address| address.is_ipv4() && peer.serving && namespace.is_some())
                };
                if let (Some(node), Some(IpAddr::V4(address))) = (peer.node, address) {
                    let targets = tunnels.entry((node, overlay.port)).or_default();
                    let target = EchoTarget { address, namespace: namespace.clone() };
                    targets.extend((targets.len() < TARGETS_PER_TUNNEL).then_some(target));
                }
            }
        }
        tunnels
    }
}
