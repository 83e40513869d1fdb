//! Volumes.

use std::collections::BTreeMap;

use hoist_proto::spec::{BackupList, BackupSummary};
use serde::{Deserialize, Serialize};

/// `Volume`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Volume {
    pub created_at: String,
    pub driver: String,
    pub labels: Option<BTreeMap<String, String>>,
    pub mountpoint: String,
    pub name: String,
    pub options: Option<BTreeMap<String, String>>,
    pub scope: String,
    /// Present only in disk usage reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage_data: Option<UsageData>,
    /// The name of the volume's node; present only in the list of all nodes' volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UsageData {
    pub ref_count: i64,
    pub size: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeList {
    pub volumes: Vec<Volume>,
    pub warnings: Option<Vec<String>>,
}

/// The body of `POST /volumes/create`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeCreateRequest {
    pub name: String,
    pub driver: String,
    pub driver_opts: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    pub cluster_volume_spec: Option<serde_json::Value>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumePruneResponse {
    pub volumes_deleted: Option<Vec<String>>,
    pub space_reclaimed: u64,
    /// Hoist's own: the volumes that no container uses but that have the data of a service, with its name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes_kept: BTreeMap<String, String>,
}

/// The response to `POST /hoist/v1/volumes/measure`, whose body is a list of paths.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeMeasureResponse {
    pub directories: BTreeMap<String, DirectorySize>,
    /// The free bytes in the data root.
    pub available: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DirectorySize {
    pub files: u64,
    pub bytes: u64,
    /// The volumes that were copied from the directory after its last change.
    pub copies: Vec<String>,
    /// Why it cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The body of `POST /hoist/v1/volumes/copy`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct VolumeCopyRequest {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// A directory on the daemon's machine.
    pub source: String,
}

/// A line in the response to `POST /hoist/v1/volumes/copy`. The last one is `Done` or `Error`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "Status", rename_all = "lowercase", rename_all_fields = "PascalCase")]
pub enum VolumeCopyEvent {
    Copying { done: u64, total: u64 },
    Verifying { done: u64, total: u64 },
    Done,
    Error { message: String },
}

/// The response of `GET /hoist/v1/backups`.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub enum BackupListResponse {
    /// Without `warnings`, or from a daemon before 0.7.
    Plain(Vec<BackupSummary>),
    WithWarnings(BackupList),
}
