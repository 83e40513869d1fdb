//! Converts a container's settings to requests for the network crate.

use std::net::IpAddr;
use std::sync::Arc;

use hoist_network::{AttachRequest, ConnectRequest, DnsConfig, MeshRole, Network};
use hoist_proto::spec::{ContainerSpec, NetworkAttachment, NetworkMode, NetworkSpec, PortSpec, Protocol};

use crate::cluster_networks::NetworkJoinRequest;
use crate::container::ContainerHandle;
use crate::events::EventActor;
use crate::inner::EngineInner;
use crate::record::{ContainerRecord, DEFAULT_NETWORK};
use crate::{EngineError, Result};

/// Returns everything that a start needs from the networks, or `None` if the container uses another's namespace.
pub(super) fn attach_request(record: &ContainerRecord) -> Result<Option<AttachRequest>> {
    let spec = &record.spec;
    let dns = dns(spec)?;
    match &spec.network_mode {
        NetworkMode::Host | NetworkMode::Container(_) => Ok(None),
        NetworkMode::None => Ok(Some(AttachRequest { dns, ..AttachRequest::default() })),
        NetworkMode::Networks => {
            let mut networks =
                spec.networks.iter().map(|network| connect_request(record, network)).collect::<Result<Vec<_>>>()?;
            if networks.is_empty() {
                let network = NetworkAttachment { network: DEFAULT_NETWORK.into(), ..NetworkAttachment::default() };
                networks.push(connect_request(record, &network)?);
            }
            let mut ports = spec.ports.clone();
            if networks.iter().any(|request| MeshRole::of(&request.driver_opts).is_some()) {
                // A task that has joined the routing mesh while it ran leaves these to the mesh from its next start on.
                ports.retain(|port| !port.is_meshed());
            }
            if spec.publish_all {
                ports.extend(exposed(record));
            }
            Ok(Some(AttachRequest { networks, ports, dns }))
        }
    }
}

pub(super) fn connect_request(record: &ContainerRecord, wish: &NetworkAttachment) -> Result<ConnectRequest> {
    let mut aliases = wish.aliases.clone();
    aliases.push(record.id.short().to_owned());
    if record.spec.hostname.as_ref().is_some_and(|name| !name.is_empty()) {
        aliases.push(record.effective.hostname.clone());
    }
    aliases.dedup();
    // The default network has no name service, so there links are lines of `/etc/hosts`.
    let all = record.spec.links.iter().chain(&wish.links).filter(|_| wish.network != DEFAULT_NETWORK);
    let pair = |link: &String| {
        let (name, alias) = link.split_once(':').unwrap_or((link, link));
        // The name service does not know full ids, only their short form.
        let name =
            name.get(..record.id.short().len()).filter(|_| name.len() == record.id.as_str().len()).unwrap_or(name);
        (alias.to_owned(), name.trim_start_matches('/').to_owned())
    };
    let mac = wish.mac.as_deref().filter(|mac| !mac.is_empty()).map(str::parse).transpose();
    Ok(ConnectRequest {
        network: wish.network.clone(),
        ipv4: wish.ipv4,
        ipv6: wish.ipv6,
        link_local: wish.link_local.clone(),
        mac: mac.map_err(hoist_network::Error::from)?,
        aliases,
        links: all.map(pair).collect(),
        names: vec![record.name.clone()],
        driver_opts: wish.driver_options.clone(),
        gw_priority: wish.gateway_priority.into(),
        priority: wish.priority.into(),
        interface_name: wish.interface_name.clone(),
    })
}

impl EngineInner {
    /// Removes a container's links if others run in its network namespace, which then outlives it. They must not keep
    /// addresses that are given to other containers.
    pub(super) async fn disconnect_guests(&self, owner: &ContainerHandle) {
        let is_guest = |other: &Arc<ContainerHandle>| match &other.record().spec.network_mode {
            NetworkMode::Container(name) => {
                other.status().is_up() && self.registry.find(name).is_ok_and(|found| found.id == owner.id)
            }
            _ => false,
        };
        if !self.registry.loaded().iter().any(is_guest) {
            return;
        }
        let (id, networks) = (owner.id.as_str(), &self.options.networks);
        for endpoint in networks.endpoints_of(id).await {
            if let Err(error) = networks.disconnect(id, &endpoint.network).await {
                tracing::warn!(container = id, %error, "cannot disconnect a shared network namespace");
            }
        }
    }

    pub(crate) async fn withhold_ports(&self, handle: &ContainerHandle, withholds: bool) -> Result<()> {
        let _op = handle.op.lock().await;
        if handle.cell().state.withholds_ports == withholds {
            return Ok(());
        }

        let request = attach_request(&handle.record())?.filter(|_| !withholds && handle.status().is_up());
        if let Some(ports) = request.map(|request| request.ports).filter(|ports| !ports.is_empty()) {
            self.options.networks.request_ports(handle.id.as_str(), ports).await?;
        }

        handle.change(|cell| cell.state.withholds_ports = withholds);
        handle.sync_state().await;
        Ok(())
    }

    /// Finds a network of this machine, or one of the cluster's, which is created here on first use.
    pub(crate) async fn find_network(&self, name: &str) -> Result<Network> {
        match self.options.networks.inspect(name).await {
            Err(error @ hoist_network::Error::NotFound(_)) => {
                let Some(wide) = self.cluster_networks() else { return Err(error.into()) };
                match wide.provide(name).await {
                    Ok(true) => Ok(self.options.networks.inspect(name).await?),
                    Ok(false) => Err(error.into()),
                    Err(why) => Err(EngineError::Conflict(format!("network {name} cannot be used here: {why}"))),
                }
            }
            found => Ok(found?),
        }
    }

    /// Returns warnings about a container's network settings that have no effect. `planned` has networks that need not
    /// exist yet.
    pub(super) async fn ignored_network_settings(&self, spec: &ContainerSpec, planned: &[NetworkSpec]) -> Vec<String> {
        let options = spec.networks.iter().map(|attachment| &attachment.driver_options);
        let mut warnings: Vec<String> = options.flat_map(hoist_network::ignored_endpoint_options).collect();
        if !spec.ports.is_empty() || spec.publish_all {
            warnings.extend(self.unpublished_ports_warning(spec, planned).await);
        }
        warnings
    }

    async fn unpublished_ports_warning(&self, spec: &ContainerSpec, planned: &[NetworkSpec]) -> Option<String> {
        let mut warning = None;
        for attachment in &spec.networks {
            let network = match planned.iter().find(|network| network.name == attachment.network) {
                Some(network) => network.clone(),
                None => self.options.networks.inspect(&attachment.network).await.ok()?.spec,
            };

            if matches!(network.driver.as_str(), "macvlan" | "ipvlan") {
                warning = Some(format!(
                    "ports are not published: on the {} network {}, all ports are open at the container's own address",
                    network.driver, network.name
                ));
            } else if network.internal {
                let text = "ports are not published until the container is on a network that is not internal";
                warning.get_or_insert_with(|| text.to_owned());
            } else {
                return None;
            }
        }
        warning
    }

    /// Connects a starting container to its networks.
    ///
    /// A network of the cluster is removed from this machine some time after its last container has left, which may be just
    /// now. It stays once the cluster has given the new container an address, so few attempts are needed.
    pub(super) async fn attach_networks(
        &self,
        handle: &ContainerHandle,
        record: &ContainerRecord,
        request: AttachRequest,
    ) -> Result<(hoist_network::AttachResult, Vec<Network>)> {
        const MAX_ATTACH_ATTEMPTS: u32 = 4;
        let mut attempt = 1;
        loop {
            let mut request = request.clone();
            let attached = async {
                let networks = self.request_cluster_addresses(handle, record, &mut request.networks).await?;
                Ok((self.options.networks.attach(handle.id.as_str(), request).await?, networks))
            };
            match attached.await {
                Err(EngineError::Network(hoist_network::Error::NotFound(_)))
                    if attempt < MAX_ATTACH_ATTEMPTS && self.cluster_networks().is_some() =>
                {
                    attempt += 1
                }
                result => return result,
            }
        }
    }

    /// Requests addresses from the cluster for those networks that span machines. Returns all requested networks.
    pub(super) async fn request_cluster_addresses(
        &self,
        handle: &ContainerHandle,
        record: &ContainerRecord,
        requests: &mut [ConnectRequest],
    ) -> Result<Vec<Network>> {
        let mut networks = Vec::new();
        for request in requests {
            let network = self.find_network(&request.network).await?;
            networks.push(network.clone());
            let Some(wide) = self.cluster_networks().filter(|_| network.overlay.is_some()) else { continue };
            let asked = NetworkJoinRequest {
                network: network.spec.name.clone(),
                container: handle.id.to_string(),
                labels: record.effective.labels.clone(),
                names: request.names.iter().chain(&request.aliases).cloned().collect(),
                ipv4: request.ipv4,
                ipv6: request.ipv6,
            };
            let given = wide.join(asked).await;
            for address in given.map_err(EngineError::Conflict)? {
                match address {
                    IpAddr::V4(v4) => request.ipv4 = Some(v4),
                    IpAddr::V6(v6) => request.ipv6 = Some(v6),
                }
            }
        }
        Ok(networks)
    }

    /// Publishes that a container is connected to networks, and remembers them until it ends.
    pub(super) fn publish_connected(&self, handle: &ContainerHandle, networks: &[Network]) {
        let actors: Vec<EventActor> = networks.iter().map(|network| actor(handle, network)).collect();
        handle.cell().connected.extend(actors.iter().cloned());
        for actor in actors {
            self.events.publish("network", "connect", actor);
        }
    }

    /// Publishes that a container was disconnected from a network.
    pub(super) fn publish_disconnected(&self, handle: &ContainerHandle, network: &Network) {
        handle.cell().connected.retain(|actor| actor.id != network.id);
        self.events.publish("network", "disconnect", actor(handle, network));
    }

    /// Returns the `host` or `none` network if the container uses it. Neither is a real network, but events report a
    /// connection to it.
    pub(super) async fn pseudo_networks(&self, mode: &NetworkMode) -> Vec<Network> {
        let name = match mode {
            NetworkMode::Host => "host",
            NetworkMode::None => "none",
            NetworkMode::Networks | NetworkMode::Container(_) => return Vec::new(),
        };
        self.options.networks.inspect(name).await.into_iter().collect()
    }

    /// Determines the networks of a container that an earlier daemon has started.
    pub(super) async fn remember_connected(&self, handle: &ContainerHandle) {
        let mut networks = self.pseudo_networks(&handle.record().spec.network_mode).await;
        for endpoint in self.options.networks.endpoints_of(handle.id.as_str()).await {
            networks.extend(self.options.networks.inspect(&endpoint.network).await);
        }
        let actors: Vec<EventActor> = networks.iter().map(|network| actor(handle, network)).collect();
        handle.cell().connected = actors;
    }

    pub(super) fn leave_cluster_network(&self, handle: &ContainerHandle, network: &Network) {
        if let Some(wide) = self.cluster_networks().filter(|_| network.overlay.is_some()) {
            wide.leave(handle.id.as_str(), Some(&network.spec.name));
        }
    }
}

/// Returns a network as it appears in the events of a container on it.
fn actor(handle: &ContainerHandle, network: &Network) -> EventActor {
    let attributes = [
        ("container".to_owned(), handle.id.to_string()),
        ("name".to_owned(), network.spec.name.clone()),
        ("type".to_owned(), network.spec.driver.clone()),
    ];
    EventActor { id: network.id.clone(), attributes: attributes.into() }
}

/// Returns the exposed ports that are not published explicitly.
fn exposed(record: &ContainerRecord) -> Vec<PortSpec> {
    let parse = |text: &String| {
        let (number, word) = text.split_once('/')?;
        Some((number.parse::<u16>().ok()?, word.parse::<Protocol>().ok()?))
    };
    record
        .effective
        .exposed_ports
        .iter()
        .filter_map(parse)
        .filter(|(number, kind)| {
            !record
                .spec
                .ports
                .iter()
                .any(|port| port.protocol == *kind && (port.container_port.0..=port.container_port.1).contains(number))
        })
        .map(|(number, protocol)| PortSpec { container_port: (number, number), protocol, ..PortSpec::default() })
        .collect()
}

pub(super) fn dns(spec: &ContainerSpec) -> Result<DnsConfig> {
    let servers = spec.dns.iter().map(|text| {
        text.parse().map_err(|_| EngineError::InvalidParameter(format!("{text:?} is not a valid DNS server address")))
    });
    Ok(DnsConfig {
        servers: servers.collect::<Result<_>>()?,
        search: spec.dns_search.clone(),
        options: spec.dns_options.clone(),
    })
}
