//! `stop`, `start`, `scale` and `rm`: changes to services that exist.

use std::{collections::BTreeSet, sync::Arc};

use hoist_convert::pre_start;
use hoist_proto::{
    id::ServiceId,
    spec::{
        DependencyCondition, ProjectEvent, RmOptions, ScaleOptions, Service, ServiceLifecycle, ServiceMode,
        StartOptions, StopOptions, Task, TaskState,
    },
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};
use tokio::sync::mpsc;

use super::file_dependencies;
use crate::control::confine::{FoundObjects, Review};
use crate::control::{
    ControlApi, ControlError, EventStream, limits,
    watch::{OperationFailure, all_gone, all_restored, all_stopped},
};
use crate::placement::checkpoints;
use crate::tasks::{self, release};
use crate::{rollback, routes};

/// Returns the project's services with these names, along with the steps that prepare them. Without names, returns all
/// services except inactive ones.
pub(super) fn chosen(
    tables: &Tables,
    project: &str,
    names: &[String],
    inactive: &[String],
) -> Result<Vec<Arc<Service>>, ControlError> {
    let all: Vec<Arc<Service>> = tables.services().by(RecordIndex::Project, project).cloned().collect();
    if all.is_empty() {
        return Err(ControlError::NoSuchProject(project.to_owned()));
    }
    let key = |service: &Service| service.spec.compose.as_ref().map(|origin| origin.service.clone());
    if let Some(unknown) = names.iter().find(|name| !all.iter().any(|s| key(s).as_ref() == Some(*name))) {
        return Err(ControlError::NoSuchService(unknown.clone()));
    }
    Ok(all
        .into_iter()
        .filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed)
        .filter(|service| {
            let is_in =
                |list: &[String]| key(service).iter().chain(pre_start::owner(service)).any(|name| list.contains(name));
            if names.is_empty() { !is_in(inactive) } else { is_in(names) }
        })
        .collect())
}

/// Whether this is a `pre_start` step that does not run again when its service is stopped and started: it has succeeded, or
/// it belongs to a release that was rolled back.
fn is_settled_step(tables: &Tables, step: &Service) -> bool {
    if pre_start::owner(step).is_none() {
        return false;
    }
    let wanted: Vec<_> = tables.tasks_of(&step.id).filter(|task| task.desired <= TaskState::Running).collect();

    let has_succeeded = |task: &Task| task.status.state == TaskState::Complete && task.spec_hash == step.spec_hash;
    let is_withdrawn =
        |task: &Task| task.status.state != TaskState::Running && release::is_step_of_rolled_back(tables, step);
    !wanted.is_empty() && wanted.iter().all(|task| has_succeeded(task) || is_withdrawn(task))
}

impl ControlApi {
    /// Stops services and keeps their containers; dependents first.
    pub fn stop(&self, name: &str, options: StopOptions) -> EventStream {
        let name = name.to_owned();
        self.request(|control, events| async move { control.run_stop(&name, options, &events).await })
    }

    /// Starts stopped services and their dependencies.
    pub fn start(&self, name: &str, options: StartOptions) -> EventStream {
        let name = name.to_owned();
        self.request(|control, events| async move { control.run_start(&name, options, &events).await })
    }

    /// Changes how many containers services have.
    pub fn scale(&self, name: &str, options: ScaleOptions) -> EventStream {
        let name = name.to_owned();
        self.request(|control, events| async move { control.run_scale(&name, options, &events).await })
    }

    /// Removes the containers of services that are stopped.
    pub fn rm(&self, name: &str, options: RmOptions) -> EventStream {
        let name = name.to_owned();
        self.request(|control, events| async move { control.run_rm(&name, options, &events).await })
    }

    async fn run_stop(
        &self,
        name: &str,
        options: StopOptions,
        events: &mpsc::Sender<ProjectEvent>,
    ) -> Result<(), OperationFailure> {
        self.adopt_containers(name).await?;
        let before = self.services_of(name);
        let mut watcher = self.watcher(events);
        let services = self
            .inner
            .store
            .update(|tx| {
                let mut services = chosen(tx, name, &options.services, &options.inactive)?;
                services.retain(|service| !is_settled_step(tx, service));
                file_dependencies::apply_to_end(tx, &services, &options.dependencies)?;
                for service in &services {
                    give_up_unproven_release(tx, &service.id)?;
                    tx.modify::<Service>(&service.id, |service| {
                        service.spec.lifecycle = ServiceLifecycle::Stopped;
                        service.spec.stop_timeout = options.timeout;
                    })?;
                }
                self.release_dependents(tx, services.iter().map(|service| &service.id))?;
                watcher.record_baseline(tx, services.iter().map(|service| service.id.clone()));
                Ok::<_, ControlError>(services)
            })
            .await?;
        let ids: BTreeSet<ServiceId> = services.iter().map(|service| service.id.clone()).collect();
        self.follow_ending(&before, events, watcher.watch_until(|tables, _| all_stopped(tables, &ids))).await?;
        watcher.watch_until(|tables, _| all_restored(tables, &ids)).await
    }

    async fn run_start(
        &self,
        name: &str,
        options: StartOptions,
        events: &mpsc::Sender<ProjectEvent>,
    ) -> Result<(), OperationFailure> {
        self.adopt_containers(name).await?;
        let one_off_gpus = self.one_off_gpus(name).await?;
        let mut watcher = self.watcher(events);
        let services = self
            .inner
            .store
            .update(|tx| {
                let recorded = chosen(tx, name, &options.services, &options.inactive)?;
                file_dependencies::apply_to_start(tx, &recorded, &options.dependencies)?;

                let mut services = chosen(tx, name, &options.services, &options.inactive)?;
                if !options.no_deps {
                    add_dependencies(tx, &mut services);
                }
                services.retain(|service| !is_settled_step(tx, service));
                self.review_start(tx, name, &services, one_off_gpus)?;
                for service in &services {
                    start(tx, service)?;
                    if options.no_deps && waits_for_others(tx, service, &services) {
                        tx.modify::<Service>(&service.id, |service| service.spec.start_alone = true)?;
                    }
                }
                watcher.record_baseline(tx, services.iter().map(|service| service.id.clone()));
                Ok::<_, ControlError>(services)
            })
            .await?;
        let ids: Vec<ServiceId> = services.iter().map(|service| service.id.clone()).collect();
        self.watch_up(&mut watcher, &ids, options.wait, options.wait_timeout).await?;
        self.report_ready(&ids, events).await;
        Ok(())
    }

    /// Refuses to start what the project's rule no longer allows.
    fn review_start(
        &self,
        tables: &Tables,
        project: &str,
        services: &[Arc<Service>],
        one_off_gpus: u64,
    ) -> Result<(), ControlError> {
        let Some(confinement) = self.confinement_in(tables, project)? else { return Ok(()) };
        let is_started = |service: &Service| {
            let mut wanted = tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running);
            service.spec.lifecycle == ServiceLifecycle::Running && wanted.all(|task| !task.status.state.is_final())
        };

        let found = FoundObjects::new();
        for service in services.iter().filter(|service| !is_started(service)) {
            let mut review = Review::new(tables, &confinement, &found);
            review.started(&service.spec.task.container, one_off_gpus);
            review.finish()?;
        }
        Ok(())
    }

    async fn run_scale(
        &self,
        name: &str,
        options: ScaleOptions,
        events: &mpsc::Sender<ProjectEvent>,
    ) -> Result<(), OperationFailure> {
        self.adopt_containers(name).await?;
        let mut watcher = self.watcher(events);
        let names: Vec<String> = options.scale.keys().cloned().collect();
        let found = self.find_used(name).await;
        let one_off_gpus = self.one_off_gpus(name).await?;
        let services = self
            .inner
            .store
            .update(|tx| {
                let services = chosen(tx, name, &names, &[])?;
                let mut scaled = Vec::new();
                for service in &services {
                    let origin = service.spec.compose.as_ref();
                    let key = origin.map_or(&service.spec.name, |origin| &origin.service);
                    let Some(&count) = options.scale.get(key) else { continue };
                    if count > 1 && origin.is_some_and(|origin| origin.container_name.is_some()) {
                        return Err(ControlError::Conflict(format!(
                            "service {key:?} has a container_name and cannot be scaled beyond one container"
                        )));
                    }
                    let ServiceMode::Replicated { .. } = service.spec.mode else {
                        return Err(ControlError::Conflict(format!(
                            "service {key:?} is not a replicated service and cannot be scaled"
                        )));
                    };
                    let mut spec = service.spec.clone();
                    spec.mode = ServiceMode::Replicated { replicas: count };
                    spec.lifecycle = ServiceLifecycle::Running;
                    scaled.push((service.id.clone(), spec));
                }
                limits::check_tasks(tx, scaled.iter().map(|(_, spec)| spec))?;
                if let Some(confinement) = self.confinement_in(tx, name)? {
                    let specs: Vec<_> = scaled.iter().map(|(_, spec)| spec).collect();
                    let mut review = Review::new(tx, &confinement, &found).with_plan(&specs, &[], &[]);
                    review.planned_services(one_off_gpus);
                    review.finish()?;
                }
                for (id, spec) in scaled {
                    tx.modify::<Service>(&id, |service| service.spec = spec)?;
                }
                watcher.record_baseline(tx, services.iter().map(|service| service.id.clone()));
                Ok::<_, ControlError>(services)
            })
            .await?;
        let ids: Vec<ServiceId> = services.iter().map(|service| service.id.clone()).collect();
        self.watch_up(&mut watcher, &ids, false, None).await?;
        self.report_ready(&ids, events).await;
        Ok(())
    }

    async fn run_rm(
        &self,
        name: &str,
        options: RmOptions,
        events: &mpsc::Sender<ProjectEvent>,
    ) -> Result<(), OperationFailure> {
        self.adopt_containers(name).await?;
        let before = self.services_of(name);
        let mut watcher = self.watcher(events);
        let order = self.inner.deletions.begin(Some(events));
        let (going, running) = self
            .inner
            .store
            .update(|tx| {
                let services = chosen(tx, name, &options.services, &options.inactive)?;
                if options.stop {
                    file_dependencies::apply_to_end(tx, &services, &options.dependencies)?;
                }

                let (mut going, mut running) = (BTreeSet::new(), Vec::new());
                for service in services {
                    let never_started =
                        |state| service.spec.lifecycle == ServiceLifecycle::Created && state <= TaskState::Ready;
                    let stopped = tx
                        .tasks_of(&service.id)
                        .map(|task| task.status.state)
                        .all(|state| state.is_final() || never_started(state));
                    if !stopped && !options.stop {
                        running.push(service.spec.compose.as_ref().map_or_else(String::new, |o| o.service.clone()));
                        continue;
                    }
                    going.insert(service.id.clone());
                    routes::held::hold(tx, &service, |_| true)?;
                    if options.volumes {
                        order.add(service.id.as_str());
                    }
                    tx.modify::<Service>(&service.id, |service| {
                        service.spec.lifecycle = ServiceLifecycle::Removed;
                        service.spec.stop_timeout = options.timeout;
                        service.spec.remove_volumes = options.volumes;
                    })?;
                }
                self.release_dependents(tx, going.iter())?;
                watcher.record_baseline(tx, going.iter().cloned());
                Ok::<_, ControlError>((going, running))
            })
            .await?;
        for service in running.iter().filter(|service| options.services.contains(service)) {
            let message = format!("service {service:?} is running, and only stopped containers are removed");
            let _ = events.send(ProjectEvent::Warning { message }).await;
        }
        self.follow_ending(&before, events, watcher.watch_until(|tables, _| all_gone(tables, &going))).await
    }

    fn release_dependents<'a>(
        &self,
        tx: &mut Tx<'_>,
        ending: impl Iterator<Item = &'a ServiceId>,
    ) -> Result<(), StoreError> {
        let starting = self.inner.starts.services();
        let services: Vec<_> = ending.filter_map(|id| tx.services().get(id)).cloned().collect();
        services.iter().try_for_each(|service| tasks::release_dependents(tx, service, &starting))
    }
}

/// Rolls back a release that is stopped before it has proved itself, so that `start` brings back what has served: a routed
/// one beside its predecessor, or one whose writes `undo_data` can still undo.
fn give_up_unproven_release(tx: &mut Tx<'_>, id: &ServiceId) -> Result<(), StoreError> {
    let Some(service) = tx.services().get(id).cloned() else { return Ok(()) };
    let has_predecessor =
        tx.tasks_of(id).any(|task| task.desired == TaskState::Running && task.spec_hash != service.spec_hash);
    let is_unproven = has_predecessor && release::is_routed(&service) || checkpoints::has_begun_trial(tx, &service);
    let is_due = is_unproven && release::may_be_rolled_back(&service);
    let Some(previous) =
        service.previous.clone().filter(|spec| is_due && tasks::missing_record(tx, &spec.task).is_none())
    else {
        return Ok(());
    };

    let why = "it was stopped before its update had finished".to_owned();
    tracing::info!(service = service.spec.name, why, "rolling back");
    let restored = tasks::rolled_back(&service, *previous, tx.now(), why);
    rollback::store(tx, restored)
}

/// Adds the services that these need in order to start.
fn add_dependencies(tables: &Tables, services: &mut Vec<Arc<Service>>) {
    let mut next = 0;
    while let Some(service) = services.get(next).cloned() {
        next += 1;
        for dependency in &service.spec.depends_on {
            if let Some(other) = tables.services().named(&dependency.service)
                && other.spec.lifecycle != ServiceLifecycle::Removed
                && !services.iter().any(|known| known.id == other.id)
            {
                services.push(other.clone());
            }
        }
    }
}

/// Returns whether a service would wait for one that is not `starting`.
fn waits_for_others(tables: &Tables, service: &Service, starting: &[Arc<Service>]) -> bool {
    service.spec.depends_on.iter().any(|dependency| {
        starting.iter().all(|other| other.spec.name != dependency.service)
            && tasks::dependency_state(tables, dependency) != tasks::DependencyState::Met
    })
}

fn start(tx: &mut Tx<'_>, service: &Service) -> Result<(), ControlError> {
    let over: Vec<_> = tx
        .tasks_of(&service.id)
        .filter(|task| task.desired <= TaskState::Running && task.status.state.is_final())
        .map(|task| task.id.clone())
        .collect();
    for task in over {
        tx.modify::<Task>(&task, |task| task.desired = TaskState::Shutdown)?;
    }
    if service.spec.is_asleep() {
        tx.modify::<Service>(&service.id, |service| service.spec.wake())?;
    }
    // `up --no-deps` was meant for that start only.
    if service.spec.start_alone && tasks::can_await_dependencies(tx, service) {
        tx.modify::<Service>(&service.id, |service| service.spec.start_alone = false)?;
    }
    // As with Compose, a dependency that was removed only matters if its health or its result does.
    for (index, dependency) in service.spec.depends_on.iter().enumerate() {
        if dependency.condition == DependencyCondition::ServiceStarted
            && tx.services().named(&dependency.service).is_none()
        {
            tx.modify::<Service>(&service.id, |service| service.spec.depends_on[index].required = false)?;
        }
    }
    if service.spec.lifecycle != ServiceLifecycle::Running {
        tx.modify::<Service>(&service.id, |service| service.spec.lifecycle = ServiceLifecycle::Running)?;
    }
    Ok(())
}

/// Starts a service and its dependencies, as far as a reboot has stopped them or they could not start. One that a user has
/// stopped, or that has exited by itself, stays so.
pub(in crate::control) fn resume(tx: &mut Tx<'_>, service: Arc<Service>) -> Result<(), ControlError> {
    let mut services = vec![service];
    add_dependencies(tx, &mut services);

    for service in services.iter().filter(|service| service.spec.lifecycle == ServiceLifecycle::Running) {
        if tx.was_interrupted(&service.id) || tx.was_rejected(&service.id) {
            tracing::info!(service = service.spec.name, "a service that can sleep needs this one, so it starts again");
            start(tx, service)?;
        }
    }
    Ok(())
}
