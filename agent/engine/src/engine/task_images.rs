//! Pulls images for tasks, and removes the least recently used of them to keep a part of the disk free.

use std::collections::BTreeSet;
use std::sync::Arc;

use hoist_image::{CachedImage, Error, Image, ImageId, ImageRemoveOptions, PullOptions, Reference, TransferProgress};
use hoist_proto::id::ContainerId;
use hoist_toolbox::blocking;

use super::Engine;
use crate::ContainerRemoveOptions;

impl Engine {
    /// Pulls an image that a task needs now or soon. Unlike one that a user has pulled, it may be removed again.
    ///
    /// # Errors
    /// Those of a pull.
    #[hoist_toolbox::boxed]
    pub async fn pull_for_task(
        &self,
        reference: &Reference,
        options: PullOptions,
        progress: Arc<dyn TransferProgress>,
    ) -> Result<Image, Error> {
        let (images, name) = (self.images(), reference.clone().with_default_tag().familiar());
        let is_from_registry = options.id.is_none();
        let before = images.get(&options.id.as_ref().map_or(name.clone(), ToString::to_string)).await.ok();
        // A copy without any name is not a user's.
        let before = before.filter(|image| !image.repo_tags.is_empty() || !image.repo_digests.is_empty());
        self.make_room(|| self.is_short_of_space()).await;
        let image = match images.pull(reference, options.clone(), progress.clone()).await {
            // The image needs more than the part that is kept free.
            Err(Error::DiskFull { .. }) if self.make_room(|| true).await => {
                images.pull(reference, options, progress).await?
            }
            pulled => pulled?,
        };
        if before.is_none_or(|before| before.id != image.id) {
            images.mark_cached(&CachedImage { id: image.id.clone(), name, is_from_registry });
        }
        Ok(image)
    }

    /// Removes images until the configured part of the disk is free. Returns whether it is.
    #[hoist_toolbox::boxed]
    pub async fn keep_disk_free(&self) -> bool {
        self.make_room(|| self.is_short_of_space()).await;
        !self.is_short_of_space()
    }

    fn is_short_of_space(&self) -> bool {
        let options = &self.inner.options;
        let disk =
            options.image_keep_free.and_then(|percent| Some((rustix::fs::statvfs(&options.data_root).ok()?, percent)));
        disk.is_some_and(|(disk, percent)| disk.f_bavail * 100 < disk.f_blocks * u64::from(percent))
    }

    /// Removes images that nothing needs, as long as `needs_room`. Returns whether it has removed any.
    async fn make_room(&self, needs_room: impl Fn() -> bool) -> bool {
        let is_due = self.inner.options.image_keep_free.is_some() && needs_room();
        let Some(cluster) = self.inner.cluster_data().filter(|_| is_due) else { return false };
        let _alone = self.inner.making_room.lock().await;
        // List the images before asking the managers, so that one that arrives meanwhile is not a candidate.
        let images = self.images().clone();
        let candidates = blocking(move || images.cached()).await;
        let mut needed = BTreeSet::new();
        for name in &cluster.in_use().await.images {
            needed.extend(self.images().get(name).await.ok().map(|image| image.id));
        }
        let mut has_removed = false;
        for cached in candidates.iter().filter(|cached| !needed.contains(&cached.id)) {
            if !needs_room() {
                break;
            }
            let image = self.images().get(&cached.id.to_string()).await.ok();
            // It is gone, or a user has given it a name.
            if image.is_none_or(|image| image.repo_tags.iter().any(|name| *name != cached.name)) {
                self.images().unmark_cached(&cached.id);
            } else if cached.is_from_registry || cluster.is_on_other_node(&cached.id.to_string()).await {
                has_removed |= self.evict(&cached.id, &cached.name).await;
            }
        }
        has_removed
    }

    /// Removes an image, unless it has other containers than those of finished jobs. Their logs are kept.
    async fn evict(&self, id: &ImageId, name: &str) -> bool {
        let Some(users) = self.finished_jobs_of(id) else { return false };
        for container in users.iter().map(ContainerId::as_str) {
            if self.keep_log(container).await.is_err()
                || self.remove(container, ContainerRemoveOptions::default()).await.is_err()
            {
                return false;
            }
        }

        let options = ImageRemoveOptions { used_by: self.images_in_use(), ..Default::default() };
        let is_removed = self.images().remove(&id.to_string(), options).await.is_ok();
        if is_removed {
            self.images().unmark_cached(id);
            self.record_image_removal(name, "it was the least recently used one, and the disk needs the room");
        }
        is_removed
    }
}
