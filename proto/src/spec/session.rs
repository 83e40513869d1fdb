//! Interactive sessions: named jobs that stop when they are idle, keep their files, and start again on demand.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{DeviceRequest, JobResources, RunAs};
use crate::id::{JobId, NodeId, ServiceId, TaskId};

/// The settings that make a job a session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionSpec {
    /// The session stops after this long without activity; `None` means never.
    pub idle: Option<Duration>,
    /// The user who created the session, as their command line reports it. Only the home directory is taken from an
    /// unprivileged user.
    pub submitter: Option<RunAs>,
}

impl SessionSpec {
    /// The path in a session's container of the program that starts its shells and servers.
    pub const HELPER: &str = "/.hoist/bin/hoist-session";
    /// How long a session runs if its owner's sessions store more than they may: enough to delete files.
    pub const CLEANUP_TIME: Duration = Duration::from_mins(15);
    /// The idle time of a session whose owner has not chosen one. The queue's rules may shorten it.
    pub const DEFAULT_IDLE: Duration = Duration::from_hours(1);
}

/// New settings for a session; `None` keeps one as it is.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SessionChange {
    /// Replaces its requests for GPUs.
    pub gpus: Option<Vec<DeviceRequest>>,
    /// Zero means the partition's default, as it does for `memory`.
    pub nano_cpus: Option<u64>,
    pub memory: Option<u64>,
    /// Zero means the partition's maximum.
    pub time_limit: Option<Duration>,
    /// Zero means never.
    pub idle: Option<Duration>,
    pub partition: Option<String>,
}

/// The secret from which the SSH host keys of one user's sessions are derived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionHostKey {
    pub seed: [u8; 32],
}

/// The container that has a session's files. It is kept until the next one has a copy of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionFiles {
    pub service: ServiceId,
    pub node: NodeId,
    pub container: String,
    /// The size of the files when they were last measured.
    pub bytes: u64,
    /// Whether they have been measured since the container stopped.
    pub is_measured: bool,
    /// When the session is stopped unless its owner is below their limit by then.
    pub cleanup_until: Option<Timestamp>,
    /// The number of the container's attempt, if this record is from before a recovery. A node may then have a later one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered_attempt: Option<u32>,
}

/// A session's container as its node reports it. It has been started, so it has got all files of the one before it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundSessionFiles {
    pub job: JobId,
    pub service: ServiceId,
    pub service_name: String,
    pub task: TaskId,
    pub container: String,
    pub image_id: String,
}

/// A session as callers see it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Session {
    pub name: String,
    pub user: String,
    /// The number of its job.
    pub job: u64,
    pub state: SessionState,
    /// What it waits for, why it has stopped, or why it is about to.
    pub reason: String,
    pub expected_start: Option<Timestamp>,
    pub image: String,
    pub resources: JobResources,
    pub idle: Option<Duration>,
    /// The node on which it runs, or which has its files.
    pub node: Option<String>,
    /// Its container, while it is running.
    pub container: Option<String>,
    pub stored_bytes: u64,
    /// The limit for all sessions of its user together.
    pub max_stored_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SessionState {
    Pending,
    Starting,
    Running,
    Stopping,
    Stopped,
}

impl std::fmt::Display for SessionState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Pending => "pending",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Stopping => "stopping",
            Self::Stopped => "stopped",
        })
    }
}

/// The leader's question to the node of a session's container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionQuery {
    pub container: String,
    /// Whether to measure the files, which takes a while.
    pub measure: bool,
    /// A text to show on the session's terminals.
    pub warning: Option<String>,
}

/// The answer to a [`SessionQuery`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionReading {
    /// `None` unless the container is running.
    pub activity: Option<SessionActivity>,
    pub bytes: Option<u64>,
}

/// Counters of what happens in a session. They start again with the node's daemon.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionActivity {
    /// New commands, and input to terminals.
    pub inputs: u64,
    /// Data to and from commands, forwarded ports and the network.
    pub traffic_bytes: u64,
    pub cpu_nanos: u64,
    pub device_busy_millis: u64,
}
