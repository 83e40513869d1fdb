//! Keeps images for the cluster, and lists what this machine has for its leader.
//!
//! Each kept image has an empty file, so that it is protected from pruning while no manager answers.

use std::collections::BTreeMap;
use std::path::PathBuf;

use hoist_oci::ImageId;
use hoist_proto::spec::HeldImage;
use hoist_registry::{Error, ImagePeer, Reference, silent};
use hoist_toolbox::CleanUp;

use super::builtin::is_builtin;
use super::lookup::familiar;
use super::{ImageStore, PullNames};
use crate::blocking::blocking;

/// Stands for a copy in the list of transfers. Nodes serve images by id, under any name.
const COPY_NAME: &str = "hoist.invalid/copy";

/// Why a kept image is on this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeptAs {
    /// It was here before the cluster asked for it.
    Original,
    /// It is only here for the cluster.
    Copy,
}

impl ImageStore {
    fn kept_marks(&self, kind: KeptAs) -> PathBuf {
        self.inner.root.join(match kind {
            KeptAs::Original => "images/kept/originals",
            KeptAs::Copy => "images/kept/copies",
        })
    }

    /// Keeps an image, which is copied from `peers` if it is missing. Returns when it would survive a power failure.
    ///
    /// A copy gets no name, as that would still mean this image after the next build on another machine.
    #[hoist_toolbox::boxed]
    pub async fn keep(&self, id: &ImageId, peers: &[ImagePeer]) -> Result<(), Error> {
        let is_here = self.inner.state.view().images.contains_key(id);
        if !is_here {
            match self.pull_from_peers(&Reference::parse(COPY_NAME)?, id, peers, PullNames::None, &silent()).await {
                Ok(Some(_)) => {}
                Ok(None) => return Err(Error::NotFound(id.to_string())),
                Err(error) => return Err(self.discard_after(error).await),
            }
        }
        self.sync_image(&id.to_string()).await?;

        let directory = self.kept_marks(if is_here { KeptAs::Original } else { KeptAs::Copy });
        let mark = directory.join(id.hex());
        blocking(move || {
            let created = std::fs::create_dir_all(directory).and_then(|()| std::fs::File::create(&mark)?.sync_all());
            created.map_err(|error| Error::io("create", &mark, error))
        })
        .await?;

        self.inner.state.images_changed.notify_one();
        Ok(())
    }

    /// Ends the protection of a kept image.
    pub fn stop_keeping(&self, id: &ImageId) {
        for kind in [KeptAs::Original, KeptAs::Copy] {
            std::fs::remove_file(self.kept_marks(kind).join(id.hex()))
                .or_warn("remove the mark of a kept image", id.hex());
        }
        self.inner.state.images_changed.notify_one();
    }

    /// Returns the kept images. A user may have removed them since.
    pub fn kept(&self) -> BTreeMap<ImageId, KeptAs> {
        let mut kept = BTreeMap::new();
        for kind in [KeptAs::Original, KeptAs::Copy] {
            for mark in std::fs::read_dir(self.kept_marks(kind)).into_iter().flatten().flatten() {
                let id = format!("sha256:{}", mark.file_name().to_string_lossy());
                kept.extend(id.parse().ok().map(|id| (id, kind)));
            }
        }
        kept
    }

    /// Returns all images. Blocks.
    pub fn held(&self) -> Vec<HeldImage> {
        let state = self.inner.state.view();
        let kept = self.kept();
        let indexes = state.indexes.keys().filter_map(|name| state.index(name));
        let primaries: BTreeMap<&ImageId, &ImageId> =
            indexes.flat_map(|index| index.members.iter().map(|member| (&member.id, &index.primary))).collect();

        let mut held = Vec::new();
        for (id, record) in &state.images {
            let Ok(config) = self.config(id) else { continue };

            // The platforms of an index share the names of one of them.
            let named = primaries.get(id).and_then(|primary| state.images.get(primary)).unwrap_or(record);
            held.push(HeldImage {
                id: id.to_string(),
                platform: config.platform().to_string(),
                tags: named.names.iter().map(|name| familiar(name)).collect(),
                digests: named.digests.iter().map(|name| familiar(name)).collect(),
                last_tagged: named.last_tagged,
                is_kept: kept.contains_key(id),
                is_builtin: self.inner.builtin.is_some_and(|builtin| is_builtin(&builtin, record)),
            });
        }
        held
    }

    /// Returns when the result of [`Self::held`] may have changed since the last call. Only one task may wait.
    #[hoist_toolbox::boxed]
    pub async fn held_changed(&self) {
        self.inner.state.images_changed.notified().await;
    }
}
