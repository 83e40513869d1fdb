//! What the leader asks a node to do with its volumes and claims: the steps of moves, backups and restores, and others.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{BackupPolicy, BackupTarget, Claim, PlannedMounts, backup_step::BackupRequest};
use crate::id::ServiceId;

/// What must exist on a node for a service to start there, and is not the cluster's to create.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodePrerequisites {
    pub service: String,
    /// External networks.
    pub networks: Vec<String>,
    /// The paths of device files.
    pub devices: Vec<String>,
    /// Containers that it links, or with which it shares namespaces or mounts.
    pub containers: Vec<String>,
}

/// The body of `POST /hoist/v1/volumes/step`. `id` is that of a move or of a [`super::DataCheckpoint`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeStep {
    /// Returns [`VolumeFacts`]; fails if a container has a volume mounted that the cluster cannot stop.
    Examine {
        volumes: Vec<String>,
    },
    /// Fails if the node cannot take these volumes and their services. Nodes before 0.22 check only the volumes.
    CheckRoom {
        volumes: Vec<String>,
        bytes: u64,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        users: Vec<NodePrerequisites>,
    },
    Seal {
        id: String,
        volumes: Vec<String>,
    },
    Keep {
        id: String,
        facts: VolumeFacts,
    },
    Activate {
        id: String,
        volumes: Vec<String>,
    },
    Retire {
        id: String,
        volumes: Vec<String>,
    },
    Abandon {
        id: String,
        volumes: Vec<String>,
    },
    SaveCheckpoint {
        id: String,
        volumes: Vec<String>,
    },
    EndCheckpoint {
        id: String,
        volumes: Vec<String>,
        restores: bool,
    },
    /// Makes the copy that the next backup with `mode: stop` uploads. This step and the next three are only used if the
    /// leader or the node is older than 0.7.
    Stage {
        volume: String,
    },
    /// Returns the id of the snapshot.
    Backup {
        volume: String,
        target: BackupTarget,
        policy: Box<BackupPolicy>,
    },
    /// Returns where the replaced files are.
    Restore {
        volume: String,
        target: BackupTarget,
        snapshot: String,
        may_replace: bool,
        /// The generation that the restored volume has at least.
        #[serde(default)]
        generation: u64,
    },
    Progress {
        volume: String,
    },
    BackupJob(Box<BackupRequest>),
    HasRestic,
    /// Returns a [`super::DataFinding`] for each of these sources that is claimed.
    MeasureData {
        sources: Vec<String>,
    },
    /// Makes the check of a start in advance. Returns why one of these containers would be refused, if any.
    FindMissingData {
        containers: Vec<PlannedMounts>,
    },
    /// Ends the claims on a source if it is missing, or in any case. Returns whether there were any.
    ForgetData {
        source: String,
        even_if_present: bool,
    },
    /// Ends the claims of removed services on their anonymous volumes, which are deleted if `deletes`.
    ReleaseAnonymous {
        services: Vec<ServiceId>,
        deletes: bool,
        /// Whether the leader can be asked if the command still waits. Those before 0.6.1 would deny it.
        #[serde(default)]
        needs_confirmation: bool,
    },
    /// Makes a copy that has been replaced a plain volume with another name.
    SetAside {
        volume: String,
        new_name: String,
    },
    /// Returns the trash, as [`super::DeletedVolume`]s.
    ListDeleted,
    /// Brings back what has this id in the trash.
    Undelete {
        id: String,
        new_name: Option<String>,
        /// The labels that it gets with a new name. Nodes before 0.20 give it none.
        #[serde(default)]
        labels: BTreeMap<String, String>,
        /// Whether its files take the place of those of the volume with its name. Nodes before 0.18 refuse instead.
        #[serde(default)]
        replaces: bool,
    },
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct VolumeFacts {
    /// Of all volumes together.
    pub bytes: u64,
    /// By the name of the volume.
    pub labels: BTreeMap<String, BTreeMap<String, String>>,
    #[serde(default)]
    pub generations: BTreeMap<String, u64>,
    /// The claims on these volumes, which move with them.
    #[serde(default)]
    pub claims: Vec<Claim>,
}

/// Why a step was not taken.
#[derive(Debug, thiserror::Error)]
pub enum VolumeStepError {
    /// The node has answered with an error.
    #[error("node {node}: {why}")]
    Refused { node: String, why: String },
    /// It may have taken the step all the same.
    #[error("node {node} does not answer: {why}")]
    NoAnswer { node: String, why: String },
}
