//! `compose history` and `compose rollback`.

mod files;
mod kept;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use hoist_proto::spec::{
    ProjectEvent, Revision, RevisionCause, RevisionSummary, RollbackOptions, RollbackPlan, Service, ServiceSpec,
    UpOptions,
};
use hoist_store::Tables;
use tokio::sync::mpsc;

use crate::{
    control::{
        ControlApi, ControlError, EventStream, adoption,
        confine::objects_of,
        plan::{PlanningFacts, PreparedPlan, plan_rollback},
        watch::OperationFailure,
    },
    networks::{is_cluster, replacement},
    revisions::{self, RevisionSource},
};

/// A revision, and the definitions with which it would run now.
struct RollbackTarget {
    revision: Arc<Revision>,
    services: Vec<ServiceSpec>,
    warnings: Vec<String>,
    facts: PlanningFacts,
}

fn refusal(revision: &Revision, why: &str) -> ControlError {
    ControlError::Refused(format!("cannot roll back to revision {}: {why}", revision.number))
}

impl ControlApi {
    /// Returns a project's revisions, the oldest first.
    pub fn revisions(&self, project: &str) -> Result<Vec<RevisionSummary>, ControlError> {
        let summary = |revision: &Arc<Revision>| {
            let images = revision.services.iter().map(|spec| (revisions::key(spec), &spec.task.container.image));
            RevisionSummary {
                number: revision.number,
                created: revision.meta.created,
                cause: revision.cause.clone(),
                changes: revision.changes.clone(),
                images: images.map(|(service, image)| (service.to_owned(), image.clone())).collect(),
                outcome: revision.outcome(),
                reason: revision.status.as_ref().and_then(|status| status.reason.clone()),
                commit: revision.commit.clone(),
                author: revision.author.clone(),
                differences: revision.differences.clone(),
            }
        };
        Ok(self.history(project)?.iter().map(summary).collect())
    }

    /// Returns a line for each setting that differs between two definitions of a service, without values that may be secret.
    pub fn service_differences(&self, before: &ServiceSpec, after: &ServiceSpec) -> Vec<String> {
        revisions::differences(std::slice::from_ref(before), std::slice::from_ref(after))
    }

    fn history(&self, project: &str) -> Result<Vec<Arc<Revision>>, ControlError> {
        self.project(project)?;
        let store = &self.inner.store;
        Ok(store.view(|tables| revisions::history(tables, project, store.clock().now())))
    }

    /// Returns what a rollback would do, and what it would not restore. Changes nothing, and pulls no image.
    #[hoist_toolbox::boxed]
    pub async fn rollback_plan(&self, project: &str, number: Option<u64>) -> Result<RollbackPlan, ControlError> {
        let RollbackTarget { revision, mut services, mut warnings, facts } =
            self.rollback_target(project, number).await?;
        for spec in &mut services {
            if self.find_on_any_node(spec.task.image_key(), None).await.is_some() {
                self.locate_for_rollback(&revision, spec).await?;
            } else {
                warnings.push(format!(
                    "service {}: no node has its image {}; the rollback is refused unless the same image can be pulled",
                    revisions::key(spec),
                    spec.task.container.image
                ));
            }
        }

        let containers = self.inner.images.containers(project).await;
        let preview = self.inner.store.try_out(|tx| {
            if let Some(containers) = containers.as_ref().filter(|_| !is_cluster(tx)) {
                adoption::record(tx, project, &self.inner.node, containers)?;
            }
            plan_rollback(tx, project, &services, &facts)
        });
        let mut plan = self.check_rollback(&revision, preview.await?).await?.plan;
        plan.warnings.extend(warnings);

        let present = self.inner.store.view(|tables| revisions::present(tables, project));
        Ok(RollbackPlan { revision: revision.number, differences: revisions::differences(&present, &services), plan })
    }

    /// Returns a project to a revision, and reports the progress. Nothing is stopped unless all images are available.
    pub fn rollback(&self, project: &str, options: RollbackOptions) -> EventStream {
        let project = project.to_owned();
        self.request(|control, events| async move { control.run_rollback(&project, &options, &events).await })
    }

    async fn run_rollback(
        &self,
        project: &str,
        options: &RollbackOptions,
        events: &mpsc::Sender<ProjectEvent>,
    ) -> Result<(), OperationFailure> {
        self.adopt_containers(project).await?;
        let RollbackTarget { revision, mut services, warnings, facts } =
            self.rollback_target(project, options.revision).await?;
        for spec in &mut services {
            self.locate_for_rollback(&revision, spec).await?;
        }

        let preview = self.inner.store.view(|tables| plan_rollback(tables, project, &services, &facts));
        let preview = self.check_rollback(&revision, preview).await?;
        for message in warnings {
            let _ = events.send(ProjectEvent::Warning { message }).await;
        }

        self.identify_queue_users(&services.iter().collect::<Vec<_>>()).await?;
        self.remove_displaced(&preview, events).await?;
        let cause = RevisionCause::RollbackTo(revision.number);
        let files = revisions::RevisionFiles::Whole(revision.files.clone());
        let source = RevisionSource {
            author: self.author.clone(),
            files,
            commit: revision.commit.clone(),
            ..RevisionSource::new(cause)
        };
        let mut watcher = self.watcher(events);
        let written = self.inner.store.update(|tx| {
            let mut planned = plan_rollback(tx, project, &services, &facts)?;
            planned.writes.check_requests(tx)?;
            let baseline = revisions::begin(tx, project)?;
            std::mem::take(&mut planned.writes).write(tx)?;
            revisions::record(tx, baseline, &source)?;
            watcher.record_baseline(tx, planned.services.iter().chain(&planned.removed).cloned());
            Ok::<_, ControlError>(planned)
        });

        let planned = written.await.map_err(|error| refusal(&revision, &hoist_toolbox::chain(&error)))?;
        self.follow_plan(watcher, planned, &UpOptions { wait: options.wait, ..UpOptions::default() }, events).await
    }

    async fn rollback_target(&self, project: &str, number: Option<u64>) -> Result<RollbackTarget, ControlError> {
        let confinement = self.confinement(project)?;
        let history = self.history(project)?;
        let revision = choose(&history, project, number)?;
        let mut services = revision.services.clone();

        let mut warnings = Vec::new();
        if let Some(outcome) = revision.outcome().filter(|_| !revision.is_good()) {
            warnings.push(format!("revision {} is not known to work: its outcome is \"{outcome}\"", revision.number));
        }

        let newest = history.last().unwrap_or(&revision);
        warnings.extend(self.restore_files(&mut services, &newest.services).await);
        self.inner.store.view(|tables| {
            warnings.extend(kept::keep_route_credentials(tables, &mut services, &revisions::present(tables, project)));
            warnings.extend(kept::unrestored(tables, &services));
            for spec in &mut services {
                replacement::renumber(tables, spec, tables.services().named(&spec.name).map(|there| &there.spec));
            }
        });

        let one_off_gpus = self.one_off_gpus(project).await?;
        let mut facts = PlanningFacts { confinement, one_off_gpus, ..PlanningFacts::default() };
        if facts.confinement.is_some() {
            facts.found =
                self.find_objects(services.iter().flat_map(|spec| objects_of(&spec.task.container)).collect()).await;
        }
        Ok(RollbackTarget { revision, services, warnings, facts })
    }

    async fn locate_for_rollback(&self, revision: &Revision, spec: &mut ServiceSpec) -> Result<(), ControlError> {
        if let Ok(there) = self.service(&spec.name) {
            *spec = spec.clone().with_credentials_of(&there.spec);
        }

        let located = self.locate_images(&mut spec.task).await;
        located.map_err(|why| refusal(revision, &format!("service {}: {why}", revisions::key(spec))))
    }

    /// Refuses a plan whose containers would miss their files or their data.
    async fn check_rollback(
        &self,
        revision: &Revision,
        preview: Result<PreparedPlan, ControlError>,
    ) -> Result<PreparedPlan, ControlError> {
        let refused = |error: ControlError| match error {
            ControlError::Forbidden(why) => ControlError::Forbidden(refusal(revision, &why).to_string()),
            error => refusal(revision, &hoist_toolbox::chain(&error)),
        };
        let preview = preview.map_err(refused)?;

        if let Some(directory) = self.deleted_release(&preview.writes.services).await {
            let why = format!("its containers mount files of {}, which no longer exists", directory.display());
            return Err(refusal(revision, &why));
        }
        self.check_data_of_successors(&preview.writes.services).await.map_err(refused)?;
        Ok(preview)
    }

    /// Returns a path of a release that is gone, and in whose place these services would mount an empty directory.
    async fn deleted_release(&self, services: &[Service]) -> Option<PathBuf> {
        if self.inner.store.view(is_cluster) {
            return None;
        }

        let paths: Vec<PathBuf> = self
            .inner
            .store
            .view(|tables| services.iter().flat_map(|service| files_of_release(tables, service)).collect());
        hoist_toolbox::blocking(move || paths.into_iter().find(|path| !path.exists())).await
    }
}

/// Returns the project's directory if the service gains a mount from there, and the read-only ones among those mounts.
fn files_of_release(tables: &Tables, service: &Service) -> Vec<PathBuf> {
    let Some(directory) = service.spec.compose.as_ref().map(|origin| Path::new(&origin.working_dir)) else {
        return Vec::new();
    };
    let present = tables.services().get(&service.id).map_or(&[][..], |there| &there.spec.task.container.mounts);

    let gained = service.spec.task.container.mounts.iter().filter(|mount| !present.contains(mount));
    let needed = gained.filter_map(|mount| {
        let source = Path::new(mount.source.as_ref()?);
        let is_inside = directory.is_absolute() && source.starts_with(directory);
        is_inside.then_some(if mount.read_only { source } else { directory })
    });
    needed.map(Path::to_owned).collect()
}

fn choose(history: &[Arc<Revision>], project: &str, number: Option<u64>) -> Result<Arc<Revision>, ControlError> {
    let found = match number {
        Some(number) => history.iter().find(|revision| revision.number == number),
        None => revisions::last_good(history),
    };

    found.cloned().ok_or_else(|| {
        ControlError::Refused(match number {
            Some(number) => format!("project {project} has no revision {number}; hoist compose history lists its revisions"),
            None => format!(
                "project {project} has no earlier revision that worked; hoist compose history lists its revisions, and hoist compose rollback N returns to any of them"
            ),
        })
    })
}
