//! Exchanges images between the machines of a cluster, with the protocol of registries: what other machines may read
//! from this store, and from which machines images can be pulled instead of a registry.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use futures_util::stream::Stream;
use hoist_oci::{AnyManifest, Digest, ImageId};
use hoist_registry::{ArrivingBlob, BlobDirectory, DigestPin, Error, MAX_DOCUMENT_BYTES, Reference};

use super::{Image, ImageStore, PullNames};

/// The prefix of tags that request an image by its id.
const ID_TAG_PREFIX: &str = "id-";
const PEER_CHUNK_BYTES: u64 = 256 << 10;
/// How often a reader that has caught up with a download looks for more.
const GROWTH_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A manifest for another machine.
#[derive(Debug, Clone)]
pub struct PeerManifest {
    pub bytes: Vec<u8>,
    pub media_type: String,
    pub digest: Digest,
}

/// A blob for another machine; it is kept while this exists. It may still be downloading.
#[allow(missing_debug_implementations)] // a pin has nothing to show
pub struct PeerBlob {
    pub size: u64,
    file: Arc<File>,
    digest: Digest,
    images: ImageStore,
    _pin: DigestPin,
}

impl PeerBlob {
    /// Returns the bytes from `offset` on, as they arrive.
    pub fn read(self, offset: u64) -> impl Stream<Item = io::Result<Bytes>> + Send {
        stream::try_unfold((self, offset), |(blob, offset)| async move {
            if offset >= blob.size {
                return Ok(None);
            }
            let (file, end) = (blob.file.clone(), blob.wait_beyond(offset).await?);
            let chunk = hoist_toolbox::blocking(move || {
                let mut chunk = vec![0; (end - offset).min(PEER_CHUNK_BYTES) as usize];
                file.read_exact_at(&mut chunk, offset).map(|()| Bytes::from(chunk))
            });
            let chunk = chunk.await?;
            let offset = offset + chunk.len() as u64;
            Ok(Some((chunk, (blob, offset))))
        })
    }

    /// Waits until more than `offset` bytes may be sent, and returns how many.
    async fn wait_beyond(&self, offset: u64) -> io::Result<u64> {
        let inner = &self.images.inner;
        loop {
            // A download is listed until its blob is stored, so the order of the two checks matters.
            if !inner.registries.exchange.arriving().contains_key(&self.digest) {
                return inner
                    .blobs
                    .size(&self.digest)
                    .map(|_| self.size)
                    .ok_or(io::ErrorKind::ConnectionAborted.into());
            }
            // The last byte waits for the digest's check, so that no reader completes a copy of wrong bytes before this
            // node has corrected them.
            let end = self.file.metadata()?.len().min(self.size - 1);
            if end > offset {
                return Ok(end);
            }
            tokio::time::sleep(GROWTH_POLL_INTERVAL).await;
        }
    }
}

/// Returns the tag that requests an image by its id.
pub(crate) fn tag_of(id: &ImageId) -> String {
    format!("{ID_TAG_PREFIX}{}", id.hex())
}

impl ImageStore {
    /// Returns a manifest by its digest, or an image's manifest by a tag that contains the image's id. Names are not
    /// accepted, because they may refer to other images on another machine.
    ///
    /// # Errors
    /// [`Error::NotFound`], even if the digest exists but is not a manifest.
    #[hoist_toolbox::boxed]
    pub async fn peer_manifest(&self, reference: &str) -> Result<PeerManifest, Error> {
        let missing = || Error::NotFound(reference.to_owned());
        if let Some(hex) = reference.strip_prefix(ID_TAG_PREFIX) {
            let id: ImageId = format!("sha256:{hex}").parse().map_err(|_| missing())?;
            let _whole = self.ensure_blobs(&id).await?;
            let portable = self.portable_manifest(&self.inner.state.view(), &id)?;
            let descriptor = portable.descriptor;
            let (media_type, digest) = (descriptor.media_type, descriptor.digest);
            return Ok(PeerManifest { bytes: portable.bytes, media_type, digest });
        }
        let digest: Digest = reference.parse().map_err(|_| missing())?;
        if self.inner.blobs.size(&digest).is_none_or(|size| size > MAX_DOCUMENT_BYTES) {
            return Err(missing());
        }
        let bytes = self.inner.blobs.read(&digest)?;
        let media_type = match AnyManifest::parse(&bytes, None).map_err(|_| missing())? {
            AnyManifest::Image(manifest) => manifest.media_type,
            AnyManifest::Index(index) => index.media_type,
        };
        let media_type = media_type.unwrap_or_else(|| hoist_oci::media_type::OCI_MANIFEST.into());
        Ok(PeerManifest { bytes, media_type, digest })
    }

    /// Returns a blob that is kept as long as it is read.
    ///
    /// # Errors
    /// Fails with [`Error::NotFound`].
    pub fn peer_blob(&self, digest: &str) -> Result<PeerBlob, Error> {
        let missing = || Error::NotFound(digest.to_owned());
        let digest: Digest = digest.parse().map_err(|_| missing())?;
        let pin = self.inner.pins.pin(&digest);
        let arriving = self.inner.registries.exchange.arriving().get(&digest).map(|arriving| arriving.size);
        let growing =
            arriving.and_then(|size| Some((File::open(self.inner.blobs.partial(&digest).path()).ok()?, size)));
        let (file, size) = match growing {
            Some(growing) => growing,
            None => {
                let size = self.inner.blobs.size(&digest).ok_or_else(missing)?;
                (self.inner.blobs.open_blob(&digest)?.into_parts().0, size)
            }
        };
        Ok(PeerBlob { size, file: Arc::new(file), digest, images: self.clone(), _pin: pin })
    }

    /// Sets what downloads ask for other nodes that have their blobs.
    pub fn set_blob_directory(&self, directory: Option<Arc<dyn BlobDirectory>>) {
        self.inner.registries.exchange.set_directory(directory);
    }

    /// Returns the digests of all stored blobs. Blocks.
    ///
    /// # Errors
    /// Fails if their directory cannot be read.
    pub fn stored_blobs(&self) -> Result<Vec<Digest>, Error> {
        self.inner.blobs.list()
    }

    /// Returns the downloads in progress, each with the number of bytes that it has.
    pub fn arriving_blobs(&self) -> Vec<(Digest, ArrivingBlob, u64)> {
        let arriving = self.inner.registries.exchange.arriving().clone();
        let with_length = |(digest, blob)| {
            let length = std::fs::metadata(self.inner.blobs.partial(&digest).path()).map_or(0, |file| file.len());
            (digest, blob, length)
        };
        arriving.into_iter().map(with_length).collect()
    }

    /// Gives the image with this id a name and returns it, if it exists here.
    pub(super) async fn tag_local_by_id(
        &self,
        id: &ImageId,
        reference: &Reference,
        names: PullNames,
    ) -> Result<Option<Image>, Error> {
        if !self.inner.state.view().images.contains_key(id) {
            return Ok(None);
        }
        if names.has_tag() && reference.digest().is_none() {
            self.tag(&id.to_string(), reference).await?;
        }
        self.image(&self.inner.state.view(), id).map(Some)
    }
}
