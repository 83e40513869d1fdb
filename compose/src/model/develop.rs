use serde::{Deserialize, Serialize};

use super::container::Hook;
use super::{ExtensionFields, is_default};

/// Rules for `watch` (develop.md).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Develop {
    /// The rules: which files to watch, and what to do when they change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub watch: Vec<DevelopWatchRule>,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}

/// The action when a watched file changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchAction {
    /// Build the image and replace the containers.
    #[default]
    #[serde(rename = "rebuild")]
    Rebuild,
    /// Copy the files into the containers.
    #[serde(rename = "sync")]
    Sync,
    /// Restart the containers.
    #[serde(rename = "restart")]
    Restart,
    /// Copy, then restart.
    #[serde(rename = "sync+restart")]
    SyncRestart,
    /// Copy, then run a command.
    #[serde(rename = "sync+exec")]
    SyncExec,
}

/// A rule: what to watch, and what to do on changes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DevelopWatchRule {
    /// The file or directory that is watched.
    pub path: String,
    /// The action when a file changes.
    pub action: WatchAction,
    /// The path in the container to which files are copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The command of `sync+exec`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exec: Option<Hook>,
    /// Patterns of files to consider; empty means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub include: Vec<String>,
    /// Patterns of files to leave out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ignore: Vec<String>,
    /// Whether files are copied once when watching begins.
    #[serde(default, skip_serializing_if = "is_default")]
    pub initial_sync: bool,
    #[serde(flatten)]
    pub extensions: ExtensionFields,
}
