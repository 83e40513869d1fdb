//! The result of a build, and information about the cache.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The result of a completed build.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildResult {
    /// The image's id (the digest of its configuration), if the build has created an image.
    pub image: Option<String>,
    /// The digest of the image's manifest.
    pub manifest: Option<String>,
    /// The image's names, in their short form.
    pub names: Vec<String>,
    /// The contents of `--metadata-file`: `containerimage.digest`, `containerimage.config.digest`, `image.name`, ….
    pub metadata: BTreeMap<String, serde_json::Value>,
}

/// An entry of the build cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheEntry {
    /// An ID that is stable as long as the entry exists.
    pub id: String,
    /// The entries that this entry depends on.
    pub parents: Vec<String>,
    /// Docker's record type: `regular`, `source.local`, `exec.cachemount`.
    pub kind: String,
    /// The instruction.
    pub description: String,
    /// In bytes.
    pub size: u64,
    /// In seconds since 1970.
    pub created_at: i64,
    /// In seconds since 1970.
    pub last_used_at: i64,
    pub usage_count: u64,
    /// Whether an image also contains the entry, so that removing it frees no space.
    pub shared: bool,
    /// Whether a build is using the entry.
    pub in_use: bool,
}

/// The entries to remove from the cache, the least useful ones first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PruneOptions {
    /// Removes everything that is not in use, including what images share with it.
    pub all: bool,
    /// The cache size in bytes that is always allowed.
    pub keep: Option<u64>,
    /// The maximum size of the cache in bytes after pruning.
    pub max_used: Option<u64>,
    /// The number of bytes that must be free on the cache's disk afterwards.
    pub min_free: Option<u64>,
    /// Only removes entries that were not used for this many seconds.
    pub unused_for: Option<u64>,
    /// Only removes entries with these ids.
    pub ids: Vec<String>,
    /// Only removes entries of these kinds.
    pub kinds: Vec<String>,
}

impl PruneOptions {
    /// Returns how many bytes the cache may keep, given its size `total` and the free disk space `free`; `None` if
    /// there is no limit.
    pub fn allowed_bytes(&self, total: u64, free: u64) -> Option<u64> {
        if (self.keep, self.max_used, self.min_free) == (None, None, None) {
            return None;
        }
        let lacking = self.min_free.map(|wanted| total.saturating_sub(wanted.saturating_sub(free)));
        let most = match (self.max_used, lacking) {
            (Some(most), Some(left)) => most.min(left),
            (most, left) => most.or(left).unwrap_or(0),
        };
        Some(most.max(self.keep.unwrap_or(0)))
    }
}

/// The result of a prune.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PruneReport {
    /// The ids of the removed entries.
    pub removed: Vec<String>,
    /// The number of bytes that were freed.
    pub reclaimed: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prune_options_determine_the_allowed_cache_size() {
        let room = |keep, max_used, min_free| {
            PruneOptions { keep, max_used, min_free, ..PruneOptions::default() }.allowed_bytes(100, 30)
        };
        assert_eq!(room(None, None, None), None);
        assert_eq!(room(Some(10), None, None), Some(10));
        assert_eq!(room(None, Some(60), None), Some(60));
        assert_eq!(room(Some(70), Some(60), None), Some(70));
        // 20 more bytes must be free.
        assert_eq!(room(None, None, Some(50)), Some(80));
        assert_eq!(room(None, Some(60), Some(50)), Some(60));
        assert_eq!(room(Some(90), None, Some(50)), Some(90));
        // Enough bytes are already free.
        assert_eq!(room(None, None, Some(20)), Some(100));
    }
}
