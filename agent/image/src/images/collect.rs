//! Garbage collection: removes what no image, container or running operation refers to.
//!
//! Pulls and builds continue during a collection. Each protects its new files (with a pin, or as a directory that is
//! being filled) until it has recorded them. So the collector checks the protection first and the records afterwards:
//! in the other order it could miss both.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use hoist_oci::Digest;
use hoist_registry::Error;

use super::{ImageStore, blocking};
use crate::store::{LayerDirs, StoreRecords, layer_parts, patch_base};

/// Returns the blobs that the records refer to.
pub(super) fn blobs_of(state: &StoreRecords) -> HashSet<Digest> {
    let mut blobs = HashSet::new();
    for (id, image) in &state.images {
        blobs.insert(id.clone());
        blobs.insert(image.manifest.digest.clone());
        for name in &image.digests {
            blobs.extend(name.rsplit_once('@').and_then(|(_, digest)| digest.parse().ok()));
        }
    }
    for index in state.indexes.values() {
        blobs.insert(index.descriptor.digest.clone());
        blobs.extend(index.extra.iter().map(|blob| blob.digest.clone()));
        blobs.extend(index.members.iter().flat_map(|member| [member.id.clone(), member.manifest.digest.clone()]));
    }
    blobs.extend(state.layers.values().map(|l| l.blob.digest.clone()));
    blobs
}

/// Discards unused layers, except the bases of the patches that remain. A build holds a base until its patch exists, so
/// the patches are listed after the holds were read.
fn discard_layers(dirs: &LayerDirs, unused: HashSet<String>) -> Result<(), Error> {
    let (present, _) = dirs.list()?;
    let remaining = present.iter().filter(|dir| !unused.contains(*dir));
    let bases: HashSet<&str> = remaining.filter_map(|dir| patch_base(dir)).collect();

    unused.iter().filter(|dir| !bases.contains(dir.as_str())).try_for_each(|dir| dirs.discard(&dirs.layer(dir)))
}

impl ImageStore {
    /// Removes unused layers and blobs; returns their total size in bytes.
    pub(crate) async fn collect(&self) -> Result<u64, Error> {
        let inner = &self.inner;
        let _exclusive = inner.collecting.write().await;
        let (epoch, dirs, blobs) = (&inner.epoch, &inner.dirs, &inner.blobs);
        let (mut layer_dirs, _) = dirs.list()?;
        layer_dirs.retain(|dir| !dirs.is_being_filled(dir));
        let standing = dirs.used_by_containers()?;
        let held: HashSet<String> = dirs.held()?.into_iter().collect();
        let (state, freed) = inner
            .state
            .update(|state| {
                // Listed again, as more layers may have been recorded by now.
                let present: HashSet<String> = dirs.list()?.0.into_iter().collect();
                let is_complete = |dir: &str| layer_parts(dir).all(|part| present.contains(part));
                state.drop_untrusted(epoch, is_complete, |digest| blobs.size(digest).is_some());
                let mut needed: BTreeSet<Digest> =
                    state.images.values().flat_map(|i| i.chain.iter().cloned()).collect();
                needed.extend(state.indexes.values().flat_map(|i| &i.members).flat_map(|m| m.chain.iter().cloned()));
                for (chain, layer) in &state.layers {
                    if standing.contains(&layer.dir) || inner.pins.is_pinned(chain) {
                        needed.extend(state.lineage(chain).unwrap_or_default().into_iter().map(|(c, _)| c.clone()));
                    }
                }
                let mut freed = 0;
                state.layers.retain(|chain, layer| {
                    let keep = needed.contains(chain);
                    if !keep && !held.contains(&layer.dir) {
                        freed += layer.size;
                    }
                    keep
                });
                Ok((state.clone(), freed))
            })
            .await?;
        let known: HashSet<&str> = state.layers.values().map(|l| l.dir.as_str()).collect();
        layer_dirs.retain(|dir| !known.contains(dir.as_str()) && !held.contains(dir));
        discard_layers(dirs, layer_dirs.into_iter().collect())?;
        let images = self.clone();
        let freed = freed + blocking(move || Ok(images.remove_unused_blobs(&images.inner.blobs.list()?))).await?;
        self.forget_configs(|id| state.images.contains_key(id));
        let dirs = Arc::clone(dirs);
        blocking(move || dirs.empty_trash()).await?;
        // Retry writing the records, in case the disk was full earlier.
        inner.state.catch_up().await?;
        Ok(freed)
    }

    /// Removes those of the blobs that are neither pinned nor recorded; returns their total size in bytes.
    pub(super) fn remove_unused_blobs(&self, digests: &[Digest]) -> u64 {
        let inner = &self.inner;
        let mut state = inner.state.view();
        let mut recorded = blobs_of(&state);
        let mut freed = 0;
        for digest in digests {
            if recorded.contains(digest) {
                continue;
            }
            freed += inner.blobs.remove_unused(digest, &inner.pins, || {
                let current = inner.state.view();
                if !Arc::ptr_eq(&current, &state) {
                    (recorded, state) = (blobs_of(&current), current);
                }
                recorded.contains(digest)
            });
        }
        freed
    }

    /// Removes partial downloads of blobs that were never completed.
    pub(crate) fn collect_partials(&self) -> u64 {
        self.inner.blobs.remove_partials(&self.inner.pins)
    }
}
