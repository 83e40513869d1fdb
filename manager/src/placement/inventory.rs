//! Tracks which nodes have which volumes, and which volumes and images the cluster needs.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::{
    id::NodeId,
    label,
    protocol::Protocol,
    spec::{
        Automation, ClaimHolders, ClaimScope, ClusterVolume, ContainerSpec, JobSpec, Mount, Node, NodeState,
        ResourcesInUse, Service, ServiceLifecycle, Task, TaskState, VolumePolicy,
    },
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use super::{
    moves,
    volumes::{is_directory, names_of, noted},
};
use crate::{
    claims,
    networks::is_cluster,
    revisions,
    tasks::{depends_on, orphan_tasks},
};

/// When a node has listed its volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InventoryOccasion {
    /// The records may be older than what has happened on the node, as after a snapshot was restored.
    Registration,
    Change,
}

/// Records that a node has exactly these named volumes.
pub(crate) fn record(
    tx: &mut Tx<'_>,
    node: &NodeId,
    volumes: &[String],
    occasion: InventoryOccasion,
) -> Result<(), StoreError> {
    let present: BTreeSet<&str> = volumes.iter().map(String::as_str).collect();
    let is_registration = occasion == InventoryOccasion::Registration;
    note_reported_moves(tx, node, &present)?;

    // The scheduler records a volume before the node has created it.
    let is_early = |task: &Task| !is_registration || task.status.state < TaskState::Ready;
    let (early, prepared): (Vec<_>, Vec<_>) = tx.active_tasks_on(node).partition(|task| is_early(task));
    let expected: BTreeSet<String> = early.iter().flat_map(|task| names_of(tx, task)).collect();
    let mounted: BTreeSet<String> = prepared.iter().flat_map(|task| names_of(tx, task)).collect();
    let is_gone = |volume: &ClusterVolume| {
        let name = &volume.spec.name;
        volume.nodes.contains(node)
            && !present.contains(name.as_str())
            && !expected.contains(name)
            && !name.contains("{{")
            && moves::move_of(tx, name).is_none()
    };
    let had_data = |name: &str| {
        let mut claims = claims::on_source(tx, name).into_iter().filter(|record| record.node == *node);
        mounted.contains(name) || claims.any(|record| tx.services().get(&record.claim.service).is_some())
    };

    let mut changed = Vec::new();
    for volume in tx.volumes().iter().filter(|volume| is_gone(volume)) {
        let mut volume = (**volume).clone();
        volume.nodes.retain(|other| other != node);
        volume.generations.remove(node);
        if is_registration && volume.nodes.is_empty() && tx.nodes().len() > 1 && had_data(&volume.spec.name) {
            tracing::warn!(volume = volume.spec.name, %node, "a node lacks a volume that had data there");
            volume.vanished_from = Some(node.clone());
        }
        changed.push(volume);
    }
    changed.into_iter().try_for_each(|volume| tx.put(volume))?;

    // During a move, both nodes may have the volume or lack it, and the move decides where it is.
    let present: Vec<&str> = present.into_iter().filter(|name| moves::move_of(tx, name).is_none()).collect();
    for name in present {
        match tx.volumes().named(name).cloned() {
            None => tx.put(noted(name.to_owned(), None, node))?,
            // Insert the node at the front, so that the copy that tasks used last remains the current one.
            Some(volume) if !volume.nodes.contains(node) && is_directory(&volume) => {
                tx.modify::<ClusterVolume>(&volume.id, |volume| {
                    volume.nodes.insert(0, node.clone());
                    volume.vanished_from = None;
                })?;
            }
            Some(_) => {}
        }
    }
    Ok(())
}

/// Records that a node's list agrees with the result of a move.
fn note_reported_moves(tx: &mut Tx<'_>, node: &NodeId, present: &BTreeSet<&str>) -> Result<(), StoreError> {
    let awaited = tx.volumes().iter().filter(|volume| volume.unreported_by.contains(node));
    let agreeing = awaited.filter(|volume| present.contains(volume.spec.name.as_str()) == volume.nodes.contains(node));

    for id in agreeing.map(|volume| volume.id.clone()).collect::<Vec<_>>() {
        tx.modify::<ClusterVolume>(&id, |volume| volume.unreported_by.retain(|other| other != node))?;
    }
    Ok(())
}

/// Records which of a node's volumes are empty. The others may take the place of lost ones.
pub(crate) fn record_empty(tx: &mut Tx<'_>, node: &NodeId, empty: &[String]) -> Result<(), StoreError> {
    let empty: BTreeSet<&String> = empty.iter().collect();
    let own = tx.volumes().iter().filter(|volume| volume.nodes.contains(node) || volume.empty_on.contains(node));

    for volume in own.cloned().collect::<Vec<_>>() {
        let name = &volume.spec.name;
        let is_empty = empty.contains(name);
        if is_empty != volume.empty_on.contains(node) {
            tx.modify::<ClusterVolume>(&volume.id, |volume| {
                volume.empty_on.retain(|other| other != node);
                volume.empty_on.extend(is_empty.then(|| node.clone()));
            })?;
        }

        if moves::move_of(tx, name).is_none() {
            adopt_replacements(tx, name)?;
        }
    }
    Ok(())
}

/// Returns whether another node has a volume of this name with files that no service has written, so that it was filled by
/// hand.
pub(crate) fn is_replaceable(tables: &Tables, name: &str, node: &NodeId) -> bool {
    let is_empty = |other: &NodeId| tables.volumes().named(name).is_some_and(|volume| volume.empty_on.contains(other));
    let is_unclaimed =
        |other: &NodeId| tables.claims().by(RecordIndex::Source, name).all(|record| record.node != *other);
    // The records of any other may be from before a move.
    let is_ready = |other: &NodeId| tables.nodes().get(other).is_some_and(|node| node.status.state == NodeState::Ready);

    holders(tables, name).any(|other| other != node && is_ready(other) && is_unclaimed(other) && !is_empty(other))
}

/// Lets such a volume take the place of the one of a removed node.
pub(crate) fn adopt_replacements(tx: &mut Tx<'_>, name: &str) -> Result<(), StoreError> {
    let claimed = claims::on_source(tx, name).into_iter().map(|record| record.node.clone());
    let removed: BTreeSet<NodeId> = claimed.filter(|node| tx.nodes().get(node).is_none()).collect();
    if !removed.iter().any(|node| is_replaceable(tx, name, node)) {
        return Ok(());
    }

    tracing::info!(volume = name, "a volume that was filled by hand replaces that of a removed node");
    if let Some(id) = tx.volumes().named(name).map(|volume| volume.id.clone()) {
        tx.modify::<ClusterVolume>(&id, |volume| volume.replaced_on.extend(removed))?;
    }
    claims::record::end_lost(tx, |_, data| data.source == name).map(drop)
}

/// Lets a rejoined machine take the place of its former node. Its list of volumes then shows which of them have vanished.
pub(crate) fn inherit(tx: &mut Tx<'_>, node: &NodeId, former: &NodeId) -> Result<(), StoreError> {
    // After a move, only the list of replaced copies still names the former node.
    let mentions_former = |volume: &ClusterVolume| {
        volume.nodes.iter().chain(&volume.replaced_on).chain(&volume.foreign_on).any(|other| other == former)
    };
    let inherited = tx.volumes().iter().filter(|volume| mentions_former(volume));
    for id in inherited.map(|volume| volume.id.clone()).collect::<Vec<_>>() {
        tx.modify::<ClusterVolume>(&id, |volume| {
            if volume.nodes.contains(former) {
                volume.nodes.retain(|other| other != node);
            }
            let mentions = volume.nodes.iter_mut().chain(&mut volume.replaced_on).chain(&mut volume.foreign_on);
            mentions.filter(|other| *other == former).for_each(|other| *other = node.clone());
        })?;
    }
    // It may have a sealed or a saved copy, which only the rest of a move or an update releases.
    if let Some(id) = tx
        .automation()
        .filter(|automation| !automation.moves.is_empty() || !automation.checkpoints.is_empty())
        .map(|automation| automation.id.clone())
    {
        tx.modify::<Automation>(&id, |automation| {
            for checkpoint in automation.checkpoints.values_mut() {
                let volumes = checkpoint.volumes.remove(former);
                checkpoint.volumes.extend(volumes.map(|volumes| (node.clone(), volumes)));
            }
            let ends = automation.moves.values_mut().flat_map(|moving| [&mut moving.from, &mut moving.to]);
            ends.filter(|end| *end == former).for_each(|end| *end = node.clone());
        })?;
    }
    orphan_tasks(tx, former, "its machine has rejoined as another node", |_, _| true)
}

/// Returns the nodes that have a named volume, the one with the current copy at the end.
pub(crate) fn holders<'a>(tables: &'a Tables, name: &str) -> impl DoubleEndedIterator<Item = &'a NodeId> + use<'a> {
    let record = tables.volumes().named(name).filter(|volume| is_directory(volume) && !volume.removing);
    let nodes = record.into_iter().flat_map(|volume| &volume.nodes);

    let is_replaced = |node: &NodeId| record.is_some_and(|volume| volume.replaced_on.contains(node));
    let mut nodes: Vec<&NodeId> =
        nodes.filter(|node| tables.nodes().get(node).is_some() && !is_replaced(node)).collect();
    nodes.sort_by_key(|node| !claims::is_outdated(tables, name, node));
    nodes.into_iter()
}

/// Returns the nodes that are back with a replaced copy of a volume, and can set it aside.
pub(crate) fn replaced_copies<'a>(tables: &'a Tables, name: &str) -> impl Iterator<Item = &'a NodeId> + use<'a> {
    let nodes = tables.volumes().named(name).into_iter().flat_map(|volume| &volume.replaced_on);
    let is_able = |node: &Node| node.status.state == NodeState::Ready && node.description.protocol >= Protocol::CLAIMS;
    nodes.filter(move |id| tables.nodes().get(id).is_some_and(|node| is_able(node)))
}

/// The nodes on which a job finds the data of its named volumes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct DataNodes {
    /// The nodes that have all of the volumes; empty if the volumes are on different nodes, or one is lost.
    pub(crate) nodes: BTreeSet<NodeId>,
    pub(crate) volumes: Vec<String>,
}

/// Returns where a job has to run; `None` if it mounts no volume that exists, or may start without its data.
pub(crate) fn data_nodes(tables: &Tables, job: &JobSpec) -> Option<DataNodes> {
    let may_leave = |labels| VolumePolicy::of_labels(labels) == Ok(VolumePolicy::Anywhere);
    if may_leave(&job.labels) || may_leave(&job.container.labels) {
        return None;
    }
    let mut found: Option<DataNodes> = None;
    for name in job.container.mounts.iter().filter_map(Mount::local_volume) {
        let is_lost = claims::lost_volume(tables, name).is_some();
        let nodes = if is_lost { BTreeSet::new() } else { current_holders(tables, name) };
        if is_lost || !nodes.is_empty() {
            let found = found.get_or_insert_with(|| DataNodes { nodes: nodes.clone(), volumes: Vec::new() });
            found.nodes.retain(|node| nodes.contains(node));
            found.nodes.retain(|_| !moves::is_held(tables, name));
            found.volumes.push(name.to_owned());
        }
    }
    found
}

/// Like [`holders`], but without the copies of a project's volume that the project does not use.
fn current_holders(tables: &Tables, name: &str) -> BTreeSet<NodeId> {
    let Some(project) = tables.volumes().named(name).and_then(|volume| volume.project.as_ref()) else {
        return holders(tables, name).cloned().collect();
    };
    let users = tables.tasks().by(RecordIndex::Project, project).filter(|task| task.desired <= TaskState::Running);
    let used: BTreeSet<&NodeId> = users
        .filter(|task| names_of(tables, task).any(|own| own == name))
        .filter_map(|task| task.node.as_ref())
        .collect();
    holders(tables, name).filter(|node| used.contains(node)).chain(holders(tables, name).next_back()).cloned().collect()
}

/// Returns the volumes and images that must not be pruned on any node.
pub(crate) fn in_use(tables: &Tables) -> ResourcesInUse {
    let mut in_use = ResourcesInUse::default();
    let mut add = |container: &ContainerSpec, image: &str, user: &str| {
        in_use.images.insert(image.to_owned());
        in_use.images.extend(container.mounts.iter().filter_map(Mount::image).map(str::to_owned));
        let volumes = container.mounts.iter().filter_map(Mount::named_volume);
        in_use.volumes.extend(volumes.map(|name| (name.to_owned(), user.to_owned())));
    };
    let services: Vec<_> = tables.services().iter().filter(|service| needs_resources(tables, service)).collect();
    for service in &services {
        let previous = service.previous.as_deref().filter(|_| is_cluster(tables) || is_updating(service));
        for spec in previous.into_iter().chain([&service.spec]) {
            add(&spec.task.container, spec.task.image_key(), &format!("service {}", service.spec.name));
        }
    }
    let projects: BTreeSet<&str> =
        tables.services().iter().filter_map(|service| Some(service.spec.compose.as_ref()?.project.as_str())).collect();
    let revisions = || projects.iter().flat_map(|project| revisions::restorable(tables, project));
    let jobs = tables
        .jobs()
        .iter()
        .filter(|job| !job.status.state.is_final())
        .map(|job| (&*job.spec, format!("job {}", job.label())));
    let crons = tables.queue().into_iter().flat_map(|queue| &queue.crons);
    for (spec, user) in jobs.chain(crons.map(|(name, cron)| (&cron.spec.request.spec, format!("schedule {name}")))) {
        add(&spec.container, spec.image.as_ref().map_or(&spec.container.image, |image| &image.id), &user);
    }
    // Unlike an image, a snapshot cannot be fetched again when a job that has ended is requeued.
    let schedules = tables.queue().into_iter().flat_map(|queue| queue.crons.values());
    let specs = tables.jobs().iter().map(|job| &*job.spec).chain(schedules.map(|cron| &cron.spec.request.spec));
    in_use.images.extend(specs.filter_map(|spec| Some(spec.code.as_ref()?.image.as_ref()?.id.clone())));

    // A service that names its image by id, as after a rollback, could not start again without it: the name may have moved on.
    let existing = tables.services().iter().filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed);
    let of_projects = existing.filter(|service| service.spec.compose.is_some());
    for service in of_projects {
        in_use.images.extend(service.spec.task.image.as_ref().map(|image| image.id.clone()));

        let kept = if needs_resources(tables, service) { &mut in_use.images } else { &mut in_use.images_of_stopped };
        kept.extend(crate::tasks::deployed_image::of_service(tables, service).map(str::to_owned));
    }

    // Otherwise, `image prune` removes on a standalone machine what Docker's would.
    in_use.images.extend(revisions().filter(|_| is_cluster(tables)).map(|spec| spec.task.image_key().to_owned()));
    let definitions =
        tables.services().iter().flat_map(|service| service.previous.as_deref().into_iter().chain([&service.spec]));
    in_use.images.extend(definitions.chain(revisions()).flat_map(|spec| spec.task.mount_images.keys().cloned()));
    for service in services {
        in_use.services.insert(service.spec.name.clone());
        // Tasks contain the expanded names of templated volumes, and the release that a paused update has left in their
        // slot.
        for task in tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running) {
            in_use.volumes.extend(names_of(tables, task).map(|name| (name, format!("service {}", service.spec.name))));
            in_use.images.insert(task.spec.image_key().to_owned());
        }

        let scope = ClaimScope::of_service(&service.spec);
        let claimed = claims::of_service(tables, &service.spec.name).flat_map(|record| &record.claim.data);
        for data in claimed.filter(|data| data.kind.is_volume() && scope.covers(data)) {
            in_use.volumes.entry(data.source.clone()).or_insert_with(|| format!("service {}", service.spec.name));
        }
    }

    let holders = tables.services().iter().filter(|service| {
        service.spec.lifecycle != ServiceLifecycle::Removed && !service.spec.labels.contains_key(label::JOB)
    });
    let scopes = holders.map(|service| (service.id.clone(), ClaimScope::of_service(&service.spec)));
    in_use.claim_holders = ClaimHolders::Services(scopes.collect());
    in_use
}

/// Whether a service's volumes and images are protected from pruning. In a cluster they always are. On a standalone
/// machine only containers protect them, as in Docker, and services that are about to get a container, or that a request
/// would start.
fn needs_resources(tables: &Tables, service: &Service) -> bool {
    let is_active = || is_updating(service) || tables.tasks_of(&service.id).any(|task| !task.status.state.is_final());
    service.spec.lifecycle != ServiceLifecycle::Removed
        && !service.spec.labels.contains_key(label::JOB)
        && (is_cluster(tables) || is_active() || is_started_by_request(tables, service))
}

/// Whether a service is asleep, or one that can sleep depends on it.
fn is_started_by_request(tables: &Tables, service: &Service) -> bool {
    let can_wake =
        |other: &Service| other.spec.sleep_after.is_some() && other.spec.lifecycle == ServiceLifecycle::Running;
    let project = service.spec.compose.as_ref().map(|origin| origin.project.as_str());
    let mut neighbours = project.into_iter().flat_map(|project| tables.services().by(RecordIndex::Project, project));

    service.spec.is_asleep() || neighbours.any(|other| can_wake(other) && depends_on(tables, other, &service.spec.name))
}

fn is_updating(service: &Service) -> bool {
    service.update.as_ref().is_some_and(|update| update.completed.is_none())
}

/// Records how the volumes that belong to no project are moved and backed up, which their labels on the node say.
pub(crate) fn record_settings(
    tx: &mut Tx<'_>,
    node: &NodeId,
    settings: &BTreeMap<String, BTreeMap<String, String>>,
) -> Result<(), StoreError> {
    let with_settings = |volume: &ClusterVolume| {
        let mut changed = volume.clone();
        changed.spec.take_settings(settings.get(&volume.spec.name)?);
        (changed != *volume).then_some(changed)
    };
    let own = tx.volumes().iter().filter(|volume| {
        volume.external && volume.nodes.last() == Some(node) && moves::move_of(tx, &volume.spec.name).is_none()
    });
    let changed: Vec<_> = own.filter_map(|volume| with_settings(volume)).collect();
    changed.into_iter().try_for_each(|volume| tx.put(volume))
}
