//! `down`: removes containers in reverse order of dependency, then networks, and volumes if requested.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use hoist_convert::pre_start;
use hoist_proto::{
    id::{NodeId, ServiceId},
    spec::{
        ClusterNetwork, ClusterVolume, DataKind, DownOptions, ImageRemoval, Mount, NodeState, ProjectEvent, Service,
        ServiceLifecycle, TaskSpec,
    },
};
use hoist_store::{RecordIndex, Tx};
use tokio::sync::mpsc;

use super::lifecycle::chosen;
use crate::control::{
    ControlApi, ControlError, EventStream,
    watch::{OperationFailure, OperationProgress, ProgressWatcher, all_gone, out_of_reach},
};
use crate::{
    claims, revisions,
    tasks::{node_name, unreachable_hint},
};

/// How long agents have to confirm that networks and volumes are removed, once the records are gone.
const REMOVAL_ACK_TIMEOUT: Duration = Duration::from_secs(30);

/// The objects that a `down` is removing.
#[derive(Debug, Default)]
struct PendingRemovals {
    services: BTreeSet<ServiceId>,
    /// `Network NAME`, `Volume NAME`: the removals that agents will report.
    resources: Vec<String>,
    /// The nodes that have each of these volumes.
    holders: BTreeMap<String, BTreeSet<NodeId>>,
    images: Vec<String>,
    /// The networks and volumes that stay, each with the service of another project that uses it.
    shared: Vec<(String, String)>,
    /// The removals that cannot be completed because a node is down.
    unfinished: Vec<String>,
}

impl ControlApi {
    /// Stops and removes a project's containers and networks, and whatever else the options ask for.
    pub fn down(&self, name: &str, options: DownOptions) -> EventStream {
        let name = name.to_owned();
        self.request(|control, events| async move { control.run_down(&name, options, &events).await })
    }

    async fn run_down(
        &self,
        name: &str,
        options: DownOptions,
        events: &mpsc::Sender<ProjectEvent>,
    ) -> Result<(), OperationFailure> {
        let mut watcher = self.watcher(events);
        let outcome = self
            .inner
            .store
            .update(|tx| {
                let going = mark(tx, name, &options)?;
                give_up_lost_volumes(tx, &going)?;
                revisions::forget_if_gone(tx, name)?;
                watcher.record_baseline(tx, going.services.iter().cloned());
                watcher.watch_resources(tx, name);
                watcher.removals.expect_from(going.holders.clone());
                Ok(going)
            })
            .await;
        let going = match outcome {
            Err(ControlError::NoSuchProject(_)) if !options.images_in_file.is_empty() => {
                PendingRemovals { images: options.images_in_file.clone(), ..PendingRemovals::default() }
            }
            Err(ControlError::NoSuchProject(_)) => {
                let message = format!("no resource found to remove for project {name:?}");
                let _ = events.send(ProjectEvent::Warning { message }).await;
                return Ok(());
            }
            other => other?,
        };
        watcher.watch_until(|tables, _| all_gone(tables, &going.services)).await?;
        for (resource, user) in going.shared.iter().cloned() {
            let error = Some(format!("{user} uses it"));
            let _ = events.send(ProjectEvent::Resource { resource, state: "Kept".into(), error }).await;
        }
        let acknowledged = watcher.watch_until(|tables, removals| {
            let up = tables.nodes().iter().any(|node| node.status.state == NodeState::Ready);
            let missing = going.resources.iter().find(|resource| up && !removals.is_complete(resource));
            missing.map_or(OperationProgress::Done, |resource| OperationProgress::Pending(resource.clone()))
        });
        match tokio::time::timeout(REMOVAL_ACK_TIMEOUT, acknowledged).await {
            Ok(outcome) => outcome?,
            Err(_) => return Err(self.unconfirmed_removal(&going, &watcher)),
        }
        for image in &going.images {
            self.remove_image(image, events).await;
        }
        if going.unfinished.is_empty() { Ok(()) } else { Err(OperationFailure(going.unfinished.join("\n"))) }
    }

    fn unconfirmed_removal(&self, going: &PendingRemovals, watcher: &ProgressWatcher) -> OperationFailure {
        let Some(node) = going.resources.iter().find_map(|resource| watcher.removals.silent_holder(resource)) else {
            return OperationFailure("networks and volumes are still being removed".into());
        };

        let node = self.inner.store.view(|tables| node_name(tables, node));
        OperationFailure(format!(
            "node {node} has not confirmed the removal of its volumes; when it answers again, see \"hoist volume ls --all-nodes\""
        ))
    }

    async fn remove_image(&self, image: &str, events: &mpsc::Sender<ProjectEvent>) {
        let line = |state: &str, error| ProjectEvent::Resource {
            resource: format!("Image {image}"),
            state: state.to_owned(),
            error,
        };
        let event = match self.inner.images.remove(image).await {
            Ok(true) => line("Removed", None),
            Ok(false) => return,
            // Another project may be using the resource, which does not make this `down` fail.
            Err(error) => line("Kept", Some(error)),
        };
        let _ = events.send(event).await;
    }
}

/// Ends the claims of removed nodes on the volumes that this `down` would have deleted or given up there.
fn give_up_lost_volumes(tx: &mut Tx<'_>, going: &PendingRemovals) -> Result<(), ControlError> {
    claims::record::end_lost(tx, |record, data| match data.kind {
        DataKind::AnonymousVolume => going.services.contains(&record.claim.service),
        DataKind::Volume => going.resources.contains(&format!("Volume {}", data.source)),
        DataKind::Directory | DataKind::File | DataKind::Disk => false,
    })?;
    Ok(())
}

/// Returns whether a volume's name can have come from a template, such as `data-{{.Task.Slot}}`.
fn fills_in(name: &str, template: &str) -> bool {
    let ends = template.split_once("{{").zip(template.rsplit_once("}}"));
    ends.is_some_and(|((start, _), (_, end))| name.starts_with(start) && name.ends_with(end))
}

/// Names a service or a job that is not being removed and `uses` something.
fn other_user(tx: &Tx<'_>, uses: impl Fn(&TaskSpec) -> bool) -> Option<String> {
    let mut staying = tx.services().iter().filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed);
    let user = &staying.find(|service| uses(&service.spec.task))?.spec;

    Some(match user.labels.get("hoist.job.number") {
        Some(number) => format!("until \"hoist job rm {number}\", the container of that job"),
        None => format!("service {}", user.name),
    })
}

/// Marks the project's objects for removal, in one transaction.
fn mark(tx: &mut Tx<'_>, project: &str, options: &DownOptions) -> Result<PendingRemovals, ControlError> {
    let mut going = PendingRemovals { images: options.images_in_file.clone(), ..PendingRemovals::default() };
    let mut networks: Vec<_> = tx.networks().by(RecordIndex::Project, project).cloned().collect();
    networks.retain(|network| !options.external_networks.contains(&network.spec.name));
    let volumes: Vec<_> = tx.volumes().by(RecordIndex::Project, project).cloned().collect();
    // A service in the file need not have been created.
    let is_absent = |name: &String| {
        options.known.as_ref().is_some_and(|known| known.contains(name))
            && tx.services().named(&hoist_convert::service_name(project, name)).is_none()
    };
    let names: Vec<String> = options.services.iter().filter(|name| !is_absent(name)).cloned().collect();
    if names.is_empty() && !options.services.is_empty() {
        return Ok(going);
    }
    let services = match chosen(tx, project, &names, &[]) {
        // Volumes left by an earlier `down` still count as a project.
        Err(ControlError::NoSuchProject(_)) if !networks.is_empty() || (options.volumes && !volumes.is_empty()) => {
            Vec::new()
        }
        other => other?,
    };
    let key =
        |service: &Service| service.spec.compose.as_ref().map(|origin| origin.service.clone()).unwrap_or_default();
    let stays = |service: &Arc<Service>| {
        let name = pre_start::owner(service).cloned().unwrap_or_else(|| key(service));
        let is_orphan = options.known.as_ref().is_some_and(|known| !known.contains(&name));
        is_orphan && !options.remove_orphans || options.services.is_empty() && options.inactive.contains(&name)
    };
    let (staying, leaving): (Vec<_>, Vec<_>) = services.into_iter().partition(stays);
    // Finish an earlier `down` that was interrupted.
    let unfinished: Vec<_> = tx
        .services()
        .by(RecordIndex::Project, project)
        .filter(|service| service.spec.lifecycle == ServiceLifecycle::Removed)
        .map(|service| service.id.clone())
        .collect();
    going.services.extend(unfinished);
    for service in &leaving {
        going.services.insert(service.id.clone());
        going.unfinished.extend(tx.tasks_of(&service.id).filter_map(|task| out_of_reach(tx, task)));
        match options.images {
            Some(ImageRemoval::All) => going.images.push(service.spec.task.container.image.clone()),
            Some(ImageRemoval::Local) if service.spec.task.container.image == format!("{project}-{}", key(service)) => {
                going.images.push(service.spec.task.container.image.clone());
            }
            _ => {}
        }
        tx.modify::<Service>(&service.id, |service| {
            service.spec.lifecycle = ServiceLifecycle::Removed;
            service.spec.stop_timeout = options.timeout;
            service.spec.remove_volumes = options.volumes;
        })?;
    }
    going.images.sort();
    going.images.dedup();
    if !options.services.is_empty() {
        return Ok(going);
    }
    for network in networks.iter().filter(|network| !staying.iter().any(|s| s.spec.task.networks.contains(&network.id)))
    {
        let resource = format!("Network {}", network.spec.name);
        if let Some(user) = other_user(tx, |task| task.networks.contains(&network.id)) {
            going.shared.push((resource, user));
            continue;
        }
        going.resources.push(resource);
        tx.modify::<ClusterNetwork>(&network.id, |network| network.removing = true)?;
    }
    let staying_volume = |id| staying.iter().any(|service| service.spec.task.volumes.contains(id));
    let is_in_use = |volume: &ClusterVolume| match (&options.volume_names, &options.volumes_in_use) {
        (Some(names), _) if !volume.external => {
            let mut templates =
                volumes.iter().filter(|other| other.key == volume.key && names.contains(&other.spec.name));
            names.contains(&volume.spec.name)
                || templates.any(|template| fills_in(&volume.spec.name, &template.spec.name))
        }
        (_, Some(keys)) => volume.key.as_ref().is_some_and(|key| keys.contains(key)),
        (_, None) => true,
    };
    for volume in volumes.iter().filter(|volume| options.volumes && !staying_volume(&volume.id) && is_in_use(volume)) {
        let is_down = |node: &&NodeId| tx.nodes().get(node).is_some_and(|node| node.status.state == NodeState::Down);
        if let Some(node) = volume.nodes.iter().find(is_down) {
            going.unfinished.push(format!(
                "volume {} is kept, because it is on {}",
                volume.spec.name,
                unreachable_hint(tx, node)
            ));
            continue;
        }
        let resource = format!("Volume {}", volume.spec.name);
        let mounts = |task: &TaskSpec| {
            task.container.mounts.iter().filter_map(Mount::named_volume).any(|name| name == volume.spec.name)
        };
        if let Some(user) = other_user(tx, |task| task.volumes.contains(&volume.id) || mounts(task)) {
            going.shared.push((resource, user));
            continue;
        }

        let holders = volume.nodes.iter().filter(|node| tx.nodes().get(node).is_some());
        going.holders.insert(resource.clone(), holders.cloned().collect());
        going.resources.push(resource);
        tx.modify::<ClusterVolume>(&volume.id, |volume| volume.removing = true)?;
    }
    Ok(going)
}
