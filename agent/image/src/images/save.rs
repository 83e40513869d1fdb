//! Saves images to one archive that Docker's and OCI's tools can read.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufWriter, Read, Write},
};

use hoist_oci::{
    AnyManifest, Descriptor, Digest, ImageId, Index, LayerCompressionOptions, Manifest, Platform, media_type,
};
use hoist_registry::{BlobStore, Error, Reference};
use serde::Serialize;
use tokio::io::AsyncWrite;
use tokio_util::io::SyncIoBridge;

use super::export::WRITE_BUFFER_BYTES;
use super::gather::IndexCompleteness;
use super::index::{PreparedIndex, PreparedMember};
use super::lookup::{ImageMatch, find};
use super::{
    ImageStore, SaveFormat, blocking,
    portable::{PortableManifest, of_family},
};
use crate::store::{IndexRecord, StoreRecords};
use crate::tarball::{TarEntry, TarEntryKind, TarTimestamp, TarWriter};

/// An entry of Docker's `manifest.json`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SaveManifestEntry {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Vec<String>,
}

/// Images that are written under the same names.
struct SaveSelection {
    images: Vec<ImageId>,
    /// The index of the images, if it is also written.
    index: Option<IndexRecord>,
    names: BTreeSet<String>,
}

impl ImageStore {
    /// Writes images to one archive. A name without a tag means all its tags. Only images for `platforms` are written,
    /// or all that exist here if that is empty.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::NoPlatform`], or an error from the writer.
    pub async fn save(
        &self,
        names: &[String],
        platforms: &[Platform],
        writer: impl AsyncWrite + Send + Unpin + 'static,
        format: SaveFormat,
    ) -> Result<(), Error> {
        let state = self.inner.state.view();
        let mut wanted: Vec<SaveSelection> = Vec::new();
        for text in names {
            for found in named(&state, text)? {
                let images = self.images_for_platforms(&state, text, &found, platforms)?;
                let (index, name) = match &found {
                    ImageMatch::Name(_, name) => (state.index(name).cloned(), Some(name.clone())),
                    ImageMatch::Id(_) => (None, None),
                };
                let index = index.filter(|index| images.len() > 1 || platforms.is_empty() && !index.extra.is_empty());
                let names = name.filter(|name| !name.contains('@'));
                match wanted.iter_mut().find(|known| known.images == images && known.index == index) {
                    Some(known) => known.names.extend(names),
                    None => wanted.push(SaveSelection { images, index, names: names.into_iter().collect() }),
                }
            }
        }
        self.write_archive(wanted, writer, format, LayerCompressionOptions::default()).await
    }

    /// Checks before the first byte is written that everything a save needs exists.
    ///
    /// # Errors
    /// [`Error::NotFound`]; [`Error::NoPlatform`].
    #[hoist_toolbox::boxed]
    pub async fn can_save(&self, names: &[String], platforms: &[Platform]) -> Result<(), Error> {
        let state = self.inner.state.view();
        for text in names {
            for found in named(&state, text)? {
                self.images_for_platforms(&state, text, &found, platforms)?;
            }
        }
        Ok(())
    }

    /// Writes one image to an archive that gives it these names, whatever its names here are.
    pub async fn save_as(
        &self,
        id: &ImageId,
        names: &[Reference],
        writer: impl AsyncWrite + Send + Unpin + 'static,
        (format, layers): (SaveFormat, LayerCompressionOptions),
    ) -> Result<(), Error> {
        let names = names.iter().map(|name| name.clone().with_default_tag().to_string()).collect::<BTreeSet<_>>();
        let wanted = SaveSelection { images: vec![id.clone()], index: None, names };
        self.write_archive(vec![wanted], writer, format, layers).await
    }

    async fn write_archive(
        &self,
        wanted: Vec<SaveSelection>,
        writer: impl AsyncWrite + Send + Unpin + 'static,
        format: SaveFormat,
        form: LayerCompressionOptions,
    ) -> Result<(), Error> {
        let state = self.inner.state.view();
        let mut index = Index {
            schema_version: 2,
            media_type: Some(media_type::OCI_INDEX.into()),
            manifests: Vec::new(),
            annotations: BTreeMap::new(),
        };
        let mut docker = Vec::new();
        let mut blobs: BTreeMap<Digest, u64> = BTreeMap::new();
        let mut documents: BTreeMap<Digest, Vec<u8>> = BTreeMap::new();
        let mut kept = Vec::new();
        for SaveSelection { images, index: of, names } in &wanted {
            let Some(first) = images.first() else { continue };
            let gathered = match of {
                Some(of) => self.gather(of, images, IndexCompleteness::Partly).await?,
                None => self.gather_image(&state, first, form).await?,
            };
            // The image for tools that support only one platform.
            let shown = gathered.images.iter().filter(|(id, _)| id == first);
            docker.extend(
                shown.map(|(id, portable)| SaveManifestEntry {
                    config: place(id),
                    repo_tags: Some(names.iter().map(|n| super::lookup::familiar(n)).collect::<Vec<_>>())
                        .filter(|n| !n.is_empty()),
                    layers: portable.manifest.layers.iter().map(|l| place(&l.digest)).collect(),
                }),
            );
            let entry = |name: Option<&String>| entry(&gathered.descriptor, name.map(String::as_str));
            if names.is_empty() {
                index.manifests.push(entry(None));
            }
            index.manifests.extend(names.iter().map(|n| entry(Some(n))));
            for (_, PortableManifest { manifest, bytes, descriptor }) in &gathered.images {
                let parts = manifest.layers.iter().chain([&manifest.config]);
                blobs.extend(parts.map(|blob| (blob.digest.clone(), blob.size)));
                documents.insert(descriptor.digest.clone(), bytes.clone());
            }
            blobs.extend(gathered.extra.iter().map(|blob| (blob.digest.clone(), blob.size)));
            documents.insert(gathered.descriptor.digest.clone(), gathered.bytes.clone());
            kept.push(gathered);
        }
        let docker = (format == SaveFormat::Docker).then_some(docker);
        let created = wanted.iter().flat_map(|selection| &selection.images).filter_map(|id| self.creation_time(id));
        let written = self.write_layout(index, documents, blobs, docker, created.max().unwrap_or(0), writer).await;
        drop(kept);
        written
    }

    /// Returns when an image was created, in seconds since 1970.
    fn creation_time(&self, id: &ImageId) -> Option<i64> {
        let created: jiff::Timestamp = self.config(id).ok()?.created.as_ref()?.parse().ok()?;
        Some(created.as_second().max(0))
    }

    /// Writes an index with everything that it refers to as an OCI layout that gives it these names.
    pub(super) async fn write_index(
        &self,
        prepared: &PreparedIndex,
        names: &[Reference],
        writer: impl AsyncWrite + Send + Unpin + 'static,
    ) -> Result<(), Error> {
        let mut blobs: BTreeMap<Digest, u64> = BTreeMap::new();
        let mut documents: BTreeMap<Digest, Vec<u8>> = BTreeMap::new();
        documents.insert(prepared.descriptor.digest.clone(), prepared.bytes.clone());
        for (descriptor, bytes) in &prepared.extra {
            documents.insert(descriptor.digest.clone(), bytes.clone());
        }
        for PreparedMember { portable, .. } in &prepared.members {
            documents.insert(portable.descriptor.digest.clone(), portable.bytes.clone());
            let parts = portable.manifest.layers.iter().chain([&portable.manifest.config]);
            blobs.extend(parts.map(|blob| (blob.digest.clone(), blob.size)));
        }
        let mut manifests = Vec::new();
        for name in names {
            let name = name.clone().with_default_tag().to_string();
            manifests.push(entry(&prepared.descriptor, Some(&name)));
        }
        if names.is_empty() {
            manifests.push(entry(&prepared.descriptor, None));
        }
        let index = Index {
            schema_version: 2,
            media_type: Some(media_type::OCI_INDEX.into()),
            manifests,
            annotations: BTreeMap::new(),
        };
        self.write_layout(index, documents, blobs, None, 0, writer).await
    }

    /// Writes a layout; with Docker's own list, `docker load` can read it too.
    async fn write_layout(
        &self,
        index: Index,
        documents: BTreeMap<Digest, Vec<u8>>,
        blobs: BTreeMap<Digest, u64>,
        docker: Option<Vec<SaveManifestEntry>>,
        file_time: i64,
        writer: impl AsyncWrite + Send + Unpin + 'static,
    ) -> Result<(), Error> {
        let store = self.inner.blobs.clone();
        let bridge = SyncIoBridge::new(writer);
        blocking(move || {
            let tar = TarWriter::new(BufWriter::with_capacity(WRITE_BUFFER_BYTES, bridge));
            let mut out = LayoutWriter { tar, store, mtime: TarTimestamp { secs: file_time, nanos: 0 } };
            out.file("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#)?;
            // Apptainer does not create missing directories when it unpacks an archive.
            let algorithms: BTreeSet<_> =
                documents.keys().chain(blobs.keys()).map(|blob| blob.algorithm().name()).collect();
            out.directory("blobs/")?;
            for algorithm in algorithms {
                out.directory(&format!("blobs/{algorithm}/"))?;
            }
            for (digest, bytes) in &documents {
                out.file(&place(digest), bytes)?;
            }
            for (digest, size) in &blobs {
                out.blob(digest, *size)?;
            }
            out.document("index.json", &index)?;
            if let Some(docker) = docker {
                out.document("manifest.json", &docker)?;
            }
            let mut end = out.tar.finish().map_err(write_error)?;
            end.flush().and_then(|()| end.get_mut().shutdown()).map_err(write_error)
        })
        .await
    }

    /// Returns the image's own manifest if all its blobs exist, or else a new one for the existing blobs.
    pub(super) fn portable_manifest(&self, state: &StoreRecords, id: &ImageId) -> Result<PortableManifest, Error> {
        let record = state.images.get(id).ok_or_else(|| Error::NotFound(id.to_string()))?;
        self.portable_manifest_from(state, id, &record.manifest)
    }

    /// Like `portable_manifest`, but starts from another manifest of the image.
    pub(super) fn portable_manifest_from(
        &self,
        state: &StoreRecords,
        id: &ImageId,
        descriptor: &Descriptor,
    ) -> Result<PortableManifest, Error> {
        let record = state.images.get(id).ok_or_else(|| Error::NotFound(id.to_string()))?;
        let bytes = self.inner.blobs.read(&descriptor.digest)?;
        let what = || format!("image {id}");
        let manifest = match AnyManifest::parse(&bytes, Some(&descriptor.media_type))
            .map_err(|source| Error::Manifest { what: what(), source })?
        {
            AnyManifest::Image(manifest) => *manifest,
            AnyManifest::Index(_) => return Err(Error::invalid(what(), "has an index as its manifest")),
        };
        if manifest.layers.iter().all(|l| self.inner.blobs.size(&l.digest) == Some(l.size)) {
            return Ok(PortableManifest { manifest, bytes, descriptor: descriptor.clone() });
        }
        let layers = record.chain.iter().map(|chain| state.layers.get(chain).map(|l| l.blob.clone()));
        let layers = layers.collect::<Option<Vec<_>>>().ok_or_else(|| Error::invalid(what(), "lacks a layer"))?;
        self.with_layers(&manifest, layers)
    }

    /// Returns the same image with other blobs for its layers.
    pub(super) fn with_layers(&self, manifest: &Manifest, layers: Vec<Descriptor>) -> Result<PortableManifest, Error> {
        let oci = layers.iter().any(|l| l.media_type.starts_with("application/vnd.oci."));
        self.with_media_types(manifest, layers, oci)
    }

    /// Returns the same image with OCI's or Docker's media types.
    pub(super) fn with_media_types(
        &self,
        manifest: &Manifest,
        layers: Vec<Descriptor>,
        oci: bool,
    ) -> Result<PortableManifest, Error> {
        let kind = if oci { media_type::OCI_MANIFEST } else { media_type::DOCKER_MANIFEST };
        let mut config = manifest.config.clone();
        config.media_type = if oci { media_type::OCI_CONFIG } else { media_type::DOCKER_CONFIG }.into();
        let layers = layers.into_iter().map(|l| of_family(l, oci)).collect();
        let manifest = Manifest { media_type: Some(kind.into()), config, layers, ..manifest.clone() };
        let bytes = serde_json::to_vec(&manifest)
            .map_err(|source| Error::Malformed { what: "a new manifest".into(), source })?;
        let descriptor = Descriptor::new(kind, Digest::of(&bytes), bytes.len() as u64);
        Ok(PortableManifest { manifest, bytes, descriptor })
    }
}

/// Returns the images that a text refers to, each with the names to save it under.
fn named(state: &StoreRecords, text: &str) -> Result<Vec<ImageMatch>, Error> {
    let bare = Reference::parse(text).ok().filter(|r| r.tag().is_none() && r.digest().is_none());
    if let Some(reference) = bare {
        let prefix = format!("{}:", reference.name());
        let tags = state.images.iter().flat_map(|(id, record)| {
            record
                .names
                .iter()
                .filter(|n| n.strip_prefix(&prefix).is_some_and(|tag| !tag.contains('/')))
                .map(|n| ImageMatch::Name(id.clone(), n.clone()))
        });
        let tags: Vec<_> = tags.collect();
        if !tags.is_empty() {
            return Ok(tags);
        }
    }
    Ok(vec![find(state, text)?])
}

/// Returns the path of a blob in a layout.
fn place(digest: &Digest) -> String {
    format!("blobs/{}/{}", digest.algorithm().name(), digest.hex())
}

/// Returns the entry in a layout's index for a name with its tag.
fn entry(descriptor: &Descriptor, name: Option<&str>) -> Descriptor {
    let mut descriptor = descriptor.clone();
    if let Some(name) = name {
        descriptor.annotations.insert("io.containerd.image.name".into(), name.to_owned());
        let tag = Reference::parse(name).ok().and_then(|r| r.tag().map(str::to_owned));
        descriptor.annotations.extend(tag.map(|t| ("org.opencontainers.image.ref.name".to_owned(), t)));
    }
    descriptor
}

fn write_error(source: std::io::Error) -> Error {
    Error::io("write", "the image archive", source)
}

struct LayoutWriter<W: Write> {
    tar: TarWriter<W>,
    store: BlobStore,
    /// The time of all files. It comes from the images, so that the same images give the same archive.
    mtime: TarTimestamp,
}

impl<W: Write> LayoutWriter<W> {
    fn entry(&mut self, name: &str, size: u64, data: &mut dyn Read) -> Result<(), Error> {
        let entry = TarEntry { size, mtime: self.mtime, ..TarEntry::new(name, TarEntryKind::File, 0o644) };
        self.tar.append(&entry, data).map_err(write_error)
    }

    fn directory(&mut self, name: &str) -> Result<(), Error> {
        let entry = TarEntry { mtime: self.mtime, ..TarEntry::new(name, TarEntryKind::Directory, 0o755) };
        self.tar.append(&entry, &mut std::io::empty()).map_err(write_error)
    }

    fn file(&mut self, name: &str, mut bytes: &[u8]) -> Result<(), Error> {
        self.entry(name, bytes.len() as u64, &mut bytes)
    }

    fn document(&mut self, name: &str, value: &impl Serialize) -> Result<(), Error> {
        let bytes = serde_json::to_vec(value).map_err(|source| Error::Malformed { what: name.to_owned(), source })?;
        self.file(name, &bytes)
    }

    fn blob(&mut self, digest: &Digest, size: u64) -> Result<(), Error> {
        let mut file = self.store.open_blob(digest)?;
        self.entry(&place(digest), size, &mut file)
    }
}
