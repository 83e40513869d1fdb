//! Manifests and indexes in the formats of OCI and of Docker (schema 2).

use std::collections::BTreeMap;

use hoist_toolbox::json;
use serde::{Deserialize, Deserializer, Serialize};

use crate::digest::Digest;
use crate::or_default;
use crate::platform::Platform;

/// The supported media types.
pub mod media_type {
    /// OCI image index.
    pub const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
    /// OCI image manifest.
    pub const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
    /// OCI image configuration.
    pub const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
    /// OCI layer, uncompressed.
    pub const OCI_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
    /// OCI layer, gzip.
    pub const OCI_LAYER_GZIP: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
    /// OCI layer, zstd.
    pub const OCI_LAYER_ZSTD: &str = "application/vnd.oci.image.layer.v1.tar+zstd";
    /// Docker manifest list.
    pub const DOCKER_LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
    /// Docker manifest, schema 2.
    pub const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
    /// Docker image configuration.
    pub const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
    /// Docker layer, gzip.
    pub const DOCKER_LAYER_GZIP: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";
    /// Docker layer, uncompressed.
    pub const DOCKER_LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar";
    /// Docker layer, zstd.
    pub const DOCKER_LAYER_ZSTD: &str = "application/vnd.docker.image.rootfs.diff.tar.zstd";

    /// The types that a client accepts for a manifest request, in order of preference.
    pub const ACCEPTED_MANIFEST_TYPES: [&str; 4] = [OCI_INDEX, DOCKER_LIST, OCI_MANIFEST, DOCKER_MANIFEST];

    /// Returns whether the media type is that of an index.
    pub fn is_index(media_type: &str) -> bool {
        matches!(media_type, OCI_INDEX | DOCKER_LIST)
    }

    /// Returns whether the media type is that of an image manifest.
    pub fn is_manifest(media_type: &str) -> bool {
        matches!(media_type, OCI_MANIFEST | DOCKER_MANIFEST)
    }

    /// Returns whether the media type is that of a file system layer, in any form.
    pub fn is_layer(media_type: &str) -> bool {
        matches!(
            media_type,
            OCI_LAYER | OCI_LAYER_GZIP | OCI_LAYER_ZSTD | DOCKER_LAYER | DOCKER_LAYER_GZIP | DOCKER_LAYER_ZSTD
        ) || is_foreign(media_type)
    }

    /// Returns whether the media type is that of a layer that only its publisher may distribute.
    pub fn is_foreign(media_type: &str) -> bool {
        media_type.starts_with("application/vnd.oci.image.layer.nondistributable.v1.tar")
            || media_type.starts_with("application/vnd.docker.image.rootfs.foreign.diff.tar")
    }

    /// Returns whether the media type can be that of an image configuration. Registries serve some old images with
    /// unusual types.
    pub fn is_config(media_type: &str) -> bool {
        is_standard_config(media_type)
            || matches!(media_type, "" | "application/octet-stream" | "application/json" | "text/html")
    }

    /// Returns whether the media type is used only for image configurations.
    pub fn is_standard_config(media_type: &str) -> bool {
        matches!(media_type, OCI_CONFIG | DOCKER_CONFIG)
    }
}

/// A pointer to a blob (OCI descriptor.md).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    /// The type of the blob; empty if it is unknown.
    #[serde(default, deserialize_with = "or_default")]
    pub media_type: String,
    pub digest: Digest,
    /// The blob's size in bytes.
    pub size: u64,
    /// Other addresses from which the blob can be fetched.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "or_default")]
    pub urls: Vec<String>,
    /// The platform that the manifest is for, in an index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<Platform>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "or_default")]
    pub annotations: BTreeMap<String, String>,
    /// The kind of artifact that a manifest describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub artifact_type: Option<String>,
}

impl Descriptor {
    /// Returns a descriptor with only the required fields.
    pub fn new(media_type: &str, digest: Digest, size: u64) -> Descriptor {
        Descriptor {
            media_type: media_type.to_owned(),
            digest,
            size,
            urls: Vec::new(),
            platform: None,
            annotations: BTreeMap::new(),
            artifact_type: None,
        }
    }
}

/// One image's manifest (OCI manifest.md; Docker's schema 2 has the same fields).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    /// Always 2.
    pub schema_version: u32,
    /// The manifest's own media type, if it states one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
    pub config: Descriptor,
    /// The layers, oldest first.
    #[serde(default, deserialize_with = "or_default")]
    pub layers: Vec<Descriptor>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "or_default")]
    pub annotations: BTreeMap<String, String>,
}

/// A list of manifests, one for each platform (OCI image-index.md; Docker's manifest list).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Index {
    /// Always 2.
    pub schema_version: u32,
    /// The index's own media type, if it states one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
    /// The manifests; malformed entries are skipped.
    #[serde(default, deserialize_with = "readable")]
    pub manifests: Vec<Descriptor>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "or_default")]
    pub annotations: BTreeMap<String, String>,
}

/// An in-toto predicate about an image, which is listed in an index beside it. The statement around the predicate names
/// the image's digest.
#[derive(Debug, Clone, PartialEq)]
pub struct Attestation {
    /// A URI, for example `https://slsa.dev/provenance/v1`.
    pub predicate_type: String,
    pub predicate: serde_json::Value,
}

/// Skips malformed entries, so that the others can still be used.
fn readable<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Descriptor>, D::Error> {
    let entries = Option::<Vec<serde_json::Value>>::deserialize(deserializer)?.unwrap_or_default();
    Ok(entries.into_iter().filter_map(|entry| json::from_value(&entry).ok()).collect())
}

/// The two kinds of documents that a manifest request can return.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AnyManifest {
    /// One image.
    Image(Box<Manifest>),
    /// Several images, by platform.
    Index(Index),
}

/// The reason why a document is not a usable manifest.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// The document is not valid JSON, or lacks fields.
    #[error("malformed manifest")]
    Json(#[source] serde_json::Error),
    /// Docker's schema 1, which registries should no longer serve.
    #[error(
        "manifest has the obsolete schema version 1, which is not supported; push the image again with a newer client"
    )]
    Schema1,
    /// An unknown schema version.
    #[error("manifest has the unknown schema version {0}")]
    Schema(u64),
    /// The media type is not that of an image.
    #[error("unsupported manifest media type {0:?}")]
    MediaType(String),
    /// Programs that look at different parts of the document would get different images.
    #[error("the document is ambiguous: it is both an image manifest and an index")]
    Ambiguous,
}

impl AnyManifest {
    /// Parses a manifest. Its own `mediaType`, or else `declared`, the media type that came with it, determines whether
    /// it is an index; without a type, its fields do. Documents that contradict themselves are refused.
    pub fn parse(bytes: &[u8], declared: Option<&str>) -> Result<AnyManifest, ManifestError> {
        let value: serde_json::Value = json::from_slice(bytes).map_err(ManifestError::Json)?;
        match value.get("schemaVersion").and_then(serde_json::Value::as_u64) {
            // Go programs write 0 for a version that they have not set.
            Some(0 | 2) => {}
            Some(1) => return Err(ManifestError::Schema1),
            Some(other) => return Err(ManifestError::Schema(other)),
            None => {}
        }
        let own = value.get("mediaType").and_then(serde_json::Value::as_str);
        let known = |m: &&str| media_type::is_index(m) || media_type::is_manifest(m);
        let has = |name: &str| match value.get(name) {
            None | Some(serde_json::Value::Null) => false,
            Some(serde_json::Value::Array(items)) => !items.is_empty(),
            Some(_) => true,
        };
        let differ = own.filter(known).zip(declared.filter(known));
        if differ.is_some_and(|(own, declared)| media_type::is_index(own) != media_type::is_index(declared)) {
            return Err(ManifestError::Ambiguous);
        }
        let is_index = match own.filter(known).or(declared.filter(known)) {
            Some(kind) => media_type::is_index(kind),
            None => match own {
                Some(other) => {
                    return Err(ManifestError::MediaType(other.chars().take(200).collect()));
                }
                None => value.get("manifests").is_some() && value.get("config").is_none(),
            },
        };
        let contradicts = if is_index { has("layers") || has("config") } else { has("manifests") };
        if contradicts {
            return Err(ManifestError::Ambiguous);
        }
        if is_index {
            json::from_slice(bytes).map(AnyManifest::Index).map_err(ManifestError::Json)
        } else {
            json::from_slice(bytes).map(|m| AnyManifest::Image(Box::new(m))).map_err(ManifestError::Json)
        }
    }
}

impl Index {
    /// Returns the manifest that suits `platform` best. Entries without a platform are a last resort; attestations and
    /// other artifacts (`unknown/unknown`) are never chosen.
    pub fn choose(&self, platform: &Platform) -> Option<&Descriptor> {
        self.candidates(platform)
            .into_iter()
            .find(|entry| entry.platform.is_some() || !media_type::is_index(&entry.media_type))
    }

    /// Returns all entries that may lead to an image for `platform`, best first. Indexes without a platform come last.
    pub fn candidates(&self, platform: &Platform) -> Vec<&Descriptor> {
        let score = |entry: &Descriptor| match entry.platform.as_ref().filter(|offered| !offered.is_empty()) {
            Some(offered) => platform.match_score(offered),
            None if media_type::is_manifest(&entry.media_type) => Some(1),
            None if media_type::is_index(&entry.media_type) => Some(0),
            None => None,
        };
        let mut found: Vec<(u32, &Descriptor)> =
            self.manifests.iter().filter_map(|entry| Some((score(entry)?, entry))).collect();
        // The sort is stable, as the order of an index is its publisher's preference.
        found.sort_by_key(|(score, _)| std::cmp::Reverse(*score));
        found.into_iter().map(|(_, entry)| entry).collect()
    }

    /// Returns the available platforms in their usual spelling.
    pub fn platforms(&self) -> Vec<String> {
        let named = self.manifests.iter().filter_map(|m| m.platform.as_ref());
        named.filter(|p| p.os != "unknown").map(|p| p.clone().normalised().to_string()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parse_distinguishes_manifests_from_indexes() {
        let hash = Digest::of(b"x");
        let manifest =
            format!(r#"{{"schemaVersion":2,"config":{{"mediaType":"m","digest":"{hash}","size":1}},"layers":null}}"#);
        assert_matches!(AnyManifest::parse(manifest.as_bytes(), None), Ok(AnyManifest::Image(_)));
        let index = r#"{"schemaVersion":2,"manifests":[]}"#;
        assert_matches!(AnyManifest::parse(index.as_bytes(), None), Ok(AnyManifest::Index(_)));
        assert_matches!(AnyManifest::parse(br#"{"schemaVersion":1}"#, None), Err(ManifestError::Schema1));
        assert_matches!(
            AnyManifest::parse(br#"{"schemaVersion":2,"mediaType":"x/y"}"#, None),
            Err(ManifestError::MediaType(_))
        );
    }

    #[test]
    fn document_that_is_both_manifest_and_index_is_rejected() {
        let hash = Digest::of(b"x");
        let blob = format!(r#"{{"mediaType":"m","digest":"{hash}","size":1}}"#);
        let both = format!(r#"{{"schemaVersion":2,"config":{blob},"layers":[{blob}],"manifests":[{blob}]}}"#);
        for declared in [None, Some(media_type::OCI_INDEX), Some(media_type::OCI_MANIFEST)] {
            let parsed = AnyManifest::parse(both.as_bytes(), declared);
            assert_matches!(parsed, Err(ManifestError::Ambiguous), "{declared:?}");
        }
        let index = format!(r#"{{"schemaVersion":2,"mediaType":"{}","manifests":[]}}"#, media_type::OCI_INDEX);
        let parsed = AnyManifest::parse(index.as_bytes(), Some(media_type::DOCKER_MANIFEST));
        assert_matches!(parsed, Err(ManifestError::Ambiguous));
        let plain = format!(r#"{{"schemaVersion":2,"config":{blob},"layers":[{blob}],"manifests":null}}"#);
        assert_matches!(AnyManifest::parse(plain.as_bytes(), None), Ok(AnyManifest::Image(_)));
    }

    #[test]
    fn malformed_index_entries_are_skipped() {
        let (a, b, c) = (Digest::of(b"a"), Digest::of(b"b"), Digest::of(b"c"));
        let kind = media_type::OCI_MANIFEST;
        let index = format!(
            r#"{{"schemaVersion":2,"manifests":[
                {{"mediaType":"{kind}","digest":"{a}","size":1,"platform":"linux/amd64"}},
                {{"mediaType":"{kind}","digest":"nonsense","size":1}},
                {{"mediaType":"{kind}","digest":"{b}","size":1,"platform":{{"architecture":"s390x"}}}},
                {{"mediaType":"{kind}","digest":"{c}","size":1,"platform":{{"os":null,"architecture":""}}}}]}}"#
        );
        let Ok(AnyManifest::Index(index)) = AnyManifest::parse(index.as_bytes(), None) else { panic!("an index") };
        let chosen = |platform: &str| index.choose(&platform.parse().unwrap()).map(|entry| entry.digest.clone());
        assert_eq!(chosen("linux/s390x"), Some(b));
        assert_eq!(chosen("linux/amd64"), Some(c));
    }

    proptest! {
        #[test]
        fn manifest_parsing_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200), declared in proptest::option::of("[a-z/.+]{0,20}")) {
            let _ = AnyManifest::parse(&bytes, declared.as_deref());
        }
    }
}
