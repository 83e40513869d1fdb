//! What an automatic rollback takes along. The earlier release is only known to work on its earlier networks, with its
//! neighbours on them, and with the containers that share its namespaces.

use hoist_proto::{
    clock::Timestamp,
    id::{NetworkId, ServiceId},
    spec::{
        ClusterNetwork, FixedAddresses, RecordMeta, ReplacedNetwork, Service, ServiceLifecycle, ServiceSpec, Task,
        TaskState, UpdateState,
    },
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use crate::{
    hash::spec_hash,
    jobs::replicas::why_queue_refuses,
    networks::{have_common_subnet, replacement},
    placement::{self, checkpoints},
    revisions,
    tasks::{self, release},
};

/// Changes the digest of a definition whose networks are not those of its file, so that the next `up` returns to the file.
const EARLIER_NETWORKS_MARK: &str = "networks of the earlier release";

/// Stores a service whose update may have been given up. Every automatic rollback is written here.
pub(crate) fn store(tx: &mut Tx<'_>, mut service: Service) -> Result<(), StoreError> {
    let before = tx.services().get(&service.id).cloned();
    let failed = before.filter(|before| release::is_updating(before) && release::is_rolled_back(&service));
    if let Some(failed) = &failed {
        keep_usable_queue_settings(tx, &mut service, &failed.spec);
    }

    let hash = service.spec_hash.clone();
    tx.put(service)?;

    let Some(failed) = failed else { return Ok(()) };
    let Some((origin, update)) = failed.spec.compose.as_ref().zip(failed.update.as_ref()) else { return Ok(()) };

    rebind_companions(tx, &failed, &hash)?;
    restore_networks(tx, &origin.project, update.started)?;
    reconnect_neighbours(tx, &origin.project, &failed)
}

/// Leaves a rolled-back service the `x-hoist-queue` of the failed release, if the queue's rules accept only that one.
fn keep_usable_queue_settings(tx: &Tx<'_>, restored: &mut Service, failed: &ServiceSpec) {
    if failed.task.queue.is_none() || why_queue_refuses(tx, &restored.spec, tx.now()).is_none() {
        return;
    }

    let mut spec = restored.spec.clone();
    spec.task.queue.clone_from(&failed.task.queue);
    if why_queue_refuses(tx, &spec, tx.now()).is_none() {
        tracing::info!(
            service = spec.name,
            "the queue would refuse the earlier settings, so a rollback keeps the new ones"
        );
        restored.spec_hash = spec_hash(&spec);
        restored.spec = spec;
    }
}

/// Brings back the networks that a release has replaced at this moment.
fn restore_networks(tx: &mut Tx<'_>, project: &str, released: Timestamp) -> Result<(), StoreError> {
    let own = tx.networks().iter().filter(|network| network.project.as_deref() == Some(project));
    let of_release: Vec<_> = own.filter(|network| network.meta.created == released).cloned().collect();

    for network in of_release {
        let Some(replaced) = &network.replaced else { continue };
        if let Some(why) = why_network_stays(tx, &network, replaced) {
            tracing::warn!(network = network.spec.name, why, "a network is not rolled back with its release");
            continue;
        }

        tracing::info!(network = network.spec.name, "rolling a network back with its release");
        let restored = restored_network(&network, replaced);
        let restored_id = restored.id.clone();
        tx.remove::<ClusterNetwork>(&network.id)?;
        tx.put(restored)?;

        let services: Vec<ServiceId> = tx.services().iter().map(|service| service.id.clone()).collect();
        for id in services {
            move_service(tx, &id, (&network.id, &restored_id), replaced)?;
        }
    }
    Ok(())
}

/// Returns a new record with the definition that a network has replaced.
pub(crate) fn restored_network(network: &ClusterNetwork, replaced: &ReplacedNetwork) -> ClusterNetwork {
    ClusterNetwork {
        id: NetworkId::random(),
        meta: RecordMeta::default(),
        spec: replaced.spec.clone(),
        allocation: None,
        replaced: None,
        ..network.clone()
    }
}

/// Returns what the return of a network would break. All of its containers have to be recreated for that.
pub(crate) fn why_network_stays(
    tables: &Tables,
    network: &ClusterNetwork,
    replaced: &ReplacedNetwork,
) -> Option<String> {
    let mut others = tables.networks().iter().filter(|other| other.id != network.id);
    if let Some(other) = others.find(|other| have_common_subnet(&other.spec, &replaced.spec)) {
        return Some(format!("network {} has its earlier subnet", other.spec.name));
    }

    replacement::running_on(tables, network).find_map(|task| {
        let is_migrating = || tasks::unfinished_one_shot(tables, std::slice::from_ref(&task.id)).is_some();
        let service = tables.services().get(&task.service)?;

        let why = if task.project.as_deref() != network.project.as_deref() {
            "is not part of the project"
        } else if placement::is_out_of_reach(tables, task) {
            "is on a node that does not answer"
        } else if task.spec_hash == service.spec_hash && checkpoints::is_on_trial(tables, task) {
            "has an update with undo_data"
        } else if is_migrating() && !tasks::is_lost(tables, task) {
            "has yet to complete"
        } else {
            return None;
        };
        Some(format!("container {} {why}", task.name))
    })
}

fn move_service(
    tx: &mut Tx<'_>,
    id: &ServiceId,
    (from, to): (&NetworkId, &NetworkId),
    replaced: &ReplacedNetwork,
) -> Result<(), StoreError> {
    let Some(before) = tx.services().get(id).cloned() else { return Ok(()) };
    let Some(mut moved) = replacement::moved_to(&before, from, to) else { return Ok(()) };

    for definition in moved.previous.as_deref_mut().into_iter().chain([&mut moved.spec]) {
        restore_addresses(definition, replaced);
        replacement::renumber(tx, definition, None);
    }

    let has_other_addresses = moved.spec.task.container.networks != before.spec.task.container.networks;
    if has_other_addresses && !release::is_rolled_back(&moved) {
        moved.spec.task.bound_to.push(EARLIER_NETWORKS_MARK.to_owned());
    }
    redefine(tx, &before, moved)
}

/// Gives a service the fixed addresses that it had on a network. Its neighbours' settings may name them.
pub(crate) fn restore_addresses(spec: &mut ServiceSpec, replaced: &ReplacedNetwork) {
    let Some(&FixedAddresses { ipv4, ipv6 }) = replaced.addresses.get(&spec.name) else { return };

    for attachment in spec.task.container.networks.iter_mut().filter(|one| one.network == replaced.spec.name) {
        attachment.ipv4 = ipv4;
        attachment.ipv6 = ipv6;
    }
}

/// Connects the services that have left a network together with a failed release to that network again.
fn reconnect_neighbours(tx: &mut Tx<'_>, project: &str, failed: &Service) -> Result<(), StoreError> {
    let Some(restored) = tx.services().get(&failed.id).cloned() else { return Ok(()) };
    let all = tx.services().by(RecordIndex::Project, project);
    let neighbours: Vec<ServiceId> =
        all.filter(|other| is_cut_off(tx, other, failed, &restored.spec)).map(|other| other.id.clone()).collect();

    for id in neighbours {
        let Some(before) = tx.services().get(&id).cloned() else { continue };
        let Some(earlier) = before.previous.as_ref().map(|spec| &spec.task) else { continue };

        let mut reconnected = Service::clone(&before);
        let task = &mut reconnected.spec.task;
        for (network, attachment) in earlier.networks.iter().zip(&earlier.container.networks) {
            let is_own = tx.networks().get(network).is_some_and(|one| one.project.as_deref() == Some(project));
            // A confined user's release must not get what an admin has given to the earlier one.
            let is_allowed = task.container.fence.is_none() || is_own && attachment.driver_options.is_empty();

            if is_allowed && restored.spec.task.networks.contains(network) {
                task.networks.push(network.clone());
                task.container.networks.push(attachment.clone());
            }
        }

        tracing::info!(service = before.spec.name, "connecting a service to the network of a restored release");
        redefine(tx, &before, reconnected)?;
    }
    Ok(())
}

/// Whether a service could reach another one before a release and in it, but cannot after that one's rollback.
fn is_cut_off(tables: &Tables, service: &Service, failed: &Service, restored: &ServiceSpec) -> bool {
    // One that has left the network in an earlier release was meant to.
    let released = |service: &Service| service.update.as_ref().map(|update| update.started);
    // Another definition would end the trial of its data.
    let is_on_trial = checkpoints::of(tables, &service.id).is_some_and(|own| own.spec_hash == service.spec_hash);

    service.spec.lifecycle != ServiceLifecycle::Removed
        && released(service) == released(failed)
        && !is_on_trial
        && !release::must_complete(tables, service)
        && service.previous.as_deref().is_some_and(|earlier| share_network(earlier, restored))
        && share_network(&service.spec, &failed.spec)
        && !share_network(&service.spec, restored)
}

fn share_network(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let theirs = &other.task.container.networks;
    one.task.container.networks.iter().any(|own| theirs.iter().any(|attachment| attachment.network == own.network))
}

/// Recreates the containers that share the namespaces or mounts of a service whose digest has changed.
fn rebind_companions(tx: &mut Tx<'_>, before: &Service, hash: &str) -> Result<(), StoreError> {
    let is_bound = |other: &Service| other.spec.task.bound_to.contains(&before.spec_hash) && before.spec_hash != hash;
    let companions: Vec<ServiceId> =
        tx.dependents_of(&before.spec.name).filter(|other| is_bound(other)).map(|other| other.id.clone()).collect();

    for id in companions {
        let Some(companion) = tx.services().get(&id).cloned() else { continue };
        let mut rebound = Service::clone(&companion);
        for bound in rebound.spec.task.bound_to.iter_mut().filter(|bound| **bound == before.spec_hash) {
            hash.clone_into(bound);
        }
        redefine(tx, &companion, rebound)?;
    }
    Ok(())
}

/// Stores a changed definition, whose containers are recreated from the image that they have now.
fn redefine(tx: &mut Tx<'_>, before: &Service, mut changed: Service) -> Result<(), StoreError> {
    changed.spec_hash = spec_hash(&changed.spec);
    if changed.spec_hash == before.spec_hash {
        return tx.put(changed);
    }

    changed.spec.task.image = revisions::present_image(tx, before);
    if let Some(update) = &mut changed.update {
        update.state = match update.state {
            UpdateState::Paused => UpdateState::Updating,
            UpdateState::RollbackPaused => UpdateState::RollbackStarted,
            other => other,
        };
    }

    // What has done its work, or has failed at it, must not do it twice. A server gets another try.
    let is_migration = release::must_complete(tx, before);
    let is_server = !is_migration && tx.dependents_of(&before.spec.name).next().is_some();
    let stays_ended = |task: &Task| match task.status.state {
        TaskState::Complete => true,
        TaskState::Failed | TaskState::Rejected => is_migration || release::has_run(task) && !is_server,
        _ => false,
    };
    let is_restored = release::is_rolled_back(before);

    let hash = changed.spec_hash.clone();
    replacement::store_keeping(tx, changed, |task| {
        !is_restored && task.desired <= TaskState::Running && stays_ended(task)
    })?;
    rebind_companions(tx, before, &hash)
}
