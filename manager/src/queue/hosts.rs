//! The names and ports by which the tasks of a job reach each other.

use std::{collections::BTreeSet, net::IpAddr};

use hoist_proto::{
    id::NodeId,
    spec::{ContainerSpec, Job, NamespaceMode, NetworkMode, Task},
};
use hoist_store::Tables;

use crate::tasks::node_name;

/// The port on which the first of several tasks listens for the others, as `torchrun` expects it.
const MASTER_PORT: u16 = 29_500;
/// The ports of jobs that share their nodes' networks, above those that Linux gives to outgoing connections. Each job
/// has two.
const SHARED_PORTS: std::ops::Range<u16> = 61_000..65_000;
const MAX_HOSTNAME_BYTES: usize = 63;

/// The tasks of one attempt on the network.
pub(super) struct TaskHosts {
    /// The host name of each task, by rank.
    pub(super) names: Vec<String>,
    /// The same names in Slurm's short form.
    pub(super) list: String,
    pub(super) master_port: u16,
    /// The port on which the containers accept steps, if it is not the usual one.
    pub(super) step_port: Option<u16>,
    service: String,
    /// Whether the tasks meet on a network of containers, where their nodes' names do not lead to them.
    has_task_names: bool,
    is_shared: bool,
    /// The addresses of the job's nodes, by name.
    addresses: Vec<(String, String)>,
}

impl TaskHosts {
    /// Chooses the names for tasks on these nodes. `container` is the one that they run, in `service`.
    pub(super) fn new(tables: &Tables, job: &Job, container: &ContainerSpec, service: &str, nodes: &[&NodeId]) -> Self {
        let count = nodes.len();
        let has_task_names =
            count > 1 && container.network_mode == NetworkMode::Networks && !container.networks.is_empty();
        // Without dots, which programs take for the beginning of a domain.
        let (names, list) = if has_task_names {
            ((1..=count).map(|slot| format!("{service}-n{slot}")).collect(), format!("{service}-n[1-{count}]"))
        } else {
            let names: Vec<String> = nodes.iter().map(|node| node_name(tables, node)).collect();
            let list = names.join(",");
            (names, list)
        };
        let is_shared = container.network_mode == NetworkMode::Host;
        let own_port =
            (is_shared && job.spec.container.network_mode != NetworkMode::Host).then(|| free_port(tables, job, nodes));
        let distinct: BTreeSet<&NodeId> = nodes.iter().copied().filter(|_| is_shared).collect();
        Self {
            names,
            list,
            master_port: own_port.unwrap_or(MASTER_PORT),
            step_port: own_port.filter(|_| count > 1).map(|port| port + 1),
            service: service.to_owned(),
            has_task_names,
            is_shared,
            addresses: distinct.into_iter().filter_map(|node| address_of(tables, node)).collect(),
        }
    }

    /// Returns the host on which the first task listens for the others.
    pub(super) fn master(&self) -> String {
        match self.names.as_slice() {
            [first, _, ..] if !self.addresses.is_empty() => first.clone(),
            [_, _, ..] if !self.is_shared => format!("{}.1", self.service),
            _ => "127.0.0.1".to_owned(),
        }
    }

    /// Gives a task's container its host name, and makes the names of the others resolve.
    pub(super) fn apply(&self, container: &mut ContainerSpec, rank: usize, is_script: bool) {
        container.extra_hosts.extend(self.addresses.iter().cloned());
        let Some(name) = self.names.get(rank) else { return };
        let is_alone =
            matches!(container.network_mode, NetworkMode::Networks | NetworkMode::None) && self.names.len() == 1;
        if self.has_task_names {
            container.networks.iter_mut().for_each(|network| network.aliases.push(name.clone()));
        } else if is_script && is_alone {
            // A script in a single container finds itself under its node's name.
            container.extra_hosts.push((name.clone(), "127.0.0.1".to_owned()));
        } else {
            return;
        }
        if container.namespaces.uts != NamespaceMode::Host && name.len() <= MAX_HOSTNAME_BYTES {
            container.hostname.get_or_insert_with(|| name.clone());
        }
    }
}

/// Returns a node's name with the address at which the other nodes reach it.
fn address_of(tables: &Tables, id: &NodeId) -> Option<(String, String)> {
    let node = tables.nodes().get(id)?;
    let known = [node.status.address.parse::<IpAddr>().ok(), node.data_path()];
    let address = known.into_iter().flatten().find(|address| !address.is_loopback() && !address.is_unspecified())?;
    Some((node.display_name().to_owned(), address.to_string()))
}

/// Returns the first of two ports that no other job on these nodes has got.
fn free_port(tables: &Tables, job: &Job, nodes: &[&NodeId]) -> u16 {
    let port_of = |task: &Task| {
        task.spec.container.env.iter().find_map(|variable| variable.strip_prefix("MASTER_PORT=")?.parse::<u16>().ok())
    };
    let running = nodes.iter().flat_map(|node| tables.active_tasks_on(node));
    let taken: BTreeSet<u16> = running.filter_map(|task| port_of(task)).collect();
    // Each job begins elsewhere, so that it does not get a port that the last one has only just closed.
    let pairs = SHARED_PORTS.step_by(2);
    let (count, offset) = (pairs.len(), job.unique_number().unwrap_or(job.number) as usize);
    pairs.cycle().skip(offset % count).take(count).find(|port| !taken.contains(port)).unwrap_or(SHARED_PORTS.start)
}
