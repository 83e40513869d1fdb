//! The routing mesh: the published ports of the cluster's services on this machine, and the return routes to other
//! machines.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hoist_proto::spec::{PortSpec, Protocol, PublishedPort};
use nix::errno::Errno;

use super::mesh_file::MeshFiles;
use super::{NetworkBackend, NetworkCore, refused, refused_batch, sysctl};
use crate::error::Error;
use crate::firewall::{MeshForward, MeshMachine, mark};
use crate::model::Network;
use crate::netlink::{MAIN_ROUTE_TABLE, NetlinkBatch, RoutingRule, RuleSelector};
use crate::ports::{PortTarget, PublishedPortTable, has_ipv6};

/// Before the kernel's main table (32766), but after the rules that administrators usually add.
const TASK_RULE_PRIORITY: u32 = 32_600;
const RETURN_RULE_PRIORITY: u32 = 32_601;
/// No other program adds rules in a container's namespace, so low numbers are free.
const SPECIFIC_ROUTE_PRIORITY: u32 = 100;
const MESH_ROUTE_PRIORITY: u32 = 101;
/// The container's routing table for the mesh's network.
const MESH_ROUTING_TABLE: u32 = 100;
/// The name under which the mesh reserves ports.
const MESH_PORT_HOLDER: &str = "the routing mesh";

/// The state of the mesh on this machine.
#[derive(Debug, Default)]
pub(super) struct RoutingMeshState {
    forwards: HashMap<(Protocol, u16), MeshForward>,
    /// Ports that are reserved. If another program uses one, each change tries again to reserve it.
    held: HashMap<(Protocol, u16), Vec<PublishedPort>>,
    machines: Vec<MeshMachine>,
}

/// Returns the rule that sends responses back through a machine. It only applies to packets from the bridge: packets in
/// which a tunnel wraps a response inherit its mark, but need another route.
fn back(v6: bool, mark: u32, bridge: Option<&str>) -> RoutingRule {
    RoutingRule {
        priority: RETURN_RULE_PRIORITY,
        table: mark,
        matches: RuleSelector::Mark { v6, mark, link: bridge.map(str::to_owned) },
    }
}

/// Returns a machine's addresses on the mesh's network, one for each family that it has.
pub(super) fn ways(machine: &MeshMachine) -> impl Iterator<Item = IpAddr> {
    [Some(machine.address), machine.address6.map(IpAddr::V6)].into_iter().flatten()
}

/// Reserves a port of the machine for the mesh, as a program that listened there would never receive a connection.
///
/// IPv6 connections that are not redirected to a task (those to `::1`, or all if the mesh's network only has IPv4) are
/// relayed to the same port over IPv4, as connections from this machine.
fn hold(ports: &mut PublishedPortTable, forward: &MeshForward) -> Result<Vec<PublishedPort>, Error> {
    let ask = |host: IpAddr| PortSpec {
        host_ip: Some(host),
        host_port: Some((forward.port, forward.port)),
        container_port: (forward.port, forward.port),
        protocol: forward.protocol,
        ..PortSpec::default()
    };
    let target = PortTarget { ipv4: Some(Ipv4Addr::UNSPECIFIED), ..PortTarget::default() };
    let mut held = ports.take(MESH_PORT_HOLDER, &[ask(Ipv4Addr::UNSPECIFIED.into())], &target)?;
    if !has_ipv6() {
        return Ok(held);
    }
    let carried = PortTarget { ipv4: Some(Ipv4Addr::LOCALHOST), ..PortTarget::default() };
    let alone = PortTarget { ipv6: Some(Ipv6Addr::UNSPECIFIED), ..PortTarget::default() };
    let target = if ports.uses_relay(forward.protocol) { carried } else { alone };
    match ports.take(MESH_PORT_HOLDER, &[ask(Ipv6Addr::UNSPECIFIED.into())], &target) {
        Ok(more) => {
            held.extend(more);
            Ok(held)
        }
        Err(error) => {
            ports.release(MESH_PORT_HOLDER, &held);
            Err(error)
        }
    }
}

impl NetworkCore {
    fn mesh_files(&self) -> MeshFiles {
        MeshFiles::of(&self.options.run_root)
    }

    /// Takes over the ports and machines of the last daemon, until the cluster reports them again.
    pub(super) fn restore_mesh(&mut self) {
        let files = self.mesh_files();
        if self.mesh_bridges().is_empty() {
            return files.clear();
        }
        let (forwards, machines) = files.load();
        self.mesh.machines = machines;
        for forward in forwards {
            let key = (forward.protocol, forward.port);
            // If another program has taken the port meanwhile, the next change reports that.
            if let Ok(ports) = hold(&mut self.ports, &forward) {
                self.mesh.held.insert(key, ports);
            }
            self.mesh.forwards.insert(key, forward);
        }
    }

    /// Closes the ports that are not in `wanted`: their services were removed while no daemon ran.
    pub(super) fn keep_mesh_ports(&mut self, wanted: &HashSet<(Protocol, u16)>) -> Result<(), Error> {
        let gone: Vec<_> = self.mesh.forwards.keys().filter(|key| !wanted.contains(key)).copied().collect();
        if gone.is_empty() { Ok(()) } else { self.change_mesh_ports(Vec::new(), &gone) }
    }

    /// Removes the machines that are not in `wanted`: they left the cluster while no daemon ran.
    pub(super) fn keep_machines(&mut self, network: &Network, wanted: &[MeshMachine]) -> Result<(), Error> {
        let gone: Vec<_> = self.mesh.machines.iter().filter(|machine| !wanted.contains(machine)).copied().collect();
        self.change_machines(network, &[], &gone)
    }

    /// Prepares a bridge for packets that only pass through, to tasks on other machines and back.
    pub(super) fn open_mesh(&mut self, network: &Network, bridge: &str) -> Result<(), Error> {
        // Callers' addresses belong to another link than the mesh's bridge, which is not a sign of spoofing here.
        sysctl::set_if_present(&format!("net/ipv4/conf/{bridge}/rp_filter"), "0")?;
        sysctl::set_if_present(&format!("net/ipv4/conf/{bridge}/src_valid_mark"), "1")?;
        for subnet in network.subnets.iter().map(|own| own.subnet) {
            self.add_rule(&RoutingRule {
                priority: TASK_RULE_PRIORITY,
                table: MAIN_ROUTE_TABLE,
                matches: RuleSelector::To(subnet),
            })?;
        }
        Ok(())
    }

    /// Removes what [`open_mesh`](Self::open_mesh) and the mesh's machines have set; the bridge itself is removed
    /// elsewhere.
    pub(super) fn close_mesh(&mut self, network: &Network) -> Result<(), Error> {
        let mut rules: Vec<RoutingRule> = Vec::new();
        for subnet in network.subnets.iter().map(|own| own.subnet) {
            rules.push(RoutingRule {
                priority: TASK_RULE_PRIORITY,
                table: MAIN_ROUTE_TABLE,
                matches: RuleSelector::To(subnet),
            });
        }
        for v6 in [false, true] {
            let marks = self.rtnl.marked_rules(v6, RETURN_RULE_PRIORITY).map_err(refused("list routing rules"))?;
            rules.extend(marks.into_iter().map(|mark| back(v6, mark, None)));
        }
        let ports: Vec<_> = self.mesh.forwards.keys().copied().collect();
        let mut result = self.change_mesh_ports(Vec::new(), &ports);
        let machines = self.mesh_machines();
        let forgotten = self.change_firewall(|f| f.set_mesh_machines(&machines, false));
        result = result.and(forgotten.map_err(refused("remove the firewall rules of the routing mesh")));
        self.mesh.machines.clear();
        self.mesh_files().clear();
        for rule in rules {
            result = result.and(self.delete_rule(&rule));
        }
        result
    }

    /// Restores routing rules that another program has removed, such as a network manager that was restarted.
    pub(super) fn repair_mesh(&mut self) -> Result<(), Error> {
        let meshes = self.networks.values().filter(|net| net.network.overlay.is_some_and(|overlay| overlay.mesh));
        let meshes: Vec<Network> =
            meshes.filter(|net| matches!(net.kind, NetworkBackend::Bridge(_))).map(|net| net.network.clone()).collect();
        let mut result = Ok(());
        for network in meshes {
            for subnet in network.subnets.iter().map(|own| own.subnet) {
                let rule = RoutingRule {
                    priority: TASK_RULE_PRIORITY,
                    table: MAIN_ROUTE_TABLE,
                    matches: RuleSelector::To(subnet),
                };
                result = result.and(self.add_rule(&rule));
            }
            let mut come = Vec::new();
            for v6 in [false, true] {
                let there: HashSet<u32> = self
                    .rtnl
                    .marked_rules(v6, RETURN_RULE_PRIORITY)
                    .map_err(refused("list routing rules"))?
                    .into_iter()
                    .collect();
                let is_missing = |machine: &&MeshMachine| {
                    ways(machine).any(|way| way.is_ipv6() == v6)
                        && mark(machine.address).is_some_and(|mark| !there.contains(&mark))
                };
                come.extend(self.mesh.machines.iter().filter(is_missing).copied());
            }
            if !come.is_empty() {
                tracing::warn!(machines = come.len(), "routing rules of the mesh were removed: restoring them");
                result = result.and(self.change_machines(&network, &come, &[]));
            }
        }
        result
    }

    fn add_rule(&mut self, rule: &RoutingRule) -> Result<(), Error> {
        let mut batch = NetlinkBatch::default();
        batch.add_rule(rule);
        match self.rtnl.send(batch) {
            Err((_, refusal)) if refusal.errno == Errno::EEXIST => Ok(()),
            other => other.map_err(refused_batch("add a routing rule of the routing mesh")),
        }
    }

    fn delete_rule(&mut self, rule: &RoutingRule) -> Result<(), Error> {
        // An earlier release may have left the same rule under another routing protocol.
        for _ in 0..2 {
            let mut batch = NetlinkBatch::default();
            batch.delete_rule(rule);
            match self.rtnl.send(batch) {
                Err((_, refusal)) if matches!(refusal.errno, Errno::ENOENT | Errno::ESRCH) => break,
                other => other.map_err(refused_batch("remove a routing rule of the routing mesh"))?,
            }
        }
        Ok(())
    }

    /// Adds and removes machines that forward connections to this one, so that responses go back through them.
    pub(super) fn change_machines(
        &mut self,
        network: &Network,
        come: &[MeshMachine],
        gone: &[MeshMachine],
    ) -> Result<(), Error> {
        let index = match self.networks.get(&network.id).map(|net| &net.kind) {
            Some(NetworkBackend::Bridge(bridge)) => bridge.index,
            _ => return Ok(()),
        };
        let action = || format!("set up return routes on network {}", network.spec.name);
        let mut result = Ok(());
        for machine in gone {
            let Some(mark) = mark(machine.address) else { continue };
            self.mesh.machines.retain(|other| other != machine);
            for way in ways(machine) {
                let mut batch = NetlinkBatch::default();
                batch.delete_table_route(mark, index, way);
                // Errors are ignored, as the route also disappears with the bridge.
                let _ = self.rtnl.send(batch);
                result = result.and(self.delete_rule(&back(way.is_ipv6(), mark, None)));
            }
        }
        for machine in come {
            let Some(mark) = mark(machine.address) else { continue };
            for way in ways(machine) {
                let mut batch = NetlinkBatch::default();
                batch.set_table_route(mark, index, way);
                let routed = self.rtnl.send(batch).map_err(refused_batch(action()));
                result = result.and(routed);
                result = result.and(self.add_rule(&back(way.is_ipv6(), mark, network.bridge.as_deref())));
            }
            if !self.mesh.machines.contains(machine) {
                self.mesh.machines.push(*machine);
            }
        }
        if !come.is_empty() || !gone.is_empty() {
            self.mesh_files().save_machines(&self.mesh.machines);
            self.sync_guard();
        }

        // A machine that has joined again has the address of the node that it was.
        let successors =
            self.mesh.machines.iter().filter(|machine| gone.iter().any(|former| former.node == machine.node));
        let come: Vec<MeshMachine> =
            come.iter().chain(successors.filter(|machine| !come.contains(machine))).copied().collect();
        let told = self
            .change_firewall(|f| f.set_mesh_machines(gone, false))
            .and_then(|()| self.change_firewall(|f| f.set_mesh_machines(&come, true)))
            .map_err(refused(action()));
        result.and(told)
    }

    /// Removes the rules that an earlier daemon left for machines that are no longer known.
    pub(super) fn sweep_machines(&mut self) -> Result<(), Error> {
        let known: Vec<u32> = self.mesh.machines.iter().filter_map(|machine| mark(machine.address)).collect();
        let mut result = Ok(());
        for v6 in [false, true] {
            let marks = self.rtnl.marked_rules(v6, RETURN_RULE_PRIORITY).map_err(refused("list routing rules"))?;
            for mark in marks.into_iter().filter(|mark| !known.contains(mark)) {
                result = result.and(self.delete_rule(&back(v6, mark, None)));
            }
        }
        result
    }

    /// Changes where the cluster's ports lead. A port that another program uses on this machine is left to it, and
    /// tried again with the next change.
    pub(super) fn change_mesh_ports(&mut self, set: Vec<MeshForward>, gone: &[(Protocol, u16)]) -> Result<(), Error> {
        for key in gone {
            if let Some(mut forward) = self.mesh.forwards.remove(key) {
                self.mesh_files().remove_port(key.0, key.1);
                forward.backends.clear();
                self.change_firewall(|f| f.set_mesh_ports(std::slice::from_ref(&forward)))
                    .map_err(refused(format!("close port {}/{} of the cluster", key.1, key.0)))?;
            }
            if let Some(ports) = self.mesh.held.remove(key) {
                self.ports.release(MESH_PORT_HOLDER, &ports);
                self.forget_connections(&ports);
            }
        }
        let mut open: Vec<(Protocol, u16)> = set.iter().map(|forward| (forward.protocol, forward.port)).collect();
        for forward in set {
            self.mesh.forwards.insert((forward.protocol, forward.port), forward);
        }
        let waiting = self.mesh.forwards.keys().filter(|key| !self.mesh.held.contains_key(*key) && !open.contains(key));
        let waiting: Vec<_> = waiting.copied().collect();
        open.extend(waiting);
        let mut result = Ok(());
        for key in open {
            let Some(forward) = self.mesh.forwards.get(&key).cloned() else { continue };
            if let std::collections::hash_map::Entry::Vacant(vacant) = self.mesh.held.entry(key) {
                match hold(&mut self.ports, &forward) {
                    Ok(ports) => drop(vacant.insert(ports)),
                    Err(error) => {
                        tracing::error!(%error, "a port of the cluster cannot be published on this machine");
                        continue;
                    }
                }
            }
            self.mesh_files().save_port(&forward);
            let set = self.change_firewall(|f| f.set_mesh_ports(std::slice::from_ref(&forward)));
            result = result.and(set.map_err(refused(format!("publish port {}/{} of the cluster", key.1, key.0))));
            if forward.protocol == Protocol::Udp
                && let Some(ports) = self.mesh.held.get(&key).cloned()
            {
                self.forget_connections(&ports);
            }
        }
        result
    }

    /// Returns all port forwards of the mesh that belong in the firewall's table, for writing it again.
    pub(super) fn mesh_forwards(&self) -> Vec<MeshForward> {
        let held = self.mesh.forwards.iter().filter(|(key, _)| self.mesh.held.contains_key(*key));
        held.map(|(_, forward)| forward.clone()).collect()
    }

    pub(super) fn mesh_machines(&self) -> Vec<MeshMachine> {
        self.mesh.machines.clone()
    }

    pub(super) fn mesh_bridges(&self) -> Vec<String> {
        let meshes = self.networks.values().filter(|net| net.network.overlay.is_some_and(|overlay| overlay.mesh));
        meshes.filter_map(|net| net.network.bridge.clone()).collect()
    }

    /// Makes a container respond over the mesh to everything that arrives over it, whichever network has the default
    /// route.
    pub(super) fn route_replies_over_mesh(&mut self, container: &str, network: &Network) -> Result<(), Error> {
        if !network.overlay.is_some_and(|overlay| overlay.mesh) {
            return Ok(());
        }
        let Some(held) = self.containers.get_mut(container) else { return Ok(()) };
        let Some(endpoint) = held.record.endpoints.iter().find(|e| e.network == network.id) else { return Ok(()) };
        let Some(live) = &mut held.live else { return Ok(()) };
        let Some(index) = endpoint.interface.as_ref().and_then(|name| live.links.get(name)) else { return Ok(()) };
        let of4 = endpoint.ipv4.zip(endpoint.gateway4).map(|((own, _), gateway)| (own.into(), gateway.into()));
        let of6 = endpoint.ipv6.zip(endpoint.gateway6).map(|((own, _), gateway)| (own.into(), gateway.into()));
        let mut batch = NetlinkBatch::default();
        for (address, gateway) in [of4, of6].into_iter().flatten() {
            batch.add_rule(&RoutingRule {
                priority: SPECIFIC_ROUTE_PRIORITY,
                table: MAIN_ROUTE_TABLE,
                matches: RuleSelector::FromPrecisely(address),
            });
            batch.add_rule(&RoutingRule {
                priority: MESH_ROUTE_PRIORITY,
                table: MESH_ROUTING_TABLE,
                matches: RuleSelector::From(address),
            });
            batch.set_table_route(MESH_ROUTING_TABLE, *index, gateway);
        }
        live.rtnl.send(batch).map_err(refused_batch(format!("set routes over the mesh in container {container}")))
    }
}
