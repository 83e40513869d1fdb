//! Jobs that run a Slurm script: the data behind Slurm's variables and commands inside the job.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The facts about a job's script that the queue needs. Everything else is in the container's definition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobBatch {
    /// Number of tasks of the script's steps, spread over all containers; the script itself runs once, in the first
    /// container. 0: each container runs the script.
    pub tasks: u32,
    /// The bounds of the job's array.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub array: Option<ArrayBounds>,
    /// The job never runs a second time, no matter why the first attempt ended.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub once: bool,
}

impl JobBatch {
    /// Placeholder mount source for the helper binary that provides `srun` and the other commands that scripts call.
    /// Each node has a copy of it at [`Self::HELPER_FILE`] below its data root.
    pub const HELPER_MOUNT_SOURCE: &str = "hoist:steps";
    pub const HELPER_FILE: &str = "agent/hoist-batch";
    /// Paths of the helper binary in containers, one for each of its names.
    pub const HELPER_PATHS: [&str; 3] =
        ["/usr/local/bin/hoist-batch", "/usr/local/bin/srun", "/usr/local/bin/scontrol"];
    /// The directory for the helper's commands if a mount of the job hides the default one.
    pub const HELPER_FALLBACK_DIR: &str = "/opt/hoist-batch";
    /// The file in the container with variables that apply unless the image or the job sets them.
    pub const VARIABLES_FILE: &str = "/var/spool/hoist.variables";
    /// The exit code with which a job asks to be requeued.
    pub const REQUEUE_EXIT_CODE: i32 = 213;
    /// The signal that notifies the helper binary that the job is close to its time limit; the helper knows which
    /// signal the script requested.
    pub const TIME_WARNING_SIGNAL: &str = "59";
}

/// The indices of an array of jobs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArrayBounds {
    pub count: u32,
    pub first: u32,
    pub last: u32,
    pub step: u32,
}

impl ArrayBounds {
    /// Returns the bounds of sorted indices.
    pub fn of(indices: &[u32]) -> Self {
        let step = match indices {
            [first, second, ..] => second - first,
            _ => 1,
        };
        Self {
            count: u32::try_from(indices.len()).unwrap_or(u32::MAX),
            first: indices.first().copied().unwrap_or(0),
            last: indices.last().copied().unwrap_or(0),
            step,
        }
    }
}

/// A node as shown to users of the queue.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueNode {
    pub name: String,
    /// The node is connected and accepts jobs.
    pub ready: bool,
    /// The node is connected, but was set not to accept new jobs.
    pub drained: bool,
    pub nano_cpus: u64,
    pub memory: u64,
    /// Number of devices by kind.
    pub devices: BTreeMap<String, u32>,
    /// Resources that the node's jobs use.
    pub taken_nano_cpus: u64,
    pub taken_memory: u64,
    /// Number of jobs that run on the node.
    pub jobs: u32,
    /// Names of the partitions that the node belongs to.
    pub partitions: Vec<String>,
    /// Names of the node's labels with the value `true`, which `--constraint` of Slurm refers to.
    pub features: Vec<String>,
}
