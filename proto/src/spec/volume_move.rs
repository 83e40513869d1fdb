//! Moves of volumes from one node to another.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::InvalidLabel;
use crate::id::NodeId;

/// The move of volumes that share tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMove {
    pub volumes: Vec<String>,
    pub from: NodeId,
    pub to: NodeId,
    pub phase: MovePhase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MovePhase {
    /// No leader has begun it yet.
    Requested,
    /// The files are copied while their users run.
    Copying,
    /// The users are stopped, the source is made unmountable, and the rest is copied.
    Stopping,
    /// The target has a complete copy on its disk, and is the volumes' node. It has yet to give the copy its name.
    Switched,
    /// Tasks run at the target. The source has yet to set its copy aside.
    Finishing,
    /// It has failed. The source has yet to make its copy mountable again.
    Reverting,
}

impl MovePhase {
    /// Returns whether tasks that mount the volumes have to wait.
    pub fn holds_tasks(self) -> bool {
        matches!(self, Self::Stopping | Self::Switched | Self::Reverting)
    }
}

impl VolumeMove {
    /// The volume label that makes a volume leave a node that is drained: `on-drain` or `never`.
    pub const LABEL: &str = "hoist.move";

    /// Reads the label.
    ///
    /// # Errors
    /// Fails for an unknown value.
    pub fn is_on_drain(labels: &BTreeMap<String, String>) -> Result<bool, InvalidLabel> {
        match labels.get(Self::LABEL).map(String::as_str) {
            None | Some("never") => Ok(false),
            Some("on-drain") => Ok(true),
            Some(other) => Err(InvalidLabel { key: Self::LABEL, value: other.into(), expected: "on-drain or never" }),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedMove {
    pub at: Timestamp,
    pub why: String,
}

/// A line in the response to a move, a backup or a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "event")]
pub enum VolumeEvent {
    Progress(VolumeProgress),
    Done {
        message: String,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        warnings: Vec<String>,
    },
    Error {
        message: String,
    },
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeProgress {
    /// What is being done, as shown to users.
    pub state: String,
    /// In bytes; `total` is 0 if it is not known.
    pub done: u64,
    pub total: u64,
}
