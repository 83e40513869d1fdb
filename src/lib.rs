//! Hoist: a container engine, Compose and a cluster in one binary.
//!
//! This file runs re-executed helpers, and otherwise the command line, which is in `cli/`. [`daemon`] connects the
//! parts of the daemon.
// The tests include the source of the programs in the built-in image, which make system calls directly because they use
// no crates.
#![cfg_attr(not(test), forbid(unsafe_code))]

mod builtin;
mod daemon;

use std::process::ExitCode;

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    // A re-executed helper does not return from this call.
    hoist_runtime::guard();
    if let Some(code) = daemon::names::run_if_asked()
        .or_else(hoist_proxy::run_if_invoked)
        .or_else(|| hoist_cli::commands::gpu::run_probe_if_invoked(std::env::args_os()))
        .or_else(|| hoist_device::run_cuda_test_if_invoked(std::env::args_os()))
        .or_else(hoist_engine::run_thaw_helper_if_invoked)
        .or_else(|| hoist_device::cdi::run_hook_if_invoked(std::env::args_os()))
    {
        return code;
    }
    let daemon = hoist_cli::DaemonEntryPoints {
        run: |flags| Ok(daemon::run(flags)?),
        validate: |flags| Ok(daemon::validate(flags)?),
    };
    hoist_cli::main(std::env::args_os(), daemon)
}
