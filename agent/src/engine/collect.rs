//! Garbage-collects the logs of old tasks, the images of a service's earlier releases, and the images that clients have sent.
//!
//! An image is collected only if it provably belongs to an earlier release of a service: a task of the service ran it
//! here, or `up` built it for the service. An image that still has a name is kept, unless this agent fetched it under
//! that name.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::{MutexGuard, PoisonError},
    time::Duration,
};

use hoist_engine::{ContainerListOptions, FinishedJobs, ServiceLog};
use hoist_image::{ImageListFilter, ImageRemoveOptions, ImageSummary, KeptAs, Reference};
use hoist_proto::{
    clock::Timestamp,
    id::ContainerId,
    label,
    spec::{SentFiles, Task, private_image_owner},
};
use hoist_toolbox::{blocking, chain, json};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::EngineMachine;
use crate::identity;

const RELEASES_FILE: &str = "releases.json";
/// How long to wait after a change, so that a rolling update is handled in a single pass.
const COLLECT_DELAY: Duration = Duration::from_secs(10);

/// How long an image that a user has sent is kept after its last submission, even if no job has it any longer.
const PRIVATE_IMAGE_RETENTION: Duration = Duration::from_hours(7 * 24);
/// How long the files of a project are kept before a service has to use them.
const SENT_FILES_RETENTION: Duration = Duration::from_hours(1);

/// The images that tasks have used on this node, by id.
pub(super) type ReleaseImages = BTreeMap<String, ReleaseImage>;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ReleaseImage {
    service: String,
    /// The name under which the agent fetched the image; `None` if the node already had one of that name.
    fetched_as: Option<String>,
}

/// Reads the saved releases. If they are lost, images are merely kept longer.
pub(super) fn load(dir: &Path) -> ReleaseImages {
    let path = dir.join(RELEASES_FILE);
    let Ok(bytes) = fs_err::read(&path) else { return ReleaseImages::default() };

    let report = |_: &_| hoist_toolbox::damage::report(&path, "the images of earlier releases stay until a prune");
    json::from_slice(&bytes).inspect_err(report).unwrap_or_default()
}

fn describe_log(container: &ContainerId, task: &Task) -> Option<ServiceLog> {
    let mut labels = task.spec.container.labels.clone();
    super::labels::add_task_labels(&mut labels, task);

    let log = ServiceLog::of(container, &task.name, task.meta.created, &labels)?;
    Some(ServiceLog { tty: task.spec.container.tty, exit_code: task.status.exit_code, ..log })
}

impl EngineMachine {
    fn releases(&self) -> MutexGuard<'_, ReleaseImages> {
        self.inner.releases.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a task uses an image. A standalone machine keeps all images, as Docker does.
    pub(super) fn note_release(&self, task: &Task, image: &str, is_fetched: bool) {
        if self.inner.records.data_path().is_some() && !task.spec.container.labels.contains_key(label::JOB) {
            let fetched_as = is_fetched.then(|| task.spec.container.image.clone());
            self.releases()
                .entry(image.to_owned())
                .or_insert(ReleaseImage { service: task.service_name.to_string(), fetched_as });
        }
    }

    /// Collects shortly after each change of containers, images or assignments; runs until cancelled.
    pub(super) async fn collect(&self, cancel: CancellationToken) {
        let work = async {
            loop {
                tokio::time::sleep(COLLECT_DELAY).await;
                self.collect_logs().await;
                if self.inner.records.data_path().is_some()
                    && let Err(error) = self.collect_images().await
                {
                    tracing::debug!(error, "cannot collect the images of earlier releases now");
                }
                if let Err(error) = self.collect_sent_images().await {
                    tracing::debug!(error, "cannot collect the images that clients have sent now");
                }
                self.collect_copies().await;
                self.inner.engine.keep_disk_free().await;

                // No event tells a node that the users of its copies are gone, as they run elsewhere.
                while tokio::time::timeout(COLLECT_DELAY, self.inner.may_collect.notified()).await.is_err() {
                    self.collect_copies().await;
                }
            }
        };
        cancel.run_until_cancelled(work).await;
    }

    async fn collect_logs(&self) {
        let listed: BTreeMap<String, _> = {
            let known = self.inner.records.lock_state();
            let tasks = known.assigned.tasks.values();
            tasks.filter_map(|task| Some((task.status.container_id.clone()?, task.clone()))).collect()
        };

        let machine = self.clone();
        let retain = move || {
            // There may be many, and they are only needed if a finished job's container was removed for its image.
            let of_archived_tasks = LazyCell::new(|| {
                let known = machine.inner.records.lock_state();
                known.assigned.kept.values().cloned().collect::<BTreeSet<String>>()
            });

            let is_listed = |id: &str| listed.contains_key(id) || of_archived_tasks.contains(id);
            machine.inner.engine.retain_task_logs(is_listed, |id| describe_log(id, listed.get(id.as_str())?));
        };
        blocking(retain).await;
    }

    async fn collect_images(&self) -> Result<(), String> {
        let images = self.inner.engine.images();
        // List the images before querying the managers, so that an image that arrives meanwhile is not a candidate.
        let candidates = images.list(&ImageListFilter::default()).await.map_err(|error| chain(&error))?;
        let releases = self.releases().clone();
        let in_use = self.ask_in_use().await?;
        let mut needed = BTreeSet::new();
        for image in &in_use.images {
            needed.extend(images.get(image).await.ok().map(|image| image.id));
        }
        let used_by = self.inner.engine.images_in_use();
        for image in candidates.iter().filter(|image| !needed.contains(&image.id)) {
            let id = image.id.to_string();
            if self.owner(image, releases.get(&id)).await.is_some_and(|service| in_use.services.contains(&service)) {
                // This fails as long as a container of the service's history uses it.
                let options = ImageRemoveOptions { used_by: used_by.clone(), ..ImageRemoveOptions::default() };
                if images.remove(&id, options).await.is_ok() {
                    let name = image.repo_tags.first().unwrap_or(&id);
                    self.inner.engine.record_image_removal(name, "it belongs to an earlier release");
                }
            }
        }
        let bytes = {
            let mut current = self.releases();
            let exists = |id: &str| candidates.iter().any(|image| image.id.to_string() == id);
            current.retain(|id, release| {
                !releases.contains_key(id) || exists(id) && in_use.services.contains(&release.service)
            });
            serde_json::to_vec(&*current).expect("releases have string keys")
        };
        let path = self.inner.dir.join(RELEASES_FILE);
        blocking(move || identity::write(&path, &bytes)).await.map_err(|error| error.to_string())
    }

    async fn collect_copies(&self) {
        if let Err(error) = self.release_unneeded_copies().await {
            tracing::debug!(error, "cannot collect the copies of images now");
        }
    }

    /// Stops keeping the images that the cluster no longer needs, and removes those that were only here as copies.
    async fn release_unneeded_copies(&self) -> Result<(), String> {
        let images = self.inner.engine.images();
        let mut unneeded = images.kept();
        if unneeded.is_empty() {
            return Ok(());
        }
        let in_use = self.ask_in_use().await?;
        unneeded.retain(|id, _| !in_use.images.contains(&id.to_string()));

        for (id, kind) in unneeded {
            let image = images.get(&id.to_string()).await;
            let is_nameless = image.is_ok_and(|image| image.repo_tags.is_empty() && image.repo_digests.is_empty());
            // A machine that has left its cluster may have the last copy, and may join again.
            if kind == KeptAs::Copy && is_nameless && self.inner.records.data_path().is_some() {
                let options = ImageRemoveOptions { used_by: self.inner.engine.images_in_use(), ..Default::default() };
                // This fails as long as a container uses it.
                if images.remove(&id.to_string(), options).await.is_err() {
                    continue;
                }
                self.inner.engine.record_image_removal(&id.to_string(), "the cluster no longer needs this copy");
            }
            images.stop_keeping(&id);
        }
        Ok(())
    }

    async fn collect_sent_images(&self) -> Result<(), String> {
        let images = self.inner.engine.images();
        let mut expired = Vec::new();
        for listed in images.list(&ImageListFilter::default()).await.map_err(|error| chain(&error))? {
            for name in listed.repo_tags {
                let retention = match private_image_owner(&name) {
                    Some(_) => PRIVATE_IMAGE_RETENTION,
                    None if name.starts_with(SentFiles::REPOSITORY) => SENT_FILES_RETENTION,
                    None => continue,
                };
                let tagged = images.get(&name).await.ok().and_then(|image| image.last_tagged);
                if tagged.is_none_or(|at| at.duration_until(Timestamp::now()).unsigned_abs() > retention) {
                    expired.push((name, listed.id.to_string()));
                }
            }
        }
        if expired.is_empty() {
            return Ok(());
        }
        let in_use = self.ask_in_use().await?;
        let used_by = self.inner.engine.images_in_use();
        let all = ContainerListOptions { all: true, ..ContainerListOptions::default() };
        let mounts = self.inner.engine.summaries(all, FinishedJobs::Omit, |container| container.spec.mounts).await;

        let sources = mounts.iter().flatten().filter_map(|mount| mount.source.as_ref());
        let names_in_use = used_by.iter().map(|user| &user.image_name);
        let needed: BTreeSet<&String> = sources.chain(names_in_use).chain(&in_use.images).collect();
        for (name, _) in expired.iter().filter(|(name, id)| !needed.contains(id) && !needed.contains(name)) {
            // This fails as long as a finished job still has its container.
            let options = ImageRemoveOptions { used_by: used_by.clone(), ..ImageRemoveOptions::default() };
            if images.remove(name, options).await.is_ok() {
                self.inner.engine.record_image_removal(name, "a client has sent it, and nothing uses it");
            }
        }
        Ok(())
    }

    /// Returns the service that an image belongs to, unless a user has given it a name.
    async fn owner(&self, image: &ImageSummary, release: Option<&ReleaseImage>) -> Option<String> {
        let normal = |name: &str| Reference::parse(name).ok().map(|name| name.with_default_tag().familiar());
        let fetched_as = release.and_then(|release| normal(release.fetched_as.as_ref()?));
        if !image.repo_tags.iter().all(|name| normal(name) == fetched_as) {
            return None;
        }
        if let Some(release) = release {
            return Some(release.service.clone());
        }
        let labels = self.inner.engine.images().get(&image.id.to_string()).await.ok()?.config.config.labels;
        Some(format!("{}_{}", labels.get(label::PROJECT)?, labels.get(label::SERVICE)?))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::ReleaseImage>("agent-release");
    }
}
