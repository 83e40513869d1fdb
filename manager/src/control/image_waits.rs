//! Lets a command wait until the images that it has brought into use have their copies.

use std::time::Duration;

use hoist_proto::spec::{ProjectEvent, Service, TaskImage};
use hoist_store::{RecordIndex, Tables};
use tokio::{sync::mpsc, time::timeout};

use super::{
    ControlApi,
    image_keeper::{CopyReport, CopyState, makes_copies},
};
use crate::image_copies::{
    kept_image,
    needs::{ImageNames, ImageNeeds},
    plan,
};

/// How long `up` waits. The copies go on afterwards.
const PROJECT_TIMEOUT: Duration = Duration::from_mins(10);
/// How long a request waits that cannot show progress.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Shorter waits are not shown.
const PROGRESS_DELAY: Duration = Duration::from_secs(1);
/// How long the report of an image that a node has just built may take.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The loop answers within this time, unless this node no longer leads.
const PASS_TIMEOUT: Duration = Duration::from_secs(10);

impl ControlApi {
    /// Waits for the copies of all that a project needs, now or for a rollback, and warns of those that are missing.
    pub(super) async fn wait_for_project_copies(&self, project: &str, events: &mpsc::Sender<ProjectEvent>) {
        let images = self.images_of_project(project).await;
        if self.has_copies(&images) {
            return;
        }

        self.inner.image_copies.requests.send_modify(|requests| requests.retries += 1);
        let mut waiting = Box::pin(self.wait_for_copies(&images, PROJECT_TIMEOUT));
        let show = |state: &str| {
            let resource = "Copies of images on other nodes".to_owned();
            events.send(ProjectEvent::Resource { resource, state: state.to_owned(), error: None })
        };
        let warnings = match timeout(PROGRESS_DELAY, &mut waiting).await {
            Ok(warnings) => warnings,
            Err(_) => {
                let _ = show("Creating").await;
                let warnings = waiting.await;
                let _ = show(if warnings.is_empty() { "Created" } else { "Incomplete" }).await;
                warnings
            }
        };

        for message in warnings {
            let _ = events.send(ProjectEvent::Warning { message }).await;
        }
    }

    async fn images_of_project(&self, project: &str) -> ImageNames {
        let store = &self.inner.store;
        if !store.view(makes_copies) {
            return ImageNames::new();
        }

        let services: Vec<std::sync::Arc<Service>> =
            store.view(|tables| tables.services().by(RecordIndex::Project, project).cloned().collect());
        let tasks = services.iter().map(|service| &service.spec.task);
        let current: Vec<&TaskImage> =
            tasks.flat_map(|task| task.image.iter().chain(task.mount_images.values())).collect();
        self.wait_for_reports(&current).await;

        store.view(|tables| {
            let catalog = self.inner.catalog.lock();
            let mut needs = ImageNeeds::new(tables, &catalog);
            for service in &services {
                needs.add_service(service);
            }
            needs.add_revisions(project);
            needs.cluster_only()
        })
    }

    /// Waits a short time for the copies of the image of a service, job or schedule that was just stored. Returns warnings.
    #[hoist_toolbox::boxed]
    pub async fn wait_for_image_copies(&self, name: &str, image: Option<&TaskImage>) -> Vec<String> {
        let Some(image) = image.filter(|_| self.inner.store.view(makes_copies)) else { return Vec::new() };
        self.wait_for_reports(&[image]).await;

        let images = self.inner.store.view(|tables| {
            let catalog = self.inner.catalog.lock();
            let mut needs = ImageNeeds::new(tables, &catalog);
            needs.add(&image.id, name);
            needs.cluster_only()
        });
        if self.has_copies(&images) { Vec::new() } else { self.wait_for_copies(&images, REQUEST_TIMEOUT).await }
    }

    /// Waits for the reports that tell whether these images come from a registry.
    async fn wait_for_reports(&self, images: &[&TaskImage]) {
        let is_pending = |tables: &Tables| {
            let catalog = self.inner.catalog.lock();
            images
                .iter()
                .any(|image| catalog.has_reported(&image.node) && catalog.holders(tables, &image.id).is_empty())
        };
        let reported = async {
            while self.inner.store.view(is_pending) {
                tokio::time::sleep(REPORT_POLL_INTERVAL).await;
            }
        };
        let _ = timeout(REPORT_TIMEOUT, reported).await;
    }

    fn has_copies(&self, images: &ImageNames) -> bool {
        self.inner.store.view(|tables| {
            let catalog = self.inner.catalog.lock();
            images.keys().all(|id| {
                kept_image(tables, id).is_some()
                    && plan::count_reliable(tables, &catalog.keepers(tables, id)) >= plan::wanted_copies(tables)
            })
        })
    }

    /// Requests a pass, and waits until none of the images is being copied. Returns warnings.
    async fn wait_for_copies(&self, images: &ImageNames, limit: Duration) -> Vec<String> {
        let board = &self.inner.image_copies;
        board.requests.send_modify(|requests| requests.all += 1);
        let request = board.requests.borrow().all;

        let mut reports = board.report.subscribe();
        let is_over = |report: &CopyReport| images.keys().all(|id| report.images.get(id) != Some(&CopyState::Copying));
        let waiting = async {
            let has_begun = timeout(PASS_TIMEOUT, reports.wait_for(|report| report.request >= request)).await.is_ok();
            if has_begun {
                let _ = timeout(limit, reports.wait_for(is_over)).await;
            }
        };
        self.inner.cancel.run_until_cancelled(waiting).await;

        let report = board.report.borrow();
        if report.request < request {
            return vec![
                "cannot confirm that other nodes have copies of the images; the leader goes on making them".into(),
            ];
        }
        let warnings = images.iter().filter_map(|(id, names)| match report.images.get(id)? {
            CopyState::Complete => None,
            CopyState::Copying => Some(format!("image {} is still being copied to another node", names.first()?)),
            CopyState::Short(shortage) => Some(shortage.to_string()),
        });

        // The releases of a service have the same name.
        let mut warnings: Vec<String> = warnings.collect();
        warnings.sort();
        warnings.dedup();
        warnings
    }
}
