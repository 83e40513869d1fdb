//! Finds other repositories at a registry that already have a blob, so that it can be mounted instead of uploaded.

use std::collections::{BTreeMap, BTreeSet};

use hoist_oci::{Digest, ImageId};
use hoist_registry::Reference;

use crate::store::StoreRecords;

/// Maximum number of repositories to mount from; each one makes the token longer.
const MAX_MOUNT_SOURCES: usize = 4;

/// The path of a repository that has the blob, for each blob.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct BlobMountSources(BTreeMap<Digest, String>);

impl BlobMountSources {
    /// Finds repositories at the target's registry that have configurations or layers of these images, according to the
    /// records: images with the same layers that were pulled from or pushed to that registry.
    pub(super) fn find(state: &StoreRecords, target: &Reference, images: &[ImageId]) -> BlobMountSources {
        let parts = |id: &ImageId, chain: &[Digest]| -> BTreeSet<Digest> {
            let layers = chain.iter().filter_map(|chain| state.layers.get(chain));
            layers.map(|layer| layer.blob.digest.clone()).chain([id.clone()]).collect()
        };
        let mut wanted: BTreeSet<Digest> =
            images.iter().filter_map(|id| Some(parts(id, &state.images.get(id)?.chain))).flatten().collect();
        let mut offers: BTreeMap<String, BTreeSet<Digest>> = BTreeMap::new();
        let mut offer = |name: &str, blobs: BTreeSet<Digest>| {
            let Ok(reference) = Reference::parse(name) else { return };
            if reference.domain() == target.domain() && reference.path() != target.path() {
                offers.entry(reference.path().to_owned()).or_default().extend(blobs.intersection(&wanted).cloned());
            }
        };
        for (id, image) in &state.images {
            let blobs = parts(id, &image.chain);
            image.digests.iter().for_each(|name| offer(name, blobs.clone()));
        }
        for (name, index) in state.indexes.iter().filter(|(name, _)| name.contains('@')) {
            index.members.iter().for_each(|member| offer(name, parts(&member.id, &member.chain)));
        }
        let mut found = BTreeMap::new();
        for _ in 0..MAX_MOUNT_SOURCES {
            // Take the repository with most of the blobs that are still missing.
            let lent = |blobs: &BTreeSet<Digest>| blobs.intersection(&wanted).count();
            let Some((path, blobs)) = offers.iter().rev().max_by_key(|(_, blobs)| lent(blobs)) else { break };
            let lends: Vec<Digest> = blobs.intersection(&wanted).cloned().collect();
            for blob in lends {
                wanted.remove(&blob);
                found.insert(blob, path.clone());
            }
        }
        BlobMountSources(found)
    }

    /// Returns the repository that has a blob.
    pub(super) fn repository_for(&self, blob: &Digest) -> Option<&str> {
        self.0.get(blob).map(String::as_str)
    }

    /// Returns the paths of all repositories that are needed.
    pub(super) fn paths(&self) -> BTreeSet<&str> {
        self.0.values().map(String::as_str).collect()
    }
}
