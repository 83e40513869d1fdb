//! Compression settings for layers that are pushed or exported.

use serde::{Deserialize, Serialize};

use crate::manifest::media_type;

/// The compression of a layer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    /// RFC 1952.
    #[default]
    Gzip,
    /// RFC 8878.
    Zstd,
    Uncompressed,
}

impl Compression {
    /// Returns the compression that a layer's media type specifies; `None` for other media types.
    pub fn of(kind: &str) -> Option<Self> {
        use media_type::*;
        Some(match kind {
            OCI_LAYER | DOCKER_LAYER => Self::Uncompressed,
            OCI_LAYER_GZIP | DOCKER_LAYER_GZIP => Self::Gzip,
            OCI_LAYER_ZSTD | DOCKER_LAYER_ZSTD => Self::Zstd,
            _ => return None,
        })
    }

    /// Returns the OCI media type for such a layer.
    pub fn media_type(self) -> &'static str {
        match self {
            Self::Gzip => media_type::OCI_LAYER_GZIP,
            Self::Zstd => media_type::OCI_LAYER_ZSTD,
            Self::Uncompressed => media_type::OCI_LAYER,
        }
    }
}

/// How an image's layers are compressed when they are pushed or exported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LayerCompressionOptions {
    /// By default, uncompressed layers are sent with gzip, and written to archives as they are.
    pub compression: Option<Compression>,
    /// The level on the method's own scale (gzip 0 to 9, zstd 1 to 22); by default, the method's usual one.
    pub level: Option<i32>,
    /// Whether to convert layers that are already compressed differently, such as those of base images.
    pub force: bool,
}
