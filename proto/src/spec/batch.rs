//! Jobs that run a Slurm script: the data behind Slurm's variables and commands inside the job.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::RunAs;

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
    /// The user who submitted a script that expects to run as in their shell, as their command line reports it. Only
    /// the home directory is taken from an unprivileged user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub submitter: Option<RunAs>,
    /// The script and its steps do not get `RANK` and the other variables by which a program would take itself for a
    /// task of a launcher, unless Slurm sets them too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub without_rank_variables: bool,
    /// The job is cancelled if the `srun` or `salloc` that has submitted it disappears.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub attended: bool,
}

impl JobBatch {
    /// Placeholder mount source for the helper binary that provides `srun` and the other commands that scripts call.
    /// Each node has a copy of it at [`Self::HELPER_FILE`] below its data root.
    pub const HELPER_MOUNT_SOURCE: &str = "hoist:steps";
    pub const HELPER_FILE: &str = "agent/hoist-batch";
    /// The helper binary's names in containers; the first one runs the script.
    pub const HELPER_NAMES: [&str; 11] = [
        "hoist-batch",
        "srun",
        "scontrol",
        "sbatch",
        "squeue",
        "sinfo",
        "scancel",
        "sacct",
        "sacctmgr",
        "sshare",
        "seff",
    ];
    pub const HELPER_DIR: &str = "/usr/local/bin";
    /// The directory for the helper's commands if a mount of the job hides the default one.
    pub const HELPER_FALLBACK_DIR: &str = "/opt/hoist-batch";
    /// The file in the container with variables that apply unless the image or the job sets them.
    pub const VARIABLES_FILE: &str = "/var/spool/hoist.variables";
    /// The name that stands for the node's own files in place of an image.
    pub const NODE_FILES_IMAGE: &str = "hoist/node";
    /// The directories and files of a job on the node's files, whose usual places these hide.
    pub const NODE_HELPER_DIR: &str = "/.hoist/bin";
    pub const NODE_SCRIPT_DIR: &str = "/.hoist/script";
    pub const NODE_VARIABLES_FILE: &str = "/.hoist/variables";
    /// The secret with which a job's commands act as its owner, and the one with which its containers accept steps.
    pub const TOKEN_FILE: &str = "/.hoist/token";
    pub const STEP_KEY_FILE: &str = "/.hoist/step-key";
    /// The directories in containers with Hoist's program and its libraries, and with the queue's socket.
    pub const PROGRAM_DIR: &str = "/.hoist/lib";
    pub const SOCKET_DIR: &str = "/.hoist/run";
    /// The directory in a node's run root that is mounted at [`Self::SOCKET_DIR`].
    pub const NODE_SOCKET_DIR: &str = "job-commands";
    /// The variable with a step's default number of tasks. Only attempts whose helpers all accept steps from outside
    /// the job, and input from other nodes, have it.
    pub const STEP_TASKS_VARIABLE: &str = "HOIST_STEP_TASKS";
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
    /// The idle GPUs, as `KIND=NAME`, that cannot be used because jobs hold the whole node, its CPUs or its memory.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blocked_gpus: Vec<String>,
    /// Number of jobs that run on the node.
    pub jobs: u32,
    /// Names of the partitions that the node belongs to.
    pub partitions: Vec<String>,
    /// Names of the reservations that contain the node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reservations: Vec<String>,
    /// Names of the node's labels with the value `true`, which `--constraint` of Slurm refers to.
    pub features: Vec<String>,
    /// The node's devices by Slurm's names, such as `gpu:h200`.
    pub gres: BTreeMap<String, DeviceCounts>,
    /// Why the node was set not to accept new jobs.
    pub reason: String,
}

/// The number of a node's devices of one model, and of those that are assigned.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceCounts {
    pub total: u32,
    pub used: u32,
}

/// An admin's request that a node accepts no new jobs, or accepts them again. Running jobs continue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueNodeChange {
    pub paused: bool,
    pub reason: String,
}
