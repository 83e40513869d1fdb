//! A network whose definition changes gets a new record. Whatever still named the old one could never start again.

use std::net::IpAddr;

use hoist_proto::{
    id::NetworkId,
    spec::{ClusterNetwork, FixedAddresses, ReplacedNetwork, Service, ServiceSpec, Task, TaskState},
};
use hoist_store::{StoreError, Tables, Tx};
use ipnet::IpNet;

use crate::hash::spec_hash;

/// Returns the running tasks on a network.
pub(crate) fn running_on<'a>(tables: &'a Tables, network: &'a ClusterNetwork) -> impl Iterator<Item = &'a Task> {
    let tasks = tables.tasks().iter().map(AsRef::as_ref);
    tasks.filter(|task: &&Task| {
        task.desired == TaskState::Running
            && task.status.state == TaskState::Running
            && task.spec.networks.contains(&network.id)
    })
}

/// Returns what a rollback needs in order to bring a network back.
pub(crate) fn remember(tables: &Tables, network: &ClusterNetwork) -> ReplacedNetwork {
    let addresses = tables.services().iter().filter_map(|service| {
        let mut attachments = service.spec.task.container.networks.iter();
        let attachment = attachments.find(|attachment| attachment.network == network.spec.name)?;
        Some((service.spec.name.clone(), FixedAddresses { ipv4: attachment.ipv4, ipv6: attachment.ipv6 }))
    });

    ReplacedNetwork { id: network.id.clone(), spec: network.spec.clone(), addresses: addresses.collect() }
}

/// Returns a service on a network's successor, also in the definition to which it would be rolled back. Returns `None` if
/// neither definition has that network.
pub(crate) fn moved_to(service: &Service, old: &NetworkId, new: &NetworkId) -> Option<Service> {
    let mut definitions = service.previous.as_deref().into_iter().chain([&service.spec]);
    definitions.find(|definition| definition.task.networks.contains(old))?;

    let mut moved = service.clone();
    for definition in moved.previous.as_deref_mut().into_iter().chain([&mut moved.spec]) {
        definition.task.networks.iter_mut().filter(|id| *id == old).for_each(|id| id.clone_from(new));
    }
    if moved.spec.task.networks != service.spec.task.networks {
        moved.spec_hash = spec_hash(&moved.spec);
    }
    Some(moved)
}

/// Gives an earlier definition the present one's fixed addresses where its own lie outside the subnets that a network has
/// now.
pub(crate) fn renumber(tables: &Tables, earlier: &mut ServiceSpec, present: Option<&ServiceSpec>) {
    for attachment in &mut earlier.task.container.networks {
        let Some(network) = tables.networks().named(&attachment.network) else { continue };
        let pools = network.spec.ipam.pools.iter().filter(|_| !network.external);
        let subnets: Vec<IpNet> = pools.filter_map(|pool| pool.subnet.as_ref()?.parse().ok()).collect();
        let is_outside =
            |address: IpAddr| !subnets.is_empty() && !subnets.iter().any(|subnet| subnet.contains(&address));

        let mut attachments = present.into_iter().flat_map(|spec| &spec.task.container.networks);
        let now = attachments.find(|now| now.network == attachment.network);
        if attachment.ipv4.is_some_and(|address| is_outside(address.into())) {
            attachment.ipv4 = now.and_then(|now| now.ipv4);
        }
        if attachment.ipv6.is_some_and(|address| is_outside(address.into())) {
            attachment.ipv6 = now.and_then(|now| now.ipv6);
        }
    }
}

/// Stores a service that [`moved_to`] has returned. Its tasks that have exited, such as migrations, do not run again.
pub(crate) fn store(tx: &mut Tx<'_>, moved: Service) -> Result<(), StoreError> {
    store_keeping(tx, moved, |task| matches!(task.status.state, TaskState::Complete | TaskState::Failed))
}

/// Stores a service with a new digest. The chosen tasks count as up to date, and are not replaced.
pub(crate) fn store_keeping(tx: &mut Tx<'_>, moved: Service, stays: impl Fn(&Task) -> bool) -> Result<(), StoreError> {
    let before = tx.services().get(&moved.id).map(|service| service.spec_hash.clone()).unwrap_or_default();
    let kept = tx.tasks_of(&moved.id).filter(|task| stays(task) && task.spec_hash == before);

    for id in kept.map(|task| task.id.clone()).collect::<Vec<_>>() {
        tx.modify::<Task>(&id, |task| task.spec_hash = moved.spec_hash.as_str().into())?;
    }
    tx.put(moved)
}
