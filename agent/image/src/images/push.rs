//! Pushes images: first the blobs that the registry lacks, then the manifest.

use std::collections::HashSet;
use std::io::{BufWriter, Write};
use std::sync::Arc;

use futures_util::StreamExt as _;
use hoist_oci::{Descriptor, Digest, Manifest, media_type};
use hoist_registry::{DigestPin, Error, LayerPhase, PullEvent, Reference, Repository, TransferProgress, UploadOutcome};

use super::export::WRITE_BUFFER_BYTES;
use super::gather::{GatheredIndex, IndexCompleteness};
use super::lookup::{familiar, find_name};
use super::mount_sources::BlobMountSources;
use super::{ImageStore, PushOptions, PushedManifest, blocking, portable::PortableManifest};

impl ImageStore {
    /// Pushes the image with that name to its registry.
    #[hoist_toolbox::boxed]
    pub async fn push(
        &self,
        reference: &Reference,
        options: PushOptions,
        progress: Arc<dyn TransferProgress>,
    ) -> Result<PushedManifest, Error> {
        let reference = reference.clone().with_default_tag();
        let Some(tag) = reference.tag().filter(|_| reference.digest().is_none()) else {
            return Err(Error::invalid(reference.familiar(), "cannot be pushed: a push needs a tag, not a digest"));
        };
        let state = self.inner.state.view();
        let found = find_name(&state, &reference).ok_or_else(|| Error::NotFound(reference.familiar()))?;
        let wanted = self.images_for_platforms(&state, &reference.familiar(), &found, options.platform.as_slice())?;
        let id = wanted.first().unwrap_or(found.id()).clone();
        // Other repositories at the same registry may already have some of the blobs.
        let lenders = BlobMountSources::find(&state, &reference, &wanted);
        let repository = self.inner.registries.repository(&reference, options.auth, true).await?;
        let repository = repository.reporting_to(&progress).mounting_from(lenders.paths());
        progress.report(PullEvent::line(format!("The push refers to repository [{}]", reference.name())));
        // If only one of an index's images is here, that image is pushed alone.
        if options.platform.is_none()
            && let Some(index) = state.index(&reference.to_string())
            && (wanted.len() > 1 || self.is_index_complete(index)?)
        {
            let tag = (!options.by_digest).then_some(tag);
            let gathered = self.gather(index, &wanted, IndexCompleteness::Whole).await?;
            return self.push_index(&repository, gathered, tag, &lenders, &progress).await;
        }
        let _whole = self.ensure_blobs(&id).await?;
        let original = self.portable_manifest(&state, &id)?;
        let mut pins: Vec<DigestPin> = original
            .manifest
            .layers
            .iter()
            .chain([&original.manifest.config])
            .map(|b| self.inner.pins.pin(&b.digest))
            .collect();
        let mut layers = Vec::new();
        for layer in &original.manifest.layers {
            let (layer, pin) = self.blob_for_sending(layer, options.layers).await?;
            pins.extend(pin);
            layers.push(layer);
        }
        let portable =
            if layers == original.manifest.layers { original } else { self.with_layers(&original.manifest, layers)? };
        self.push_blobs(&repository, &portable.manifest, &lenders, &progress).await?;
        let digest = portable.descriptor.digest.clone();
        let place = if options.by_digest { digest.to_string() } else { tag.to_owned() };
        repository.upload_manifest(&place, &portable.descriptor.media_type, &portable.bytes).await?;
        pins.push(self.inner.pins.pin(&digest));
        self.inner.blobs.put_as(&digest, &portable.bytes, true)?;
        let name = reference.with_digest(digest.clone()).to_string();
        let descriptor = portable.descriptor.clone();
        self.inner
            .state
            .update(|state| {
                let further = state.secondary_platform_images().contains(&id);
                if let Some(record) = state.images.get_mut(&id).filter(|_| !further) {
                    record.digests.insert(name);
                    record.manifest = descriptor;
                }
                Ok(())
            })
            .await?;
        drop(pins);
        let size = portable.bytes.len() as u64;
        progress.report(PullEvent::line(format!("{place}: digest: {digest} size: {size}")));
        tracing::debug!(name = %familiar(&reference.to_string()), "pushed");
        Ok(PushedManifest { digest, size })
    }

    /// Pushes all images of an index and their attestations, then the index.
    async fn push_index(
        &self,
        repository: &Repository,
        gathered: GatheredIndex,
        tag: Option<&str>,
        lenders: &BlobMountSources,
        progress: &Arc<dyn TransferProgress>,
    ) -> Result<PushedManifest, Error> {
        for (_, PortableManifest { manifest, bytes, descriptor }) in &gathered.images {
            self.push_blobs(repository, manifest, lenders, progress).await?;
            repository.upload_manifest(&descriptor.digest.to_string(), &descriptor.media_type, bytes).await?;
        }
        for blob in &gathered.extra {
            if media_type::is_manifest(&blob.media_type) {
                repository
                    .upload_manifest(&blob.digest.to_string(), &blob.media_type, &self.inner.blobs.read(&blob.digest)?)
                    .await?;
            } else {
                let path = self.inner.blobs.path(&blob.digest);
                repository
                    .upload_blob(&blob.digest, blob.size, &path, lenders.repository_for(&blob.digest), &|_| ())
                    .await?;
            }
        }
        let Descriptor { media_type, digest, size, .. } = gathered.descriptor.clone();
        let place = tag.map_or_else(|| digest.to_string(), str::to_owned);
        repository.upload_manifest(&place, &media_type, &gathered.bytes).await?;
        progress.report(PullEvent::line(format!("{place}: digest: {digest} size: {size}")));
        Ok(PushedManifest { digest, size })
    }

    /// Pushes the layers that the registry lacks, and the configuration.
    async fn push_blobs(
        &self,
        repository: &Repository,
        manifest: &Manifest,
        lenders: &BlobMountSources,
        progress: &Arc<dyn TransferProgress>,
    ) -> Result<(), Error> {
        // Equal layers are a single blob.
        let mut seen = HashSet::new();
        let uploads = manifest.layers.iter().filter(|layer| seen.insert(&layer.digest)).map(|layer| {
            let (progress, blobs, turns) = (Arc::clone(progress), &self.inner.blobs, &self.inner.uploads);
            async move {
                let short = layer.digest.short().to_owned();
                let tell = |phase, current| {
                    progress.report(PullEvent::Layer { id: short.clone(), phase, current, total: layer.size })
                };
                tell(LayerPhase::Preparing, 0);
                let _turn = turns.acquire().await.expect("the semaphore is never closed");
                let sent = |n| tell(LayerPhase::Pushing, n);
                let (path, from) = (blobs.path(&layer.digest), lenders.repository_for(&layer.digest));
                let done = repository.upload_blob(&layer.digest, layer.size, &path, from, &sent).await?;
                let end = match done {
                    UploadOutcome::Existed => LayerPhase::LayerAlreadyExists,
                    UploadOutcome::Mounted => LayerPhase::Mounted,
                    UploadOutcome::Sent => LayerPhase::Pushed,
                };
                tell(end, layer.size);
                Ok::<_, Error>(())
            }
        });
        let mut uploads: futures_util::stream::FuturesUnordered<_> = uploads.collect();
        while let Some(result) = uploads.next().await {
            result?;
        }
        drop(uploads);
        let config = &manifest.config;
        let (path, from) = (self.inner.blobs.path(&config.digest), lenders.repository_for(&config.digest));
        repository.upload_blob(&config.digest, config.size, &path, from, &|_| ()).await.map(drop)
    }

    /// Returns the layer's blob in compressed form. If it was uncompressed, the new blob replaces the old one in the
    /// records.
    pub(super) async fn compressed(&self, layer: &Descriptor) -> Result<(Descriptor, Option<DigestPin>), Error> {
        if !matches!(layer.media_type.as_str(), media_type::DOCKER_LAYER | media_type::OCI_LAYER) {
            return Ok((layer.clone(), None));
        }
        let gzip = if layer.media_type == media_type::OCI_LAYER {
            media_type::OCI_LAYER_GZIP
        } else {
            media_type::DOCKER_LAYER_GZIP
        };
        let mut source = self.inner.blobs.open_blob(&layer.digest)?;
        let writer = self.inner.blobs.writer()?;
        let pins = self.inner.pins.clone();
        let (digest, size, pin): (Digest, u64, DigestPin) = blocking(move || {
            let fail = |e| Error::io("compress", "a layer", e);
            let mut encoder = flate2::write::GzEncoder::new(
                BufWriter::with_capacity(WRITE_BUFFER_BYTES, writer),
                flate2::Compression::default(),
            );
            std::io::copy(&mut source, &mut encoder).map_err(fail)?;
            let mut out = encoder.finish().map_err(fail)?;
            out.flush().map_err(fail)?;
            out.into_inner().map_err(|e| fail(e.into_error()))?.finish_pinned(&pins)
        })
        .await?;
        let new = Descriptor::new(gzip, digest, size);
        self.inner
            .state
            .update(|state| {
                for record in state.layers.values_mut().filter(|l| l.blob.digest == layer.digest) {
                    record.blob = new.clone();
                }
                Ok(())
            })
            .await?;
        Ok((new, Some(pin)))
    }
}
