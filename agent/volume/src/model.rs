//! Information about volumes.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
};

use hoist_proto::{clock::Timestamp, spec::ClaimHolders};
use serde::{Deserialize, Serialize};

/// An existing volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub name: String,
    /// The volume's driver, which is always `local`.
    pub driver: String,
    #[serde(default)]
    pub options: BTreeMap<String, String>,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    pub created: Timestamp,
    /// Whether the volume was created without a name, for one container.
    #[serde(default)]
    pub anonymous: bool,
    /// Distinguishes it from an earlier or later volume of its name. Volumes of earlier releases have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
    /// How often its files have been moved or restored.
    #[serde(default)]
    pub generation: u64,
    /// The host directory that contains the volume's files.
    #[serde(skip)]
    pub mountpoint: PathBuf,
    /// The containers that use the volume. Each start inspects its volumes, and finished jobs may be too many to copy.
    #[serde(skip)]
    pub users: Arc<BTreeSet<String>>,
}

/// The contents of a volume's file on disk.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct VolumeRecord {
    pub version: u32,
    #[serde(flatten)]
    pub volume: Volume,
}

/// The unused volumes that a prune removes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PruneOptions {
    /// Also removes volumes with a name, not only anonymous ones.
    pub all: bool,
    /// Label filters, as `key` or `key=value`; all must match.
    pub labels: Vec<String>,
    pub without_labels: Vec<String>,
    /// Volumes that are never pruned, because services need them.
    pub keep: Vec<String>,
    pub holders: ClaimHolders,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PruneReport {
    pub removed: Vec<String>,
    /// The reclaimed disk space in bytes.
    pub reclaimed: u64,
    /// The volumes that only a claim has kept, each with the name of its service.
    pub claimed: BTreeMap<String, String>,
}

#[cfg(test)]
mod tests {
    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::Volume>("volume");
    }
}
