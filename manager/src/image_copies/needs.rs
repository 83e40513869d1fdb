//! Finds the images that services, jobs, schedules and kept revisions refer to.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::{
    label,
    spec::{JobBatch, JobSpec, Mount, Service, ServiceLifecycle, TaskSpec, TaskState},
};
use hoist_store::Tables;

use super::ImageCatalog;
use crate::revisions;

/// The names of some images, by id.
pub(crate) type ImageNames = BTreeMap<String, BTreeSet<String>>;

/// Returns all needed images that no registry has.
pub(crate) fn cluster_only(tables: &Tables, catalog: &ImageCatalog) -> ImageNames {
    let mut needs = ImageNeeds::new(tables, catalog);
    let mut projects = BTreeSet::new();
    for service in services(tables) {
        needs.add_service(service);
        projects.extend(service.spec.compose.as_ref().map(|origin| origin.project.as_str()));
    }

    for project in projects {
        needs.add_revisions(project);
    }
    for job in jobs(tables) {
        needs.add_job(job);
    }
    needs.cluster_only()
}

/// Returns the services that stay, without those that run jobs of the queue.
pub(crate) fn services(tables: &Tables) -> impl Iterator<Item = &Service> {
    let all = tables.services().iter().map(|service| &**service);
    all.filter(|service| {
        service.spec.lifecycle != ServiceLifecycle::Removed && !service.spec.labels.contains_key(label::JOB)
    })
}

/// Returns the definitions of the open jobs and of the schedules.
pub(crate) fn jobs(tables: &Tables) -> impl Iterator<Item = &JobSpec> {
    let schedules = tables.queue().into_iter().flat_map(|queue| queue.crons.values());
    tables.job_index().distinct_open().map(|job| &*job.spec).chain(schedules.map(|cron| &cron.spec.request.spec))
}

/// Returns the id of an image that a definition mounts.
pub(crate) fn mounted_id<'a>(
    tables: &Tables,
    catalog: &ImageCatalog,
    spec: &'a TaskSpec,
    name: &str,
) -> Option<&'a str> {
    if let Some(files) = spec.mount_images.get(name) {
        return Some(&files.id);
    }

    // A definition is bound to the ids of the other mounted images, without their names.
    let mut ids = spec.bound_to.iter().filter_map(|bound| bound.get(bound.find("sha256:")?..));
    ids.find(|id| catalog.is_called(tables, id, name))
}

/// Collects the images of some definitions.
pub(crate) struct ImageNeeds<'a> {
    tables: &'a Tables,
    catalog: &'a ImageCatalog,
    /// Pairs of an id and a name.
    found: BTreeSet<(&'a str, &'a str)>,
}

impl<'a> ImageNeeds<'a> {
    pub(crate) fn new(tables: &'a Tables, catalog: &'a ImageCatalog) -> Self {
        Self { tables, catalog, found: BTreeSet::new() }
    }

    pub(crate) fn add_service(&mut self, service: &'a Service) {
        for spec in service.previous.as_deref().into_iter().chain([&service.spec]) {
            self.add_definition(&spec.task);
        }

        // A paused update leaves tasks of other releases. And only the tasks know the id if the service is older than
        // the cluster, or if no manager had its image.
        for task in self.tables.tasks_of(&service.id) {
            if task.desired <= TaskState::Running || task.spec_hash == service.spec_hash {
                self.add_definition(&task.spec);
                self.found
                    .extend(task.status.image_id.as_ref().map(|id| (id.as_str(), task.spec.container.image.as_str())));
            }
        }
    }

    pub(crate) fn add_revisions(&mut self, project: &str) {
        for spec in revisions::restorable(self.tables, project) {
            self.add_definition(&spec.task);
        }
    }

    fn add_job(&mut self, job: &'a JobSpec) {
        if let Some(image) = &job.image {
            self.add(&image.id, &job.container.image);
        }
        if let Some(code) = &job.code
            && let Some(image) = &code.image
        {
            self.add(&image.id, &code.snapshot.name);
        }
    }

    pub(crate) fn add(&mut self, id: &'a str, name: &'a str) {
        // Each node creates that one for itself.
        if name != JobBatch::NODE_FILES_IMAGE {
            self.found.insert((id, name));
        }
    }

    fn add_definition(&mut self, spec: &'a TaskSpec) {
        if let Some(image) = &spec.image {
            self.add(&image.id, &spec.container.image);
        }
        for name in spec.container.mounts.iter().filter_map(Mount::image) {
            self.found.extend(mounted_id(self.tables, self.catalog, spec, name).map(|id| (id, name)));
        }
    }

    /// Returns those of the images that no registry has.
    pub(crate) fn cluster_only(self) -> ImageNames {
        let mut images = ImageNames::new();
        for (id, name) in self.found {
            if self.catalog.is_cluster_only(self.tables, id, name) {
                images.entry(id.to_owned()).or_default().insert(name.to_owned());
            }
        }
        images
    }
}
