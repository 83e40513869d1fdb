//! What the cluster's services and jobs need from the nodes' disks.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::ClaimHolders;

/// The volumes and images that must not be pruned, although no container may use them at the moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourcesInUse {
    /// For each named volume, one of its users: `service shop_db`, `job 12`.
    pub volumes: BTreeMap<String, String>,
    /// Ids or names of images, including those that a rollback needs.
    pub images: BTreeSet<String>,
    /// The ids of the images with which stopped services would start again. Only `prune --all` removes them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub images_of_stopped: BTreeSet<String>,
    /// The names of all services that are not jobs of the queue.
    pub services: BTreeSet<String>,
    /// All services that exist, also those without containers.
    pub claim_holders: ClaimHolders,
}

/// A task that has not stopped yet, in the response to `GET /hoist/v1/nodes/{id}/tasks`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveTask {
    pub name: String,
    /// Why the task cannot move to another node, if it cannot.
    pub cannot_move: Option<String>,
}

/// The state of a path on a daemon's machine, in the response to `POST /hoist/v1/paths`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PathState {
    Missing,
    /// A directory without entries.
    Empty,
    Present,
    /// The access rules do not let the caller mount it, or know whether it exists.
    Forbidden,
}

impl PathState {
    /// Examines a path on this machine. One that cannot be read counts as present.
    pub fn of(path: &str) -> Self {
        match std::fs::read_dir(path).map(|mut entries| entries.next()) {
            Ok(None) => Self::Empty,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Self::Missing,
            _ => Self::Present,
        }
    }
}
