//! `sbatch`, `squeue` and the other commands that ask the queue. Hoist's own program runs them: the node mounts it into
//! the container with the libraries that it needs, as the image may have other ones or none.

use std::{ffi::OsString, os::unix::process::CommandExt, path::Path, process::Command};

/// The names of the commands.
pub const QUEUE_COMMANDS: [&str; 8] = ["sbatch", "squeue", "sinfo", "scancel", "sacct", "sacctmgr", "sshare", "seff"];

// The same paths as in the queue's `JobBatch`.
const PROGRAM_DIR: &str = "/.hoist/lib";
pub const SOCKET: &str = "unix:///.hoist/run/jobs.sock";
const TOKEN_FILE: &str = "/.hoist/token";

/// Replaces this process with a command; returns only on failure.
pub fn run(name: &str, arguments: &[OsString]) -> Result<u8, String> {
    let token = std::fs::read_to_string(TOKEN_FILE).map_err(|error| {
        format!("cannot read {TOKEN_FILE}: {error}; the managers may run an older version of Hoist")
    })?;
    let mut command = hoist();
    super::mpi::interfaces::forget(&mut command);
    command.arg(name).args(arguments).env("HOIST_HOST", SOCKET).env("HOIST_JOB_TOKEN", token);
    command.envs(super::variable("HOIST_IMAGE").map(|image| ("HOIST_IMAGE", image)));
    Err(format!("cannot run hoist in {PROGRAM_DIR}: {}", command.exec()))
}

/// Returns a command that runs Hoist's own program.
pub fn hoist() -> Command {
    let (program, loader) = (Path::new(PROGRAM_DIR).join("hoist"), Path::new(PROGRAM_DIR).join("ld.so"));
    // A static program has no loader.
    let mut command = Command::new(if loader.exists() { &loader } else { &program });
    if loader.exists() {
        command.args(["--library-path", PROGRAM_DIR]).arg(&program);
    }
    command
}
