//! Images for several platforms under one name, with their attestations.
//!
//! On this machine, the name of an index refers to the image for its own platform, or else to the first one. The index
//! is stored under the name, with everything that a push must send. Its layers are compressed when it is created, so
//! that its digest is final.

use std::collections::BTreeMap;

use hoist_oci::{Attestation, Descriptor, Digest, ImageId, Index, LayerCompressionOptions, Platform, media_type};
use hoist_registry::{DigestPin, Error, Reference};
use serde_json::{Value, json};
use tokio::io::AsyncWrite;

use super::built::BuiltImageOptions;
use super::{
    Image, ImageStore,
    portable::{PortableManifest, of_family},
};
use crate::store::{IndexMember, IndexRecord};

/// The media type of an in-toto statement.
const IN_TOTO_MEDIA_TYPE: &str = "application/vnd.in-toto+json";

/// An image for a new index.
#[derive(Debug, Clone)]
pub struct IndexImage {
    pub platform: Platform,
    /// The configuration blob.
    pub config: Vec<u8>,
    /// The image's layers; the names are given to the index instead.
    pub options: BuiltImageOptions,
    pub attestations: Vec<Attestation>,
}

/// The media types, layer compression and annotations of an index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IndexFormat {
    /// Whether to use OCI's media types instead of Docker's.
    pub oci: bool,
    /// The compression of the layers of the index's images.
    pub layers: LayerCompressionOptions,
    /// Annotations of the index itself.
    pub annotations: BTreeMap<String, String>,
}

/// An index whose blobs all exist locally.
pub(super) struct PreparedIndex {
    pub bytes: Vec<u8>,
    pub descriptor: Descriptor,
    pub members: Vec<PreparedMember>,
    /// Blobs that belong to no image: statements and their manifests.
    pub extra: Vec<(Descriptor, Vec<u8>)>,
    /// Layer blobs that were created for the index and may belong to no image.
    pub own_layers: Vec<Descriptor>,
    pub pins: Vec<DigestPin>,
}

/// An index whose blobs all exist locally and whose images are all recorded.
pub(super) struct LocalIndex {
    pub descriptor: Descriptor,
    pub members: Vec<IndexMember>,
    pub extra: Vec<Descriptor>,
}

pub(super) struct PreparedMember {
    pub id: ImageId,
    chain: Vec<Digest>,
    pub portable: PortableManifest,
    /// Whether the image was already recorded.
    known: bool,
}

impl ImageStore {
    /// Records an index under its names. Returns the image that the names refer to here, and the index's descriptor.
    ///
    /// # Errors
    /// If layers are missing, or the disk is full.
    #[hoist_toolbox::boxed]
    pub async fn add_index(
        &self,
        images: Vec<IndexImage>,
        names: &[Reference],
        form: IndexFormat,
    ) -> Result<(Image, Descriptor), Error> {
        let prepared = self.prepare_index(images, names, form).await?;
        let members = prepared.members.iter().map(|member| IndexMember {
            id: member.id.clone(),
            manifest: member.portable.descriptor.clone(),
            chain: member.chain.clone(),
        });
        let extra = prepared.extra.iter().map(|(descriptor, _)| descriptor).chain(&prepared.own_layers).cloned();
        let found =
            LocalIndex { descriptor: prepared.descriptor.clone(), members: members.collect(), extra: extra.collect() };
        let id = self.record_index(found, names).await?;
        if names.is_empty() {
            // The other images have no name under which they could be used.
            let others: Vec<ImageId> = loose(&prepared).filter(|other| **other != id).cloned().collect();
            self.forget_nameless(&others).await?;
        }
        drop(prepared.pins);
        self.sync_in_background();
        let image = self.image(&self.inner.state.view(), &id)?;
        Ok((image, prepared.descriptor))
    }

    /// Records an index under its names; its images are already recorded. Returns the image that the names refer to.
    pub(super) async fn record_index(&self, found: LocalIndex, names: &[Reference]) -> Result<ImageId, Error> {
        let LocalIndex { descriptor, members, extra } = found;
        // Among equals, choose the first: the order of an index expresses its publisher's preference.
        let best = members.iter().map(|member| self.rank(&member.id)).max();
        let primary = members.iter().find(|member| Some(self.rank(&member.id)) == best);
        let primary = primary.ok_or_else(|| Error::invalid("an index", "has no image"))?.id.clone();
        let record = IndexRecord {
            descriptor,
            primary: primary.clone(),
            members,
            extra,
            unsynced: Some(self.inner.epoch.clone()),
        };
        self.inner
            .state
            .update(|state| {
                for member in &record.members {
                    // The image had no name yet, so it may have been pruned.
                    let image = state.images.get_mut(&member.id);
                    let image = image.ok_or_else(|| Error::NotFound(member.id.to_string()))?;
                    image.manifest = member.manifest.clone();
                }
                for name in names {
                    let name = name.clone().with_default_tag();
                    for name in [name.to_string(), name.with_digest(record.descriptor.digest.clone()).to_string()] {
                        state.move_name(&primary, &name);
                        state.indexes.insert(name, record.clone());
                    }
                }
                Ok(())
            })
            .await?;
        Ok(primary)
    }

    /// Writes an index and its images as an OCI layout, without storing any of it. Returns the first image's id and the
    /// index's digest.
    ///
    /// # Errors
    /// If layers are missing, or the writer fails.
    pub async fn save_index(
        &self,
        images: Vec<IndexImage>,
        names: &[Reference],
        form: IndexFormat,
        writer: impl AsyncWrite + Send + Unpin + 'static,
    ) -> Result<(ImageId, Digest), Error> {
        let prepared = self.prepare_index(images, names, form).await?;
        let written = self.write_index(&prepared, names, writer).await;
        let unneeded: Vec<ImageId> = loose(&prepared).cloned().collect();
        self.forget_nameless(&unneeded).await?;
        let first = prepared.members.first().map(|member| member.id.clone());
        let digest = prepared.descriptor.digest.clone();
        drop(prepared);
        self.collect().await?;
        written?;
        Ok((first.ok_or_else(|| Error::invalid("an index", "has no image"))?, digest))
    }

    async fn forget_nameless(&self, unneeded: &[ImageId]) -> Result<(), Error> {
        self.inner
            .state
            .update(|state| {
                // An image with a name, or one that belongs to another index, is in use.
                let further: Vec<ImageId> = state.secondary_platform_images().into_iter().cloned().collect();
                state.images.retain(|id, image| {
                    !unneeded.contains(id)
                        || !image.names.is_empty()
                        || !image.digests.is_empty()
                        || further.contains(id)
                });
                Ok(())
            })
            .await
    }

    async fn prepare_index(
        &self,
        images: Vec<IndexImage>,
        names: &[Reference],
        form: IndexFormat,
    ) -> Result<PreparedIndex, Error> {
        // Docker's list can only contain images.
        let oci = form.oci || !form.annotations.is_empty() || images.iter().any(|image| !image.attestations.is_empty());
        let mut own_layers = Vec::new();
        let (mut members, mut entries, mut extra, mut pins) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let mut notes = Vec::new();
        for image in images {
            let IndexImage { platform, config, mut options, attestations } = image;
            options.oci = oci;
            let annotations = options.annotations.clone();
            let id = Digest::of(&config);
            pins.push(self.inner.pins.pin(&id));
            let known = self.inner.state.view().images.contains_key(&id);
            self.add_built(&config, options).await?;
            pins.extend(self.ensure_blobs(&id).await?);
            let state = self.inner.state.view();
            let PortableManifest { mut manifest, .. } = self.portable_manifest(&state, &id)?;
            let mut layers = Vec::new();
            for layer in &manifest.layers {
                let (sent, pin) = self.blob_for_sending(layer, form.layers).await?;
                pins.extend(pin);
                let sent = of_family(sent, oci);
                if sent.digest != layer.digest {
                    own_layers.push(sent.clone());
                }
                layers.push(sent);
            }
            manifest.annotations = annotations;
            let portable = self.with_media_types(&manifest, layers, oci)?;
            let chain = state.images.get(&id).map(|record| record.chain.clone()).unwrap_or_default();
            pins.push(self.inner.pins.pin(&portable.descriptor.digest));
            self.inner.blobs.put_as(&portable.descriptor.digest, &portable.bytes, false)?;
            let mut entry = portable.descriptor.clone();
            entry.platform = Some(platform.clone());
            entries.push(entry);
            if !attestations.is_empty() {
                notes.push(attest(&portable.descriptor.digest, &platform, names, &attestations, &mut extra)?);
            }
            members.push(PreparedMember { id, chain, portable, known });
        }
        // The same order as in BuildKit: first the images, then their attestations.
        entries.extend(notes);
        for (descriptor, bytes) in &extra {
            pins.push(self.inner.pins.pin(&descriptor.digest));
            self.inner.blobs.put_as(&descriptor.digest, bytes, false)?;
        }
        let kind = if oci { media_type::OCI_INDEX } else { media_type::DOCKER_LIST };
        let index = Index {
            schema_version: 2,
            media_type: Some(kind.into()),
            manifests: entries,
            annotations: form.annotations,
        };
        let bytes = json_bytes(&index)?;
        let descriptor = Descriptor::new(kind, Digest::of(&bytes), bytes.len() as u64);
        pins.push(self.inner.pins.pin(&descriptor.digest));
        self.inner.blobs.put_as(&descriptor.digest, &bytes, false)?;
        Ok(PreparedIndex { bytes, descriptor, members, extra, own_layers, pins })
    }
}

/// Returns the images that were recorded only because they are part of the index.
fn loose(prepared: &PreparedIndex) -> impl Iterator<Item = &ImageId> {
    prepared.members.iter().filter(|member| !member.known).map(|member| &member.id)
}

/// Creates the manifest with an image's attestations; returns its entry in the index.
fn attest(
    manifest: &Digest,
    platform: &Platform,
    names: &[Reference],
    attestations: &[Attestation],
    extra: &mut Vec<(Descriptor, Vec<u8>)>,
) -> Result<Descriptor, Error> {
    let hash = json!({ manifest.algorithm().name(): manifest.hex() });
    let subject: Vec<Value> = if names.is_empty() {
        vec![json!({ "name": "_", "digest": hash })]
    } else {
        let place = platform.to_string().replace('/', "%2F");
        let package = |name: &Reference| {
            let name = name.clone().with_default_tag();
            let tag = name.tag().unwrap_or_default();
            let path = name.familiar();
            let path = path.strip_suffix(&format!(":{tag}")).unwrap_or(&path).to_owned();
            json!({ "name": format!("pkg:docker/{path}@{tag}?platform={place}"), "digest": hash })
        };
        names.iter().map(package).collect()
    };
    let mut layers = Vec::new();
    for Attestation { predicate_type, predicate } in attestations {
        let statement = json!({
            "_type": "https://in-toto.io/Statement/v0.1",
            "predicateType": predicate_type,
            "subject": subject,
            "predicate": predicate,
        });
        let bytes = json_bytes(&statement)?;
        let mut layer = Descriptor::new(IN_TOTO_MEDIA_TYPE, Digest::of(&bytes), bytes.len() as u64);
        layer.annotations.insert("in-toto.io/predicate-type".into(), predicate_type.clone());
        extra.push((layer.clone(), bytes));
        layers.push(layer);
    }
    let diff_ids: Vec<String> = layers.iter().map(|layer| layer.digest.to_string()).collect();
    let config = json_bytes(&json!({
        "architecture": "unknown", "os": "unknown", "config": {},
        "rootfs": { "type": "layers", "diff_ids": diff_ids },
    }))?;
    let descriptor = Descriptor::new(media_type::OCI_CONFIG, Digest::of(&config), config.len() as u64);
    extra.push((descriptor.clone(), config));
    let bytes = json_bytes(&hoist_oci::Manifest {
        schema_version: 2,
        media_type: Some(media_type::OCI_MANIFEST.into()),
        config: descriptor,
        layers,
        annotations: BTreeMap::new(),
    })?;
    let mut entry = Descriptor::new(media_type::OCI_MANIFEST, Digest::of(&bytes), bytes.len() as u64);
    extra.push((entry.clone(), bytes));
    entry.annotations.insert("vnd.docker.reference.type".into(), "attestation-manifest".into());
    entry.annotations.insert("vnd.docker.reference.digest".into(), manifest.to_string());
    entry.platform = Some(Platform::new("unknown", "unknown"));
    Ok(entry)
}

fn json_bytes(value: &impl serde::Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(value).map_err(|source| Error::Malformed { what: "a new index".into(), source })
}
