//! Services for the Engine API, one at a time: creating, changing, rolling back and removing them.

mod check;
mod resolve;
mod rollback;

use std::sync::Arc;

use hoist_proto::{
    id::{NodeId, ServiceId},
    spec::{
        RecordMeta, RevisionCause, RoutedService, Service, ServiceLifecycle, ServiceMode, ServiceSpec, Task,
        TaskExplanation, UpdateState, UpdateStatus,
    },
};
use hoist_scheduler::SchedulerSnapshot;
use hoist_store::{RecordKind, StoreError, Tables, Tx};

use super::{ControlApi, ControlError, archived, devices, limits};
use crate::{
    claims,
    hash::spec_hash,
    jobs::archive,
    networks::mesh,
    placement::{self, AffinityResolver, rebalance},
    revisions, routes,
    tasks::displayed,
};

pub(super) use check::check_name;

/// The digits of a container's id that `ps` prints.
const SHORT_ID_LENGTH: usize = 12;

/// The definition that a service is changed to.
#[derive(Debug, Clone, PartialEq)]
pub enum ServiceChange {
    To(Box<ServiceSpec>),
    /// The definition before its last change.
    Back,
}

/// Credentials that a changed service pulls with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RegistryAuthFrom {
    /// The new definition's credentials, or else those of the definition that it replaces.
    #[default]
    Spec,
    /// The credentials of the previous definition.
    PreviousSpec,
}

impl ControlApi {
    /// Returns every service that is neither being removed nor [archived](Self::archived_records).
    pub fn services(&self) -> Vec<Arc<Service>> {
        self.inner
            .store
            .view(|tables| tables.services().iter().filter(|service| is_visible_to_clients(service)).cloned().collect())
    }

    /// Returns the routes that the label of a container must leave alone.
    pub fn taken_routes(&self) -> Vec<RoutedService> {
        self.inner.store.view(|tables| {
            let is_leaving =
                |name: &str| tables.services().named(name).is_some_and(|service| !is_visible_to_clients(service));
            let routed = routes::served_services(tables).into_iter().map(|served| served.routed);
            routed.filter(|routed| !is_leaving(&routed.name)).collect()
        })
    }

    /// Returns a service by its id, name or id prefix.
    pub fn service(&self, name: &str) -> Result<Arc<Service>, ControlError> {
        self.inner.store.view(|tables| match find(tables, name) {
            Err(ControlError::NoSuchService(_)) => Ok(archived::read(archived::find(tables, name)?)?.service),
            found => found.cloned(),
        })
    }

    /// Returns all tasks that are not [archived](Self::archived_records).
    pub fn tasks(&self) -> Vec<Arc<Task>> {
        self.inner.store.view(|tables| tables.tasks().iter().map(|task| displayed(tables, task)).collect())
    }

    /// Returns the tasks of a service.
    pub fn tasks_of(&self, service: &ServiceId) -> Vec<Arc<Task>> {
        self.inner.store.view(|tables| {
            let Some(attempt) = tables.archived_attempts().get(service) else {
                return tables.tasks_of(service).map(|task| displayed(tables, task)).collect();
            };

            let records = archived::read(attempt).inspect_err(|error| tracing::error!(%error, "cannot list tasks"));
            records.map(|records| records.tasks).unwrap_or_default()
        })
    }

    /// Returns the id of a node, found by its id, host name or id prefix.
    pub fn node_id(&self, name: &str) -> Result<NodeId, ControlError> {
        self.inner.store.view(|tables| {
            let missing = || ControlError::NoSuchNode(name.to_owned());
            if let Some(node) = tables.nodes().named(name) {
                return Ok(node.id.clone());
            }
            let mut found = tables.nodes().iter().filter(|node| !name.is_empty() && node.id.as_str().starts_with(name));
            match (found.next(), found.next()) {
                (Some(node), None) => Ok(node.id.clone()),
                (Some(_), Some(_)) => Err(ControlError::Ambiguous { kind: "node", name: name.to_owned() }),
                _ => Err(missing()),
            }
        })
    }

    /// Creates a service.
    #[hoist_toolbox::boxed]
    pub async fn create_service(&self, mut spec: ServiceSpec) -> Result<ServiceId, ControlError> {
        check::check(&spec)?;
        let id = ServiceId::random();
        self.inner
            .store
            .update(|tx| {
                resolve::resolve(tx, &mut spec)?;
                routes::prepare(tx, &mut spec).map_err(ControlError::Refused)?;
                limits::check_tasks(tx, std::iter::once(&spec))?;
                mesh::check(tx, &id, &spec).map_err(ControlError::Refused)?;
                let service = Service {
                    id: id.clone(),
                    meta: RecordMeta::default(),
                    spec_hash: spec_hash(&spec),
                    spec,
                    previous: None,
                    update: None,
                    virtual_ips: Vec::new(),
                    mesh: None,
                };
                put(tx, service)
            })
            .await?;
        Ok(id)
    }

    /// Returns why none of the current nodes can ever run the service's tasks, which then wait for a node that can.
    pub fn unmet_devices(&self, service: &ServiceId) -> Option<String> {
        self.inner.store.view(|tables| {
            let spec = &tables.services().get(service)?.spec;
            devices::why_unsatisfiable(tables, spec).map(|why| format!("service {} has to wait: {why}", spec.name))
        })
    }

    /// Updates a service unless it has changed since `version`, which the caller has read.
    #[hoist_toolbox::boxed]
    pub async fn update_service(
        &self,
        id: &ServiceId,
        version: u64,
        change: ServiceChange,
        auth: RegistryAuthFrom,
    ) -> Result<(), ControlError> {
        let version = self.restore_for_update(id, version).await?;
        let image = if change == ServiceChange::Back { self.find_previous_images(id).await? } else { None };
        let plan = |tx: &Tx<'_>| {
            let there = tx.services().get(id).filter(|service| is_visible_to_clients(service));
            let there = there.ok_or_else(|| ControlError::NoSuchService(id.to_string()))?;
            if there.meta.version != version {
                return Err(ControlError::OutOfSequence { name: there.spec.name.clone() });
            }

            let changed = match &change {
                ServiceChange::To(spec) => {
                    check::check_change(&there.spec, spec)?;
                    limits::check_tasks(tx, std::iter::once(&**spec))?;
                    changed(tx, there, (**spec).clone(), auth)?
                }
                ServiceChange::Back => rollback::rolled_back(tx, there, image.clone())?,
            };
            mesh::check(tx, id, &changed.spec).map_err(ControlError::Refused)?;
            placement::check_change(tx, &changed).map_err(ControlError::Precondition)?;
            Ok(changed)
        };

        let store = &self.inner.store;
        if store.view(|tables| tables.tasks_of(id).any(|task| claims::of_task(tables, task).is_some())) {
            let preview = store.update(|tx| plan(tx)).await?;
            self.check_data_of_successors(&[preview]).await?;
        }

        let cause =
            if change == ServiceChange::Back { RevisionCause::ServiceRollback } else { RevisionCause::ServiceUpdate };
        let source = revisions::RevisionSource { author: self.author.clone(), ..revisions::RevisionSource::new(cause) };
        store.update(|tx| put_with_revision(tx, plan(tx)?, &source)).await
    }

    /// Explains for each node whether it can take a task, and why the task prefers one node. `id` may also be
    /// `SERVICE.SLOT`, or the name or id of the task's container.
    pub fn explain(&self, id: &str) -> Result<TaskExplanation, ControlError> {
        let is_container = |container: &Option<String>| {
            id.len() >= SHORT_ID_LENGTH && container.as_ref().is_some_and(|container| container.starts_with(id))
        };
        let is_named = |task: &Task| {
            task.name == id
                || format!("{}.{}", task.service_name, task.slot) == id
                || is_container(&task.status.container_id)
        };
        let newest = self.inner.store.view(|tables| {
            let newest = tables.tasks().iter().filter(|task| is_named(task)).max_by_key(|task| task.meta.created);

            // A job's task is named `SERVICE.SLOT.ID`.
            let has_name = |name: &str| name == id || name.rsplit_once('.').is_some_and(|(slot, _)| slot == id);
            let archived = tables.archived_attempts().iter().flat_map(|attempt| &attempt.tasks);
            let mut archived = archived.filter(|task| has_name(&task.name) || is_container(&task.container_id));
            newest.map(|task| &task.id).or_else(|| Some(&archived.next()?.id)).cloned()
        });
        let task = self.task(newest.as_ref().map_or(id, |id| id.as_str()))?;
        let mut asked = task.clone();
        if asked.slot != 0 {
            // Except in a global service, a placed task could have been assigned to another node, so explain it as if
            // it were not placed yet.
            asked.node = None;
        }
        let (placement, home) = self.inner.store.view(|tables| {
            let home = AffinityResolver::default().find(tables, &asked).explain(tables);
            (SchedulerSnapshot::of(tables).explain(&asked), home)
        });
        Ok(TaskExplanation { task, placement, home })
    }

    /// Moves a service's tasks from nodes with many of them to nodes with fewer, following its update settings. Returns
    /// the number of tasks that are moved.
    #[hoist_toolbox::boxed]
    pub async fn rebalance(&self, name: &str) -> Result<usize, ControlError> {
        self.inner
            .store
            .update(|tx| {
                let service = find(tx, name)?.clone();
                if !matches!(service.spec.mode, ServiceMode::Replicated { .. }) {
                    return Err(ControlError::Refused(format!(
                        "service {name} is not replicated: only replicated services can be rebalanced"
                    )));
                }
                Ok(rebalance(tx, &service)?)
            })
            .await
    }

    /// Removes a service. Its name is free at once; its containers are removed as they stop.
    #[hoist_toolbox::boxed]
    pub async fn remove_service(&self, name: &str) -> Result<Arc<Service>, ControlError> {
        self.inner
            .store
            .update(|tx| {
                if let Err(ControlError::NoSuchService(_)) = find(tx, name) {
                    let id = archived::find(tx, name)?.id.clone();
                    archive::restore(tx, &id)?;
                }

                let service = find(tx, name)?.clone();
                tx.modify::<Service>(&service.id, |service| retire(&mut service.spec, &service.id))?;
                Ok(service)
            })
            .await
    }
}

/// Marks a service as removed, and frees its name.
pub(crate) fn retire(spec: &mut ServiceSpec, id: &ServiceId) {
    spec.lifecycle = ServiceLifecycle::Removed;
    // Compose services keep their names: they are found by their project until they are gone.
    if spec.compose.is_none() {
        spec.name = format!("{}~{id}", spec.name);
    }
}

/// Returns whether a service exists as far as clients are concerned.
pub(crate) fn is_visible_to_clients(service: &Service) -> bool {
    service.spec.lifecycle != ServiceLifecycle::Removed
}

/// Returns a service by its id, name or id prefix.
pub(crate) fn find<'a>(tables: &'a Tables, name: &str) -> Result<&'a Arc<Service>, ControlError> {
    let missing = || ControlError::NoSuchService(name.to_owned());
    let by_id = name.parse().ok().and_then(|id| tables.services().get(&id));
    if let Some(service) =
        by_id.or_else(|| tables.services().named(name)).filter(|service| is_visible_to_clients(service))
    {
        return Ok(service);
    }
    let mut found = tables
        .services()
        .iter()
        .filter(|service| is_visible_to_clients(service) && service.id.as_str().starts_with(name));
    match (found.next(), found.next()) {
        (Some(service), None) if !name.is_empty() => Ok(service),
        (Some(_), Some(_)) if !name.is_empty() => {
            Err(ControlError::Ambiguous { kind: "service", name: name.to_owned() })
        }
        _ => Err(missing()),
    }
}

/// Writes a changed service. If that replaces tasks of a project, it becomes a part of the project's history.
fn put_with_revision(
    tx: &mut Tx<'_>,
    service: Service,
    source: &revisions::RevisionSource,
) -> Result<(), ControlError> {
    let replaces_tasks = tx.services().get(&service.id).is_some_and(|there| there.spec_hash != service.spec_hash);
    let Some(origin) = service.spec.compose.as_ref().filter(|_| replaces_tasks) else { return put(tx, service) };

    let baseline = revisions::begin(tx, &origin.project)?;
    put(tx, service)?;
    Ok(revisions::record(tx, baseline, source)?)
}

fn put(tx: &mut Tx<'_>, service: Service) -> Result<(), ControlError> {
    routes::check(routes::RouteFiles::stored(tx), &[&service.spec])
        .map_err(|refusal| ControlError::Conflict(refusal.to_string()))?;
    let name = service.spec.name.clone();
    tx.put(service).map_err(|error| match error {
        StoreError::NameTaken { kind: RecordKind::Service, .. } => {
            ControlError::Conflict(format!("name conflicts with an existing object: service {name} already exists"))
        }
        other => other.into(),
    })
}

pub(super) fn changed(
    tx: &Tx<'_>,
    there: &Service,
    mut spec: ServiceSpec,
    auth: RegistryAuthFrom,
) -> Result<Service, ControlError> {
    if spec.name != there.spec.name {
        return Err(ControlError::Refused("renaming services is not supported".into()));
    }
    if std::mem::discriminant(&spec.mode) != std::mem::discriminant(&there.spec.mode) {
        return Err(ControlError::Refused("service mode change is not allowed".into()));
    }
    // Keep the settings that the Engine API has no field for.
    spec.compose.clone_from(&there.spec.compose);
    spec.depends_on.clone_from(&there.spec.depends_on);
    routes::prepare(tx, &mut spec).map_err(ControlError::Refused)?;
    // The compose file's digest no longer describes the service.
    let own = spec_hash(&ServiceSpec { compose: None, ..spec.clone() });
    if let Some(origin) = &mut spec.compose
        && own != spec_hash(&ServiceSpec { compose: None, ..there.spec.clone() })
    {
        origin.config_hash = format!("updated-{}", &own[..16]);
    }
    match auth {
        RegistryAuthFrom::Spec if spec.task.registry_auth.is_none() => {
            spec.task.registry_auth.clone_from(&there.spec.task.registry_auth);
        }
        RegistryAuthFrom::PreviousSpec => {
            let previous = there.previous.as_ref().and_then(|previous| previous.task.registry_auth.clone());
            spec.task.registry_auth = previous;
        }
        RegistryAuthFrom::Spec => {}
    }
    let attached = |spec: &ServiceSpec| (spec.task.container.networks.clone(), spec.task.container.files.clone());
    if attached(&spec) != attached(&there.spec) {
        resolve::resolve(tx, &mut spec)?;
    }

    let mut service = there.clone();
    service.spec_hash = spec_hash(&spec);
    service.spec = spec;

    // The queue would not know of new tasks, and the old ones hold the job's output.
    let changes_tasks = service.spec_hash != there.spec_hash || service.spec.mode != there.spec.mode;
    if changes_tasks && there.spec.labels.contains_key(hoist_proto::label::JOB) {
        return Err(ControlError::Refused(format!(
            "cannot change the tasks of service {}: it belongs to a job; use \"hoist job requeue\" to run the job again",
            there.spec.name
        )));
    }

    // A change that replaces no task, such as scaling, must neither end the watch over a release nor become what it is rolled
    // back to.
    let state = there.update.as_ref().map(|update| update.state);
    let is_under_way = matches!(state, Some(UpdateState::Updating | UpdateState::RollbackStarted));
    if is_under_way && service.spec_hash == there.spec_hash {
        if let Some(previous) = service.previous.as_mut().filter(|_| service.spec.mode != there.spec.mode) {
            previous.mode = service.spec.mode;
        }
        return Ok(service);
    }

    if there.previous.is_none() || !crate::tasks::release::is_unproven(tx, there) {
        service.previous = crate::tasks::release::rollback_target(tx, there, there.spec.clone());
    }
    // A paused update continues when the service is written again.
    let unfinished = there.update.as_ref().is_some_and(|update| update.completed.is_none());
    service.update = (unfinished || service.spec_hash != there.spec_hash).then(|| UpdateStatus {
        state: UpdateState::Updating,
        started: tx.now(),
        completed: None,
        message: "update in progress".into(),
    });
    Ok(service)
}
