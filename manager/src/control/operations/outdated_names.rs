//! The image that `up` deploys does not depend on which manager leads, or on what a manager still has under its name.
//!
//! Each manager has its own names. A build, a pull or a tag moves a name on one of them, and the others keep theirs. So
//! a name counts only if it was given after the project last got a new image.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use hoist_compose::model::Project;
use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    spec::{RevisionCause, RevisionOutcome, Service, TaskImage, UpOptions},
};
use hoist_store::{RecordIndex, Tables};

use crate::{
    control::{ControlApi, ControlError, NamedImage},
    networks::is_cluster,
};

/// What a project has deployed under one image name.
#[derive(Debug)]
struct DeployedName {
    running: TaskImage,
    /// The last image that a revision has brought in. After a rollback, it is not the one that runs.
    latest_id: String,
    since: Timestamp,
}

impl DeployedName {
    fn of_service(tables: &Tables, project: &str, service: &Service) -> Option<Self> {
        let task = &service.spec.task;
        let mut present = None;
        let mut latest = None;

        for revision in tables.revisions_of(project) {
            let recorded = revision.services.iter().find(|spec| spec.name == service.spec.name).map(|spec| &spec.task);
            let same_name = recorded.filter(|recorded| recorded.container.image == task.container.image);
            let id = same_name.and_then(|recorded| Some(&recorded.image.as_ref()?.id));

            let is_rollback = RevisionCause::parse(&revision.cause).is_some_and(RevisionCause::is_rollback);
            if let Some(id) = id.filter(|_| id != present && !is_rollback) {
                latest = Some((id, revision.meta.created));
            }
            if revision.outcome() != Some(RevisionOutcome::RolledBack) {
                present = id;
            }
        }

        let (latest_id, since) = latest?;
        Some(Self { running: task.image.clone()?, latest_id: latest_id.clone(), since })
    }

    /// Of several services with this name, the one counts that has got its image last.
    fn find(tables: &Tables, project: &str, name: &str) -> Option<Self> {
        let services = tables.services().by(RecordIndex::Project, project);
        let users = services.filter(|service| service.spec.task.container.image == name);
        users.filter_map(|service| Self::of_service(tables, project, service)).max_by_key(|deployed| deployed.since)
    }

    fn supersedes(&self, named: &NamedImage, now: Timestamp) -> bool {
        let tagged = named.age.and_then(|age| now.checked_sub(age).ok());
        named.id != self.running.id && named.id != self.latest_id && tagged.is_some_and(|tagged| tagged < self.since)
    }
}

impl ControlApi {
    /// Takes over the names that a user has moved, as by `hoist build` or `hoist pull`, on the manager that has received
    /// the request. Services with `build` always get that manager's image.
    pub(super) async fn take_newer_names(&self, project: &Project, asked: &NodeId) -> Result<(), ControlError> {
        let images = &self.inner.images;
        let store = &self.inner.store;
        let unbuilt = project.services.values().filter(|service| service.build.is_none());

        for name in unbuilt.map(|service| project.image_of(service)).collect::<BTreeSet<_>>() {
            let deployed = store.view(|tables| DeployedName::find(tables, &project.name, &name));
            let here = images.find(&name).await;
            if here.is_none() && deployed.is_none() {
                // It is fetched like any missing image.
                continue;
            }
            let Some(there) = images.look_up_name(&name, Some(asked)).await else { continue };

            let is_known = |deployed: &DeployedName| {
                there.id == deployed.running.id || deployed.supersedes(&there, store.clock().now())
            };
            let age_here = images.age(&name).await.unwrap_or(Duration::MAX);
            let is_newer = here.as_ref() != Some(&there.id) && there.age.is_some_and(|age| age < age_here);
            if is_newer && !deployed.as_ref().is_some_and(is_known) {
                let id = images.find_built(&name, Some(asked)).await.map_err(ControlError::Precondition)?;
                tracing::info!(image = name, id, node = %asked, "took over a newer image name from another manager");
            }
        }
        Ok(())
    }

    /// Returns the running images whose names refer to older ones where `up` would look them up, by name.
    pub(super) async fn images_with_outdated_names(
        &self,
        project: &Project,
        options: &UpOptions,
        asked: Option<&NodeId>,
    ) -> BTreeMap<String, TaskImage> {
        let store = &self.inner.store;
        let mut images = BTreeMap::new();
        if !store.view(is_cluster) {
            return images;
        }

        // The leader has taken over the other names, if they were newer.
        let mut names: BTreeMap<String, bool> = BTreeMap::new();
        for service in project.services.values() {
            *names.entry(project.image_of(service)).or_default() |= service.build.is_some();
        }
        names.retain(|name, _| !options.to_be_built.contains(name));

        for (name, is_built) in names {
            let Some(deployed) = store.view(|tables| DeployedName::find(tables, &project.name, &name)) else {
                continue;
            };
            if !is_built && self.inner.images.find(&name).await.is_none() {
                continue;
            }

            let named = self.inner.images.look_up_name(&name, asked.filter(|_| is_built)).await;
            if named.is_some_and(|named| deployed.supersedes(&named, store.clock().now())) {
                images.insert(name, deployed.running);
            }
        }
        images
    }
}

/// Returns the warning for an image that stays as it is deployed.
pub(super) fn warning(name: &str, is_built: bool) -> String {
    let flag = if is_built { "--build" } else { "--pull always" };
    format!(
        "image {name} stays as it is, because the manager's image of that name is older than the deployed one; \
         to deploy a new image, run \"hoist up {flag}\""
    )
}
