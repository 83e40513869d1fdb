//! Allocates cluster-wide resources: identifiers and subnets of networks that span nodes, virtual addresses of
//! services, and the addresses of tasks.
//!
//! A new task waits here until its networks and volumes exist and it has an address on each network that spans nodes.
//! The loop follows the store, so that the cost of a pass depends on what has changed. An address is free again when
//! its task has ended, and is reused as late as possible, except by a stopped container that starts again.

mod addresses;
mod memory;
mod names;
mod nodes;
mod routed_tasks;
mod stopped;

use hoist_proto::{
    id::{NetworkId, TaskId},
    spec::{
        Attachment, ClusterNetwork, EndpointMode, NetworkAddresses, NetworkAttachment, Service, ServiceLifecycle, Task,
        TaskState,
    },
};
use hoist_store::{RecordIndex, Store, StoreError, Tables, Tx, WatchWakeup};
use tokio_util::sync::CancellationToken;

use memory::AllocatorState;
use stopped::StoppedTaskCache;

use crate::{
    networks::{self, is_cluster, mesh},
    sweep::SweepTimer,
    tasks::{holds_addresses, is_lost, is_new},
};

/// The maximum number of tasks in one transaction: more might not fit into one log entry.
const MAX_TASKS_PER_TRANSACTION: usize = 2000;

/// Runs until cancelled; fails only when the store does.
pub(crate) async fn run(store: Store, cancel: CancellationToken) -> Result<(), StoreError> {
    let (mut memory, mut watch) = store.watch(AllocatorState::of);
    let mut sweep = SweepTimer::new("allocator");
    loop {
        if crate::retry::wait_for_log(give(&store, &mut memory, &mut sweep).await, "allocator").await?.is_none() {
            // The addresses that this pass took were not written: start again from the store.
            memory = store.view(AllocatorState::of);
            continue;
        }
        if memory.has_pending_work() && !cancel.is_cancelled() {
            continue;
        }
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            wake = watch.next() => match wake {
                WatchWakeup::Commits(commits) => commits.iter().for_each(|commit| memory.apply_commit(commit)),
                WatchWakeup::Resync => memory = store.view(AllocatorState::of),
                WatchWakeup::Closed => return Ok(()),
            },
            () = sweep.due() => {
                memory = store.view(AllocatorState::of);
                sweep.begin(&store, &watch);
            }
        }
    }
}

#[cfg(test)]
pub(crate) async fn pass(store: &Store) -> Result<(), StoreError> {
    let mut memory = store.view(AllocatorState::of);
    give(store, &mut memory, &mut SweepTimer::new("test")).await
}

/// Performs all pending allocations in one transaction.
async fn give(store: &Store, memory: &mut AllocatorState, sweep: &mut SweepTimer) -> Result<(), StoreError> {
    if !memory.has_pending_work() {
        return Ok(());
    }
    store
        .update(|tx| {
            open_networks(tx, memory)?;
            if std::mem::take(&mut memory.nodes) {
                nodes::allocate(tx, memory)?;
            }
            services(tx, memory)?;
            attachments(tx, memory)?;
            let mut tasks = std::mem::take(&mut memory.tasks);
            if tasks.len() > MAX_TASKS_PER_TRANSACTION {
                let nth = tasks.iter().nth(MAX_TASKS_PER_TRANSACTION).cloned();
                memory.tasks = nth.map(|nth| tasks.split_off(&nth)).unwrap_or_default();
            }
            let mut stopped = StoppedTaskCache::default();
            for id in tasks {
                task(tx, memory, &mut stopped, &id)?;
            }
            sweep.end(tx);
            Ok(())
        })
        .await
}

fn open_networks(tx: &mut Tx<'_>, memory: &mut AllocatorState) -> Result<(), StoreError> {
    if !std::mem::take(&mut memory.networks) || !is_cluster(tx) {
        return Ok(());
    }
    mesh::ensure(tx)?;
    let open = |network: &&std::sync::Arc<ClusterNetwork>| {
        network.spans_nodes() && network.allocation.is_none() && !network.removing
    };
    let open: Vec<_> = tx.networks().iter().filter(open).cloned().collect();
    for network in open {
        match networks::allocate(tx, &network) {
            Ok(allocation) => {
                memory.problems.remove(&network.id);
                memory.open_network(&network.id, &allocation);
                memory.nodes |= network.spec.ingress;
                tx.modify::<ClusterNetwork>(&network.id, |network| network.allocation = Some(allocation))?;
                // Services and tasks on the network may be older than the network.
                let on_it =
                    |service: &Service| network.spec.ingress || service.spec.task.networks.contains(&network.id);
                let services = tx.services().iter().filter(|service| on_it(service));
                memory.services.extend(services.map(|service| service.id.clone()));
            }
            Err(why) => {
                if memory.problems.insert(network.id.clone(), why.clone()).as_ref() != Some(&why) {
                    tracing::warn!(network = network.spec.name, "cannot set up a network: {why}");
                }
            }
        }
        memory.tasks.append(&mut memory.waiting);
    }
    Ok(())
}

fn services(tx: &mut Tx<'_>, memory: &mut AllocatorState) -> Result<(), StoreError> {
    for id in std::mem::take(&mut memory.services) {
        let Some(service) = tx.services().get(&id).cloned() else { continue };
        let wanted = virtual_networks(tx, &service);
        let mut given = service.virtual_ips.clone();
        given.retain(|one| {
            let kept = wanted.contains(&one.network);
            if !kept {
                memory.release(&one.network, id.as_str());
            }
            kept
        });
        for network in &wanted {
            let names = names::service_dns_names(&service.spec, network);
            if let Some(there) = given.iter_mut().find(|one| one.network == *network) {
                there.names = names;
                continue;
            }
            match memory.take(network, id.as_str(), None) {
                Ok(addresses) => given.push(NetworkAddresses { network: network.clone(), addresses, names }),
                Err(why) => tracing::warn!(service = service.spec.name, "cannot allocate a virtual IP: {why}"),
            }
        }
        let mesh = mesh::ports(tx, &service);
        if let Some(mesh) = &mesh {
            routed_tasks::allocate(tx, memory, &id, &mesh.network)?;
        }
        if given != service.virtual_ips || mesh != service.mesh {
            tx.modify::<Service>(&id, |service| {
                service.virtual_ips = given;
                service.mesh = mesh;
            })?;
        }
    }
    Ok(())
}

fn attachments(tx: &mut Tx<'_>, memory: &mut AllocatorState) -> Result<(), StoreError> {
    for id in std::mem::take(&mut memory.attachments) {
        let Some(attachment) = tx.attachments().get(&id).cloned() else { continue };
        let given = memory.take(&attachment.network, id.as_str(), Some(&attachment.wanted));
        tx.modify::<Attachment>(&id, |attachment| match given {
            Ok(addresses) => attachment.addresses = addresses,
            Err(why) => attachment.message = why,
        })?;
    }
    Ok(())
}

/// The networks on which a service has a virtual address.
fn virtual_networks(tables: &Tables, service: &Service) -> Vec<NetworkId> {
    let spec = &service.spec;
    if spec.endpoint_mode != EndpointMode::Vip || spec.mode.is_job() || spec.lifecycle == ServiceLifecycle::Removed {
        return Vec::new();
    }
    let spans = |id: &&NetworkId| tables.networks().get(id).is_some_and(|n| n.spans_nodes() && n.allocation.is_some());
    spec.task.networks.iter().filter(spans).cloned().collect()
}

fn task(
    tx: &mut Tx<'_>,
    memory: &mut AllocatorState,
    stopped: &mut StoppedTaskCache,
    id: &TaskId,
) -> Result<(), StoreError> {
    let now = tx.now();
    let Some(task) = tx.tasks().get(id).filter(|task| is_new(task)).cloned() else { return Ok(()) };
    let (given, is_error) = match missing(tx, memory, &task) {
        Some(missing) => (Err(missing), false),
        None => (task_addresses(tx, memory, &task, stopped.predecessor(tx, &task).as_deref()), true),
    };
    let error = given.as_ref().err().filter(|_| is_error && !is_address_coming(tx, &task)).cloned();
    if let Err(missing) = &given {
        memory.waiting.insert(id.clone());
        if task.status.message == *missing && task.status.error == error {
            return Ok(());
        }
    }
    tx.modify::<Task>(id, |task| {
        (task.status.at, task.status.error) = (now, error);
        match given {
            Err(missing) => task.status.message = missing.into(),
            Ok(addresses) => {
                task.addresses = addresses;
                task.status.state = TaskState::Pending;
                task.status.message = "waiting for a node".into();
            }
        }
    })
}

/// Whether a task that is stopping is about to release an address on one of this task's networks.
fn is_address_coming(tables: &Tables, task: &Task) -> bool {
    let mut others =
        task.spec.networks.iter().flat_map(|network| tables.tasks().by(RecordIndex::Network, network.as_str()));
    others.any(|other| other.desired > TaskState::Running && holds_addresses(other) && !is_lost(tables, other))
}

/// Allocates all of a task's addresses, or none. Reuses the addresses of its `stopped` predecessor if they are still
/// free.
fn task_addresses(
    tables: &Tables,
    memory: &mut AllocatorState,
    task: &Task,
    stopped: Option<&Task>,
) -> Result<Vec<NetworkAddresses>, String> {
    let take = |memory: &mut AllocatorState, network: &NetworkId, wanted: Option<&NetworkAttachment>| {
        let before = stopped.and_then(|stopped| stopped::addresses_of(stopped, network));
        let again = before.and_then(|before| memory.take(network, task.id.as_str(), Some(&before)).ok());
        again.map_or_else(|| memory.take(network, task.id.as_str(), wanted), Ok)
    };
    let mut given: Vec<NetworkAddresses> = Vec::new();
    let service = tables.services().get(&task.service);
    if let Some(mesh) = service.and_then(|service| service.mesh.as_ref()) {
        let addresses = take(memory, &mesh.network, None);
        let addresses = addresses.map_err(|why| format!("waiting for an address on the routing mesh: {why}"))?;
        given.push(NetworkAddresses { network: mesh.network.clone(), addresses, names: Vec::new() });
    }
    for (position, id) in task.spec.networks.iter().enumerate() {
        let network = tables.networks().get(id).filter(|network| network.allocation.is_some());
        let Some(network) = network.filter(|network| network.spans_nodes()) else { continue };
        let wanted = task.spec.container.networks.get(position);
        match take(memory, id, wanted) {
            Ok(addresses) => {
                let names = names::task_dns_names(tables, task, position, id);
                given.push(NetworkAddresses { network: id.clone(), addresses, names });
            }
            Err(why) => {
                given.iter().for_each(|one| memory.release(&one.network, task.id.as_str()));
                return Err(format!("waiting for an address on network {}: {why}", network.spec.name));
            }
        }
    }
    Ok(given)
}

/// Returns what the task is waiting for, if anything is missing.
fn missing(tables: &Tables, memory: &AllocatorState, task: &Task) -> Option<String> {
    let cluster = is_cluster(tables);
    let service = tables.services().get(&task.service).map(|service| &service.spec);
    if cluster
        && mesh::network(tables).is_none_or(|network| network.allocation.is_none())
        && !mesh::is_left_out(tables, service)
    {
        return Some(if mesh::network(tables).is_some() {
            "waiting for the routing mesh".into()
        } else {
            mesh::MISSING_INGRESS_MESSAGE.to_owned()
        });
    }
    for id in &task.spec.networks {
        let Some(network) = tables.networks().get(id) else {
            return Some(format!("waiting for network {}", id.short()));
        };
        if cluster && network.spans_nodes() && network.allocation.is_none() {
            let why = memory.problems.get(id).map(|why| format!(": {why}")).unwrap_or_default();
            return Some(format!("waiting for network {}{why}", network.spec.name));
        }
    }
    let id = task.spec.volumes.iter().find(|id| tables.volumes().get(id).is_none())?;
    Some(format!("waiting for volume {}", id.short()))
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use hoist_proto::id::NodeId;

    use super::*;
    use crate::{tasks::holds_addresses, testing::TestControlPlane};

    async fn cluster() -> TestControlPlane {
        let world = TestControlPlane::new(2).await;
        world.become_swarm().await;
        world
    }

    fn all_addresses(world: &TestControlPlane) -> HashMap<String, Vec<String>> {
        world.store.view(|tables| {
            let tasks = tables.tasks().iter().filter(|task| holds_addresses(task));
            let tasks = tasks.flat_map(|task| task.addresses.iter().map(|one| (task.name.clone(), one)));
            let services = tables.services().iter();
            let services = services.flat_map(|s| s.virtual_ips.iter().map(|one| (s.spec.name.clone(), one)));
            let mut all = HashMap::<String, Vec<String>>::new();
            for (holder, one) in tasks.chain(services) {
                all.entry(holder).or_default().extend(one.addresses.iter().map(ToString::to_string));
            }
            all
        })
    }

    const SHOP_COMPOSE_FILE: &str = "
services:
  web: { image: busybox, deploy: { replicas: 3 } }
  db: { image: busybox, deploy: { endpoint_mode: dnsrr } }
networks:
  default: { driver: overlay, enable_ipv6: true }
";

    #[tokio::test]
    async fn tasks_and_services_get_unique_addresses() {
        let world = cluster().await;
        world.up(SHOP_COMPOSE_FILE).await;
        world.settle().await;
        let all = all_addresses(&world);
        let mut flat: Vec<_> = all.values().flatten().cloned().collect();
        assert_eq!(all.len(), 5, "four tasks and one virtual address: {all:?}");
        assert_eq!(flat.len(), 10, "of both families: {all:?}");
        flat.sort();
        flat.dedup();
        assert_eq!(flat.len(), 10, "{all:?}");
        world.store.view(|tables| {
            let network = tables.networks().iter().find(|n| n.spec.driver == "overlay" && !n.spec.ingress).unwrap();
            let allocation = network.allocation.as_ref().unwrap();
            assert_eq!(allocation.pools[0].subnet.as_deref(), Some("10.0.0.0/24"));
            assert_eq!(allocation.pools[0].gateway, Some("10.0.0.1".parse().unwrap()));
            let web =
                tables.tasks().iter().find(|task| task.service_name == "demo_web" || task.service_name == "demo-web");
            let names = &web.unwrap().addresses[0].names;
            assert!(names.contains(&"tasks.web".to_owned()) && !names.contains(&"web".to_owned()), "{names:?}");
            let db = tables.tasks().iter().find(|task| task.service_name.ends_with("db")).unwrap();
            assert!(db.addresses[0].names.contains(&"db".to_owned()), "{:?}", db.addresses);
        });
    }

    #[tokio::test]
    async fn task_waits_if_the_subnet_is_full_or_its_address_is_taken() {
        let world = cluster().await;
        let yaml = "
services:
  web: { image: busybox, deploy: { replicas: 6, endpoint_mode: dnsrr } }
networks:
  default: { driver: overlay, ipam: { config: [{ subnet: 10.7.0.0/29 }] } }
";
        world.up(yaml).await;
        world.settle().await;
        let waiting: Vec<String> = world.store.view(|tables| {
            let new = tables.tasks().iter().filter(|task| task.status.state == TaskState::New);
            new.map(|task| task.status.message.to_string()).collect()
        });
        assert_eq!(waiting.len(), 1, "five addresses for six tasks");
        assert!(waiting[0].contains("10.7.0.0/29 has no free addresses"), "{waiting:?}");
    }

    #[tokio::test]
    async fn standalone_node_allocates_no_addresses() {
        let world = TestControlPlane::new(1).await;
        world.up(SHOP_COMPOSE_FILE).await;
        world.settle().await;
        assert!(all_addresses(&world).is_empty());
        let nodes: Vec<Option<NodeId>> =
            world.store.view(|tables| tables.tasks().iter().map(|task| task.node.clone()).collect());
        assert!(nodes.iter().all(Option::is_some));
    }
}
