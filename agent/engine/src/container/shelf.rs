//! What stays in memory of the containers of finished jobs, whose records are only on the disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use hoist_image::ImageId;
use hoist_proto::{clock::Timestamp, id::ContainerId, label};

use super::dirs::ContainerDirs;
use super::handle::{ContainerHandle, RECORD_FILE};
use super::packed_id::PackedId;
use super::persist::try_read_json;
use super::state_file::STATE_FILE;
use crate::interned::Interned;
use crate::model::{ContainerRunState, ContainerStatus};
use crate::record::ContainerRecord;
use crate::{EngineError, Result};

/// The labels whose values are kept: jobs inherit them from images, and commands for projects filter by them.
const LABELS_WITH_VALUES: [&str; 5] = [label::PROJECT, label::SERVICE, label::ONE_OFF, label::IMAGE, label::STACK];

/// A container's image and then those that it mounts, with the names by which they were requested.
pub(crate) type UsedImages = Vec<(ImageId, String)>;

/// The keys of a container's labels, and a few of the values. Most jobs have the same summary.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct LabelSummary(BTreeMap<String, Option<String>>);

impl LabelSummary {
    fn of(labels: &BTreeMap<String, String>) -> Self {
        let summarize = |(key, value): (&String, &String)| {
            (key.clone(), LABELS_WITH_VALUES.contains(&key.as_str()).then(|| value.clone()))
        };
        Self(labels.iter().map(summarize).collect())
    }

    /// Returns whether the labels may match all filters, each `key` or `key=value`.
    fn may_match(&self, filters: &[String]) -> bool {
        filters.iter().all(|filter| match filter.split_once('=') {
            Some((key, wanted)) => {
                self.0.get(key).is_some_and(|value| value.as_ref().is_none_or(|value| value == wanted))
            }
            None => self.0.contains_key(filter),
        })
    }
}

pub(crate) struct ShelvedContainer {
    pub created: Timestamp,
    /// `None` if it exited before this daemon started.
    pub exited: Option<Instant>,
    pub images: Arc<UsedImages>,
    labels: Arc<LabelSummary>,
}

#[derive(Default)]
pub(crate) struct Shelf {
    by_id: BTreeMap<PackedId, ShelvedContainer>,
    images: Interned<UsedImages>,
    labels: Interned<LabelSummary>,
}

impl Shelf {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns the images in use, each with its number of containers, without visiting those.
    pub(crate) fn images(&self) -> impl Iterator<Item = (&UsedImages, usize)> {
        self.images.iter()
    }

    /// Returns the containers whose labels may match the filters, and that `is_chosen` accepts. It visits none if the
    /// filters rule out all.
    pub(crate) fn select(
        &self,
        label_filters: &[String],
        is_chosen: impl Fn(&ShelvedContainer) -> bool,
    ) -> Vec<(ContainerId, &ShelvedContainer)> {
        if !self.labels.iter().any(|(labels, _)| labels.may_match(label_filters)) {
            return Vec::new();
        }

        let chosen = self.by_id.iter().filter(|(_, one)| is_chosen(one) && one.labels.may_match(label_filters));
        chosen.map(|(id, one)| (id.unpack(), one)).collect()
    }

    pub(super) fn get(&self, id: PackedId) -> Option<&ShelvedContainer> {
        self.by_id.get(&id)
    }

    pub(super) fn ids_between(&self, lowest: PackedId, highest: PackedId) -> impl Iterator<Item = PackedId> {
        self.by_id.range(lowest..=highest).map(|(id, _)| *id)
    }

    pub(super) fn insert(&mut self, handle: &ContainerHandle) {
        let record = handle.record();
        let shelved = ShelvedContainer {
            created: record.created,
            exited: handle.cell().exited,
            images: self.images.acquire(record.images()),
            labels: self.labels.acquire(LabelSummary::of(&record.effective.labels)),
        };
        self.by_id.insert(PackedId::of(&handle.id), shelved);
    }

    pub(super) fn remove(&mut self, id: PackedId) -> Option<ShelvedContainer> {
        let shelved = self.by_id.remove(&id)?;
        self.images.release(&shelved.images);
        self.labels.release(&shelved.labels);
        Some(shelved)
    }
}

/// Reads a shelved container from the disk.
pub(super) fn read_shelved(dirs: &ContainerDirs, id: &ContainerId) -> Result<ContainerHandle> {
    let dir = dirs.container(id);
    let unreadable = |file: &str, cause: String| EngineError::UnreadableRecord {
        container: id.short().to_owned(),
        path: dir.join(file),
        cause,
    };

    let record: ContainerRecord =
        try_read_json(&dir.join(RECORD_FILE)).map_err(|error| unreadable(RECORD_FILE, error.to_string()))?;
    if record.version != ContainerRecord::FORMAT_VERSION || record.id != *id {
        return Err(unreadable(RECORD_FILE, "it has another id or format".into()));
    }

    let state: ContainerRunState =
        try_read_json(&dir.join(STATE_FILE)).map_err(|error| unreadable(STATE_FILE, error.to_string()))?;
    if state.status != ContainerStatus::Exited {
        return Err(unreadable(STATE_FILE, "it does not record the container's exit".into()));
    }

    Ok(ContainerHandle::new(dir, dirs.run(id), &dirs.states(), record, state))
}
