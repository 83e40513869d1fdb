//! Information about volumes.

use std::{collections::BTreeMap, path::PathBuf};

use hoist_proto::clock::Timestamp;
use serde::{Deserialize, Serialize};

/// An existing volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub name: String,
    /// Always `local`.
    pub driver: String,
    #[serde(default)]
    pub options: BTreeMap<String, String>,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    pub created: Timestamp,
    /// Whether it was created without a name, for one container.
    #[serde(default)]
    pub anonymous: bool,
    /// The directory of its files on the host.
    #[serde(skip)]
    pub mountpoint: PathBuf,
    /// The containers that use it.
    #[serde(skip)]
    pub users: Vec<String>,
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
    /// `key` or `key=value`; all must match.
    pub labels: Vec<String>,
    pub without_labels: Vec<String>,
    /// Volumes that stay in any case, because services need them.
    pub keep: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PruneReport {
    pub removed: Vec<String>,
    /// The number of bytes.
    pub reclaimed: u64,
}
