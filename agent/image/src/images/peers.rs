//! Exchanges images between the machines of a cluster, with the protocol of registries: what other machines may read
//! from this store, and from which machines images can be pulled instead of a registry.

use std::fs::File;

use hoist_oci::{AnyManifest, Digest, ImageId};

use super::{Image, ImageStore};
use crate::error::Error;
use crate::reference::Reference;
use crate::store::{DigestPin, MAX_DOCUMENT_BYTES};

/// The prefix of tags that request an image by its id.
const ID_TAG_PREFIX: &str = "id-";

/// A manifest for another machine.
#[derive(Debug, Clone)]
pub struct PeerManifest {
    pub bytes: Vec<u8>,
    pub media_type: String,
    pub digest: Digest,
}

/// A blob for another machine; it is kept while this exists.
#[allow(missing_debug_implementations)] // a pin has nothing to show
pub struct PeerBlob {
    pub file: File,
    pub size: u64,
    _pin: DigestPin,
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
        let size = self.inner.blobs.size(&digest).ok_or_else(missing)?;
        let file = self.inner.blobs.open_blob(&digest)?.into_parts().0;
        Ok(PeerBlob { file, size, _pin: pin })
    }

    /// Gives the image with this id a name and returns it, if it exists here.
    pub(super) async fn tag_local_by_id(&self, id: &ImageId, reference: &Reference) -> Result<Option<Image>, Error> {
        if !self.inner.state.view().images.contains_key(id) {
            return Ok(None);
        }
        if reference.digest().is_none() {
            self.tag(&id.to_string(), reference).await?;
        }
        self.image(&self.inner.state.view(), id).map(Some)
    }
}
