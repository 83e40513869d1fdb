//! `hoist gpu-probe REQUEST`: the part of `hoist gpu check` that runs inside its jobs. It prints what it observes as one
//! line of JSON, and leaves the verdict to the command.

mod cuda;
mod device_nodes;
mod peers;

use std::{collections::BTreeMap, ffi::OsString, io::Write, process::ExitCode};

use hoist_proto::spec::JobBatch;
use serde::{Deserialize, Serialize};

pub(super) use cuda::{CudaOutcome, CudaRequest};
pub(super) use device_nodes::{Access, DeviceNodeView, mount_point};
pub(super) use peers::PeerRequest;

pub(super) const PROBE_SUBCOMMAND: &str = "gpu-probe";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ProbeRequest {
    /// The node's paths of the device nodes of all its GPUs. Each is mounted at its [`mount_point`].
    pub device_nodes: Vec<String>,
    pub cuda: Option<CudaRequest>,
    pub peers: Option<PeerRequest>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ProbeReport {
    pub versions: String,
    pub device_nodes: Vec<DeviceNodeView>,
    pub cuda: Option<CudaOutcome>,
    /// The interfaces that each library would use.
    pub interfaces: String,
    /// For each node, whether it was reached on all of its own.
    pub peers: BTreeMap<String, Result<(), String>>,
}

/// Runs the probe if this is its command line.
pub fn run_probe_if_invoked(words: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let mut words = words.skip(1);
    words.next().filter(|word| word == PROBE_SUBCOMMAND)?;
    let request: ProbeRequest = hoist_toolbox::json::from_str(words.next()?.to_str()?).ok()?;

    let (interfaces, peers) = request.peers.as_ref().map(peers::reach).unwrap_or_default();
    let report = ProbeReport {
        versions: versions(),
        device_nodes: device_nodes::inspect(&request.device_nodes),
        cuda: request.cuda.as_ref().map(cuda::test),
        interfaces,
        peers,
    };

    let written = writeln!(std::io::stdout(), "{}", serde_json::json!(report));
    Some(if written.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn versions() -> String {
    let cgroups = if std::path::Path::new("/sys/fs/cgroup/cgroup.controllers").exists() { 2 } else { 1 };
    let kernel = hoist_toolbox::kernel::release();
    format!("Hoist {}, Linux {kernel}, {}, cgroup v{cgroups}", env!("CARGO_PKG_VERSION"), std::env::consts::ARCH)
}

/// Returns the words that start Hoist in the container of a script, with a further directory of libraries.
pub(super) fn own_program(libraries: Option<&str>) -> Vec<String> {
    let dir = JobBatch::PROGRAM_DIR;
    let path = libraries.map_or_else(|| dir.to_owned(), |more| format!("{dir}:{more}"));
    vec![format!("{dir}/ld.so"), "--library-path".to_owned(), path, format!("{dir}/hoist")]
}
