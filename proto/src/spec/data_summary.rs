//! What users see of claims and of deleted volumes.

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{ClaimOwner, WrittenData};
use crate::{id::NodeId, unit::format_bytes};

/// One source that a service has written to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataSummary {
    pub owner: ClaimOwner,
    pub data: WrittenData,
    pub node: NodeId,
    pub node_name: String,
    pub state: DataState,
    /// Whether the service runs only where this data is.
    pub is_kept: bool,
    pub size: Option<DataSize>,
    pub last_backup: Option<Timestamp>,
}

impl DataSummary {
    /// Returns the service's name in its project's file.
    pub fn short_service(&self, project: &str) -> &str {
        let name = self.owner.service_name.as_str();
        name.strip_prefix(project).and_then(|rest| rest.strip_prefix('_')).unwrap_or(name)
    }

    /// The same, with the slot's number from the second replica on.
    pub fn short_owner(&self, project: &str) -> String {
        match self.owner.slot {
            0 | 1 => self.short_service(project).to_owned(),
            slot => format!("{}.{slot}", self.short_service(project)),
        }
    }

    /// Returns the name of its node, or that it is on none in particular.
    pub fn place(&self) -> &str {
        if self.data.is_shared { "shared" } else { &self.node_name }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataState {
    Present,
    /// The service no longer mounts it, or was removed.
    Unused,
    /// The service has since run on another node.
    LeftBehind,
    /// Its node does not find it.
    Missing,
    NodeDown,
    NodeRemoved,
}

impl fmt::Display for DataState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Present => "present",
            Self::Unused => "unused",
            Self::LeftBehind => "left behind",
            Self::Missing => "missing",
            Self::NodeDown => "node down",
            Self::NodeRemoved => "node removed",
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataSize {
    pub bytes: u64,
    /// Whether there were more files than could be counted in time.
    pub is_partial: bool,
}

impl fmt::Display for DataSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.is_partial { ">" } else { "" }, format_bytes(self.bytes))
    }
}

/// What a node finds of a claimed source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataFinding {
    Missing,
    /// Without a size for a volume that is only mounted while it is used.
    Present(Option<DataSize>),
}

/// What the cluster would lose with a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeData {
    pub data: Vec<DataSummary>,
    /// The sessions whose files are there.
    pub sessions: Vec<String>,
}

/// The body of `POST /hoist/v1/data/forget`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ForgetRequest {
    /// A volume, or a path of the host.
    pub source: String,
    /// Only on this node, and there even if a path or an anonymous volume is not missing.
    pub node: Option<String>,
}

/// A volume in a node's trash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedVolume {
    /// Distinguishes those of one name.
    pub id: String,
    pub name: String,
    pub cause: DeletionCause,
    pub deleted: Timestamp,
    pub bytes: u64,
    pub is_anonymous: bool,
    /// The service to which an anonymous volume returns.
    #[serde(default)]
    pub service: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
    /// Only set in a manager's list.
    #[serde(default)]
    pub node_name: String,
}

impl DeletedVolume {
    pub fn is_named(&self, name: &str) -> bool {
        self.id == name || self.name == name
    }
}

/// The response to `GET /hoist/v1/deleted-volumes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeletedVolumeList {
    /// The latest first.
    pub volumes: Vec<DeletedVolume>,
    pub warnings: Vec<String>,
}

/// Why a volume's files are deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeletionCause {
    /// `volume rm`.
    Removal,
    Prune,
    /// An anonymous volume goes with its container.
    Container,
    /// `down --volumes` and `compose rm --volumes`.
    Down,
    /// Another copy has taken its place, through a move, a restore or an update with `undo_data`.
    Replaced,
}

impl fmt::Display for DeletionCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Removal => "volume rm",
            Self::Prune => "prune",
            Self::Container => "removed with its container",
            Self::Down => "down --volumes",
            Self::Replaced => "replaced",
        })
    }
}
