//! `up`, `create` and their plan.

use std::{collections::BTreeSet, time::Duration};

use futures_util::FutureExt;
use hoist_proto::{
    id::ServiceId,
    spec::{
        Mount, Plan, PlanAction, ProjectEvent, ResourceKind, RevisionCause, Service, Task, TaskImage, TaskState,
        UpOptions, UpRequest,
    },
};
use hoist_store::{RecordIndex, StoreError, Tx};
use tokio::{sync::mpsc, time::Instant};

use super::{lifecycle::chosen, prepare::PreparedUpRequest};
use crate::control::{
    ControlApi, ControlError, EventStream, adoption, data_notices,
    plan::{PreparedPlan, plan},
    watch::{OperationFailure, ProgressWatcher, all_gone, all_published, all_up, ready},
};
use crate::{networks::is_cluster, placement::checkpoints, revisions, tasks};

impl ControlApi {
    /// Returns what `up` would do, each step with its cause.
    #[hoist_toolbox::boxed]
    pub async fn plan(&self, name: &str, request: UpRequest) -> Result<Plan, ControlError> {
        let prepared = self.prepare(name, request).await?;
        let planned = if self.inner.store.view(is_cluster) {
            self.preview(&prepared)?
        } else {
            let found: Vec<_> = prepared.known.containers.values().cloned().collect();
            let planned = self.inner.store.try_out(|tx| {
                adoption::record(tx, name, &self.inner.node, &found)?;
                plan(tx, &prepared.desired, &prepared.options, &prepared.known)
            });
            planned.await??
        };

        self.check_new_networks(&planned.writes).await?;
        Ok(planned.plan)
    }

    /// Refuses to start a project beside the containers that it had before its directory was renamed.
    async fn check_moved_directory(&self, name: &str, prepared: &PreparedUpRequest) -> Result<(), ControlError> {
        let runs = |tables: &hoist_store::Tables| {
            tables.tasks().by(RecordIndex::Project, name).any(|task| task.status.state == TaskState::Running)
        };
        if self.inner.store.view(runs) {
            return Ok(());
        }

        let containers = prepared.desired.services.iter().map(|service| &service.spec.task.container);
        let mounts: Vec<Mount> = containers.flat_map(|container| &container.mounts).cloned().collect();
        match self.inner.images.find_moved_writer(name, &mounts).await {
            Some(writer) => Err(ControlError::Precondition(format!("nothing was started, because {writer}"))),
            None => Ok(()),
        }
    }

    /// Returns the mounts of the services of which `up` would start a container, or finds one that does not run.
    fn planned_mounts(&self, prepared: &PreparedUpRequest, plan: &Plan) -> Vec<Mount> {
        let steps = &plan.steps;
        let changes =
            steps.iter().filter(|step| step.resource == ResourceKind::Container && step.action != PlanAction::Keep);
        let changed: BTreeSet<&String> = changes.filter_map(|step| step.service.as_ref()).collect();

        let services = prepared.desired.services.iter();
        let starting =
            services.filter(|service| changed.contains(&service.key) || !self.is_running(&service.spec.name));
        starting.flat_map(|service| &service.spec.task.container.mounts).cloned().collect()
    }

    /// Returns whether the service with this name has containers that should run, and all of them do.
    pub fn is_running(&self, name: &str) -> bool {
        self.inner.store.view(|tables| {
            let all = tables.services().named(name).into_iter().flat_map(|service| tables.tasks_of(&service.id));
            let mut wanted = all.filter(|task| task.desired == TaskState::Running).peekable();
            wanted.peek().is_some()
                && wanted.all(|task| task.status.state == TaskState::Running && !task.status.is_restarting())
        })
    }

    /// Brings a project up and reports its progress, until all services run, are healthy or have ended as requested, or
    /// one of them cannot.
    pub fn up(&self, name: &str, request: UpRequest) -> EventStream {
        let name = name.to_owned();
        self.request(|control, events| async move { control.run_up(&name, request, &events).await })
    }

    async fn run_up(
        &self,
        name: &str,
        request: UpRequest,
        events: &mpsc::Sender<ProjectEvent>,
    ) -> Result<(), OperationFailure> {
        self.adopt_containers(name).await?;
        let request = self.remove_outdated_volumes(name, request, events).await?;
        let commit = request.commit.clone();
        let files = match request.options.services.is_empty() && !request.options.no_recreate {
            true => revisions::RevisionFiles::Whole(request.sources.clone()),
            false => revisions::RevisionFiles::Partial(request.sources.clone()),
        };
        let mut prepared = self.prepare(name, request).await?;
        self.unless_interrupted(events, self.fetch(&mut prepared, events)).await?;
        self.check_moved_directory(name, &prepared).await?;
        let specs: Vec<_> = prepared.desired.services.iter().map(|service| &service.spec).collect();
        self.identify_queue_users(&specs).await?;
        if self.inner.store.view(|tables| tables.claims().by(RecordIndex::Project, name).next().is_some()) {
            let preview = self.preview(&prepared)?;
            let mounts = self.planned_mounts(&prepared, &preview.plan);
            for notice in self.inner.images.accept_deleted_paths(name, mounts).await {
                let _ = events.send(notice).await;
            }
            self.check_data_of_successors(&preview.writes.services).await?;
        }

        if prepared.options.remove_orphans {
            self.remove_displaced(&self.preview(&prepared)?, events).await?;
        }
        let filling = self.fill_shared_volumes(&prepared, events).map(Ok::<(), OperationFailure>);
        self.unless_interrupted(events, filling).await?;

        let mut watcher = self.watcher(events);
        let here = |id: &String| TaskImage { id: id.clone(), node: self.inner.node.clone() };
        let images = prepared.known.images.iter().map(|(name, id)| (name.clone(), here(id))).collect();
        let in_file = Some(prepared.desired.known.clone());
        let source = revisions::RevisionSource {
            cause: RevisionCause::Up.to_string(),
            author: self.author.clone(),
            commit,
            images,
            files,
            in_file,
        };
        let (planned, old_notices): (PreparedPlan, _) = self
            .inner
            .store
            .update(|tx| {
                let mut planned = plan(tx, &prepared.desired, &prepared.options, &prepared.known)?;
                let writes = std::mem::take(&mut planned.writes);
                writes.check_requests(tx)?;
                let old_notices = data_notices::of_claims(tx, &planned.services);
                let baseline = revisions::begin(tx, name)?;
                writes.write(tx)?;
                set_trials(tx, &planned.services, prepared.options.withhold_ports)?;
                revisions::record(tx, baseline, &source)?;
                watcher.record_baseline(tx, planned.services.iter().chain(&planned.removed).cloned());
                watcher.watch_resources(tx, name);
                watcher.record_changed_networks(tx, name);
                Ok::<_, ControlError>((planned, old_notices))
            })
            .await?;

        let services = planned.services.clone();
        let outcome = self.follow_plan(watcher, planned, &prepared.options, events).await;
        self.create_unused_resources(&prepared, events).await;
        outcome?;

        if prepared.options.no_start {
            // A service that was held while it got more containers goes on with those that run.
            self.adopt_containers(name).await?;
        }

        self.wait_for_project_copies(name, events).await;

        let notices = self.inner.store.view(|tables| data_notices::of_claims(tables, &services));
        for message in notices.difference(&old_notices).cloned() {
            let _ = events.send(ProjectEvent::Warning { message }).await;
        }
        Ok(())
    }

    /// Opens the ports that an `up` has withheld.
    pub fn publish_ports(&self, name: &str) -> EventStream {
        let name = name.to_owned();
        self.request(|control, events| async move { control.run_publish_ports(&name, &events).await })
    }

    async fn run_publish_ports(&self, name: &str, events: &mpsc::Sender<ProjectEvent>) -> Result<(), OperationFailure> {
        let mut watcher = self.watcher(events);
        let update = self.inner.store.update(|tx| {
            let services: Vec<ServiceId> =
                chosen(tx, name, &[], &[])?.iter().map(|service| service.id.clone()).collect();
            set_trials(tx, &services, false)?;
            watcher.record_baseline(tx, services.iter().cloned());
            Ok::<_, ControlError>(services)
        });

        let services = update.await?;
        watcher.watch_until(|tables, _| all_published(tables, &services)).await
    }

    /// Removes the services that must be gone before the rest of a plan can start.
    pub(super) async fn remove_displaced(
        &self,
        planned: &PreparedPlan,
        events: &mpsc::Sender<ProjectEvent>,
    ) -> Result<(), OperationFailure> {
        let displaced = planned.displaced();
        if displaced.is_empty() {
            return Ok(());
        }
        let ids: BTreeSet<ServiceId> = displaced.iter().map(|service| service.id.clone()).collect();
        let mut watcher = self.watcher(events);
        let marked = self.inner.store.update(|tx| {
            planned.writes.check_requests(tx)?;
            revisions::begin(tx, &planned.plan.project)?;
            for removed in &displaced {
                tx.modify::<Service>(&removed.id, |service| service.spec = removed.spec.clone())?;
            }
            watcher.record_baseline(tx, ids.iter().cloned());
            Ok::<_, ControlError>(())
        });
        let before = self.services_of(&planned.plan.project);
        marked.await?;
        self.follow_ending(&before, events, watcher.watch_until(|tables, _| all_gone(tables, &ids))).await
    }

    /// Reports the progress of a plan that has been written.
    pub(super) async fn follow_plan(
        &self,
        mut watcher: ProgressWatcher,
        planned: PreparedPlan,
        options: &UpOptions,
        events: &mpsc::Sender<ProjectEvent>,
    ) -> Result<(), OperationFailure> {
        let removed = planned.removed.iter().cloned().collect::<BTreeSet<_>>();
        for message in planned.plan.warnings.clone() {
            let _ = events.send(ProjectEvent::Warning { message }).await;
        }
        watcher.report_plan(planned.plan.steps).await;
        let services = planned.services;
        if let Err(OperationFailure(cause)) =
            self.watch_up(&mut watcher, &services, options.wait, options.wait_timeout).await
        {
            // A dependent may notice a bad release before that is rolled back.
            let verdict = watcher.await_verdicts(&services).await;
            return Err(OperationFailure(match verdict {
                Err(OperationFailure(rollback)) if rollback != cause => format!("{cause}\n{rollback}"),
                _ => cause,
            }));
        }

        watcher.watch_until(|tables, _| all_gone(tables, &removed)).await?;
        watcher.await_verdicts(&services).await?;
        self.report_ready(&services, events).await;
        Ok(())
    }

    /// Watches until all services are up, or the time limit has passed. What has not started by a failure stays stopped.
    pub(super) async fn watch_up(
        &self,
        watcher: &mut ProgressWatcher,
        services: &[ServiceId],
        healthy: bool,
        limit: Option<Duration>,
    ) -> Result<(), OperationFailure> {
        let deadline = limit.filter(|_| healthy).and_then(|limit| Instant::now().checked_add(limit));
        let start = self.inner.starts.begin(services);
        let events = watcher.events.clone();
        let outcome = self.unless_interrupted(&events, self.wait_until_up(watcher, services, healthy, limit)).await;
        drop(start);

        if outcome.is_err() {
            self.halt_start(watcher, services, deadline).await?;
        }
        outcome
    }

    async fn wait_until_up(
        &self,
        watcher: &mut ProgressWatcher,
        services: &[ServiceId],
        healthy: bool,
        limit: Option<Duration>,
    ) -> Result<(), OperationFailure> {
        watcher.await_health(services, healthy);
        let mut missing = String::new();
        let mut note = |what: &str| what.clone_into(&mut missing);
        let since = watcher.began;
        let watching = async {
            match healthy {
                true => watcher.until_steady(services, &mut note).await,
                false => watcher.watch_until(|tables, _| all_up(tables, services, false, since)).await,
            }
        };
        let outcome = match limit.filter(|_| healthy) {
            None => watching.await,
            Some(limit) => match tokio::time::timeout(limit, watching).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    let limit = hoist_proto::unit::format_duration(limit);
                    Err(OperationFailure(format!("some services are still not up after {limit}: {missing}")))
                }
            },
        };
        watcher.flush().await;
        outcome
    }

    pub(super) async fn report_ready(&self, services: &[ServiceId], events: &mpsc::Sender<ProjectEvent>) {
        let queued: Vec<String> = self.inner.store.view(|tables| {
            let all = services.iter().flat_map(|service| tables.tasks_of(service));
            all.filter(|task| tasks::is_queued(task))
                .map(|task| format!("container {} is {}", task.name, task.status.message))
                .collect()
        });
        for message in queued {
            let _ = events.send(ProjectEvent::Warning { message }).await;
        }
        let services = self.inner.store.view(|tables| ready(tables, services));
        let _ = events.send(ProjectEvent::Ready { services }).await;
    }
}

/// Keeps the ports of the containers that are about to start closed, or opens those that an earlier request has kept closed.
fn set_trials(tx: &mut Tx<'_>, services: &[ServiceId], withhold_ports: bool) -> Result<(), StoreError> {
    let changes = |task: &Task| match withhold_ports {
        true => !task.is_on_trial && task.status.state <= TaskState::Ready,
        false => task.is_on_trial && !checkpoints::is_on_trial(tx, task),
    };
    let tasks = services.iter().flat_map(|id| tx.tasks_of(id));
    let changed: Vec<_> = tasks.filter(|task| changes(task)).map(|task| task.id.clone()).collect();

    changed.iter().try_for_each(|id| tx.modify::<Task>(id, |task| task.is_on_trial = withhold_ports))
}
