//! Describes this machine to the cluster.

use hoist_proto::{source::SourceCommit, spec::NodeDescription};

pub(super) fn describe() -> NodeDescription {
    let uname = rustix::system::uname();
    let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get) as u64;
    let info = rustix::system::sysinfo();
    let commit = SourceCommit::current();

    NodeDescription {
        hostname: uname.nodename().to_string_lossy().into_owned(),
        os: "linux".into(),
        architecture: architecture().into(),
        nano_cpus: cpus * 1_000_000_000,
        memory: info.totalram.saturating_mul(u64::from(info.mem_unit)),
        engine_version: env!("CARGO_PKG_VERSION").into(),
        engine_commit: commit.id.into(),
        engine_commit_time: commit.time.into(),
        ..NodeDescription::default()
    }
}

/// Returns this machine's architecture, as images name it.
pub(super) fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
