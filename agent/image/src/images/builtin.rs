//! The image that is compiled into the binary. It is recreated whenever it is needed and never pulled from a registry:
//! otherwise the owner of that repository name could make users run anything.

use hoist_oci::ContainerConfig;
use hoist_registry::{Error, Reference};

use super::{Image, ImageStore};
use crate::store::ImageRecord;

/// The name of the built-in image, and the function that creates it.
#[derive(Debug, Clone, Copy)]
pub struct BuiltinImageSource {
    /// The image's name with its only tag, such as `hoist/hello:latest`.
    pub reference: &'static str,
    /// Creates the image; its layer is in memory only during that time.
    pub make: fn() -> Result<BuiltinImage, Error>,
}

impl BuiltinImageSource {
    pub(crate) fn name(&self) -> Option<Reference> {
        Reference::parse(self.reference).ok()
    }
}

/// An image that is compiled into the binary: one layer and a configuration.
#[derive(Debug, Clone)]
pub struct BuiltinImage {
    /// The image's name, such as `hoist/hello:latest`.
    pub reference: Reference,
    /// The layer, an uncompressed tar archive.
    pub layer: Vec<u8>,
    /// The default settings of the image's containers.
    pub config: ContainerConfig,
}

/// Returns whether an image is the built-in one, which a prune must keep.
pub(super) fn is_builtin(builtin: &BuiltinImageSource, image: &ImageRecord) -> bool {
    builtin.name().is_some_and(|name| image.names.contains(&name.to_string()))
}

impl ImageStore {
    /// Adds the built-in image to the store, unless it is already there.
    ///
    /// # Errors
    /// If the disk is full, or a record cannot be written.
    #[hoist_toolbox::boxed]
    pub async fn install_builtin(&self) -> Result<(), Error> {
        match &self.inner.builtin {
            Some(builtin) => self.ensure_builtin(&(builtin.make)()?).await.map(drop),
            None => Ok(()),
        }
    }

    /// Returns the built-in image if the reference names it, and `None` for all other repositories.
    ///
    /// # Errors
    /// If the reference names anything else in the built-in image's repository.
    pub(super) async fn pull_builtin(&self, reference: &Reference) -> Result<Option<Image>, Error> {
        let Some((builtin, name)) = self.builtin_of(reference) else { return Ok(None) };
        if name.tag() != reference.tag() || reference.digest().is_some() {
            let why = format!("this repository only contains {}, which is built into Hoist", name.familiar());
            return Err(Error::invalid(reference.familiar(), why));
        }
        self.ensure_builtin(&(builtin.make)()?).await.map(Some)
    }

    /// Returns the built-in image if the reference belongs to its repository.
    pub(super) fn builtin_of(&self, reference: &Reference) -> Option<(BuiltinImageSource, Reference)> {
        let builtin = self.inner.builtin?;
        let name = builtin.name()?;
        (name.repository() == reference.repository()).then_some((builtin, name))
    }
}
