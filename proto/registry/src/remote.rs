//! Reads, stores and copies manifests and blobs at registries without a local image store.

use std::path::{Path, PathBuf};

use hoist_oci::{AnyManifest, Descriptor, Digest, media_type};
use hoist_proto::spec::RegistryCredentials;
use hoist_toolbox::json;
use tokio::io::AsyncWriteExt as _;

use crate::blobs::BlobStore;
use crate::client::RegistryPool;
use crate::download::download;
use crate::error::Error;
use crate::growing_file::GrowingFile;
use crate::options::RegistryOptions;
use crate::reference::Reference;

/// A client for registries that has no local image store.
pub struct RemoteRegistryClient {
    registries: RegistryPool,
}

/// A manifest or index as a registry stores it.
#[derive(Debug, Clone, PartialEq)]
pub struct RemoteManifest {
    /// The manifest's type, size and digest; for an image also the platform in its configuration.
    pub descriptor: Descriptor,
    /// Exactly the bytes that the registry sent.
    pub bytes: Vec<u8>,
    /// The parsed manifest or index.
    pub content: AnyManifest,
}

impl std::fmt::Debug for RemoteRegistryClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Remote").finish_non_exhaustive()
    }
}

impl RemoteRegistryClient {
    /// Returns a client with these options.
    pub fn new(options: RegistryOptions) -> RemoteRegistryClient {
        RemoteRegistryClient { registries: RegistryPool::new(options) }
    }

    /// Fetches the manifest of a tag or digest; an image's descriptor includes the platform.
    ///
    /// # Errors
    /// [`Error::NotAtRegistry`], [`Error::Unauthorized`], or an error of the network.
    #[hoist_toolbox::boxed]
    pub async fn manifest(
        &self,
        reference: &Reference,
        auth: Option<RegistryCredentials>,
    ) -> Result<RemoteManifest, Error> {
        let repository = self.registries.repository(reference, auth, false).await?;
        let wanted = match (reference.digest(), reference.tag()) {
            (Some(digest), _) => digest.to_string(),
            (None, tag) => tag.unwrap_or(crate::reference::DEFAULT_TAG).to_owned(),
        };
        let document = repository.manifest(&wanted).await?;
        let content = AnyManifest::parse(&document.bytes, document.media_type.as_deref())
            .map_err(|source| Error::Manifest { what: reference.familiar(), source })?;
        let (own, usual) = match &content {
            AnyManifest::Index(index) => (index.media_type.clone(), media_type::OCI_INDEX),
            AnyManifest::Image(manifest) => (manifest.media_type.clone(), media_type::OCI_MANIFEST),
        };
        let kind = own.or(document.media_type).unwrap_or_else(|| usual.to_owned());
        let mut descriptor = Descriptor::new(&kind, document.digest, document.bytes.len() as u64);
        if let AnyManifest::Image(manifest) = &content
            && media_type::is_config(&manifest.config.media_type)
        {
            let config = repository.document(&manifest.config).await?;
            match json::from_slice::<hoist_oci::ImageConfig>(&config) {
                Ok(config) => descriptor.platform = Some(config.platform()),
                // Other artifacts may have configurations with the same unspecific types as some old images.
                Err(_) if !media_type::is_standard_config(&manifest.config.media_type) => {}
                Err(source) => {
                    let what = format!("configuration of {}", reference.familiar());
                    return Err(Error::Malformed { what, source });
                }
            }
        }
        Ok(RemoteManifest { descriptor, bytes: document.bytes, content })
    }

    /// Stores a manifest under the reference's tag, or under its digest if there is no tag.
    ///
    /// # Errors
    /// Fails if the registry refuses the manifest, for example because it lacks a blob.
    #[hoist_toolbox::boxed]
    pub async fn put(
        &self,
        reference: &Reference,
        auth: Option<RegistryCredentials>,
        media_type: &str,
        bytes: &[u8],
    ) -> Result<Digest, Error> {
        let repository = self.registries.repository(reference, auth, true).await?;
        let digest = Digest::of(bytes);
        let place = reference.tag().map_or_else(|| digest.to_string(), str::to_owned);
        repository.upload_manifest(&place, media_type, bytes).await?;
        Ok(digest)
    }

    /// Fetches a small blob, such as a configuration.
    ///
    /// # Errors
    /// Fails if the registry lacks the blob, or if it is too large or does not match its digest.
    #[hoist_toolbox::boxed]
    pub async fn blob(
        &self,
        from: &Reference,
        auth: Option<RegistryCredentials>,
        blob: &Descriptor,
    ) -> Result<Vec<u8>, Error> {
        self.registries.repository(from, auth, false).await?.document(blob).await
    }

    /// Downloads a blob to a directory of blobs, unless it is there already; returns its path. A transfer that broke off
    /// is continued. The caller must ensure that the same blob is not downloaded twice at once.
    ///
    /// # Errors
    /// Fails if the registry lacks the blob, if what it sends does not match the digest, or if the disk is full.
    #[hoist_toolbox::boxed]
    pub async fn download(
        &self,
        from: &Reference,
        auth: Option<RegistryCredentials>,
        blob: &Descriptor,
        to: &Path,
    ) -> Result<PathBuf, Error> {
        let blobs = BlobStore::open(to.to_owned())?;
        if blobs.size(&blob.digest) != Some(blob.size) {
            let repository = self.registries.repository(from, auth, false).await?;
            download(&repository, &blobs, blob, &GrowingFile::new(), &|_| {}).await?;
        }
        Ok(blobs.path(&blob.digest))
    }

    /// Stores a small blob, unless the registry has it already.
    ///
    /// # Errors
    /// Fails if the registry refuses the blob.
    #[hoist_toolbox::boxed]
    pub async fn put_blob(
        &self,
        to: &Reference,
        auth: Option<RegistryCredentials>,
        bytes: &[u8],
    ) -> Result<Digest, Error> {
        let repository = self.registries.repository(to, auth, true).await?;
        let file = tempfile::NamedTempFile::new().map_err(|e| Error::io("create", std::env::temp_dir(), e))?;
        fs_err::tokio::write(file.path(), bytes).await.map_err(|e| Error::io("write", file.path(), e))?;
        let digest = Digest::of(bytes);
        repository.upload_blob(&digest, bytes.len() as u64, file.path(), None, &|_| {}).await?;
        Ok(digest)
    }

    /// Copies a blob to another repository. If both are at the same registry, it is mounted where the registry supports
    /// that; otherwise it is downloaded and uploaded. The credentials are for the source and for the target.
    ///
    /// Fails if a registry refuses a request, or if the disk is full.
    #[hoist_toolbox::boxed]
    pub async fn copy_blob(
        &self,
        from: &Reference,
        to: &Reference,
        (there, here): (Option<RegistryCredentials>, Option<RegistryCredentials>),
        blob: &Descriptor,
    ) -> Result<(), Error> {
        let target = self.registries.repository(to, here, true).await?;
        let lent = from.domain() == to.domain();
        let target = target.mounting_from(lent.then(|| from.path()));
        if target.has_blob(&blob.digest).await? || (lent && target.mount(&blob.digest, from.path()).await?) {
            return Ok(());
        }
        let source = self.registries.repository(from, there, false).await?;
        let file = tempfile::NamedTempFile::new().map_err(|e| Error::io("create", std::env::temp_dir(), e))?;
        let path = file.path();
        let failed = |e| Error::io("write", path, e);
        source
            .with_retries(blob.digest.short(), || async {
                let mut arriving = source.blob(blob, 0).await?;
                let mut copy = fs_err::tokio::File::create(path).await.map_err(failed)?;
                while let Some(chunk) = arriving.chunk().await? {
                    copy.write_all(&chunk).await.map_err(failed)?;
                }
                copy.flush().await.map_err(failed)
            })
            .await?;
        target.upload_blob(&blob.digest, blob.size, path, None, &|_| {}).await?;
        Ok(())
    }
}
