//! What `hoist gpu check` asks of the probe that runs inside its jobs, and what the probe answers. The probe itself needs
//! Linux, and is in `hoist-cli-local`.

use std::{collections::BTreeMap, time::Duration};

use hoist_proto::spec::JobBatch;
use serde::{Deserialize, Serialize};

pub const PROBE_SUBCOMMAND: &str = "gpu-probe";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbeRequest {
    /// The node's paths of the device nodes of all its GPUs. Each is mounted at its [`mount_point`].
    pub device_nodes: Vec<String>,
    pub cuda: Option<CudaRequest>,
    pub peers: Option<PeerRequest>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbeReport {
    pub versions: String,
    pub device_nodes: Vec<DeviceNodeView>,
    pub cuda: Option<CudaOutcome>,
    /// The interfaces that each library would use.
    pub interfaces: String,
    /// For each node, whether it was reached on all of its own.
    pub peers: BTreeMap<String, Result<(), String>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CudaRequest {
    pub timeout: Duration,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum CudaOutcome {
    /// Memory was copied on each of the GPUs with these UUIDs, which have no dashes.
    Passed {
        version: String,
        uuids: Vec<String>,
    },
    Failed(String),
    Unavailable(String),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PeerRequest {
    /// The names of all nodes of the job.
    pub nodes: Vec<String>,
    pub port: u16,
    /// How long to wait for the other tasks.
    pub timeout: Duration,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct DeviceNodeView {
    /// The path on the node.
    pub path: String,
    /// Whether the job's `/dev` has the device, under any name.
    pub is_visible: bool,
    pub access: Access,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// The kernel passed the request on to the driver, whatever that answered.
    Allowed,
    /// The job's cgroup forbids the device.
    Denied,
    /// Something else was in the way, such as SELinux.
    Unknown(String),
}

/// Returns where the job has a device node of its node.
pub fn mount_point(path: &str) -> String {
    format!("/.hoist/node{path}")
}

/// Returns the words that start Hoist in the container of a script, with a further directory of libraries.
pub fn own_program(libraries: Option<&str>) -> Vec<String> {
    let dir = JobBatch::PROGRAM_DIR;
    let path = libraries.map_or_else(|| dir.to_owned(), |more| format!("{dir}:{more}"));
    vec![format!("{dir}/ld.so"), "--library-path".to_owned(), path, format!("{dir}/hoist")]
}
