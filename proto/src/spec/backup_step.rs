//! What the leader asks of a node during a backup job, each with the type of its answer.
//!
//! A node keeps the copies and frozen containers of a *session* for as long as the leader keeps polling it.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    BackupMode, BackupTarget, Claim, ContainerSpec, DataKind, RestoreDestination, SecretText, SnapshotNote,
    TargetContent, VolumeProgress,
};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BackupRequest {
    pub session: String,
    pub step: BackupStep,
}

pub trait BackupCall: Into<BackupStep> {
    type Answer: Serialize + DeserializeOwned;

    fn encode(answer: Self::Answer) -> serde_json::Value {
        serde_json::to_value(answer).unwrap_or_default()
    }
}

macro_rules! steps {
    ($($call:ident -> $answer:ty),* $(,)?) => {
        #[derive(Debug, Clone, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum BackupStep {
            $($call($call),)*
        }

        $(
            impl From<$call> for BackupStep {
                fn from(call: $call) -> Self {
                    Self::$call(call)
                }
            }

            impl BackupCall for $call {
                type Answer = $answer;
            }
        )*
    };
}

steps! {
    PollSession -> SessionProgress,
    EndSession -> (),
    ListSnapshots -> TargetContent,
    PrepareCopies -> (),
    FreezeWriters -> (),
    FinishCopies -> (),
    ThawWriters -> (),
    MeasureCopy -> CopyFacts,
    UploadCopy -> String,
    UploadState -> String,
    ForgetSnapshots -> (),
    CheckTarget -> Option<String>,
    DownloadSnapshot -> Option<String>,
    InstallDownloads -> InstalledData,
    RunDrill -> DrillOutcome,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PollSession;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct SessionProgress {
    pub shown: Option<VolumeProgress>,
    /// Changes whenever the work gets on.
    pub activity: u64,
}

/// Stops what is in progress, removes the copies, and refuses later steps.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EndSession;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ListSnapshots {
    pub target: BackupTarget,
}

/// Does all of the copying that the services need not pause for.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PrepareCopies {
    pub sources: Vec<CopySource>,
    /// With it, a node may leave out of its copies what the target has. Leaders before 0.16 do not name it.
    #[serde(default)]
    pub target: Option<BackupTarget>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CopySource {
    pub kind: DataKind,
    pub source: String,
    pub mode: BackupMode,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FreezeWriters {
    pub sources: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FinishCopies;

/// Fails if anything could write since they were frozen.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ThawWriters;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MeasureCopy {
    pub source: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct CopyFacts {
    pub bytes: u64,
    pub labels: BTreeMap<String, String>,
    pub warnings: Vec<String>,
}

/// The answer is the id of the snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct UploadCopy {
    pub target: BackupTarget,
    pub note: SnapshotNote,
}

/// Stores what `hoist swarm snapshot save` writes and prints. The target's own key protects both.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct UploadState {
    pub target: BackupTarget,
    pub origin: String,
    pub key: SecretText,
    pub snapshot: Vec<u8>,
}

/// Removes snapshots, and then all data that none refers to.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ForgetSnapshots {
    pub target: BackupTarget,
    pub ids: Vec<String>,
}

/// The answer describes the damage, if there is any.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CheckTarget {
    pub target: BackupTarget,
    pub slice: Option<u32>,
}

/// With `salvages`, the answer says what could not be read.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DownloadSnapshot {
    pub target: BackupTarget,
    pub snapshot: String,
    /// `None` for a drill.
    pub destination: Option<RestoreDestination>,
    pub salvages: bool,
    /// With `--restart`, the ids of the containers that may use the destination during the download.
    #[serde(default)]
    pub stopped_later: Option<Vec<String>>,
}

/// Puts all downloads in their places, or none. It can be repeated until the session is ended.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct InstallDownloads {
    /// A daemon that was restarted in between has fewer.
    pub count: usize,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct InstalledData {
    /// Where the replaced files of volumes are for a day.
    pub in_trash: Vec<String>,
    /// Where those of the host's paths are.
    pub set_aside: Vec<String>,
    /// The node's claims of the replicas that have got data.
    pub claims: Vec<Claim>,
}

/// Runs a service's container on downloads, apart from everything else, and removes both.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RunDrill {
    pub container: Box<ContainerSpec>,
    pub mounts: Vec<DrillMount>,
    pub command: Option<String>,
    pub timeout: Duration,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DrillMount {
    pub snapshot: String,
    pub kind: DataKind,
    /// The path in the container.
    pub target: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrillOutcome {
    Passed { output: String },
    Failed { why: String },
}
