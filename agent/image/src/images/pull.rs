//! Pulls images: resolves the name for a platform, fetches the layers and records the image.

use std::sync::Arc;

use hoist_oci::{AnyManifest, Descriptor, Digest, ImageConfig, ImageId, Manifest, Platform, media_type};
use hoist_proto::spec::{PullPolicy, RegistryCredentials};
use hoist_registry::{
    DigestPin, DownloadProgress, Error, GrowingFile, MAX_DOCUMENT_BYTES, PullEvent, Reference, Repository,
    TransferProgress, download,
};
use hoist_toolbox::json;

use super::layers::RequiredLayer;
use super::lookup::find_name;
use super::resolve::{ResolvedManifest, parse, wanted_tag};
use super::{Image, ImageStore, PullNames, PullOptions};
use crate::store::{ImageRecord, IndexOrigin};

impl ImageStore {
    /// Pulls an image, or returns the local one if the policy allows it.
    #[hoist_toolbox::boxed]
    pub async fn pull(
        &self,
        reference: &Reference,
        options: PullOptions,
        progress: Arc<dyn TransferProgress>,
    ) -> Result<Image, Error> {
        let reference = reference.clone().with_default_tag();
        if options.policy != PullPolicy::Always
            && let Some(image) = self.find_local(&reference, options.platform.as_ref()).await?
            && options.id.as_ref().is_none_or(|id| image.id == *id)
        {
            return Ok(image);
        }

        if let Some(id) = &options.id {
            if let Some(image) = self.tag_local_by_id(id, &reference, options.names).await? {
                return Ok(image);
            }
            match self.pull_from_peers(&reference, id, &options.peers, options.names, &progress).await {
                Ok(Some(image)) => return Ok(image),
                Ok(None) => {}
                Err(error @ Error::DiskFull { .. }) => return Err(self.discard_after(error).await),
                Err(error) => {
                    let error = hoist_toolbox::chain(&error);
                    tracing::info!(image = %reference.familiar(), %error, "cannot fetch the image from other nodes")
                }
            }
        }
        // A copy from another node is not a pull: the cluster has the image.
        if options.policy == PullPolicy::Never {
            return Err(Error::NotFound(reference.familiar()));
        }
        if let Some(image) = self.pull_builtin(&reference).await? {
            return Ok(image);
        }
        let registries = &self.inner.registries;
        let repository = registries.repository_with_peers(&reference, options.auth, &options.peers, false).await?;
        let repository = Arc::new(repository.reporting_to(&progress).with_fallback(options.has_fallback));
        let resolved = self.resolve(&repository, &reference, options.platform.as_ref()).await?;
        progress.report(PullEvent::Status {
            id: Some(reference.tag().map_or_else(|| resolved.top.digest.to_string(), str::to_owned)),
            message: format!("Pulling from {}", pulling_from(&reference)),
        });
        let id = resolved.manifest.config.digest.clone();
        let before = self.inner.state.view();
        let same = find_name(&before, &reference).is_some_and(|found| *found.id() == id);
        let result = self
            .fetch_image(&repository, &reference, resolved, options.platform.as_ref(), options.names, &progress)
            .await;
        let (id, top) = match result {
            Ok(done) => done,
            Err(error) => return Err(self.discard_after(error).await),
        };
        self.sync_in_background();
        progress.report(PullEvent::line(format!("Digest: {top}")));
        let news = if same { "Image is up to date" } else { "Downloaded newer image" };
        progress.report(PullEvent::line(format!("Status: {news} for {}", reference.familiar())));
        self.image(&self.inner.state.view(), &id)
    }

    /// Removes the parts that were fetched of an image that does not fit on the disk. Returns the error to report.
    pub(super) async fn discard_after(&self, error: Error) -> Error {
        if error.is_disk_full() {
            if let Err(other) = self.collect().await {
                return other;
            }
            self.collect_partials();
        }
        error
    }

    /// Pulls the image with exactly this ID from another node.
    pub(super) async fn pull_from_peers(
        &self,
        reference: &Reference,
        id: &ImageId,
        peers: &[crate::ImagePeer],
        names: PullNames,
        progress: &Arc<dyn TransferProgress>,
    ) -> Result<Option<Image>, Error> {
        if peers.is_empty() {
            return Ok(None);
        }
        let repository = self.inner.registries.repository_with_peers(reference, None, peers, true).await?;
        let repository = Arc::new(repository.reporting_to(progress));
        let document = repository.manifest(&super::peers::tag_of(id)).await?;
        let AnyManifest::Image(manifest) = parse(&document, reference)? else {
            return Err(Error::invalid(reference.familiar(), "is an index, but an image was expected"));
        };
        if manifest.config.digest != *id {
            return Err(Error::Corrupt {
                what: format!("image {}", reference.familiar()),
                expected: id.clone(),
                actual: manifest.config.digest.clone(),
            });
        }
        progress.report(PullEvent::line(format!("Pulling {} from the cluster", reference.familiar())));
        let resolved = ResolvedManifest::image(document, *manifest);
        let (id, _) = self.fetch_image(&repository, reference, resolved, None, names, progress).await?;
        self.sync_in_background();
        self.image(&self.inner.state.view(), &id).map(Some)
    }

    /// Returns the local image with that name, if there is one for the wanted platform.
    async fn find_local(&self, reference: &Reference, platform: Option<&Platform>) -> Result<Option<Image>, Error> {
        let state = self.inner.state.view();
        if find_name(&state, reference).is_none() {
            return Ok(None);
        }
        match self.get_for(&reference.to_string(), platform).await {
            Err(Error::NoPlatform { .. }) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Returns the digest that a name has at its registry. Where the registry states it, nothing is fetched, and Docker
    /// Hub does not count the request as a pull.
    #[hoist_toolbox::boxed]
    pub async fn remote_digest(
        &self,
        reference: &Reference,
        auth: Option<RegistryCredentials>,
    ) -> Result<Digest, Error> {
        let reference = reference.clone().with_default_tag();
        let repository = self.inner.registries.repository(&reference, auth, false).await?;
        let tag = wanted_tag(&reference);
        match repository.head_manifest(&tag).await? {
            Some((digest, _)) => Ok(digest),
            None => Ok(repository.manifest(&tag).await?.digest),
        }
    }

    /// Returns the id of the image that a pull of a name would bring.
    #[hoist_toolbox::boxed]
    pub async fn remote_id(&self, reference: &Reference, options: &PullOptions) -> Result<ImageId, Error> {
        let reference = reference.clone().with_default_tag();
        let repository = self.inner.registries.repository(&reference, options.auth.clone(), false).await?;
        Ok(self.resolve(&repository, &reference, options.platform.as_ref()).await?.manifest.config.digest)
    }

    /// Returns the descriptor that a name has at its registry, and the platforms of its images.
    #[hoist_toolbox::boxed]
    pub async fn inspect_remote(
        &self,
        reference: &Reference,
        auth: Option<RegistryCredentials>,
    ) -> Result<(Descriptor, Vec<Platform>), Error> {
        let reference = reference.clone().with_default_tag();
        if let Some((_, name)) = self.builtin_of(&reference) {
            return Err(Error::invalid(name.familiar(), "it is built into Hoist, and not available from a registry"));
        }
        let repository = self.inner.registries.repository(&reference, auth, false).await?;
        let top = repository.manifest(&wanted_tag(&reference)).await?;
        let parsed = parse(&top, &reference)?;
        let (kind, platforms) = match parsed {
            AnyManifest::Index(index) => {
                let kind = index.media_type.clone().unwrap_or_else(|| media_type::OCI_INDEX.into());
                (kind, index.manifests.into_iter().filter_map(|m| m.platform).collect())
            }
            AnyManifest::Image(manifest) => {
                let kind = manifest.media_type.clone().unwrap_or_else(|| media_type::OCI_MANIFEST.into());
                let config = self.fetch_config(&repository, &manifest.config, &reference).await?;
                (kind, vec![config.platform()])
            }
        };
        let kind = top.media_type.clone().unwrap_or(kind);
        Ok((Descriptor::new(&kind, top.digest.clone(), top.bytes.len() as u64), platforms))
    }

    /// Fetches the configuration and the layers, and records the image. Returns its ID and the digest of the name.
    async fn fetch_image(
        &self,
        repository: &Arc<Repository>,
        reference: &Reference,
        resolved: ResolvedManifest,
        platform: Option<&Platform>,
        names: PullNames,
        progress: &Arc<dyn TransferProgress>,
    ) -> Result<(ImageId, Digest), Error> {
        let ResolvedManifest { top, manifest, document, listed } = resolved;
        let documents: Vec<DigestPin> = {
            let _no_collection = self.inner.collecting.read().await;
            [&manifest.config.digest, &document.digest, &top.digest].map(|d| self.inner.pins.pin(d)).into()
        };
        let config = self.fetch_config(repository, &manifest.config, reference).await?;
        // The platforms in an index take precedence over those in the images' configurations.
        if top.digest == document.digest {
            check_platform(&config.platform(), platform, reference, progress)?;
        }
        let wanted = wanted_layers(&manifest, &config, &reference.familiar())?;
        let held = self.ensure_layers(&wanted, Some(repository), progress).await?;
        // An existing record may already be synced, and must not refer to documents that are not.
        let durable = self.inner.state.view().images.contains_key(&manifest.config.digest);
        self.inner.blobs.put_as(&document.digest, &document.bytes, durable)?;
        self.inner.blobs.put_as(&top.digest, &top.bytes, durable)?;
        let kind =
            manifest.media_type.clone().or(document.media_type).unwrap_or_else(|| media_type::OCI_MANIFEST.into());
        let id = manifest.config.digest.clone();
        let record = ImageRecord {
            manifest: Descriptor::new(&kind, document.digest, document.bytes.len() as u64),
            chain: held.chain,
            names: Default::default(),
            digests: Default::default(),
            parent: None,
            last_tagged: None,
            unsynced: Some(self.inner.epoch.clone()),
        };
        let name = reference.tag().filter(|_| reference.digest().is_none()).map(|_| reference.to_string());
        let exact = reference.with_digest(top.digest.clone()).to_string();
        let origin = listed.then(|| {
            let kind = top.media_type.as_deref().unwrap_or(media_type::OCI_INDEX);
            IndexOrigin {
                name: exact.clone(),
                index: Descriptor::new(kind, top.digest.clone(), top.bytes.len() as u64),
            }
        });
        let names = name.filter(|_| names.has_tag()).into_iter().chain(names.has_digest().then_some(exact));
        self.record(id.clone(), record, names, origin.as_ref()).await?;
        drop((held.pins, documents));
        Ok((id, top.digest))
    }

    /// Records an image, and gives it names that may have belonged to another one.
    pub(super) async fn record(
        &self,
        id: ImageId,
        record: ImageRecord,
        names: impl IntoIterator<Item = String>,
        origin: Option<&IndexOrigin>,
    ) -> Result<(), Error> {
        self.inner
            .state
            .update(|state| {
                state.images.entry(id.clone()).or_insert(record);
                for name in names {
                    state.assign_name(&id, &name, origin, |other| self.rank(other));
                }
                Ok(())
            })
            .await
    }

    /// Fetches and parses the configuration of an image; other artifacts are refused.
    async fn fetch_config(
        &self,
        repository: &Repository,
        descriptor: &Descriptor,
        reference: &Reference,
    ) -> Result<ImageConfig, Error> {
        if descriptor.size > MAX_DOCUMENT_BYTES {
            return Err(Error::invalid(
                reference.familiar(),
                format!("has a configuration of {} bytes, more than {MAX_DOCUMENT_BYTES}", descriptor.size),
            ));
        }
        if !media_type::is_config(&descriptor.media_type) {
            return Err(Error::invalid(
                reference.familiar(),
                format!("is not a container image, but an artifact of type {:?}", descriptor.media_type),
            ));
        }
        let pin = self.inner.transfers.pin(&descriptor.digest);
        let _only_here = pin.lock_digest().await;
        if self.inner.blobs.size(&descriptor.digest).is_none() {
            download(repository, &self.inner.blobs, descriptor, &GrowingFile::new(), &|_: DownloadProgress| ()).await?;
        }
        let bytes = self.inner.blobs.read(&descriptor.digest)?;
        json::from_slice(&bytes)
            .map_err(|source| Error::Malformed { what: format!("configuration of {}", reference.familiar()), source })
    }
}

/// Pairs a manifest's blobs with the uncompressed digests in its configuration.
pub(super) fn wanted_layers(
    manifest: &Manifest,
    config: &ImageConfig,
    what: &str,
) -> Result<Vec<RequiredLayer>, Error> {
    let diff_ids = &config.rootfs.diff_ids;
    if manifest.layers.len() != diff_ids.len() {
        let message =
            format!("its manifest has {} layers, but its configuration has {}", manifest.layers.len(), diff_ids.len());
        return Err(Error::invalid(what, message));
    }
    if let Some(other) = manifest.layers.iter().find(|l| !media_type::is_layer(&l.media_type)) {
        return Err(Error::invalid(what, format!("has a layer of unsupported type {:?}", other.media_type)));
    }
    Ok(manifest
        .layers
        .iter()
        .zip(diff_ids)
        .map(|(blob, diff_id)| RequiredLayer { blob: blob.clone(), diff_id: diff_id.clone() })
        .collect())
}

/// Checks the platform of an image that is not part of an index. Emulators can run images for other machines, and many
/// images state their platform wrongly or not at all, so the image is only refused if a platform was requested.
fn check_platform(
    offered: &Platform,
    wanted: Option<&Platform>,
    reference: &Reference,
    progress: &Arc<dyn TransferProgress>,
) -> Result<(), Error> {
    let Some(warning) = wanted.unwrap_or(&Platform::host()).warning(offered) else { return Ok(()) };
    match wanted {
        Some(wanted) => Err(Error::NoPlatform {
            reference: reference.familiar(),
            platform: wanted.to_string(),
            offered: vec![offered.to_string()],
        }),
        None => {
            progress.report(PullEvent::line(format!("Warning: {warning}")));
            Ok(())
        }
    }
}

/// Returns only the path, as Docker shows it.
fn pulling_from(reference: &Reference) -> &str {
    reference.path()
}
