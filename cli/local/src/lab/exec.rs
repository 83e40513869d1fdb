//! `hoist lab exec`

use std::process::Command;

use hoist_args::lab::LabExecArgs;
use hoist_cli_base::{CommandResult, Exit, failure::Failure};

use super::state::LabState;

/// Runs a command in a machine's network and returns its exit code.
pub fn run(args: &LabExecArgs, state: &LabState) -> CommandResult {
    let nodes = state.machines_by_name(std::slice::from_ref(&args.node))?;
    let Some((program, rest)) = args.command.split_first() else {
        return Err(Failure::usage("the command is missing"));
    };
    let mut outcome = Ok(None);
    for node in nodes {
        let host = format!("unix://{}", state.place.run_root(&node.name).join("hoist.sock").display());
        outcome = state.place.lab().run_in_machine(&node.name, || {
            let status = Command::new(program).args(rest).env("HOIST_HOST", &host).env("DOCKER_HOST", &host).status();
            Ok(Some(status))
        });
    }
    match outcome? {
        Some(Ok(status)) => {
            use std::os::unix::process::ExitStatusExt;
            let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0));
            Ok(Exit((code & 0xff) as u8))
        }
        Some(Err(err)) => {
            let code = if err.kind() == std::io::ErrorKind::NotFound { 127 } else { 126 };
            Err(Failure::new(format!("cannot run {program:?}: {err}")).code(code))
        }
        None => Err(Failure::new("no such machine in the lab")),
    }
}
