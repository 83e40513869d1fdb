//! Manifests as they are written to archives and registries.

use hoist_oci::{Descriptor, Manifest, media_type};

/// A manifest whose blobs all exist locally.
pub(super) struct PortableManifest {
    pub manifest: Manifest,
    pub bytes: Vec<u8>,
    pub descriptor: Descriptor,
}

/// Replaces a layer's media type by its equivalent in OCI's or Docker's family, because a manifest must not mix them.
pub(super) fn of_family(mut layer: Descriptor, oci: bool) -> Descriptor {
    use media_type::*;
    let forms = [(OCI_LAYER, DOCKER_LAYER), (OCI_LAYER_GZIP, DOCKER_LAYER_GZIP), (OCI_LAYER_ZSTD, DOCKER_LAYER_ZSTD)];
    if let Some((o, d)) = forms.iter().find(|(o, d)| layer.media_type == *o || layer.media_type == *d) {
        layer.media_type = if oci { o } else { d }.to_string();
    }
    layer
}
