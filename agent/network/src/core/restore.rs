//! Restores networks and containers that an earlier daemon left, and removes everything that has no owner.

use std::collections::HashSet;
use std::net::IpAddr;

use hoist_proto::spec::{IpamPool, NetworkSpec};

use super::endpoint::{pools, set_port};
use super::network::{bridge_of, is_direct};
use super::publish::forwards;
use super::secure::TUNNEL_NETNS_NAME;
use super::{
    ActiveNetwork, AttachedContainer, NamespaceResources, NetworkBackend, NetworkCore,
    bridge::{self, BridgeDeletion},
    refused, refused_batch,
};
use crate::error::Error;
use crate::firewall::{BridgeRules, MeshRules, PortRules};
use crate::model::Network;
use crate::netlink::{NetlinkBatch, NetlinkError};
use crate::netns;
use crate::sandbox::PreparedSandbox;
use crate::settings::BridgeSettings;
use crate::store::ContainerNetworkRecord;

/// The name of the network for containers that name none.
const DEFAULT_NETWORK_NAME: &str = "bridge";

impl NetworkCore {
    /// Restores networks from their files, containers from their records, and firewall rules from both.
    pub(crate) fn restore(&mut self) -> Result<(), Error> {
        self.restore_proxy_ports();
        self.adopt_secure()?;
        for network in self.store.load_networks()? {
            let built = if network.spec.config_only {
                Ok(ActiveNetwork { network: network.clone(), kind: NetworkBackend::Config })
            } else if is_direct(&network.spec.driver) {
                self.build_direct(&network)
            } else {
                BridgeSettings::parse(&network.spec, self.options.mtu).and_then(|mut settings| {
                    self.reduce_mtu_for_tunnel(&network, &mut settings)?;
                    self.build(&network, &settings)
                })
            };
            // A single network that cannot be restored must not keep the daemon from starting.
            let net = built.unwrap_or_else(|error| {
                let reason = hoist_toolbox::chain(&error);
                tracing::error!(network = network.spec.name, reason, "cannot restore the network");
                ActiveNetwork { network: network.clone(), kind: NetworkBackend::Unusable(reason) }
            });
            if network.is_encrypted() {
                self.untold.insert(network.id.clone());
            }
            if network.overlay.is_some() {
                self.directory.pending.expect(&network.id);
            }
            self.networks.insert(network.id.clone(), net);
        }
        self.drop_unused_secure()?;
        self.restore_mesh();
        // The predefined networks need the table when they are created. The ports of running containers stay in it:
        // to restore a thousand of them takes seconds.
        let records = self.store.load_records()?;
        let ports = self.port_rules(records.iter());
        if let Err(error) = self.write_firewall(ports) {
            tracing::warn!(%error, "published ports are closed until their containers are restored");
            self.rebuild_firewall()?;
        }
        self.predefine()?;

        // A container's name server takes over as soon as it is restored, and must know the other containers by then.
        records.iter().filter(|record| self.has_survived(record)).for_each(|record| self.restore_names(record));
        for record in records {
            let container = record.container.clone();
            if let Err(error) = self.adopt(record) {
                tracing::warn!(%error, container, "cannot restore the container's network");
            }
        }
        self.sync_guard();
        self.renew_default()?;
        self.rebuild_firewall()?;
        self.allow_in_iptables();
        Ok(())
    }

    /// Tries again to create a network that could not be created when the daemon started: the link that it needs may
    /// have appeared since then. Returns false if the network already works.
    pub(crate) fn retry_restore(&mut self, name: &str) -> Result<bool, Error> {
        let net = self.find(name)?;
        if !matches!(net.kind, NetworkBackend::Unusable(_)) {
            return Ok(false);
        }
        let network = net.network.clone();
        let mut settings = BridgeSettings::parse(&network.spec, self.options.mtu)?;
        self.reduce_mtu_for_tunnel(&network, &mut settings)?;
        let net = self.build(&network, &settings)?;
        self.networks.insert(network.id.clone(), net);
        self.rebuild_firewall().map(|()| true)
    }

    fn rebuild_firewall(&mut self) -> Result<(), Error> {
        self.replace_firewall().map_err(refused("write the firewall's table"))
    }

    /// Writes all firewall rules again, in a single step.
    pub(super) fn replace_firewall(&mut self) -> Result<(), NetlinkError> {
        let ports = self.port_rules(self.containers.values().map(|held| &held.record));
        self.write_firewall(ports)
    }

    fn port_rules<'a>(&self, records: impl Iterator<Item = &'a ContainerNetworkRecord>) -> PortRules {
        let mut rules = PortRules::default();
        for record in records {
            rules.forwards.extend(forwards(&record.ports, &self.target(record)));
            let open = self.open_ports(record);
            if !open.is_empty() {
                rules.open.insert(record.container.clone(), open);
            }
        }
        rules
    }

    fn write_firewall(&mut self, ports: PortRules) -> Result<(), NetlinkError> {
        let bridges: Vec<BridgeRules> = self
            .networks
            .values()
            .filter(|n| matches!(n.kind, NetworkBackend::Bridge(_)))
            .map(|n| bridge_of(n).rules.clone())
            .collect();
        let mesh =
            MeshRules { bridges: self.mesh_bridges(), machines: self.mesh_machines(), forwards: self.mesh_forwards() };
        self.firewall.replace(&bridges, ports, &mesh)
    }

    /// Creates the networks `bridge`, `host` and `none`, which every machine has.
    fn predefine(&mut self) -> Result<(), Error> {
        for (name, driver, kind) in [("host", "host", NetworkBackend::Host), ("none", "null", NetworkBackend::None)] {
            let mut spec = NetworkSpec { name: name.into(), driver: driver.into(), ..NetworkSpec::default() };
            spec.enable_ipv4 = false;
            let id = crate::ident::derived_id(&format!("{}/{name}", self.options.instance));
            let created = jiff::Timestamp::UNIX_EPOCH;
            let subnets = Vec::new();
            let network =
                Network { id: id.clone(), created, spec, subnets, bridge: None, existing: None, overlay: None };
            self.networks.insert(id, ActiveNetwork { network, kind });
        }
        if self.networks.values().any(|n| n.network.spec.name == DEFAULT_NETWORK_NAME) {
            return Ok(());
        }
        self.create_bridge_network(self.default_spec(), Some(self.default_bridge()), None).map(drop)
    }

    pub(super) fn default_bridge(&self) -> String {
        self.options.bridge.clone().unwrap_or_else(|| match self.options.instance.as_str() {
            "" => "hoist0".into(),
            instance => format!("hoist-{instance}"),
        })
    }

    /// Returns the default network according to the settings.
    fn default_spec(&self) -> NetworkSpec {
        let options = &self.options;
        let mut spec = NetworkSpec {
            name: DEFAULT_NETWORK_NAME.into(),
            driver: DEFAULT_NETWORK_NAME.into(),
            options: options.default_options.clone(),
            ..NetworkSpec::default()
        };
        spec.enable_ipv6 = options.default_ipv6;
        for subnet in &options.default_subnets {
            spec.enable_ipv6 |= subnet.is_ipv6();
            let within = |address: &&IpAddr| subnet.contains(**address);
            let mut pool = IpamPool { subnet: Some(subnet.to_string()), ..IpamPool::default() };
            pool.gateway = options.default_gateways.iter().find(within).copied();
            let range = options.default_ranges.iter().find(|range| subnet.covers(**range));
            pool.ip_range = range.map(ToString::to_string);
            if let Some(router) = options.default_routers.iter().find(within) {
                let name = if subnet.is_ipv6() { "DefaultGatewayIPv6" } else { "DefaultGatewayIPv4" };
                pool.aux_addresses.insert(name.into(), *router);
            }
            spec.ipam.pools.push(pool);
        }
        spec
    }

    /// Replaces the default network if the settings have changed, unless containers are attached to it.
    fn renew_default(&mut self) -> Result<(), Error> {
        let (wanted, bridge) = (self.default_spec(), self.default_bridge());
        let Some(net) = self.networks.values().find(|n| n.network.spec.name == DEFAULT_NETWORK_NAME) else {
            return Ok(());
        };
        let network = net.network.clone();
        let is = &network.spec;
        let existing = network.pools();
        let fits = |pool: &IpamPool| {
            existing.iter().any(|have| {
                have.subnet == pool.subnet
                    && pool.gateway.is_none_or(|gateway| have.gateway == Some(gateway))
                    && have.ip_range == pool.ip_range
                    && have.aux_addresses == pool.aux_addresses
            })
        };
        let same = is.options == wanted.options && network.bridge.as_ref() == Some(&bridge);
        // If the settings do not name subnets, the existing ones are kept.
        let all = wanted.ipam.pools.iter().all(fits) && (is.enable_ipv6 || !wanted.enable_ipv6);
        if same && all {
            return Ok(());
        }
        if self.containers.values().any(|c| c.record.endpoints.iter().any(|e| e.network == network.id)) {
            tracing::warn!("the default network is in use; new settings apply once no container is attached");
            return Ok(());
        }
        self.store.remove_network(&network.id)?;
        let net = self.networks.remove(&network.id);
        self.directory.forget_network(&network.id);
        if let Some(ActiveNetwork { kind: NetworkBackend::Bridge(old), .. }) = net {
            self.change_firewall(|f| f.remove_bridge(&old.rules))
                .map_err(refused("remove the firewall rules of the default network"))?;
            self.remove_bridge(&network, &old.settings, BridgeDeletion::Now)?;
        }
        self.create_bridge_network(wanted, Some(bridge), None).map(drop)
    }

    /// Nothing is left of a container's network if the machine was restarted, or its namespace was unmounted.
    fn has_survived(&self, record: &ContainerNetworkRecord) -> bool {
        !record.sandbox || netns::is_pinned(&self.store.namespace(&record.container))
    }

    fn restore_names(&self, record: &ContainerNetworkRecord) {
        for endpoint in record.endpoints.iter().filter(|endpoint| endpoint.interface.is_some()) {
            self.directory.join(endpoint);
        }
        self.directory.set_healthy(&record.container, !record.unhealthy);
    }

    /// Restores a container from its record, except for its names.
    fn adopt(&mut self, record: ContainerNetworkRecord) -> Result<(), Error> {
        let container = record.container.clone();
        let path = self.store.namespace(&container);
        if !self.has_survived(&record) {
            return self.store.remove_record(&container);
        }
        let mut held = AttachedContainer { record, live: None, resolver: None };
        if held.record.sandbox {
            let prepared =
                PreparedSandbox::adopt(&path).map_err(|source| Error::Namespace { path, action: "enter", source })?;
            let (live, resolver) = NamespaceResources::new(prepared);
            (held.live, held.resolver) = (Some(live), Some(resolver));
        }
        for endpoint in &held.record.endpoints {
            if let Some((pool4, pool6)) = self.networks.get_mut(&endpoint.network).and_then(pools) {
                if let (Some(pool), Some((a, _))) = (pool4, endpoint.ipv4) {
                    pool.take_static(IpAddr::V4(a), &container)?;
                }
                if let (Some(pool), Some((a, _))) = (pool6, endpoint.ipv6) {
                    pool.take_static(IpAddr::V6(a), &container)?;
                }
                self.reattach(endpoint)?;
            }
        }
        self.ports.adopt(&container, &held.record.ports, &self.target(&held.record));
        self.containers.insert(container.clone(), held);
        self.start_name_server(&container);
        Ok(())
    }

    /// Connects a container to its bridge again, which is necessary if the bridge had to be recreated.
    pub(super) fn reattach(&mut self, endpoint: &crate::model::Endpoint) -> Result<(), Error> {
        let (Some(host), Some(net)) = (&endpoint.host_interface, self.networks.get(&endpoint.network)) else {
            return Ok(());
        };
        let NetworkBackend::Bridge(bridge) = &net.kind else { return Ok(()) };
        let action = format!("connect container {} to network {}", endpoint.container, endpoint.network_name);
        let link = self.rtnl.link(host).map_err(refused(action.clone()))?;
        if link.is_some_and(|l| l.master != Some(bridge.index)) {
            let mut batch = NetlinkBatch::default();
            batch.set_master(host, bridge.index);
            set_port(&mut batch, host, bridge);
            batch.set_up(host);
            self.rtnl.send(batch).map_err(refused_batch(action))?;
        }
        Ok(())
    }

    /// Releases the resources of containers that no longer exist, then those that have no owner: pins without a record,
    /// and bridges whose network was never saved.
    pub(crate) fn reconcile(&mut self, live: &[String]) -> Result<(), Error> {
        let live: HashSet<&str> = live.iter().map(String::as_str).collect();
        let dead: Vec<String> = self.containers.keys().filter(|c| !live.contains(c.as_str())).cloned().collect();
        let mut result = Ok(());
        for container in dead {
            result = result.and(self.release(&container));
        }
        for name in self.store.namespaces()? {
            if !self.containers.contains_key(&name) && name != TUNNEL_NETNS_NAME {
                let path = self.store.namespace(&name);
                let unpinned = netns::unpin(&path).map_err(|source| Error::Namespace { path, action: "unpin", source });
                result = result.and(unpinned);
            }
        }
        result.and(self.remove_orphans())
    }

    fn remove_orphans(&mut self) -> Result<(), Error> {
        let ours = bridge::label(&self.options.instance, "");
        let mut batch = NetlinkBatch::default();
        for link in self.rtnl.links().map_err(refused("list links"))? {
            let network = link.alias.as_deref().and_then(|a| a.strip_prefix(&ours));
            if network.is_some_and(|id| !self.networks.contains_key(id)) {
                batch.delete_link(&link.name);
            }
        }
        match self.rtnl.send(batch) {
            // Links that lead through an encrypted tunnel may disappear with it at any moment.
            Err((_, refusal)) if refusal.errno == nix::errno::Errno::ENODEV => Ok(()),
            sent => sent.map_err(refused_batch("remove bridges")),
        }
    }
}
