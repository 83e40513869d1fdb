//! hoist-oci: image metadata types, in the OCI and Docker formats.
//!
//! - [`Digest`] identifies content, and [`Platform`] says which machines an image is for.
//! - [`ImageConfig`] is an image's configuration, and [`Manifest`] and [`Index`] list its parts.
//! - [`Compression`] and [`LayerCompressionOptions`] describe layers as they are sent or written.
//!
//! The image store and the builder share these types. The crate does not access files or registries: see `hoist-image`
//! and `hoist-registry`.
#![forbid(unsafe_code)]

mod config;
mod digest;
mod go_json;
mod health;
mod layer;
mod manifest;
mod platform;

pub use config::{ContainerConfig, History, ImageConfig, RootFs};
pub use digest::{Algorithm, Digest, DigestError, DigestHasher, ImageId};
pub use health::HealthConfig;
pub use layer::{Compression, LayerCompressionOptions};
pub use manifest::{AnyManifest, Attestation, Descriptor, Index, Manifest, ManifestError, media_type};
pub use platform::{Platform, PlatformError};

/// Accepts `null`, which Docker writes for empty values.
pub fn or_default<'de, D: serde::Deserializer<'de>, T: Default + serde::Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(<Option<T> as serde::Deserialize>::deserialize(deserializer)?.unwrap_or_default())
}
