//! Publishes containers' ports on the host.

use hoist_proto::spec::{PortSpec, Protocol, PublishedPort};
use nix::errno::Errno;

use super::{NetworkBackend, NetworkCore, refused};
use crate::error::Error;
use crate::firewall::{Conntrack, Firewall, PortForwardEntry};
use crate::netlink::NetlinkError;
use crate::ports::PortTarget;
use crate::settings::GatewayMode;
use crate::store::ContainerNetworkRecord;

impl NetworkCore {
    /// Publishes either all of the ports or none.
    pub(super) fn publish_ports(
        &mut self,
        container: &str,
        requests: &[PortSpec],
    ) -> Result<Vec<PublishedPort>, Error> {
        if requests.is_empty() {
            return Ok(Vec::new());
        }
        let held = self.containers.get(container).ok_or_else(|| Error::NoSandbox(container.to_owned()))?;
        let target = self.target(&held.record);
        let ports = self.ports.take(container, requests, &target).map_err(|error| self.with_names(error))?;
        let forwards = forwards(&ports, &target);
        if let Err(refusal) = self.change_firewall(|f| f.add_forwards(&forwards)) {
            self.ports.release(container, &ports);
            return Err(refused(format!("publish ports of container {container}"))(refusal));
        }
        self.forget_connections(&ports);
        let held = self.containers.get_mut(container).expect("the container was found above");
        held.record.ports.extend(ports.iter().cloned());
        Ok(ports)
    }

    pub(crate) fn request_ports(&mut self, container: &str, ports: Vec<PortSpec>) -> Result<(), Error> {
        let held = self.containers.get_mut(container).ok_or_else(|| Error::NoSandbox(container.to_owned()))?;
        held.record.requested_ports = ports;

        self.sync_requested_ports(container)?;
        self.save(container)
    }

    /// Publishes the requested ports if the host can reach the container, and withdraws them if it cannot, as on an
    /// internal network. Returns the ports that it has published.
    pub(super) fn sync_requested_ports(&mut self, container: &str) -> Result<Vec<PublishedPort>, Error> {
        self.sync_open_ports(container)?;

        let record = self.containers.get(container).map(|held| &held.record);
        let Some(record) = record.filter(|record| !record.requested_ports.is_empty()) else { return Ok(Vec::new()) };
        let target = self.target(record);
        if target.ipv4.is_none() && target.ipv6.is_none() {
            tracing::warn!(container, "ports are not published: the host cannot reach any of the container's networks");
            self.unpublish_all(container)?;
        } else if record.ports.is_empty() {
            let requests = record.requested_ports.clone();
            return self.publish_ports(container, &requests);
        }
        Ok(Vec::new())
    }

    /// Redirects published ports if the network or address to which they lead has changed.
    pub(super) fn retarget_ports(&mut self, container: &str, before: Option<&PortTarget>) -> Result<(), Error> {
        let (Some(held), Some(before)) = (self.containers.get(container), before) else { return Ok(()) };
        let after = self.target(&held.record);
        let (old, new) = (forwards(&held.record.ports, before), forwards(&held.record.ports, &after));
        self.ports.redirect(container, &held.record.ports, &after);
        if old == new {
            return Ok(());
        }
        self.firewall.move_forwards(&old, &new).map_err(refused(format!("redirect ports of container {container}")))
    }

    /// Withdraws all published ports of a container.
    pub(super) fn unpublish_all(&mut self, container: &str) -> Result<(), Error> {
        let Some(held) = self.containers.get_mut(container) else { return Ok(()) };
        let ports = std::mem::take(&mut held.record.ports);
        if ports.is_empty() {
            return Ok(());
        }
        let target = self.containers.get(container).map(|c| self.target(&c.record)).unwrap_or_default();
        self.ports.release(container, &ports);
        let forwards = forwards(&ports, &target);
        self.change_firewall(|f| f.remove_forwards(&forwards))
            .map_err(refused(format!("withdraw ports of container {container}")))?;
        self.forget_connections(&ports);
        Ok(())
    }

    /// Makes the kernel forget connections to these UDP ports, because it would continue to send their packets to the
    /// previous container. A failure only affects old clients for a while, and must not prevent a start.
    pub(super) fn forget_connections(&mut self, ports: &[PublishedPort]) {
        let udp: Vec<u16> = ports.iter().filter(|p| p.protocol == Protocol::Udp).map(|p| p.host_port).collect();
        if udp.is_empty() {
            return;
        }
        let forgotten = match &mut self.connections {
            Some(connections) => connections.delete_udp_entries(&udp).map_err(std::io::Error::from),
            None => Conntrack::open()
                .and_then(|connections| Ok(self.connections.insert(connections).delete_udp_entries(&udp)?)),
        };
        if let Err(error) = forgotten {
            tracing::warn!(%error, ?udp, "cannot remove old connections to UDP ports");
        }
    }

    /// Changes the firewall's table. If another program has removed it, writes the whole table again first.
    pub(super) fn change_firewall(
        &mut self,
        change: impl Fn(&mut Firewall) -> Result<(), NetlinkError>,
    ) -> Result<(), NetlinkError> {
        match change(&mut self.firewall) {
            Err(refusal) if refusal.errno == Errno::ENOENT && !self.firewall.exists()? => {
                tracing::warn!("another program has removed the firewall's table: recreating it");
                self.replace_firewall()?;
                match change(&mut self.firewall) {
                    // The new table does not contain the removed entries.
                    Err(again) if again.errno == Errno::ENOENT => Ok(()),
                    result => result,
                }
            }
            result => result,
        }
    }

    /// Returns where a container's ports lead: to its addresses on the network with the default route.
    pub(super) fn target(&self, record: &ContainerNetworkRecord) -> PortTarget {
        let mut target = PortTarget { carried: self.place.is_rootless(), ..PortTarget::default() };
        for v6 in [false, true] {
            // The host cannot reach containers that are connected directly to its interface.
            let reached = record.endpoints.iter().filter(|e| e.host_interface.is_some());
            let Some(endpoint) = super::route::default_route_endpoint(reached, v6) else { continue };
            let settings = match self.networks.get(&endpoint.network).map(|n| &n.kind) {
                Some(NetworkBackend::Bridge(bridge)) => Some(&bridge.settings),
                _ => None,
            };
            let is_routed = settings.is_some_and(|settings| settings.gateway(v6).mode == GatewayMode::Routed);
            if v6 {
                target.ipv6 = endpoint.ipv6.map(|(a, _)| a);
                target.routed6 = is_routed;
            } else {
                target.ipv4 = endpoint.ipv4.map(|(a, _)| a);
                target.routed4 = is_routed;
                target.host_ip = settings.and_then(|settings| settings.host_ip);
            }
        }

        let default = self.networks.values().find(|net| net.network.spec.name == "bridge");
        target.default_gateway = default.and_then(|net| net.network.gateway(false));
        target
    }
}

pub(super) fn forwards(ports: &[PublishedPort], target: &PortTarget) -> Vec<PortForwardEntry> {
    let forward = |port: &PublishedPort| {
        let entry = PortForwardEntry::new(port, target.for_host(port.host_ip)?);
        Some(PortForwardEntry { on_all_gateways: target.default_gateway == Some(port.host_ip), ..entry })
    };
    ports.iter().filter_map(forward).collect()
}
