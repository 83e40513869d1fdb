//! Whether a node is fit for jobs: the scripts that check it, the directories that jobs need, and its faults.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A shell command from the queue's rules, which runs on a node as the daemon's user.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NodeScript {
    pub command: String,
    pub timeout: Duration,
    /// Nothing in here may be chosen by a job's owner.
    pub variables: Vec<(String, String)>,
}

/// Why a node gets no new jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFault {
    pub source: NodeFaultSource,
    pub reason: String,
}

/// What has failed, which decides how the node returns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeFaultSource {
    Prolog,
    Epilog,
    HealthCheck,
    Disk,
    Directory(JobDirectory),
}

/// A directory that a job expects on its nodes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct JobDirectory {
    pub path: String,
    pub role: DirectoryRole,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DirectoryRole {
    Home,
    /// A mount of the partition, without which the container cannot be created.
    Mount,
    /// A mount of the partition that the job has as a part of the node's files.
    NodeFiles,
    /// One that the user has chosen, such as that of the submission.
    Work,
}

/// What a node finds at a directory's path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DirectoryState {
    Present {
        inode: u64,
        is_on_network: bool,
    },
    /// The daemon may not look, as on NFS with `root_squash`.
    Closed,
    /// It is empty and belongs to root, like a mount point without its file system.
    Empty {
        mount: MountChange,
    },
    /// `is_below_empty` means that the last directory that exists on the way to it is like [`Self::Empty`].
    Missing {
        mount: MountChange,
        is_below_empty: bool,
    },
    /// Its file system hangs, or reports an I/O error.
    Unresponsive,
}

/// What has happened to the mounts on the way to a directory since the node last found one there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MountChange {
    None,
    Replaced,
    Unmounted,
}

/// The leader's request that a node checks its disk, and runs health checks. The answer is the first fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthQuery {
    pub checks: Vec<NodeScript>,
    /// Whether the disk was full, so that it now needs some room to spare.
    pub was_full: bool,
}
