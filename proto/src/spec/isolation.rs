//! What keeps a job's container apart from the other jobs on its node.

use serde::{Deserialize, Serialize};

/// Gives a container scratch space, process ids and CPUs of its own. The queue sets this for each task that it starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobIsolation {
    /// The limit of the scratch space in bytes; `None` is the node's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scratch: Option<u64>,
    /// A lower limit is raised to this size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_scratch: Option<u64>,
    /// `/tmp` and `/var/tmp` are not scratch space: they are the node's, or ordinary directories of the image.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_tmp: bool,
    /// Directories of the node that the scratch space must not hide.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub node_dirs: Vec<String>,
    /// Where the container's process ids begin in the kernel's range, as a fraction of 2^32.
    pub pid_position: u32,
}
