//! The full edition: runs a re-executed helper, or else the command line with this machine and its daemon.

use std::process::ExitCode;

use hoist_cli::Edition;
use hoist_cli_local::{DaemonEntryPoints, LinuxMachine};

use crate::daemon;

static MACHINE: LinuxMachine = LinuxMachine {
    daemon: DaemonEntryPoints { run: |flags| Ok(daemon::run(flags)?), validate: |flags| Ok(daemon::validate(flags)?) },
};

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    // A re-executed helper does not return from this call.
    hoist_runtime::guard();
    if let Some(code) = daemon::names::run_if_asked()
        .or_else(hoist_proxy::run_if_invoked)
        .or_else(|| hoist_cli_local::run_probe_if_invoked(std::env::args_os()))
        .or_else(|| hoist_device::run_cuda_test_if_invoked(std::env::args_os()))
        .or_else(hoist_engine::run_thaw_helper_if_invoked)
        .or_else(|| hoist_device::cdi::run_hook_if_invoked(std::env::args_os()))
        .or_else(|| hoist_cli_local::run_if_linked(std::env::args_os()))
    {
        return code;
    }
    hoist_cli::main(std::env::args_os(), Edition::Full(&MACHINE))
}
