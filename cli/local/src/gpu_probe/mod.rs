//! `hoist gpu-probe REQUEST`: the part of `hoist gpu check` that runs inside its jobs. It prints what it observes as one
//! line of JSON, and leaves the verdict to the command.

mod cuda;
mod device_nodes;
mod peers;

use std::{ffi::OsString, io::Write, process::ExitCode};

use hoist_cli_cluster::gpu::probe::{PROBE_SUBCOMMAND, ProbeReport, ProbeRequest};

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
