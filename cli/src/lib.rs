//! hoist-cli: the command line.
//!
//! - [`entry`] runs a command line and determines its exit code; [`args`] defines the commands and flags.
//! - [`commands`] selects the function that runs a command, and has those for jobs, stacks and the system.
//!
//! The other commands are in `hoist-cli-engine`, `hoist-cli-compose` and `hoist-cli-cluster`, and what all of them use
//! is in `hoist-cli-base`. A change only compiles its own crate and those above it.

#![forbid(unsafe_code)]

mod client_plugin;
pub mod commands;
mod completion;
mod entry;
mod help;
mod invalid_value;
pub mod preferences;

pub use args::daemon::{DaemonFlags, InvalidDaemonFlag};
pub use commands::daemon::DaemonEntryPoints;
pub use entry::main;
pub use hoist_args as args;
pub use hoist_cli_base::{
    CommandResult, Context, Exit, client, contexts, credentials, failure, format, printer, progress, spec, stream,
};
