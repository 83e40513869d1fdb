//! Collects the images of one index to send or save them.

use hoist_oci::{Descriptor, Digest, ImageId, LayerCompressionOptions, media_type};
use hoist_registry::{DigestPin, Error};

use super::ImageStore;
use super::portable::PortableManifest;
use crate::store::{IndexRecord, StoreRecords};

/// Which of an index's images must exist.
#[derive(Debug, Clone, Copy)]
pub(super) enum IndexCompleteness {
    /// All images that the index lists must exist; otherwise the result is an index with fewer images.
    Whole,
    /// Any subset of the images is enough: readers skip the missing ones.
    Partly,
}

/// An index and the blobs to send with it, all of which are kept while this exists.
pub(super) struct GatheredIndex {
    pub bytes: Vec<u8>,
    pub descriptor: Descriptor,
    pub images: Vec<(ImageId, PortableManifest)>,
    /// Blobs that belong to no image; each comes before those that refer to it.
    pub extra: Vec<Descriptor>,
    _pins: Vec<DigestPin>,
}

impl ImageStore {
    /// Returns whether everything that an index names exists here.
    pub(super) fn is_index_complete(&self, index: &IndexRecord) -> Result<bool, Error> {
        let document = self.index_document(index)?;
        let here = |digest: &Digest| {
            index.members.iter().any(|member| member.manifest.digest == *digest)
                || index.extra.iter().any(|blob| blob.digest == *digest)
        };
        Ok(document.manifests.iter().all(|entry| here(&entry.digest)))
    }

    /// Collects these images of an index. The index keeps its digest if they are sent exactly as it names them.
    ///
    /// # Errors
    /// If layers are missing, or the disk is full.
    pub(super) async fn gather(
        &self,
        index: &IndexRecord,
        wanted: &[ImageId],
        how: IndexCompleteness,
    ) -> Result<GatheredIndex, Error> {
        let mut pins = vec![self.inner.pins.pin(&index.descriptor.digest)];
        pins.extend(index.extra.iter().map(|blob| self.inner.pins.pin(&blob.digest)));
        let (mut images, mut renamed) = (Vec::new(), Vec::new());
        for member in index.members.iter().filter(|member| wanted.contains(&member.id)) {
            pins.extend(self.ensure_blobs(&member.id).await?);
            let state = self.inner.state.view();
            let portable = self.portable_manifest_from(&state, &member.id, &member.manifest)?;
            let parts = portable.manifest.layers.iter().chain([&portable.manifest.config]);
            pins.extend(parts.map(|blob| self.inner.pins.pin(&blob.digest)));
            renamed.push((member.manifest.digest.clone(), portable.descriptor.clone()));
            images.push((member.id.clone(), portable));
        }
        let mut document = self.index_document(index)?;
        let same = renamed.iter().all(|(before, now)| *before == now.digest);
        let is_extra = |digest: &Digest| index.extra.iter().any(|blob| blob.digest == *digest);
        let named = |digest: &Digest| renamed.iter().any(|(before, _)| before == digest);
        let whole = document.manifests.iter().all(|entry| named(&entry.digest) || is_extra(&entry.digest));
        if same && (whole || matches!(how, IndexCompleteness::Partly)) {
            let bytes = self.inner.blobs.read(&index.descriptor.digest)?;
            let (descriptor, extra) = (index.descriptor.clone(), index.extra.clone());
            return Ok(GatheredIndex { bytes, descriptor, images, extra, _pins: pins });
        }
        // Attestations refer to an image by its previous digest.
        document.manifests.retain_mut(|entry| match renamed.iter().find(|(before, _)| *before == entry.digest) {
            Some((_, now)) => {
                entry.media_type.clone_from(&now.media_type);
                entry.digest = now.digest.clone();
                entry.size = now.size;
                true
            }
            None => false,
        });
        let kind = document.media_type.clone().unwrap_or_else(|| media_type::OCI_INDEX.into());
        let bytes =
            serde_json::to_vec(&document).map_err(|source| Error::Malformed { what: "a new index".into(), source })?;
        let descriptor = Descriptor::new(&kind, Digest::of(&bytes), bytes.len() as u64);
        Ok(GatheredIndex { bytes, descriptor, images, extra: Vec::new(), _pins: pins })
    }

    /// Collects a single image as if it were an index, with its layers in the given form.
    ///
    /// # Errors
    /// If layers are missing, or the disk is full.
    pub(super) async fn gather_image(
        &self,
        state: &StoreRecords,
        id: &ImageId,
        form: LayerCompressionOptions,
    ) -> Result<GatheredIndex, Error> {
        let mut pins = self.ensure_blobs(id).await?;
        let mut portable = self.portable_manifest(state, id)?;
        if form.compression.is_some() {
            let mut layers = Vec::new();
            for layer in &portable.manifest.layers {
                let (layer, pin) = self.convert_layer(layer, form).await?;
                pins.extend(pin);
                layers.push(layer);
            }
            portable = self.with_layers(&portable.manifest, layers)?;
        }
        let parts = portable.manifest.layers.iter().chain([&portable.manifest.config]);
        pins.extend(parts.map(|blob| self.inner.pins.pin(&blob.digest)));
        let mut descriptor = portable.descriptor.clone();
        descriptor.platform = self.config(id).ok().map(|c| c.platform());
        let bytes = portable.bytes.clone();
        Ok(GatheredIndex { bytes, descriptor, images: vec![(id.clone(), portable)], extra: Vec::new(), _pins: pins })
    }
}
