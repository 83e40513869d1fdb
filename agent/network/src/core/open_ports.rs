//! Opens published ports at the containers' own addresses, on networks that are routed or have trusted interfaces.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{NetworkBackend, NetworkCore, refused};
use crate::error::Error;
use crate::firewall::OpenPort;
use crate::settings::GatewayMode;
use crate::store::ContainerNetworkRecord;

impl NetworkCore {
    /// Adapts the firewall to a container's networks and ports, or to its removal.
    pub(super) fn sync_open_ports(&mut self, container: &str) -> Result<(), Error> {
        let wanted = self.containers.get(container).map(|held| self.open_ports(&held.record)).unwrap_or_default();
        self.change_firewall(|firewall| firewall.set_open_ports(container, &wanted))
            .map_err(refused(format!("change the open ports of container {container}")))
    }

    pub(super) fn open_ports(&self, record: &ContainerNetworkRecord) -> BTreeSet<OpenPort> {
        let mut open = BTreeSet::new();
        for endpoint in &record.endpoints {
            let backend = self.networks.get(&endpoint.network).map(|network| &network.kind);
            let Some(NetworkBackend::Bridge(bridge)) = backend else { continue };
            let settings = &bridge.settings;

            for address in [false, true].into_iter().filter_map(|v6| endpoint.address(v6)) {
                let is_routed = settings.gateway(address.is_ipv6()).mode == GatewayMode::Routed;
                if is_routed || !settings.trusted_interfaces.is_empty() {
                    open.extend(ports_at(address, record, settings.host_ip));
                }
            }
        }
        open
    }
}

fn ports_at(address: IpAddr, record: &ContainerNetworkRecord, default_host: Option<IpAddr>) -> Vec<OpenPort> {
    // A port that is published on one address of the host must not be reachable elsewhere.
    let is_public = |host: IpAddr| host.is_unspecified() && host.is_ipv6() == address.is_ipv6();
    let public = record.requested_ports.iter().filter(|request| request.host_ip.or(default_host).is_none_or(is_public));

    let mut open = Vec::new();
    for request in public {
        let (first, last) = request.container_port;
        open.extend((first..=last).map(|port| OpenPort { address, protocol: request.protocol.number(), port }));
    }
    open
}
