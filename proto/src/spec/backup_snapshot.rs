//! What a target knows about its snapshots. That is enough to restore them without the cluster that has made them.
//!
//! A backup is a *set* of snapshots, one for each *part*: a volume, a directory or a file on one node.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{ClaimOwner, DataKind};

/// A replica that writes to a part.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartOwner {
    pub replica: ClaimOwner,
    pub project: Option<String>,
    /// The path in the container.
    pub target: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPart {
    pub kind: DataKind,
    /// The name of a volume, or a path of the host.
    pub source: String,
    /// Sorted.
    pub owners: Vec<PartOwner>,
    pub node_name: String,
    /// Whether other replicas have their own data of the same name.
    pub has_siblings: bool,
}

impl BackupPart {
    pub fn named_volume(name: &str) -> Self {
        Self {
            kind: DataKind::Volume,
            source: name.to_owned(),
            owners: Vec::new(),
            node_name: String::new(),
            has_siblings: false,
        }
    }

    /// Returns what users call it. The sources of other data than named volumes differ from one machine to the next.
    pub fn name(&self) -> String {
        match self.owners.first().filter(|_| self.kind != DataKind::Volume) {
            Some(owner) => format!("{}:{}", owner.replica.service_name, owner.target),
            None => self.source.clone(),
        }
    }

    /// Returns what the backups of the same data have in common, and those of its siblings do not.
    pub fn series(&self) -> String {
        match self.owners.first().map(|owner| owner.replica.slot) {
            _ if !self.has_siblings => self.name(),
            None | Some(0) => format!("{}@{}", self.name(), self.node_name),
            Some(slot) => format!("{}@{slot}", self.name()),
        }
    }

    pub fn services(&self) -> impl Iterator<Item = &str> {
        self.owners.iter().map(|owner| owner.replica.service_name.as_str())
    }

    pub fn belongs_to(&self, service: &str) -> bool {
        self.services().any(|own| own == service)
    }

    pub fn shares_service_with(&self, other: &Self) -> bool {
        self.services().any(|service| other.belongs_to(service))
    }
}

/// What the snapshots of one backup have in common.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSet {
    pub id: String,
    /// The cluster that has made it, in its generation; empty for releases before 0.7.
    pub origin: String,
    /// When its files were copied.
    pub moment: Timestamp,
    /// How many snapshots it has once it is complete.
    pub parts: usize,
    pub is_scheduled: bool,
    /// Whether one of its parts is empty or has shrunk sharply.
    pub is_suspect: bool,
}

/// What a snapshot's tags say.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotNote {
    pub set: BackupSet,
    pub part: BackupPart,
    /// The sum of the files' sizes.
    pub bytes: Option<u64>,
    /// Whether it has the output of a command instead of the files.
    pub is_dump: bool,
    /// Those of its volume.
    pub labels: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSnapshot {
    /// restic's id.
    pub id: String,
    pub note: SnapshotNote,
}

/// A snapshot with a cluster's own state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateSnapshot {
    pub id: String,
    pub origin: String,
    pub time: Timestamp,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetContent {
    pub data: Vec<StoredSnapshot>,
    pub states: Vec<StateSnapshot>,
}
