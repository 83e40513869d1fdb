//! The targets of backups, and the bodies of requests about them.

use std::{collections::BTreeMap, fmt};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::SecretText;

/// A repository of restic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTarget {
    /// As the user has given it.
    pub address: String,
    pub key: SecretText,
    /// The credentials of an object store.
    #[serde(default)]
    pub variables: BTreeMap<String, SecretText>,
}

impl BackupTarget {
    /// The variables that a target may have.
    pub const VARIABLES: [&str; 4] =
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_DEFAULT_REGION"];
}

/// How the last backups of a volume have ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupHistory {
    /// When the last one that succeeded began.
    pub succeeded: Option<Timestamp>,
    /// When a later one failed, and why.
    pub failed: Option<(Timestamp, String)>,
}

/// The response to `GET /hoist/v1/backups?warnings=true`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupList {
    /// The oldest first.
    pub backups: Vec<BackupSummary>,
    pub warnings: Vec<String>,
}

/// An entry of `GET /hoist/v1/backups`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSummary {
    /// restic's id of the snapshot.
    pub id: String,
    pub target: String,
    /// The name of a volume, or `SERVICE:PATH` for other data.
    pub volume: String,
    pub time: Timestamp,
    /// Whether it has the output of a command instead of the files.
    pub is_dump: bool,
    /// Not known for the backups of releases before 0.7, like the following two.
    #[serde(default)]
    pub bytes: Option<u64>,
    #[serde(default)]
    pub node: String,
    /// The cluster that has made it.
    #[serde(default)]
    pub origin: String,
    #[serde(default)]
    pub is_own: bool,
    #[serde(default)]
    pub state: BackupState,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    #[default]
    Stored,
    /// Other data of its moment is missing.
    Incomplete,
    /// It, or other data of its moment, is empty or has shrunk sharply.
    Suspect,
    DrillPassed,
    DrillFailed,
}

impl fmt::Display for BackupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stored => "stored",
            Self::Incomplete => "incomplete",
            Self::Suspect => "suspect",
            Self::DrillPassed => "drill passed",
            Self::DrillFailed => "drill failed",
        })
    }
}

/// The body of `POST /hoist/v1/backups/{volume}/restore`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreOptions {
    /// The target; all are searched by default.
    pub from: Option<String>,
    /// Takes the last backup before this time.
    pub at: Option<Timestamp>,
    /// The name of a new volume for the files.
    pub name: Option<String>,
    /// The node for a volume that does not exist; the leader by default.
    pub node: Option<String>,
    /// Takes only the backups that this cluster has made.
    pub origin: Option<String>,
    /// Leaves out what the volume's services have written elsewhere at the same moment.
    pub only: bool,
    /// Keeps the files that can be read from a damaged backup. It needs `name`.
    pub salvage: bool,
    /// Stops the services that use the data while it is replaced, instead of refusing.
    pub restart: bool,
}

/// The body of `PUT /hoist/v1/backup-targets/{name}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewBackupTarget {
    pub address: String,
    /// The key of a repository that exists; without one, a new repository is created.
    #[serde(default)]
    pub key: Option<SecretText>,
    #[serde(default)]
    pub variables: BTreeMap<String, SecretText>,
}

/// The response to that.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedBackupTarget {
    /// The key, unless the request had one.
    pub key: Option<SecretText>,
    pub warnings: Vec<String>,
}
