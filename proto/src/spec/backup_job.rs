//! The records of backups, restores, drills and checks: those in progress, and how the last ones have ended.

use std::{collections::BTreeMap, fmt};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{
    BackupHistory, BackupMode, BackupPart, BackupPolicy, Claim, DataKind, DrillPolicy, RecordMeta, StoredSnapshot,
    VolumeProgress,
};
use crate::id::{BackupJobId, BackupReportId, NodeId};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupJob {
    pub id: BackupJobId,
    pub meta: RecordMeta,
    /// The data, the service or the target, as users call it.
    pub subject: String,
    /// The names of the targets that it uses.
    pub targets: Vec<String>,
    pub is_scheduled: bool,
    pub work: BackupWork,
    pub phase: BackupPhase,
    /// How often the loss of a leader has made it begin again.
    pub restarts: u32,
    /// Why it is to end early.
    pub cancellation: Option<String>,
    /// Its result, or why it has failed.
    pub message: String,
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupWork {
    Backup {
        parts: Vec<CoveredPart>,
        /// Whether a user has said that the data is rightly smaller than before.
        accepts_size: bool,
    },
    Restore {
        parts: Vec<RestoredPart>,
        salvages: bool,
        /// Says what was asked for, but cannot be restored in place.
        #[serde(default)]
        omission: Option<String>,
        /// Whether the services that use the data are stopped for its installation. A leader of an earlier version leaves
        /// them running, and the node then replaces nothing.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        restarts_users: bool,
    },
    Drill(DrillPolicy),
    /// Reads all data of a target, or one of [`CHECK_SLICES`] parts of it.
    Check {
        slice: Option<u32>,
    },
}

/// Daily checks have read all data of a target after this many days.
pub const CHECK_SLICES: u32 = 30;

impl BackupWork {
    pub fn noun(&self) -> &'static str {
        match self {
            Self::Backup { .. } => "backup",
            Self::Restore { .. } => "restore",
            Self::Drill(_) => "drill",
            Self::Check { .. } => "check",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupPhase {
    /// No leader has begun it, or other work on the same data comes first.
    Waiting,
    /// Most of the files are copied, or the dump is made, while the services run.
    Preparing,
    /// The services are frozen or stopped, and the rest is copied.
    Copying,
    /// The services run again, and another job is removing old backups.
    Copied,
    Uploading,
    /// Old backups are removed, for which restic needs the target alone.
    Thinning,
    /// Files are read from a target. Nothing has been replaced.
    Reading,
    /// The restored files take the place of the present ones. From here on, a restore is completed by any leader.
    Installing,
    /// A drill's container runs.
    Testing,
    Succeeded,
    Failed,
}

impl BackupPhase {
    pub fn is_final(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed)
    }
}

impl fmt::Display for BackupPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Waiting => "Waiting",
            Self::Preparing => "Preparing",
            Self::Copying => "Copying",
            Self::Copied => "Waiting for the target",
            Self::Uploading => "Uploading",
            Self::Thinning => "Removing old backups",
            Self::Reading => "Reading",
            Self::Installing => "Installing",
            Self::Testing => "Testing",
            Self::Succeeded => "Succeeded",
            Self::Failed => "Failed",
        })
    }
}

impl BackupJob {
    pub fn backed_up_parts(&self) -> &[CoveredPart] {
        match &self.work {
            BackupWork::Backup { parts, .. } => parts,
            _ => &[],
        }
    }

    /// Returns the services that have to run now, because the job dumps their data.
    pub fn dumped_services(&self) -> impl Iterator<Item = &str> {
        let parts = self.backed_up_parts().iter().filter(|_| self.phase == BackupPhase::Preparing);
        parts.filter(|covered| covered.policy.mode.is_dump()).flat_map(|covered| covered.part.services())
    }

    pub fn restored_parts(&self) -> &[RestoredPart] {
        match &self.work {
            BackupWork::Restore { parts, .. } => parts,
            _ => &[],
        }
    }

    /// Returns the data whose tasks must not start now: each source, with the part that names its services.
    pub fn held_data(&self) -> Vec<(&str, &BackupPart)> {
        match self.phase {
            BackupPhase::Copying => {
                let stopped = self.backed_up_parts().iter().filter(|covered| covered.policy.mode == BackupMode::Stop);
                stopped.map(|covered| (covered.part.source.as_str(), &covered.part)).collect()
            }
            BackupPhase::Installing => {
                let in_place = self.restored_parts().iter().filter(|restored| restored.is_in_place);
                in_place.map(|restored| (restored.destination.source.as_str(), &restored.snapshot.note.part)).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// Data that is backed up, with its place and its policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoveredPart {
    pub part: BackupPart,
    pub node: NodeId,
    /// The other nodes that write to it through a shared file system.
    pub other_writers: Vec<NodeId>,
    pub policy: BackupPolicy,
}

/// A snapshot, and where it goes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredPart {
    pub target: String,
    pub snapshot: StoredSnapshot,
    pub node: NodeId,
    /// Whether its services get it, and not a volume with a new name.
    pub is_in_place: bool,
    pub destination: RestoreDestination,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreDestination {
    pub kind: DataKind,
    /// The name of a volume, or a path of the host.
    pub source: String,
    /// Otherwise it must be missing or empty.
    pub may_replace: bool,
    /// The generation that a volume has at least afterwards.
    pub generation: u64,
    /// For a volume that has to be created.
    pub labels: BTreeMap<String, String>,
    /// The claims without which its replicas would not find it.
    pub claims: Vec<Claim>,
}

/// How the last jobs for some data, a service or a target have ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupReport {
    pub id: BackupReportId,
    pub meta: RecordMeta,
    /// The kind of job and its subject.
    pub name: String,
    pub history: BackupHistory,
    /// What the last job has found wrong, although it has run to its end.
    pub concern: Option<String>,
    /// The ids of the snapshots that were drilled last, each with whether it has passed; the oldest first.
    pub drills: Vec<(String, bool)>,
}

/// An entry of `GET /hoist/v1/backup-jobs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupJobSummary {
    pub id: BackupJobId,
    /// `backup`, `restore`, `drill` or `check`.
    pub kind: String,
    pub subject: String,
    pub created: Timestamp,
    pub phase: BackupPhase,
    pub progress: VolumeProgress,
    pub message: String,
}
