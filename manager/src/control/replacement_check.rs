//! Refuses a change before it stops a container whose successor would not find its data. Only the nodes know that: a user
//! may have renamed a directory, or unmounted a disk. The same holds for a network that could not be created again.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use hoist_proto::{
    id::NodeId,
    spec::{
        Claim, ClaimScope, ClusterNetwork, DataKind, Mount, MountKind, PlannedMounts, Service, ServiceLifecycle, Task,
        TaskState, WrittenData,
    },
};
use hoist_store::Tables;

use super::{ControlApi, ControlError, plan::PlanWrites};
use crate::{
    claims,
    networks::{check_subnets, is_cluster},
    tasks::{is_lost, is_surplus, new_task, node_name},
};

impl ControlApi {
    /// Checks the new definitions of services against the data of their running containers.
    pub(super) async fn check_data_of_successors(&self, changed: &[Service]) -> Result<(), ControlError> {
        let store = &self.inner.store;
        let questions =
            store.view(|tables| by_node(tables, changed)).into_iter().map(|(node, containers)| async move {
                let why = self.inner.images.find_missing_data(&node, containers).await?;
                Some((node, why))
            });
        let Some((node, why)) = join_all(questions).await.into_iter().flatten().next() else { return Ok(()) };

        let place = store.view(|tables| match tables.nodes().len() {
            0 | 1 => String::new(),
            _ => format!("on node {}, ", node_name(tables, &node)),
        });
        Err(ControlError::Precondition(format!("nothing was changed, because {place}{why}")))
    }

    /// Checks the networks that a plan replaces. Their containers stop first, so a mistake would interrupt them all.
    pub(super) async fn check_new_networks(&self, writes: &PlanWrites) -> Result<(), ControlError> {
        let store = &self.inner.store;
        let replaced: Vec<String> = writes.remove_networks.iter().map(|old| old.spec.name.clone()).collect();

        for network in writes.networks.iter().filter(|network| network.allocation.is_none() && !network.external) {
            let old = writes.remove_networks.iter().find(|old| old.spec.name == network.spec.name);
            let checked = match old {
                _ if network.spans_nodes() && store.view(is_cluster) => {
                    store.view(|tables| check_subnets(tables, &network.spec, &writes.remove_networks))
                }
                Some(old) if store.view(|tables| is_only_on(tables, old, &self.inner.node)) => {
                    self.inner.images.check_network(network, replaced.clone()).await
                }
                Some(_) => check_driver(&network.spec.driver),
                None => Ok(()),
            };

            let name = &network.spec.name;
            checked.map_err(|why| {
                ControlError::Precondition(format!(
                    "nothing was changed, because network {name} cannot be created: {why}"
                ))
            })?;
        }
        Ok(())
    }
}

/// Returns whether all containers of a network are on one node. Another node has other interfaces and subnets.
fn is_only_on(tables: &Tables, network: &ClusterNetwork, node: &NodeId) -> bool {
    let wanted = tables.tasks().iter().filter(|task| task.desired <= TaskState::Running);
    let mut nodes =
        wanted.filter(|task| task.spec.networks.contains(&network.id)).filter_map(|task| task.node.as_ref());

    tables.nodes().len() < 2 || nodes.next().is_some_and(|first| first == node) && nodes.all(|other| other == node)
}

fn check_driver(driver: &str) -> Result<(), String> {
    match driver {
        "" | "bridge" | "macvlan" | "ipvlan" => Ok(()),
        _ => Err(format!("invalid driver {driver:?}: expected overlay, bridge, macvlan or ipvlan")),
    }
}

fn by_node(tables: &Tables, changed: &[Service]) -> BTreeMap<NodeId, Vec<PlannedMounts>> {
    let mut all: BTreeMap<NodeId, Vec<PlannedMounts>> = BTreeMap::new();
    for service in changed.iter().filter(|service| service.spec.lifecycle == ServiceLifecycle::Running) {
        let is_running = |task: &Task| task.desired == TaskState::Running && task.status.state == TaskState::Running;
        let is_replaced = |task: &Task| task.spec_hash != service.spec_hash && !is_surplus(service, task);

        for task in tables.tasks_of(&service.id).filter(|task| is_running(task) && is_replaced(task)) {
            let Some(node) = task.node.as_ref().and_then(|id| tables.nodes().get(id)) else { continue };
            if !is_lost(tables, task)
                && service.spec.task.placement.is_met_by(node)
                && let Some(planned) = mounts_of_successor(tables, service, task)
            {
                all.entry(node.id.clone()).or_default().push(planned);
            }
        }
    }
    all
}

/// Returns the mounts that count as data, unless the slot has written to none of them.
fn mounts_of_successor(tables: &Tables, service: &Service, task: &Task) -> Option<PlannedMounts> {
    let record = claims::of_task(tables, task)?;
    let scope = ClaimScope::of_service(&service.spec);
    let successor = new_task(service, task.slot, None, task.id.clone());
    let kept = claims::kept_data_of(tables, record, &successor, scope);
    if kept.is_empty() {
        return None;
    }

    let counts = |mount: &&Mount| scope == ClaimScope::Everything || mount.local_volume().is_some();
    let declared = successor.spec.container.mounts.iter().filter(counts).filter_map(|mount| {
        let (source, _) = claims::fill_in(mount.source.as_deref()?, &successor)?;
        Some(Mount { source: Some(source), ..mount.clone() })
    });
    let inherited = kept.into_iter().filter(|data| data.kind == DataKind::AnonymousVolume).map(volume_mount);

    let claimant = Claim { data: Vec::new(), earlier: Vec::new(), ..record.claim.clone() };
    Some(PlannedMounts { claimant, mounts: declared.chain(inherited).collect() })
}

fn volume_mount(data: &WrittenData) -> Mount {
    Mount {
        kind: MountKind::Volume,
        source: Some(data.source.clone()),
        target: data.target.clone(),
        ..Mount::default()
    }
}
