//! `down`: removes containers in reverse order of dependency, then networks, and volumes if requested.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use hoist_convert::pre_start;
use hoist_proto::{
    id::{ServiceId, VolumeId},
    spec::{
        ClaimScope, ClusterClaim, ClusterNetwork, DataKind, DownOptions, ImageRemoval, NodeState, ProjectEvent, Route,
        Service, ServiceLifecycle, TaskSpec,
    },
};
use hoist_store::{RecordIndex, Tables, Tx};
use tokio::sync::mpsc;

use super::{down_volumes, lifecycle::chosen};
use crate::control::{
    ControlApi, ControlError, EventStream,
    watch::{OperationFailure, OperationProgress, ProgressWatcher, all_containers_gone, all_gone, left_running},
};
use crate::tasks::short_name;
use crate::{claims, deletion_orders::DeletionOrder, revisions, routes, tasks::node_name};

/// How long agents have to confirm that networks and volumes are removed, once the records are gone.
const REMOVAL_ACK_TIMEOUT: Duration = Duration::from_secs(30);

/// The objects that a `down` is removing.
#[derive(Debug, Default)]
pub(super) struct PendingRemovals {
    services: BTreeSet<ServiceId>,
    /// Those of them whose anonymous volumes do not count as data.
    pub(super) untied: BTreeSet<ServiceId>,
    /// The named volumes that are to be deleted, if nothing else needs them.
    pub(super) volumes: Vec<VolumeId>,
    /// `Network NAME`, `Volume NAME`: the removals that agents will report.
    pub(super) resources: Vec<String>,
    images: Vec<String>,
    /// The networks and volumes that stay, each with the service of another project that uses it.
    pub(super) shared: Vec<(String, String)>,
    /// The removals that cannot be completed because a node is down.
    pub(super) unfinished: Vec<String>,
}

impl ControlApi {
    /// Stops and removes a project's containers and networks, and whatever else the options ask for.
    pub fn down(&self, name: &str, options: DownOptions) -> EventStream {
        let name = name.to_owned();
        self.request(|control, events| async move { control.run_down(&name, options, &events).await })
    }

    pub(super) async fn run_down(
        &self,
        name: &str,
        options: DownOptions,
        events: &mpsc::Sender<ProjectEvent>,
    ) -> Result<(), OperationFailure> {
        self.adopt_containers(name).await?;
        let before = self.services_of(name);
        let mut watcher = self.watcher(events);
        let order = self.inner.deletions.begin(Some(events));
        let outcome = self
            .inner
            .store
            .update(|tx| {
                if options.volumes && options.services.is_empty() {
                    down_volumes::restore_claimed_records(tx, name, &options)?;
                }
                let going = mark(tx, name, &options)?;
                if options.volumes {
                    going.services.iter().for_each(|id| order.add(id.as_str()));
                }
                give_up_lost_anonymous_volumes(tx, &going)?;
                // An interruption would leave services that need their history.
                if !self.is_interruptible {
                    revisions::forget_if_gone(tx, name)?;
                }
                watcher.record_baseline(tx, going.services.iter().cloned());
                watcher.watch_resources(tx, name);
                Ok(going)
            })
            .await;
        let mut going = match outcome {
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

        let ending = watcher.watch_until(|tables, _| all_containers_gone(tables, &going.services));
        self.follow_ending(&before, events, ending).await?;
        let forgotten = self.inner.store.update(|tx| {
            if options.services.is_empty() {
                routes::held::release_project(tx, name)?;
            }
            revisions::forget_if_gone(tx, name)
        });
        forgotten.await.map_err(ControlError::from)?;
        self.remove_resources(&mut going, order, &mut watcher, events).await?;
        watcher.watch_until(|tables, _| all_gone(tables, &going.services)).await?;
        if options.volumes {
            let kept =
                self.inner.store.view(|tables| down_volumes::unreachable_anonymous(tables, name, &options, &going));
            going.unfinished.extend(kept);
        }

        if let Some(message) = self.inner.store.view(|tables| orphan_warning(tables, name, &options)) {
            let _ = events.send(ProjectEvent::Warning { message }).await;
        }

        // A confined user only removes the project's own images.
        let confinement = self.confinement(name)?;
        for image in &going.images {
            let own = confinement.as_ref().map(|confinement| confinement.own_image(image));
            self.remove_image(own.as_ref().unwrap_or(image), events).await;
        }
        if going.unfinished.is_empty() { Ok(()) } else { Err(OperationFailure(going.unfinished.join("\n"))) }
    }

    /// Orders the deletion of the named volumes, and waits until they and the networks are gone.
    pub(super) async fn remove_resources(
        &self,
        going: &mut PendingRemovals,
        order: Arc<DeletionOrder>,
        watcher: &mut ProgressWatcher,
        events: &mpsc::Sender<ProjectEvent>,
    ) -> Result<(), OperationFailure> {
        let store = &self.inner.store;
        let mut marked = Vec::new();
        if !going.volumes.is_empty() && order.holds() {
            marked = store.update(|tx| down_volumes::mark(tx, going, &order)).await.map_err(ControlError::from)?;
        }
        for (resource, user) in going.shared.iter().cloned() {
            let error = Some(format!("{user} uses it"));
            let _ = events.send(ProjectEvent::Resource { resource, state: "Kept".into(), error }).await;
        }

        watcher.removals.expect_from(store.view(|tables| down_volumes::holders(tables, &marked)));
        let outcome = tokio::select! {
            biased;
            outcome = self.wait_for_removals(going, watcher) => outcome,
            () = events.closed() => Err(OperationFailure("the command was interrupted".into())),
        };
        drop(order);

        for volume in store.view(|tables| down_volumes::survivors(tables, &marked, &watcher.removals)) {
            tracing::info!(volume = volume.spec.name, "a volume was not deleted, and stays with its project");
            store.update(|tx| down_volumes::restore_record(tx, volume)).await.map_err(ControlError::from)?;
        }
        outcome
    }

    async fn wait_for_removals(
        &self,
        going: &PendingRemovals,
        watcher: &mut ProgressWatcher,
    ) -> Result<(), OperationFailure> {
        let reported = watcher.watch_until(|tables, removals| {
            let up = tables.nodes().iter().any(|node| node.status.state == NodeState::Ready);
            let is_awaited = |resource: &str| {
                up && !removals.is_reported(resource)
                    || removals.silent_holders(resource).any(|node| !down_volumes::is_down(tables, node))
            };
            let missing = going.resources.iter().find(|resource| is_awaited(resource));
            missing.map_or(OperationProgress::Done, |resource| OperationProgress::Pending(resource.clone()))
        });
        let outcome = match tokio::time::timeout(REMOVAL_ACK_TIMEOUT, reported).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(failure)) => return Err(failure),
            Err(_) => Err(OperationFailure("networks and volumes are still being removed".into())),
        };

        let silent = going.resources.iter().find_map(|resource| watcher.removals.silent_holders(resource).next());
        let Some(node) = silent else { return outcome };
        let node = self.inner.store.view(|tables| node_name(tables, node));
        Err(OperationFailure(format!(
            "node {node} has not confirmed the removal of its volumes; repeat the command when it answers again"
        )))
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

/// Ends the claims of removed nodes on the anonymous volumes that this `down` would have deleted or given up there.
fn give_up_lost_anonymous_volumes(tx: &mut Tx<'_>, going: &PendingRemovals) -> Result<(), ControlError> {
    claims::record::end_lost(tx, |record, data| {
        data.kind == DataKind::AnonymousVolume && going.services.contains(&record.claim.service)
    })?;
    Ok(())
}

/// Names a service or a job that is not being removed and `uses` something.
pub(super) fn other_user(tx: &Tx<'_>, uses: impl Fn(&TaskSpec) -> bool) -> Option<String> {
    let mut staying = tx.services().iter().filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed);
    let user = &staying.find(|service| uses(&service.spec.task))?.spec;

    Some(match user.labels.get(hoist_proto::label::JOB_NUMBER) {
        Some(number) => format!("until \"hoist job rm {number}\", the container of that job"),
        None => format!("service {}", user.name),
    })
}

/// A service of another tool may have been recorded before its network, and then has only the name of that.
fn is_on(service: &Service, network: &ClusterNetwork) -> bool {
    let task = &service.spec.task;
    task.networks.contains(&network.id) || task.container.networks.iter().any(|own| own.network == network.spec.name)
}

fn name_in_file(service: &Service) -> String {
    pre_start::owner(service).map_or(short_name(service), String::as_str).to_owned()
}

fn is_orphan(service: &Service, options: &DownOptions) -> bool {
    options.known.as_ref().is_some_and(|known| !known.contains(&name_in_file(service)))
}

/// Names the services that keep running after a whole project's `down`, such as one that a rollback has brought back.
fn orphan_warning(tables: &Tables, project: &str, options: &DownOptions) -> Option<String> {
    let services = tables.services().by(RecordIndex::Project, project);
    let running = services.filter(|service| service.spec.lifecycle == ServiceLifecycle::Running);
    let orphans: Vec<&str> =
        running.filter(|service| is_orphan(service, options)).map(|service| short_name(service)).collect();

    (options.services.is_empty() && !orphans.is_empty()).then(|| {
        format!(
            "these services are not in the compose file, and stay: {}; --remove-orphans removes them",
            orphans.join(", ")
        )
    })
}

/// Marks the project's services and networks for removal, in one transaction.
fn mark(tx: &mut Tx<'_>, project: &str, options: &DownOptions) -> Result<PendingRemovals, ControlError> {
    let mut going = PendingRemovals { images: options.images_in_file.clone(), ..PendingRemovals::default() };
    let mut networks: Vec<_> = tx.networks().by(RecordIndex::Project, project).cloned().collect();
    networks.retain(|network| !options.external_networks.contains(&network.spec.name));
    let volumes: Vec<_> = tx.volumes().by(RecordIndex::Project, project).cloned().collect();
    if options.volumes {
        let selected = volumes.iter().filter(|volume| options.service_volumes.contains(&volume.spec.name));
        going.volumes = selected.map(|volume| volume.id.clone()).collect();
    }

    // A service in the file need not have been created.
    let is_absent = |name: &String| {
        options.known.as_ref().is_some_and(|known| known.contains(name))
            && tx.services().named(&hoist_convert::service_name(project, name)).is_none()
    };
    let mut names: Vec<String> = options.services.iter().filter(|name| !is_absent(name)).cloned().collect();
    if options.remove_orphans && !options.services.is_empty() {
        let orphans = tx.services().by(RecordIndex::Project, project).filter(|service| is_orphan(service, options));
        names.extend(orphans.map(|service| short_name(service).to_owned()));
    }
    if names.is_empty() && !options.services.is_empty() {
        return Ok(going);
    }
    let has_anonymous =
        |record: &Arc<ClusterClaim>| record.claim.all_data().any(|data| data.kind == DataKind::AnonymousVolume);
    let has_volumes = !volumes.is_empty() || tx.claims().by(RecordIndex::Project, project).any(has_anonymous);
    let services = match chosen(tx, project, &names, &[]) {
        // Volumes left by an earlier `down` still count as a project.
        Err(ControlError::NoSuchProject(_)) if !networks.is_empty() || (options.volumes && has_volumes) => Vec::new(),
        Err(ControlError::NoSuchProject(_)) if !routes::held::of_project(tx, project).is_empty() => Vec::new(),
        // The history keeps the project's secrets.
        Err(ControlError::NoSuchProject(_)) if !tx.revisions_of(project).is_empty() => Vec::new(),
        other => other?,
    };
    let stays = |service: &Arc<Service>| {
        let is_inactive = options.services.is_empty() && options.inactive.contains(&name_in_file(service));
        is_inactive || is_orphan(service, options) && !options.remove_orphans
    };
    let (staying, leaving): (Vec<_>, Vec<_>) = services.into_iter().partition(stays);
    super::file_dependencies::apply_to_end(tx, &leaving, &options.dependencies)?;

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
        // Other services may stay, if only because the command is interrupted.
        routes::held::hold(tx, service, Route::is_protected)?;
        if ClaimScope::of_service(&service.spec) != ClaimScope::Everything {
            going.untied.insert(service.id.clone());
        }
        going.unfinished.extend(tx.tasks_of(&service.id).filter_map(|task| left_running(tx, task)));
        match options.images {
            Some(ImageRemoval::All) => going.images.push(service.spec.task.container.image.clone()),
            Some(ImageRemoval::Local)
                if service.spec.task.container.image == format!("{project}-{}", short_name(service)) =>
            {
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
    for network in networks.iter().filter(|network| !staying.iter().any(|service| is_on(service, network))) {
        let resource = format!("Network {}", network.spec.name);
        if let Some(user) = other_user(tx, |task| task.networks.contains(&network.id)) {
            going.shared.push((resource, user));
            continue;
        }
        going.resources.push(resource);
        tx.modify::<ClusterNetwork>(&network.id, |network| network.removing = true)?;
    }
    if options.volumes {
        going.volumes = down_volumes::select(&volumes, &staying, options);
    }
    Ok(going)
}
