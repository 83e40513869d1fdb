//! Tracks which nodes have which volumes, and which volumes and images the cluster needs.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::{
    id::NodeId,
    label,
    spec::{
        Automation, ClusterVolume, ContainerSpec, JobSpec, Mount, ResourcesInUse, Service, ServiceLifecycle, TaskState,
        VolumePolicy,
    },
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};

use super::{
    moves,
    volumes::{is_directory, names_of, noted},
};
use crate::{networks::is_cluster, revisions, tasks::orphan_tasks};

/// Records that a node has exactly these named volumes.
pub(crate) fn record(tx: &mut Tx<'_>, node: &NodeId, volumes: &[String]) -> Result<(), StoreError> {
    let present: BTreeSet<&str> = volumes.iter().map(String::as_str).collect();
    // The scheduler records a volume before the node has created it.
    let tasks = tx.tasks_on(node).filter(|task| !task.status.state.is_final());
    let expected: BTreeSet<String> = tasks.flat_map(|task| names_of(tx, task)).collect();
    let is_gone = |volume: &ClusterVolume| {
        let name = &volume.spec.name;
        volume.nodes.contains(node)
            && !present.contains(name.as_str())
            && !expected.contains(name)
            && !name.contains("{{")
            && moves::move_of(tx, name).is_none()
    };
    let gone: Vec<_> = tx.volumes().iter().filter(|volume| is_gone(volume)).map(|volume| volume.id.clone()).collect();
    for id in gone {
        tx.modify::<ClusterVolume>(&id, |volume| volume.nodes.retain(|other| other != node))?;
    }
    // During a move, both nodes may have the volume or lack it, and the move decides where it is.
    let present: Vec<&str> = present.into_iter().filter(|name| moves::move_of(tx, name).is_none()).collect();
    for name in present {
        match tx.volumes().named(name).cloned() {
            None => tx.put(noted(name.to_owned(), None, node))?,
            // Insert the node at the front, so that the copy that tasks used last remains the current one.
            Some(volume) if !volume.nodes.contains(node) && is_directory(&volume) => {
                tx.modify::<ClusterVolume>(&volume.id, |volume| volume.nodes.insert(0, node.clone()))?;
            }
            Some(_) => {}
        }
    }
    Ok(())
}

/// Lets a rejoined machine take the place of its former node, for the volumes that it still has.
pub(crate) fn inherit(tx: &mut Tx<'_>, node: &NodeId, former: &NodeId, volumes: &[String]) -> Result<(), StoreError> {
    let inherited =
        volumes.iter().filter_map(|name| tx.volumes().named(name)).filter(|volume| volume.nodes.contains(former));
    for id in inherited.map(|volume| volume.id.clone()).collect::<Vec<_>>() {
        tx.modify::<ClusterVolume>(&id, |volume| {
            volume.nodes.retain(|other| other != node);
            volume.nodes.iter_mut().filter(|other| *other == former).for_each(|other| *other = node.clone());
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

/// Returns the nodes that have a named volume, the one that tasks used last at the end.
pub(crate) fn holders<'a>(tables: &'a Tables, name: &str) -> impl DoubleEndedIterator<Item = &'a NodeId> + use<'a> {
    let record = tables.volumes().named(name).filter(|volume| is_directory(volume) && !volume.removing);
    record.into_iter().flat_map(|volume| &volume.nodes).filter(|node| tables.nodes().get(node).is_some())
}

/// The nodes on which a job finds the data of its named volumes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct DataNodes {
    /// The nodes that have all of the volumes; empty if the volumes are on different nodes.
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
        let nodes = current_holders(tables, name);
        if !nodes.is_empty() {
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
    // On a standalone machine, `image prune` removes what Docker's would.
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
    }
    in_use
}

/// Whether a service's volumes and images are protected from pruning. In a cluster they always are. On a standalone
/// machine only containers protect them, as in Docker, and services that are about to get a container.
fn needs_resources(tables: &Tables, service: &Service) -> bool {
    let is_active = || is_updating(service) || tables.tasks_of(&service.id).any(|task| !task.status.state.is_final());
    service.spec.lifecycle != ServiceLifecycle::Removed
        && !service.spec.labels.contains_key(label::JOB)
        && (is_cluster(tables) || is_active())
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
