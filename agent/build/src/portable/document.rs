//! The format of exported caches. The outer part is BuildKit's cache configuration, so that tools that list such caches
//! show the layers; the steps themselves are in Hoist's own part.

use std::collections::BTreeMap;

use hoist_toolbox::json;
use serde::{Deserialize, Serialize};

use crate::{CacheDocument, LayerBlob};

/// The media type of the document, which is the configuration blob of a cache's manifest.
pub(crate) const CACHE_CONFIG_MEDIA_TYPE: &str = "application/vnd.buildkit.cacheconfig.v0";
/// The field of an image's configuration that holds an inline cache.
pub(crate) const INLINE_CACHE_FIELD: &str = "hoist.cache.v1";
/// The version of [`ExportedSteps`].
const CACHE_FORMAT_VERSION: u32 = 1;

/// An exported cache.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CacheConfigDocument {
    pub layers: Vec<CacheConfigLayer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hoist: Option<ExportedSteps>,
}

/// A layer; the order is the same as in the manifest.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct CacheConfigLayer {
    pub blob: String,
    /// The index of the layer below, or -1 if there is none.
    pub parent: i64,
    pub annotations: CacheLayerAnnotations,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct CacheLayerAnnotations {
    pub media_type: String,
    #[serde(rename = "diffID")]
    pub diff_id: String,
    pub size: u64,
}

/// Steps by key.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ExportedSteps {
    pub version: u32,
    pub steps: BTreeMap<String, ExportedStep>,
    /// Maps definition keys to content keys.
    pub aliases: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ExportedStep {
    /// The key of the step that this step is based on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub below: Option<String>,
    /// The index of the step's layer in the manifest, if the step changed anything.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub layer: Option<usize>,
    /// In seconds since 1970.
    pub created_at: i64,
    pub kind: String,
    pub description: String,
    /// The size of the step's layer in bytes.
    pub size: u64,
    /// The duration of the step in milliseconds.
    pub took: u64,
}

impl ExportedSteps {
    pub(crate) fn new() -> Self {
        Self { version: CACHE_FORMAT_VERSION, ..Self::default() }
    }

    /// Returns the keys from the first step on an image to `key`; `None` if one is missing or they form a cycle.
    pub(crate) fn chain(&self, key: &str) -> Option<Vec<String>> {
        let mut chain = Vec::new();
        let mut at = Some(key);
        while let Some(key) = at {
            if chain.len() > self.steps.len() {
                return None;
            }
            let (key, step) = self.steps.get_key_value(key)?;
            chain.push(key.clone());
            at = step.below.as_deref();
        }
        chain.reverse();
        Some(chain)
    }
}

/// The contents of a cache: steps, and the layers that they name, each with the digest of its uncompressed archive.
pub(crate) struct ParsedCache {
    pub steps: ExportedSteps,
    pub layers: Vec<(LayerBlob, String)>,
}

/// Reads a cache's document, or the inline cache in an image's configuration.
///
/// # Errors
/// If the document contains no usable cache. The error is the reason as text.
pub(crate) fn read(found: CacheDocument) -> Result<ParsedCache, String> {
    let wrong = |error: serde_json::Error| format!("its configuration is not a valid cache config: {error}");
    if found.kind == CACHE_CONFIG_MEDIA_TYPE {
        let document: CacheConfigDocument = json::from_slice(&found.config).map_err(wrong)?;
        let steps = document.hoist.ok_or("it was written by another builder, whose cache keys are incompatible")?;
        if document.layers.len() != found.layers.len() {
            return Err("its configuration and its manifest have different numbers of layers".into());
        }
        let diff_ids = document.layers.into_iter().map(|layer| layer.annotations.diff_id);
        return checked(steps, found.layers.into_iter().zip(diff_ids).collect());
    }
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct InlineCacheImageConfig {
        #[serde(rename = "hoist.cache.v1")]
        cache: Option<ExportedSteps>,
        rootfs: RootFs,
    }
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct RootFs {
        diff_ids: Vec<String>,
    }
    let image: InlineCacheImageConfig = json::from_slice(&found.config).map_err(wrong)?;
    let steps = image.cache.ok_or("it is an image without an inline cache (add one with --cache-to type=inline)")?;
    if image.rootfs.diff_ids.len() != found.layers.len() {
        return Err("its configuration and its manifest have different numbers of layers".into());
    }
    checked(steps, found.layers.into_iter().zip(image.rootfs.diff_ids).collect())
}

fn checked(steps: ExportedSteps, layers: Vec<(LayerBlob, String)>) -> Result<ParsedCache, String> {
    if steps.version != CACHE_FORMAT_VERSION {
        return Err(format!(
            "it has format version {}, but this builder supports {CACHE_FORMAT_VERSION}",
            steps.version
        ));
    }
    let inside = |step: &ExportedStep| step.layer.is_none_or(|layer| layer < layers.len());
    if !steps.steps.values().all(inside) {
        return Err("one of its steps refers to a missing layer".into());
    }
    Ok(ParsedCache { steps, layers })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(kind: &str, config: &str, layers: usize) -> CacheDocument {
        let layer = LayerBlob { media_type: "t".into(), digest: "sha256:1".into(), size: 1 };
        CacheDocument { kind: kind.into(), config: config.into(), layers: vec![layer; layers] }
    }

    #[test]
    fn unusable_cache_is_rejected_with_a_reason() {
        let own =
            r#"{"layers":[{"blob":"b","annotations":{"diffID":"d"}}],"hoist":{"version":1,"steps":{"k":{"layer":0}}}}"#;
        assert_eq!(
            read(document(CACHE_CONFIG_MEDIA_TYPE, own, 1)).map(|read| read.layers[0].1.clone()),
            Ok("d".to_owned())
        );
        let why = |kind: &str, config: &str, layers| read(document(kind, config, layers)).err().unwrap();
        assert!(why(CACHE_CONFIG_MEDIA_TYPE, own, 2).contains("different numbers"));
        assert!(why(CACHE_CONFIG_MEDIA_TYPE, &own.replace("\"layer\":0", "\"layer\":7"), 1).contains("missing layer"));
        assert!(why(CACHE_CONFIG_MEDIA_TYPE, &own.replace("version\":1", "version\":9"), 1).contains("version 9"));
        assert!(why(CACHE_CONFIG_MEDIA_TYPE, r#"{"records":[]}"#, 0).contains("another builder"));
        assert!(why("image", r#"{"rootfs":{"diff_ids":[]}}"#, 0).contains("without an inline cache"));
        assert!(why("image", "nonsense", 0).contains("is not a valid cache config"));
    }

    #[test]
    fn chain_lookup_terminates_on_cycles_and_missing_steps() {
        let mut steps = ExportedSteps::new();
        for (key, below) in [("a", None), ("b", Some("a")), ("x", Some("y")), ("y", Some("x")), ("z", Some("gone"))] {
            let below = below.map(str::to_owned);
            steps.steps.insert(key.into(), ExportedStep { below, ..ExportedStep::default() });
        }
        assert_eq!(steps.chain("b"), Some(vec!["a".into(), "b".into()]));
        assert_eq!((steps.chain("x"), steps.chain("z"), steps.chain("none")), (None, None, None));
    }
}
