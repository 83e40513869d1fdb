//! `compose history` and `compose rollback`.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use hoist_proto::spec::{ProjectEvent, Revision, RevisionSummary, RollbackOptions, Service, UpOptions};
use hoist_store::Tables;
use tokio::sync::mpsc;

use crate::{
    control::{ControlApi, ControlError, EventStream, plan::plan_rollback, watch::OperationFailure},
    networks::is_cluster,
    revisions,
};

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
            }
        };
        self.project(project)?;
        Ok(self.inner.store.view(|tables| tables.revisions_of(project).into_iter().map(summary).collect()))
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
        self.project(project)?;
        let revision = self.inner.store.view(|tables| choose(tables, project, options.revision))?;
        let refused =
            |why: String| OperationFailure(format!("cannot roll back to revision {}: {why}", revision.number));
        let mut services = revision.services.clone();
        for spec in &mut services {
            let service = revisions::key(spec).to_owned();
            let located = self.locate_images(&mut spec.task).await;
            located.map_err(|why| refused(format!("service {service}: {why}")))?;
        }
        let preview = self.inner.store.view(|tables| plan_rollback(tables, project, &services));
        let preview = preview.map_err(|error| refused(hoist_toolbox::chain(&error)))?;
        if let Some(directory) = self.deleted_release(&preview.writes.services).await {
            return Err(refused(format!(
                "its containers mount files of {}, which no longer exists",
                directory.display()
            )));
        }
        let checked = self.check_data_of_successors(&preview.writes.services).await;
        checked.map_err(|error| refused(hoist_toolbox::chain(&error)))?;

        self.remove_displaced(&preview, events).await?;
        let mut watcher = self.watcher(events);
        let written = self.inner.store.update(|tx| {
            let mut planned = plan_rollback(tx, project, &services)?;
            std::mem::take(&mut planned.writes).write(tx)?;
            revisions::record(tx, project, &format!("rollback to {}", revision.number), &BTreeMap::new())?;
            watcher.record_baseline(tx, planned.services.iter().chain(&planned.removed).cloned());
            Ok::<_, ControlError>(planned)
        });
        let planned = written.await.map_err(|error| refused(hoist_toolbox::chain(&error)))?;
        self.follow_plan(watcher, planned, &UpOptions { wait: options.wait, ..UpOptions::default() }, events).await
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

fn choose(tables: &Tables, project: &str, number: Option<u64>) -> Result<Arc<Revision>, ControlError> {
    let all = tables.revisions_of(project);
    let found = match number {
        Some(number) => all.iter().find(|revision| revision.number == number),
        None => all.iter().nth_back(1),
    };
    found.map(|revision| Arc::clone(revision)).ok_or_else(|| {
        let wanted = number.map_or("earlier revision".to_owned(), |number| format!("revision {number}"));
        ControlError::Refused(format!("project {project} has no {wanted}; hoist compose history lists its revisions"))
    })
}
