//! hoist-cli: the command line.
//!
//! - [`entry`] runs a command line and determines its exit code; [`args`] defines the commands and flags.
//! - [`commands`] selects the function that runs a command, and has those for jobs, stacks and the system.
//!
//! The other commands are in `hoist-cli-engine`, `hoist-cli-compose` and `hoist-cli-cluster`, and what all of them use
//! is in `hoist-cli-base`. A change only compiles its own crate and those above it.
//!
//! None of these crates needs Linux or the daemon's crates. What does is in `hoist-cli-local`.

#![forbid(unsafe_code)]

mod client_plugin;
pub mod commands;
mod completion;
mod entry;
mod help;
mod invalid_value;
pub mod preferences;

pub use args::daemon::{DaemonFlags, InvalidDaemonFlag};
pub use entry::{client_main, main};
pub use hoist_args as args;
pub use hoist_cli_base::{
    CommandResult, Context, Exit, client, contexts, credentials, edition::Edition, failure, format, printer, progress,
    spec, stream,
};
