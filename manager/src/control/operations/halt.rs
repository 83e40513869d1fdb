//! Withdraws what a command has not done when it fails or is interrupted, so that nothing happens after its end.
//!
//! This is for projects on one machine. A cluster goes on towards the state that it was given, and so does an update with
//! an `update_config` or a route, which has its own way to end.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use hoist_proto::{
    clock::Timestamp,
    id::ServiceId,
    spec::{
        ClusterNetwork, FailureAction, ProjectEvent, Service, ServiceLifecycle, ServiceMode, Task, TaskState,
        TaskStatus, UpdateState,
    },
};
use hoist_store::{RecordIndex, StoreError, Tables, Tx};
use tokio::{sync::mpsc, time::Instant};

use crate::{
    control::{
        ControlApi, ControlError,
        watch::{OperationFailure, OperationProgress, ProgressWatcher},
    },
    networks::is_cluster,
    placement::checkpoints,
    tasks::{self, has_own_update, release},
};

/// How long a failed command waits for healthy dependencies, and for the containers that are being replaced or started.
const SETTLE_TIMEOUT: Duration = Duration::from_mins(2);

/// The services that commands are starting. One that ends must not withdraw what another still waits for.
#[derive(Default)]
pub(in crate::control) struct RunningStarts(Mutex<Vec<Weak<[ServiceId]>>>);

impl RunningStarts {
    /// The services count as being started until the result is dropped.
    pub(super) fn begin(&self, services: &[ServiceId]) -> Arc<[ServiceId]> {
        let start: Arc<[ServiceId]> = services.into();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&start));
        start
    }

    pub(super) fn services(&self) -> BTreeSet<ServiceId> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().filter_map(Weak::upgrade).flat_map(|start| start.to_vec()).collect()
    }
}

impl ControlApi {
    /// Runs a step of a command, and fails if the command is interrupted before that has ended.
    pub(super) async fn unless_interrupted<T, E: Into<OperationFailure>>(
        &self,
        events: &mpsc::Sender<ProjectEvent>,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, OperationFailure> {
        let is_interruptible = self.is_interruptible && !self.inner.store.view(is_cluster);
        tokio::select! {
            biased;
            () = events.closed(), if is_interruptible => Err(OperationFailure("the command was interrupted".into())),
            outcome = step => outcome.map_err(Into::into),
        }
    }

    /// Lets the containers that are on their way start, and keeps the others from starting later. The health of
    /// dependencies is not awaited beyond the user's `deadline`.
    pub(super) async fn halt_start(
        &self,
        watcher: &mut ProgressWatcher,
        services: &[ServiceId],
        deadline: Option<Instant>,
    ) -> Result<(), ControlError> {
        if self.inner.store.view(is_cluster) || self.inner.cancel.is_cancelled() {
            return Ok(());
        }

        // One failure must not leave the services down that have nothing to do with it.
        let latest = Instant::now() + SETTLE_TIMEOUT;
        let can_start = |tables: &Tables, service: &Service| is_on_its_way(tables, service) || is_next(tables, service);
        self.wait_while_any(watcher, services, deadline.unwrap_or(latest).min(latest), can_start).await;
        self.wait_while_any(watcher, services, Instant::now() + SETTLE_TIMEOUT, is_on_its_way).await;

        let events = watcher.events.clone();
        let began = watcher.began;
        let halted = self.inner.store.update(|tx| {
            let mut exempt = self.inner.starts.services();
            let updating = supervised(tx, services, began);
            // A bad release that is undone must not leave the services down that wait for it.
            if !events.is_closed() {
                let rolls_back = |id: &&ServiceId| tx.services().get(id).is_some_and(|service| can_be_undone(service));
                exempt.extend(with_dependents(tx, &updating.iter().filter(rolls_back).cloned().collect()));
            }
            exempt.extend(updating);
            exempt.extend(watcher.taken_over(tx));

            services.iter().filter(|id| !exempt.contains(*id)).try_for_each(|id| halt(tx, id))
        });
        Ok(halted.await?)
    }

    async fn wait_while_any(
        &self,
        watcher: &mut ProgressWatcher,
        services: &[ServiceId],
        deadline: Instant,
        is_pending: impl Fn(&Tables, &Service) -> bool,
    ) {
        let events = watcher.events.clone();
        let settled = watcher.watch_until(|tables, _| {
            let mut all = services.iter().filter_map(|id| tables.services().get(id));
            let pending = all.find(|service| is_pending(tables, service));
            pending.map_or(OperationProgress::Done, |service| OperationProgress::Pending(service.spec.name.clone()))
        });
        let _ = tokio::time::timeout_at(deadline, self.unless_interrupted(&events, settled)).await;
    }

    pub(super) fn services_of(&self, project: &str) -> Vec<Arc<Service>> {
        self.inner.store.view(|tables| tables.services().by(RecordIndex::Project, project).cloned().collect())
    }

    /// Waits for services to end. After an interruption, those whose turn has not come are as they were `before`.
    pub(super) async fn follow_ending(
        &self,
        before: &[Arc<Service>],
        events: &mpsc::Sender<ProjectEvent>,
        ending: impl Future<Output = Result<(), OperationFailure>>,
    ) -> Result<(), OperationFailure> {
        let interruption =
            match self.unless_interrupted(events, async { Ok::<_, OperationFailure>(ending.await) }).await {
                Ok(outcome) => return outcome,
                Err(interruption) => interruption,
            };

        let restored = self.inner.store.update(|tx| before.iter().try_for_each(|service| restore(tx, service)));
        restored.await.map_err(ControlError::from)?;
        Err(interruption)
    }
}

fn wanted_tasks(tables: &Tables, service: &Service) -> Vec<Arc<Task>> {
    tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running).cloned().collect()
}

fn lacks_tasks(service: &Service, wanted: &[Arc<Task>]) -> bool {
    matches!(service.spec.mode, ServiceMode::Replicated { replicas } if wanted.len() < replicas as usize)
}

fn can_be_undone(service: &Service) -> bool {
    release::is_rolled_back(service) || tasks::update_config(service).failure_action == FailureAction::Rollback
}

/// Whether a container of the service is being stopped, created or started, and waits for no dependency.
fn is_on_its_way(tables: &Tables, service: &Service) -> bool {
    if service.spec.lifecycle != ServiceLifecycle::Running || !tasks::is_on_one_machine(tables, &service.spec) {
        return false;
    }
    if checkpoints::why_stuck(tables, &service.id).is_some() {
        return false;
    }

    let is_moving = |task: &Arc<Task>| match task.status.state {
        TaskState::New | TaskState::Pending => task.status.error.is_none() && !tasks::awaits_queue(task),
        TaskState::Ready if task.desired == TaskState::Ready => {
            task.start_after.is_none()
                && tasks::may_start(tables, service)
                && tasks::starts_after_others(tables, service).is_none_or(|other| tasks::is_ending(tables, other))
        }
        state => state < TaskState::Running,
    };
    let wanted = wanted_tasks(tables, service);
    tasks::is_ending(tables, service) || lacks_tasks(service, &wanted) || wanted.iter().any(is_moving)
}

/// Whether a container of the service starts once its running dependencies are ready.
fn is_next(tables: &Tables, service: &Service) -> bool {
    service.spec.lifecycle == ServiceLifecycle::Running
        && tasks::is_on_one_machine(tables, &service.spec)
        && tables.tasks_of(&service.id).any(|task| task.desired == TaskState::Ready && !task.status.state.is_final())
        && tasks::awaits_first_runs(tables, service)
}

/// Returns the services whose update or rollback goes on.
fn supervised(tables: &Tables, services: &[ServiceId], began: Timestamp) -> BTreeSet<ServiceId> {
    let goes_on = |service: &&Arc<Service>| {
        let is_rejected = wanted_tasks(tables, service).iter().any(|task| task.status.state == TaskState::Rejected);
        service.update.as_ref().is_some_and(|update| match update.state {
            UpdateState::Updating if release::outlasts_dependencies(service) && can_be_undone(service) => true,
            UpdateState::Updating => has_own_update(service) && !is_rejected && tasks::may_start(tables, service),
            UpdateState::RollbackStarted => true,
            UpdateState::RollbackCompleted => update.started >= began,
            _ => false,
        })
    };

    services
        .iter()
        .filter_map(|id| tables.services().get(id))
        .filter(goes_on)
        .map(|service| service.id.clone())
        .collect()
}

fn with_dependents(tables: &Tables, services: &BTreeSet<ServiceId>) -> BTreeSet<ServiceId> {
    let mut pending: Vec<_> = services.iter().filter_map(|id| tables.services().get(id)).collect();
    let mut found = BTreeSet::new();
    while let Some(service) = pending.pop() {
        if found.insert(service.id.clone()) {
            pending.extend(tables.dependents_of(&service.spec.name));
        }
    }
    found
}

/// Leaves a service's containers as they are now.
fn halt(tx: &mut Tx<'_>, id: &ServiceId) -> Result<(), StoreError> {
    let Some(service) = tx.services().get(id).cloned() else { return Ok(()) };
    let spec = &service.spec;
    if spec.lifecycle != ServiceLifecycle::Running || !tasks::is_on_one_machine(tx, spec) || service.is_in_queue() {
        return Ok(());
    }

    let wanted = wanted_tasks(tx, &service);
    for task in &wanted {
        if tasks::restarts_for(tx, &service, task).is_some() {
            tasks::skip_restart(tx, &task.id)?;
        }
    }

    let running: Vec<_> = wanted.iter().filter(|task| task.status.state == TaskState::Running).collect();
    for task in running.iter().filter(|task| task.spec_hash != service.spec_hash && !has_own_update(&service)) {
        tracing::info!(container = task.name, "the command has ended, so the container is not replaced");
        tasks::keep_container(tx, &task.id)?;
    }

    let unstarted: Vec<_> = wanted.iter().filter(|task| is_unstarted(task)).collect();
    if running.is_empty() && (!unstarted.is_empty() || lacks_tasks(&service, &wanted)) {
        tracing::info!(service = spec.name, "the command has ended, so the service is not started");
        return tx.modify::<Service>(id, |service| match service.spec.sleep_after {
            Some(_) => service.spec.mode = ServiceMode::Replicated { replicas: 0 },
            None => service.spec.lifecycle = ServiceLifecycle::Created,
        });
    }

    // Its other replicas keep their routes and restarts, so these count as stopped by hand.
    let is_alone = |task: &Task| running.iter().all(|other| other.slot != task.slot);
    for task in unstarted.into_iter().filter(|task| task.status.container_id.is_some() && is_alone(task)) {
        tracing::info!(container = task.name, "the command has ended, so the container is not started");
        let status = TaskStatus { state: TaskState::Shutdown, ..task.status.clone() };
        tasks::adopt(tx, Task { desired: TaskState::Running, status, ..(**task).clone() })?;
    }
    Ok(())
}

/// Whether a task waits for its first start, or would get another try at it. A restart after an exit is the policy's doing.
fn is_unstarted(task: &Task) -> bool {
    task.status.state == TaskState::Rejected || task.desired == TaskState::Ready && !tasks::is_restart(task)
}

/// Takes back the order to stop or remove a service, unless its containers have been given it.
fn restore(tx: &mut Tx<'_>, before: &Service) -> Result<(), StoreError> {
    let Some(service) = tx.services().get(&before.id).cloned() else { return Ok(()) };
    let is_untouched = match service.spec.lifecycle {
        ServiceLifecycle::Stopped => !wanted_tasks(tx, &service).is_empty(),
        ServiceLifecycle::Removed => tx.tasks_of(&service.id).any(|task| task.desired != TaskState::Remove),
        ServiceLifecycle::Created | ServiceLifecycle::Running => false,
    };
    if !is_untouched || service.spec.lifecycle == before.spec.lifecycle || !tasks::is_on_one_machine(tx, &service.spec)
    {
        return Ok(());
    }

    tracing::info!(service = service.spec.name, "the command was interrupted, so the service stays as it is");
    for network in &before.spec.task.networks {
        tx.modify::<ClusterNetwork>(network, |network| network.removing = false)?;
    }
    tx.modify::<Service>(&before.id, |service| service.spec = before.spec.clone())
}
