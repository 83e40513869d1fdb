//! Build caches outside of this machine, at a registry or in a directory with an OCI image layout (image-layout.md). A
//! cache is a manifest whose layers are those of the build's steps and whose configuration describes the steps.

use std::io::BufReader;
use std::path::{Path, PathBuf};

use fs_err as fs;
use hoist_oci::{AnyManifest, Compression, Descriptor, Digest, Index, Manifest, Platform, media_type};
use hoist_proto::spec::RegistryCredentials;
use hoist_registry::{
    DigestPin, DownloadProgress, Error, GrowingFile, MAX_DOCUMENT_BYTES, Reference, Repository, UploadOutcome, download,
};
use hoist_toolbox::json;

use super::built::{BuildLayer, write_layer};
use super::export::WRITE_BUFFER_BYTES;
use super::form::compress;
use super::{ImageStore, blocking};
use crate::pipeline::unpack_layer;

/// The location of a cache.
#[derive(Debug, Clone)]
pub enum CacheLocation {
    /// A name at a registry; the default tag applies if it has neither tag nor digest.
    Registry {
        reference: Reference,
        /// Credentials; those of [`crate::RegistryOptions::auth_file`] when `None`.
        auth: Option<RegistryCredentials>,
    },
    /// An OCI image layout.
    Directory(PathBuf),
}

/// The contents of a cache; images' manifests are read in the same way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CacheManifest {
    /// The media type of `config`.
    pub config_type: String,
    /// The configuration blob.
    pub config: Vec<u8>,
    /// The layers, oldest first.
    pub layers: Vec<Descriptor>,
}

impl ImageStore {
    /// Reads the manifest and configuration of a cache or an image; `None` if it does not exist.
    #[hoist_toolbox::boxed]
    pub async fn read_cache(&self, place: &CacheLocation, platform: &Platform) -> Result<Option<CacheManifest>, Error> {
        match place {
            CacheLocation::Registry { reference, auth } => {
                self.read_remote_cache(reference, auth.clone(), platform).await
            }
            CacheLocation::Directory(path) => {
                let (path, platform) = (path.clone(), platform.clone());
                blocking(move || read_layout(&path, &platform)).await
            }
        }
    }

    async fn read_remote_cache(
        &self,
        reference: &Reference,
        auth: Option<RegistryCredentials>,
        platform: &Platform,
    ) -> Result<Option<CacheManifest>, Error> {
        let reference = reference.clone().with_default_tag();
        let repository = self.inner.registries.repository(&reference, auth, false).await?;
        let document = match repository.manifest(&super::resolve::wanted_tag(&reference)).await {
            Ok(document) => document,
            Err(Error::NotAtRegistry { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let manifest = match super::resolve::parse(&document, &reference)? {
            AnyManifest::Image(manifest) => *manifest,
            AnyManifest::Index(index) => match self.find_in(&repository, &index, platform).await? {
                Ok((_, manifest)) => manifest,
                Err(_) => return Ok(None),
            },
        };
        let config = repository.document(&manifest.config).await?;
        let config_type = manifest.config.media_type;
        Ok(Some(CacheManifest { config_type, config, layers: manifest.layers }))
    }

    /// Fetches a layer of a cache into a directory for builds. `below` contains the directories of the layers under it,
    /// top first.
    ///
    /// # Errors
    /// Fails if the cache cannot be read, or if the layer's content does not match `diff_id`.
    #[hoist_toolbox::boxed]
    pub async fn fetch_cache_layer(
        &self,
        place: &CacheLocation,
        layer: &Descriptor,
        diff_id: &Digest,
        below: Vec<PathBuf>,
        report: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<BuildLayer, Error> {
        let new = self.new_build_layer(below.first().cloned()).await?;
        let pin = self.inner.pins.pin(&layer.digest);
        let path = match place {
            CacheLocation::Registry { reference, auth } => {
                let repository = self.inner.registries.repository(reference, auth.clone(), false).await?;
                self.fetch_blob(&repository, layer, report).await?;
                self.inner.blobs.path(&layer.digest)
            }
            CacheLocation::Directory(path) => in_layout(path, &layer.digest),
        };
        let (dirs, what, expected) = (self.inner.dirs.clone(), layer.digest.clone(), diff_id.clone());
        let new = blocking(move || {
            let file = fs::File::open(&path).map_err(|e| Error::io("open blob", &path, e))?;
            let reader = BufReader::with_capacity(WRITE_BUFFER_BYTES, file);
            let (actual, unpacked) =
                unpack_layer(reader, &new.path()).map_err(|e| e.into_error(what.short(), &new.path()))?;
            if actual != expected {
                return Err(Error::Corrupt { what: format!("unpacked layer {}", what.short()), expected, actual });
            }
            dirs.fix_implicit_dirs(&new.path(), &unpacked.implicit_dirs, &below)?;
            Ok(new)
        })
        .await?;
        self.drop_loose(&layer.digest, pin);
        Ok(new)
    }

    async fn fetch_blob(
        &self,
        repository: &Repository,
        blob: &Descriptor,
        report: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<(), Error> {
        let transfer = self.inner.transfers.pin(&blob.digest);
        let _only_here = transfer.lock_digest().await;
        if self.inner.blobs.size(&blob.digest).is_some() {
            return Ok(());
        }
        let _permit =
            self.inner.downloads.acquire().await.map_err(|e| Error::invalid("the download queue", e.to_string()))?;
        let heard = |step: DownloadProgress| {
            if let DownloadProgress::Bytes(n) = step {
                report(n);
            }
        };
        download(repository, &self.inner.blobs, blob, &GrowingFile::new(), &heard).await
    }

    /// Adds a built layer's archive to a cache. `known` is the layer's descriptor from the last time, which the cache
    /// may still contain. The level is on the compression's own scale.
    ///
    /// # Errors
    /// Fails if the layer's directory cannot be read or the cache cannot be written.
    #[hoist_toolbox::boxed]
    pub async fn put_cache_layer(
        &self,
        place: &CacheLocation,
        name: &str,
        known: Option<&Descriptor>,
        (compression, level): (Compression, Option<i32>),
        sent: &(dyn Fn(u64, u64) + Send + Sync),
    ) -> Result<Descriptor, Error> {
        let repository = self.cache_repository(place).await?;
        if let Some(known) = known {
            let there = match (place, &repository) {
                (CacheLocation::Directory(path), _) => {
                    fs::metadata(in_layout(path, &known.digest)).is_ok_and(|m| m.len() == known.size)
                }
                (_, Some(repository)) => repository.has_blob(&known.digest).await?,
                _ => false,
            };
            if there {
                return Ok(known.clone());
            }
        }
        let (paths, writer, pins) = (self.inner.dirs.paths(name), self.inner.blobs.writer()?, self.inner.pins.clone());
        let (digest, size, pin) = blocking(move || {
            compress(compression, level, writer, |mut out| write_layer(&paths, &mut out).map(drop))?
                .finish_pinned(&pins)
        })
        .await?;
        let descriptor = Descriptor::new(compression.media_type(), digest.clone(), size);
        let put = self.put_cache_blob(place, repository.as_ref(), &descriptor, &|n| sent(n, size)).await;
        self.drop_loose(&digest, pin);
        put.map(|()| descriptor)
    }

    /// Writes the manifest of a cache that already has its layers; returns its digest.
    ///
    /// # Errors
    /// Fails if the cache cannot be written.
    #[hoist_toolbox::boxed]
    pub async fn put_cache(&self, place: &CacheLocation, cache: &CacheManifest) -> Result<Digest, Error> {
        let repository = self.cache_repository(place).await?;
        let digest = Digest::of(&cache.config);
        let config = Descriptor::new(&cache.config_type, digest.clone(), cache.config.len() as u64);
        let pin = self.inner.pins.pin(&digest);
        self.inner.blobs.put_as(&digest, &cache.config, false)?;
        let put = self.put_cache_blob(place, repository.as_ref(), &config, &|_| ()).await;
        self.drop_loose(&digest, pin);
        put?;
        let manifest = Manifest {
            schema_version: 2,
            media_type: Some(media_type::OCI_MANIFEST.into()),
            config,
            layers: cache.layers.clone(),
            annotations: Default::default(),
        };
        let bytes = serde_json::to_vec(&manifest)
            .map_err(|source| Error::Malformed { what: "the cache manifest".into(), source })?;
        let digest = Digest::of(&bytes);
        match (place, repository) {
            (CacheLocation::Directory(path), _) => {
                let (path, digest) = (path.clone(), digest.clone());
                blocking(move || finish_layout(&path, &digest, &bytes)).await?;
            }
            (CacheLocation::Registry { reference, .. }, Some(repository)) => {
                let reference = reference.clone().with_default_tag();
                let tag = reference.tag().unwrap_or(hoist_registry::DEFAULT_TAG);
                repository.upload_manifest(tag, media_type::OCI_MANIFEST, &bytes).await?;
            }
            _ => {}
        }
        Ok(digest)
    }

    async fn cache_repository(&self, place: &CacheLocation) -> Result<Option<Repository>, Error> {
        match place {
            CacheLocation::Registry { reference, auth } => {
                self.inner.registries.repository(reference, auth.clone(), true).await.map(Some)
            }
            CacheLocation::Directory(_) => Ok(None),
        }
    }

    async fn put_cache_blob(
        &self,
        place: &CacheLocation,
        repository: Option<&Repository>,
        blob: &Descriptor,
        sent: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<(), Error> {
        let from = self.inner.blobs.path(&blob.digest);
        match (place, repository) {
            (CacheLocation::Directory(path), _) => {
                let to = in_layout(path, &blob.digest);
                blocking(move || {
                    let dir = to.parent().unwrap_or(&to);
                    fs::create_dir_all(dir).map_err(|e| Error::io("create", dir, e))?;
                    fs::copy(&from, &to).map(drop).map_err(|e| Error::io("write", &to, e))
                })
                .await
            }
            (_, Some(repository)) => {
                let done = repository.upload_blob(&blob.digest, blob.size, &from, None, sent).await?;
                if done != UploadOutcome::Sent {
                    sent(blob.size);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Removes a blob that was only stored for a transfer, unless it is now in use.
    fn drop_loose(&self, digest: &Digest, pin: DigestPin) {
        drop(pin);
        self.remove_unused_blobs(std::slice::from_ref(digest));
    }
}

fn in_layout(layout: &Path, digest: &Digest) -> PathBuf {
    layout.join("blobs").join(digest.algorithm().name()).join(digest.hex())
}

fn read_layout(layout: &Path, platform: &Platform) -> Result<Option<CacheManifest>, Error> {
    let small = |path: PathBuf| -> Result<Vec<u8>, Error> {
        let size = fs::metadata(&path).map_err(|e| Error::io("read", &path, e))?.len();
        if size > MAX_DOCUMENT_BYTES {
            return Err(Error::invalid(
                path.display().to_string(),
                format!("is larger than {MAX_DOCUMENT_BYTES} bytes"),
            ));
        }
        fs::read(&path).map_err(|e| Error::io("read", &path, e))
    };
    let blob = |digest: &Digest| -> Result<Vec<u8>, Error> {
        let bytes = small(in_layout(layout, digest))?;
        hoist_registry::verify(&bytes, Some(digest.clone()), &layout.display().to_string())?;
        Ok(bytes)
    };
    let index = layout.join("index.json");
    if !index.exists() {
        return Ok(None);
    }
    let what = index.display().to_string();
    let mut index: Index =
        json::from_slice(&small(index)?).map_err(|source| Error::Malformed { what: what.clone(), source })?;
    for _ in 0..3 {
        let Some(entry) = index.choose(platform).or(index.manifests.first()).cloned() else { return Ok(None) };
        let bytes = blob(&entry.digest)?;
        let parsed = AnyManifest::parse(&bytes, Some(&entry.media_type));
        match parsed.map_err(|source| Error::Manifest { what: what.clone(), source })? {
            AnyManifest::Image(manifest) => {
                let config = blob(&manifest.config.digest)?;
                let config_type = manifest.config.media_type;
                return Ok(Some(CacheManifest { config_type, config, layers: manifest.layers }));
            }
            AnyManifest::Index(inner) => index = inner,
        }
    }
    Err(Error::invalid(what, "has indexes nested three deep, which is not supported"))
}

/// Turns a directory of blobs into an OCI image layout; the index is written last.
fn finish_layout(layout: &Path, digest: &Digest, manifest: &[u8]) -> Result<(), Error> {
    let write = |path: PathBuf, bytes: &[u8]| fs::write(&path, bytes).map_err(|e| Error::io("write", &path, e));
    write(in_layout(layout, digest), manifest)?;
    write(layout.join("oci-layout"), br#"{"imageLayoutVersion":"1.0.0"}"#)?;
    let mut entry = Descriptor::new(media_type::OCI_MANIFEST, digest.clone(), manifest.len() as u64);
    entry.annotations.insert("org.opencontainers.image.ref.name".into(), hoist_registry::DEFAULT_TAG.into());
    let index = Index {
        schema_version: 2,
        media_type: Some(media_type::OCI_INDEX.into()),
        manifests: vec![entry],
        annotations: Default::default(),
    };
    let bytes = serde_json::to_vec(&index)
        .map_err(|source| Error::Malformed { what: layout.join("index.json").display().to_string(), source })?;
    write(layout.join("index.json"), &bytes)
}
