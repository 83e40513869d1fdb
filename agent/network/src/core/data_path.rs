//! The path to other machines: moves the tunnels to a new address, and chooses the addresses with which they are tested.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::{NetworkBackend, NetworkCore};
use crate::echo::EchoTarget;
use crate::error::Error;
use crate::model::{Network, Overlay};

/// More than one, because a container may have just stopped.
const TARGETS_PER_TUNNEL: usize = 2;

impl NetworkCore {
    pub(crate) fn move_tunnels(&mut self, local: IpAddr) -> Result<(), Error> {
        let with_new_address = |network: &Network| {
            let overlay = Overlay { local, ..network.overlay.filter(|overlay| overlay.local != local)? };
            Some((Network { overlay: Some(overlay), ..network.clone() }, overlay))
        };
        let moved: Vec<_> = self.networks.values().filter_map(|net| with_new_address(&net.network)).collect();

        for (network, overlay) in &moved {
            // Nothing is removed for an address that the machine lacks.
            self.outer_mtu(network, overlay)?;
            self.remove_tunnel(network)?;
        }
        if moved.iter().any(|(network, _)| network.is_encrypted()) {
            self.secure = None;
            self.unpin_secure()?;
        }
        moved.iter().try_for_each(|(network, overlay)| self.recreate_tunnel(network, overlay))
    }

    fn recreate_tunnel(&mut self, network: &Network, overlay: &Overlay) -> Result<(), Error> {
        self.store.save_network(network)?;
        let Some(net) = self.networks.get_mut(&network.id) else { return Ok(()) };
        net.network = network.clone();

        let NetworkBackend::Bridge(bridge) = &net.kind else { return self.retry_restore(&network.id).map(drop) };
        let index = bridge.index;
        let settings = bridge.settings.clone();
        let tunnel = self.ensure_tunnel(network, overlay, index, &settings)?;

        if let Some(NetworkBackend::Bridge(bridge)) = self.networks.get_mut(&network.id).map(|net| &mut net.kind) {
            bridge.tunnel = Some(tunnel);
        }
        Ok(())
    }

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
