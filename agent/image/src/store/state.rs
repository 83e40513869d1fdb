//! The records of images and layers, and of their names.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use hoist_oci::{Descriptor, Digest, ImageId};
use hoist_registry::Error;
use hoist_toolbox::{AtomicWrite, chain, damage, json};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::durable::{MountEpoch, write_atomically};

const FORMAT_VERSION: u32 = 1;

/// All records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoreRecords {
    version: u32,
    /// Images by id.
    pub images: BTreeMap<ImageId, ImageRecord>,
    /// Layers by chain id (OCI config.md, "Layer ChainID").
    pub layers: BTreeMap<Digest, LayerRecord>,
    /// Indexes with more local images than the one that has the name, by normalised name with tag or digest. An entry
    /// only counts while its primary image has that name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub indexes: BTreeMap<String, IndexRecord>,
}

/// An index with images for several platforms, only one of which has the name locally. All its images are recorded;
/// those without a name are not listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IndexRecord {
    /// The index itself.
    pub descriptor: Descriptor,
    /// The local image that the name refers to.
    pub primary: ImageId,
    /// The index's images that are available locally.
    pub members: Vec<IndexMember>,
    /// Further blobs that the index refers to; each one comes before those that refer to it.
    #[serde(default)]
    pub extra: Vec<Descriptor>,
    /// Set if the index was recorded before all its data was synced to disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unsynced: Option<MountEpoch>,
}

/// An image that belongs to an index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IndexMember {
    pub id: ImageId,
    pub manifest: Descriptor,
    /// The chain IDs of the image's layers, oldest first.
    pub chain: Vec<Digest>,
}

/// The record of an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageRecord {
    /// The manifest that the image was pulled or created with, or the one that was last pushed.
    pub manifest: Descriptor,
    /// The chain IDs of the image's layers, oldest first.
    pub chain: Vec<Digest>,
    /// Normalised names with tags.
    #[serde(default)]
    pub names: BTreeSet<String>,
    /// Normalised names with manifest or index digests.
    #[serde(default)]
    pub digests: BTreeSet<String>,
    /// The parent image, from which this image was committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<ImageId>,
    /// When the image was last tagged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_tagged: Option<Timestamp>,
    /// Set if the image was recorded before all its data was synced to disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unsynced: Option<MountEpoch>,
}

/// The record of an unpacked layer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LayerRecord {
    /// The name of the layer's directory.
    pub dir: String,
    /// The digest of the layer's uncompressed archive.
    pub diff_id: Digest,
    /// The chain id of the layer below.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<Digest>,
    /// The total size of the layer's files in bytes.
    pub size: u64,
    /// The blob that contains the layer's archive.
    pub blob: Descriptor,
    /// Set if the layer was recorded before all its data was synced to disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unsynced: Option<MountEpoch>,
}

impl StoreRecords {
    /// Returns whether these records are a subset of `before`, so that the change only removed something.
    fn is_part_of(&self, before: &StoreRecords) -> bool {
        self.images.iter().all(|(id, image)| {
            before.images.get(id).is_some_and(|had| {
                image.names.is_subset(&had.names) && image.digests.is_subset(&had.digests) && image.chain == had.chain
            })
        }) && self.layers.iter().all(|(id, layer)| before.layers.get(id).is_some_and(|had| had.dir == layer.dir))
            && self.indexes.keys().all(|name| before.indexes.contains_key(name))
    }

    /// Returns the layers from `top` down to the oldest; `None` if one is missing.
    pub(crate) fn lineage<'s>(&'s self, top: &Digest) -> Option<Vec<(&'s Digest, &'s LayerRecord)>> {
        let mut lineage = Vec::new();
        let mut at = self.layers.get_key_value(top)?;
        loop {
            lineage.push(at);
            match &at.1.parent {
                Some(parent) => at = self.layers.get_key_value(parent)?,
                None => return Some(lineage),
            }
        }
    }

    /// Removes records that cannot be trusted: unsynced ones of another epoch, and those that lack a layer or a blob.
    /// Returns whether any image or layer was removed.
    pub(crate) fn drop_untrusted(
        &mut self,
        epoch: &MountEpoch,
        dir_exists: impl Fn(&str) -> bool,
        has_blob: impl Fn(&Digest) -> bool,
    ) -> bool {
        let before = (self.images.len(), self.layers.len());
        let current = |unsynced: &Option<MountEpoch>| unsynced.as_ref().is_none_or(|e| e == epoch);
        self.layers.retain(|_, layer| current(&layer.unsynced) && dir_exists(&layer.dir));
        loop {
            let known: BTreeSet<Digest> = self.layers.keys().cloned().collect();
            self.layers.retain(|_, layer| layer.parent.as_ref().is_none_or(|p| known.contains(p)));
            if self.layers.len() == known.len() {
                break;
            }
        }
        let layers = &self.layers;
        self.images.retain(|id, image| {
            current(&image.unsynced)
                && has_blob(id)
                && has_blob(&image.manifest.digest)
                && image.chain.iter().all(|c| layers.contains_key(c))
        });
        let images = &self.images;
        self.indexes.retain(|name, index| {
            images.get(&index.primary).is_some_and(|i| i.names.contains(name) || i.digests.contains(name))
                && current(&index.unsynced)
                && has_blob(&index.descriptor.digest)
                && index.extra.iter().all(|blob| has_blob(&blob.digest))
                && index.members.iter().all(|member| {
                    images.contains_key(&member.id)
                        && has_blob(&member.manifest.digest)
                        && member.chain.iter().all(|c| layers.contains_key(c))
                })
        });
        before != (self.images.len(), self.layers.len())
    }
}

/// The file with the records, through which all changes are made.
pub(crate) struct StateFile {
    path: PathBuf,
    current: RwLock<Arc<StoreRecords>>,
    writer: tokio::sync::Mutex<()>,
    /// Whether the file lacks recent changes.
    behind: AtomicBool,
    /// Notified when images come, go or change.
    pub images_changed: tokio::sync::Notify,
}

fn read_records(path: &Path) -> Result<Option<StoreRecords>, Error> {
    let bytes = match fs_err::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|error| Error::io("read", path, error))?,
    };

    let malformed = |source| Error::Malformed { what: path.display().to_string(), source };
    let mut state: StoreRecords = json::from_slice(&bytes).map_err(malformed)?;
    state.record_members();
    Ok(Some(state))
}

/// Without the records, all layers would be collected, also those below containers. So there is a second copy.
fn copy_path(path: &Path) -> PathBuf {
    path.with_extension("copy")
}

fn write_copy(path: &Path, bytes: &[u8]) {
    let copy = copy_path(path);
    if AtomicWrite::PRIVATE.durable(false).write_if_changed(&copy, bytes).is_err() {
        // None is better than one that lacks layers.
        let _ = std::fs::remove_file(copy);
    }
}

/// Returns the records in place of a file that is missing or `unreadable`, and whether they come from its copy.
fn recover_records(path: &Path, unreadable: Option<Error>) -> Result<(StoreRecords, bool), Error> {
    match (read_records(&copy_path(path)).ok().flatten(), unreadable) {
        (Some(state), _) => {
            damage::report(path, "its copy has taken its place");
            Ok((state, true))
        }
        (None, None) => Ok((StoreRecords { version: FORMAT_VERSION, ..StoreRecords::default() }, false)),
        (None, Some(error)) => Err(Error::invalid(
            path.display().to_string(),
            format!(
                "{}; restore the file, or remove it to start without images, which leaves volumes alone",
                chain(&error)
            ),
        )),
    }
}

impl StateFile {
    /// Reads the records, or starts with none.
    pub(crate) fn open(path: PathBuf) -> Result<StateFile, Error> {
        hoist_toolbox::remove_temporaries(path.parent().unwrap_or(&path));
        let (state, is_from_copy) = match read_records(&path) {
            Ok(Some(state)) => (state, false),
            lost => recover_records(&path, lost.err())?,
        };
        if state.version != FORMAT_VERSION {
            let why = format!("has format version {}, but this binary supports {FORMAT_VERSION}", state.version);
            return Err(Error::invalid(path.display().to_string(), why));
        }

        // A power failure or an earlier release may have left an outdated copy.
        if let Some(bytes) = std::fs::read(&path).ok().filter(|_| !is_from_copy) {
            write_copy(&path, &bytes);
        }
        Ok(StateFile {
            path,
            current: RwLock::new(Arc::new(state)),
            writer: tokio::sync::Mutex::new(()),
            behind: AtomicBool::new(is_from_copy),
            images_changed: tokio::sync::Notify::new(),
        })
    }

    /// Returns the current records.
    pub(crate) fn view(&self) -> Arc<StoreRecords> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Changes the records. When this returns, either the whole change is on the disk, or nothing has changed.
    ///
    /// A change that only removes something also works on a full disk, as it makes room: the file then lacks the change
    /// until [`StateFile::catch_up`]. After a crash in between, records whose files are gone are not trusted.
    pub(crate) async fn update<T>(
        &self,
        change: impl FnOnce(&mut StoreRecords) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let _one_at_a_time = self.writer.lock().await;
        let mut state = StoreRecords::clone(&self.view());
        let value = change(&mut state)?;
        self.save(state).await?;
        Ok(value)
    }

    /// Writes a new state and makes it the current one. The caller holds the lock.
    #[hoist_toolbox::boxed]
    async fn save(&self, state: StoreRecords) -> Result<(), Error> {
        if state != *self.view() || self.behind.load(Ordering::Acquire) {
            let path = self.path.clone();
            let bytes = serde_json::to_vec(&state)
                .map_err(|source| Error::Malformed { what: path.display().to_string(), source })?;
            let written = crate::blocking::blocking(move || {
                write_atomically(&path, &bytes).inspect(|()| write_copy(&path, &bytes))
            })
            .await;
            match written {
                Err(error) if error.is_disk_full() && state.is_part_of(&self.view()) => {
                    tracing::warn!(%error, "the disk is full: the image removal will be saved later");
                    self.behind.store(true, Ordering::Release);
                }
                written => {
                    written?;
                    self.behind.store(false, Ordering::Release);
                }
            }

            let has_other_images = state.images != self.view().images;
            *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(state);
            if has_other_images {
                self.images_changed.notify_one();
            }
        }
        Ok(())
    }

    /// Writes the changes that the file lacks, if any.
    pub(crate) async fn catch_up(&self) -> Result<(), Error> {
        self.update(|_| Ok(())).await
    }

    /// Changes the records without writing them; the next [`StateFile::update`] does that. For records that are useless
    /// until more is recorded, such as a layer without its image.
    pub(crate) async fn update_later(&self, change: impl FnOnce(&mut StoreRecords)) {
        let _one_at_a_time = self.writer.lock().await;
        let mut state = StoreRecords::clone(&self.view());
        change(&mut state);
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(state);
        self.behind.store(true, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::StoreRecords>("images");
    }
}
