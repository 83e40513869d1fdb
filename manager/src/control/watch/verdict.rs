//! What has become of a request's release: it was accepted, rolled back, or replaced by another request's.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use hoist_proto::{
    clock::Timestamp,
    id::ServiceId,
    spec::{
        Availability, ClusterNetwork, ProjectEvent, Service, ServiceLifecycle, ServiceMode, ServiceSpec, Task,
        TaskState, UpdateState,
    },
};
use hoist_store::{RecordIndex, Tables, Tx};

use super::{OperationFailure, OperationProgress, ProgressWatcher, labelled_event, outcome::is_routed_release};
use crate::claims;
use crate::placement::checkpoints::{self, TrialWithoutReplicas};
use crate::tasks::{
    self,
    release::{self, may_be_rolled_back},
};

/// How long `up` waits to learn whether a release that has started is rolled back.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a failed `up` waits until the earlier release serves again.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(60);

/// The digests of the definitions that a request is rolling out.
#[derive(Default)]
pub(super) struct OwnReleases(BTreeMap<ServiceId, String>);

impl OwnReleases {
    pub(super) fn of<'a>(tables: &Tables, services: impl Iterator<Item = &'a ServiceId>) -> Self {
        let released = services.filter_map(|id| tables.services().get(id)).filter(|service| {
            let is_new = tables.tasks_of(&service.id).next().is_none();
            service.spec.lifecycle == ServiceLifecycle::Running && (is_new || release::is_updating(service))
        });
        Self(released.map(|service| (service.id.clone(), service.spec_hash.clone())).collect())
    }

    /// Returns a task of a release that is no longer its service's, preferably one that has not served.
    fn given_up_task(&self, tables: &Tables) -> Option<Task> {
        let given_up =
            self.0.iter().filter(|(id, hash)| tables.services().get(id).is_some_and(|now| now.spec_hash != **hash));
        let own = given_up.flat_map(|(id, hash)| tables.tasks_of(id).filter(move |task| task.spec_hash == *hash));
        let started = own.filter(|task| task.status.state == TaskState::Running);
        started.min_by_key(|task| task.status.is_serving()).map(|task| (**task).clone())
    }

    fn is_partly_rolled_back(&self, tables: &Tables) -> bool {
        let all = self.0.keys().filter_map(|id| tables.services().get(id));
        let (undone, others): (Vec<_>, Vec<_>) = all.partition(|service| release::is_rolled_back(service));
        !undone.is_empty() && others.iter().any(|service| !service.spec.mode.is_job())
    }

    /// Fails if another request has changed one of these services.
    pub(super) fn check(&self, tables: &Tables) -> Result<(), OperationFailure> {
        // A rollback may change the other services, too. The request reports it as its failure.
        let mut own = self.0.keys().filter_map(|id| tables.services().get(id));
        if own.any(|service| release::is_rolled_back(service)) {
            return Ok(());
        }

        for (id, hash) in &self.0 {
            let Some(service) = tables.services().get(id).filter(|service| service.spec_hash != *hash) else {
                continue;
            };
            let is_paused = service.update.as_ref().is_some_and(|update| update.state == UpdateState::RollbackPaused);

            if !is_paused {
                return Err(OperationFailure(format!(
                    "this release of service {:?} was replaced by another before it had finished; see \"hoist compose history\"",
                    tasks::short_name(service)
                )));
            }
        }
        Ok(())
    }
}

/// The networks whose definitions a request has changed.
#[derive(Default)]
pub(super) struct ChangedNetworks(Vec<Arc<ClusterNetwork>>);

impl ChangedNetworks {
    pub(super) fn of(tx: &Tx<'_>, project: &str) -> Self {
        let own = tx.networks().by(RecordIndex::Project, project);
        Self(own.filter(|network| network.replaced.is_some() && network.meta.created == tx.now()).cloned().collect())
    }

    /// Says which settings they have now. A user may count on a new one, such as encryption.
    fn after_rollback(&self, tables: &Tables, services: &[ServiceId]) -> Vec<String> {
        let mut all = services.iter().filter_map(|id| tables.services().get(id));
        if !all.any(|service| release::is_rolled_back(service)) {
            return Vec::new();
        }

        let describe = |network: &Arc<ClusterNetwork>| match tables.networks().get(&network.id) {
            None => format!("network {} was rolled back to its earlier settings", network.spec.name),
            Some(_) => format!(
                "network {} keeps its new settings; see \"hoist compose rollback --dry-run\"",
                network.spec.name
            ),
        };
        self.0.iter().map(describe).collect()
    }
}

/// Returns why an update that began after `since` was rolled back, if that happened.
pub(super) fn rolled_back(tables: &Tables, service: &Service, since: Timestamp) -> Option<String> {
    let update =
        service.update.as_ref().filter(|update| update.started >= since && release::is_rolled_back(service))?;
    let why = hoist_proto::spec::UpdateStatus::failure_in_rollback_message(&update.message).unwrap_or(&update.message);
    let command = tasks::revision::log_command(tables, service);

    let remark = if service.spec.is_scaled_to_zero() { "; it is scaled to zero" } else { "" };

    Some(format!(
        "service {:?} was rolled back to image {}: {why}{remark}; see \"{command}\"",
        tasks::short_name(service),
        service.spec.task.container.image,
    ))
}

/// Checks whether the updates that a failure would roll back have ended.
fn all_accepted(tables: &Tables, services: &[ServiceId], since: Timestamp) -> OperationProgress {
    let mut progress = OperationProgress::Done;
    for service in services.iter().filter_map(|id| tables.services().get(id)) {
        if let Some(message) = rolled_back(tables, service, since).or_else(|| paused(service, since)) {
            return OperationProgress::Failed(message);
        }

        let is_watched = may_be_rolled_back(service) && !service.spec.task.is_stack() || is_routed_release(service);
        let is_postponed =
            checkpoints::trial_without_replicas(tables, service) == Some(TrialWithoutReplicas::Postponed);
        if is_watched && !is_postponed && service.spec.lifecycle == ServiceLifecycle::Running {
            let consequence = if may_be_rolled_back(service) { ", and is rolled back if it fails" } else { "" };
            progress = OperationProgress::Pending(format!(
                "the update of service {:?} is still monitored{consequence}; see \"hoist compose ps\"",
                tasks::short_name(service)
            ));
        }
    }
    progress
}

/// Returns why the update of a routed service was paused after `since`, if that happened.
fn paused(service: &Service, since: Timestamp) -> Option<String> {
    let update = service.update.as_ref().filter(|_| release::is_routed(service) && service.meta.updated >= since)?;
    matches!(update.state, UpdateState::Paused | UpdateState::RollbackPaused)
        .then(|| format!("the update of service {:?} is paused: {}", tasks::short_name(service), update.message))
}

fn all_restored(tables: &Tables, services: &[ServiceId], restarted: &[ServiceId]) -> OperationProgress {
    let returning = services.iter().filter_map(|id| tables.services().get(id)).find(|service| {
        release::is_routed(service)
            && service.spec.lifecycle == ServiceLifecycle::Running
            && service.update.as_ref().is_some_and(|update| update.state == UpdateState::RollbackStarted)
            && waits_for_closed_node(tables, service).is_none()
    });
    if let Some(service) = returning {
        return OperationProgress::Pending(format!(
            "service {:?} is still being rolled back",
            tasks::short_name(service)
        ));
    }

    let starting = restarted.iter().filter_map(|id| tables.services().get(id)).find(|one| is_restarting(tables, one));
    starting.map_or(OperationProgress::Done, |service| {
        OperationProgress::Pending(format!("service {:?} is still being restarted", tasks::short_name(service)))
    })
}

/// Says why a rolled-back service stays down, if its data is on a node that an admin has drained or paused.
fn waits_for_closed_node(tables: &Tables, service: &Service) -> Option<String> {
    let is_closed = |task: &Task| {
        let node = claims::of_task(tables, task).and_then(|record| tables.nodes().get(&record.node));
        node.is_some_and(|node| node.spec.availability != Availability::Active)
    };
    let mut current = tables.tasks_of(&service.id).filter(|task| task.spec_hash == service.spec_hash);
    let waiting = current.find(|task| {
        task.desired <= TaskState::Running && task.status.state < TaskState::Assigned && is_closed(task)
    })?;

    let is_due = release::is_rolled_back(service) && checkpoints::why_held(tables, &service.id).is_none();
    let why = waiting.status.error.as_ref().filter(|_| is_due)?;
    Some(format!("container {} cannot start: {why}", waiting.name))
}

/// Whether a service's containers are being replaced, and nothing keeps the new ones from starting.
fn is_restarting(tables: &Tables, service: &Service) -> bool {
    let all = || tables.tasks_of(&service.id).filter(|task| !tasks::is_unreachable(tables, task));
    let is_on_its_way = |task: &Task| match task.status.state {
        state if state.is_final() => false,
        _ if task.spec_hash != service.spec_hash => true,
        TaskState::Running => task.status.is_awaiting_healthcheck(),
        _ => task.desired == TaskState::Running && task.status.error.is_none() && !tasks::is_queued(task),
    };
    let lacks_tasks = matches!(service.spec.mode, ServiceMode::Replicated { replicas: 1.. })
        && all().all(|task| task.spec_hash != service.spec_hash);

    service.spec.lifecycle == ServiceLifecycle::Running && (lacks_tasks || all().any(|task| is_on_its_way(task)))
}

/// Returns the task whose failure has caused a rollback: one of the service's own, or else of a dependency.
fn cause_of_rollback(tables: &Tables, services: &[ServiceId], since: Timestamp) -> Option<Task> {
    let mut all = services.iter().filter_map(|id| tables.services().get(id));
    let service = all.find(|service| rolled_back(tables, service, since).is_some())?;

    let new = services.iter().flat_map(|id| tables.tasks_of(id)).filter(|task| task.meta.created >= since);
    let failed = new.filter(|task| release::has_failed(task) || task.status.restart_count > 0);
    let with_output = failed.filter(|task| task.status.container_id.is_some());
    with_output.min_by_key(|task| (task.service != service.id, task.meta.created)).map(|task| (**task).clone())
}

/// Warns of a service that was rolled back to networks which a service that it depends on has left.
fn lost_dependency(tables: &Tables, services: &[ServiceId]) -> Option<String> {
    let all = services.iter().filter_map(|id| tables.services().get(id));

    all.filter(|service| release::is_rolled_back(service)).find_map(|service| {
        let is_connected =
            |spec: &ServiceSpec| spec.task.networks.iter().any(|id| service.spec.task.networks.contains(id));
        let mut needed = service.spec.depends_on.iter().filter_map(|on| tables.services().named(&on.service));
        let lost = needed.find(|other| {
            !other.spec.mode.is_job()
                && !release::must_complete(tables, other)
                && !is_connected(&other.spec)
                && other.previous.as_deref().is_some_and(is_connected)
        })?;

        Some(format!(
            "service {:?} can no longer reach {:?}, which has left its network; run \"hoist compose rollback\" now",
            tasks::short_name(service),
            tasks::short_name(lost)
        ))
    })
}

impl ProgressWatcher {
    /// Returns the services that another request has changed since this one, or the rollback of another service.
    fn redefined(&self, tables: &Tables) -> Vec<ServiceId> {
        let changed = self.digests.iter().filter(|(id, hash)| {
            tables.services().get(id).is_some_and(|now| now.spec_hash != **hash && !release::is_rolled_back(now))
        });
        changed.map(|(id, _)| id.clone()).collect()
    }

    /// Returns the services whose start the request must not withdraw when it fails, because it is no longer its own.
    pub(crate) fn taken_over(&self, tables: &Tables) -> Vec<ServiceId> {
        let mut own = self.services.iter().filter_map(|id| tables.services().get(id));
        let is_undone = |service: &Service| rolled_back(tables, service, self.began).is_some();

        // What could not start on a new network has to start on the one that a rollback brings back.
        if !self.changed_networks.0.is_empty() && own.any(|service| may_be_rolled_back(service) || is_undone(service)) {
            return self.services.iter().cloned().collect();
        }
        self.redefined(tables)
    }

    /// Waits a little for the updates that may yet be rolled back, and names those that take longer.
    pub(crate) async fn await_verdicts(&mut self, services: &[ServiceId]) -> Result<(), OperationFailure> {
        let since = self.began;
        let Err(failure) = self.watch_for(VERDICT_TIMEOUT, |tables| all_accepted(tables, services, since)).await else {
            return Ok(());
        };

        let cause = self
            .store
            .view(|tables| cause_of_rollback(tables, services, since).or_else(|| self.releases.given_up_task(tables)));
        let restarted = self.store.view(|tables| self.redefined(tables));
        // Whatever ends this wait, the first failure is the one to report.
        let _ = self.watch_for(ROLLBACK_TIMEOUT, |tables| all_restored(tables, services, &restarted)).await;

        let stranded =
            |tables: &Tables| services.iter().find_map(|id| waits_for_closed_node(tables, tables.services().get(id)?));
        if let Some(message) = self.store.view(stranded) {
            self.send(ProjectEvent::Warning { message }).await;
        }

        if self.store.view(|tables| self.releases.is_partly_rolled_back(tables)) {
            let message =
                "other services have the new release; \"hoist compose rollback\" takes them back too".to_owned();
            self.send(ProjectEvent::Warning { message }).await;
        }

        for message in self.store.view(|tables| self.changed_networks.after_rollback(tables, services)) {
            self.send(ProjectEvent::Warning { message }).await;
        }

        if let Some(message) = self.store.view(|tables| lost_dependency(tables, services)) {
            self.send(ProjectEvent::Warning { message }).await;
        }

        // Clients show the output of the last container with an error.
        if let Some(task) = cause {
            self.send(labelled_event(&task, "Error", task.status.error.clone())).await;
        }
        Err(failure)
    }

    /// Watches for a limited time, after which what is still pending becomes a warning.
    async fn watch_for(
        &mut self,
        limit: Duration,
        progress: impl Fn(&Tables) -> OperationProgress,
    ) -> Result<(), OperationFailure> {
        if let Ok(outcome) = tokio::time::timeout(limit, self.watch_until(|tables, _| progress(tables))).await {
            return outcome;
        }

        match self.store.view(progress) {
            OperationProgress::Pending(message) => self.send(ProjectEvent::Warning { message }).await,
            OperationProgress::Failed(why) => return Err(OperationFailure(why)),
            OperationProgress::Done => {}
        }
        Ok(())
    }
}
