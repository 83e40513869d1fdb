//! Questions about all containers that are answered from memory, without the records of finished jobs.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use hoist_image::{ContainerUse, ImageId};
use hoist_proto::{clock::Timestamp, id::ContainerId};

use super::Engine;
use crate::container::{ContainerHandle, Shelf, UsedImages};
use crate::model::ContainerStatus;

/// The numbers of containers by their status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ContainerCounts {
    /// Includes those that wait for a restart.
    pub running: usize,
    pub paused: usize,
    pub stopped: usize,
    /// The containers of finished jobs among the stopped ones.
    pub finished_jobs: usize,
}

/// A container as a user of images.
struct ImageUser {
    id: String,
    created: Timestamp,
    images: Arc<UsedImages>,
    is_running: bool,
}

impl ImageUser {
    fn of(handle: &ContainerHandle) -> Self {
        let record = handle.record();
        let images = Arc::new(record.images());
        Self { id: handle.id.to_string(), created: record.created, images, is_running: handle.status().is_up() }
    }

    fn uses(&self) -> impl Iterator<Item = ContainerUse> {
        self.images.iter().map(|(image, name)| ContainerUse {
            container: self.id.clone(),
            image: image.clone(),
            image_name: name.clone(),
            running: self.is_running,
        })
    }
}

fn is_created_from(images: &UsedImages, image: &ImageId) -> bool {
    images.first().is_some_and(|(own, _)| own == image)
}

impl Engine {
    pub fn container_counts(&self) -> ContainerCounts {
        let (loaded, shelved) = self.inner.registry.loaded_and_shelved(Shelf::len);
        let mut counts = ContainerCounts { stopped: shelved, finished_jobs: shelved, ..ContainerCounts::default() };

        for handle in loaded {
            let cell = handle.cell();
            counts.finished_jobs += usize::from(cell.is_finished_job());
            match cell.state.status {
                ContainerStatus::Running | ContainerStatus::Restarting => counts.running += 1,
                ContainerStatus::Paused => counts.paused += 1,
                ContainerStatus::Created
                | ContainerStatus::Exited
                | ContainerStatus::Dead
                | ContainerStatus::Removing => {
                    counts.stopped += 1;
                }
            }
        }
        counts
    }

    /// Returns how many containers were created from each image.
    pub fn containers_by_image(&self) -> BTreeMap<ImageId, usize> {
        let mut counts = BTreeMap::new();
        let mut add = |images: &UsedImages, containers: usize| {
            if let Some((own, _)) = images.first() {
                *counts.entry(own.clone()).or_default() += containers;
            }
        };

        let add_shelved = |shelf: &Shelf| shelf.images().for_each(|(images, containers)| add(images, containers));
        let (loaded, ()) = self.inner.registry.loaded_and_shelved(add_shelved);
        loaded.iter().for_each(|handle| add(&handle.record().images(), 1));
        counts
    }

    /// Returns each use of an image by a container, as its own or as a mount; the newest container first.
    pub fn image_uses(&self) -> Vec<ContainerUse> {
        let (loaded, mut users) = self.inner.registry.loaded_and_shelved(|shelf| {
            let mut users = Vec::new();
            for (id, one) in shelf.select(&[], |_| true) {
                let images = one.images.clone();
                users.push(ImageUser { id: id.to_string(), created: one.created, images, is_running: false });
            }
            users
        });

        users.extend(loaded.iter().map(|handle| ImageUser::of(handle)));
        users.sort_by(|a, b| (Reverse(a.created), &a.id).cmp(&(Reverse(b.created), &b.id)));
        users.iter().flat_map(ImageUser::uses).collect()
    }

    /// Protects the same images as [`image_uses`](Self::image_uses), at a cost that does not grow with the finished jobs:
    /// those with the same images may share one use, without a container's id.
    pub fn images_in_use(&self) -> Vec<ContainerUse> {
        let (loaded, mut users) = self.inner.registry.loaded_and_shelved(|shelf| {
            let user = |(images, _): (&UsedImages, usize)| ImageUser {
                id: String::new(),
                created: Timestamp::UNIX_EPOCH,
                images: Arc::new(images.clone()),
                is_running: false,
            };
            shelf.images().map(user).collect::<Vec<_>>()
        });

        users.extend(loaded.iter().map(|handle| ImageUser::of(handle)));
        users.iter().flat_map(ImageUser::uses).collect()
    }

    /// Returns the containers that were created from an image; `None` unless all are those of finished jobs.
    pub(super) fn finished_jobs_of(&self, image: &ImageId) -> Option<Vec<ContainerId>> {
        let (loaded, mut ids) = self.inner.registry.loaded_and_shelved(|shelf| {
            if !shelf.images().any(|(images, _)| is_created_from(images, image)) {
                return Vec::new();
            }
            shelf.select(&[], |one| is_created_from(&one.images, image)).into_iter().map(|(id, _)| id).collect()
        });

        for handle in loaded.iter().filter(|handle| is_created_from(&handle.record().images(), image)) {
            if !handle.cell().is_finished_job() {
                return None;
            }
            ids.push(handle.id.clone());
        }
        Some(ids)
    }
}
