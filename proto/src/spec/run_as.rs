//! The identity of unprivileged users, whose jobs run as themselves.

use serde::{Deserialize, Serialize};

/// The value of `--group-add` with which the process of a rootless container keeps the groups that its user has outside.
pub const KEEP_GROUPS: &str = "keep-groups";

/// The user and groups of all processes of a container, whatever its image or a later command requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunAs {
    pub uid: u32,
    pub gid: u32,
    /// Supplementary groups.
    pub groups: Vec<u32>,
    /// Sources of mounts that the node itself has added. All others are opened with the user's own rights.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub trusted: Vec<String>,
    /// A home directory to mount at its own path, if the node has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home: Option<String>,
    /// The container has the node's own files instead of an image's.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub node_files: bool,
}
