//! hoist-cli: the command line.
//!
//! - [`entry`] runs a command line and determines its exit code; [`args`] defines the commands and flags.
//! - [`commands`] has a file for each command, in the directory for its kind of object. A command gets a [`Context`]
//!   and its arguments.
//! - [`client`] talks to the daemon, and starts it if none is running; [`stream`] handles attached terminals.
//! - [`spec`] converts flags to the JSON bodies of Docker's API, with pure functions.
//! - [`printer`] writes data to standard output and messages to standard error; [`format`] has tables and Go templates.
//! - [`escape`] makes untrusted text safe for terminals; [`credentials`] reads registry credentials in Docker's format.
//! - [`contexts`] manages named daemons.
//! - [`progress`] shows live progress; [`failure`] defines errors with hints and an exit code.

#![forbid(unsafe_code)]

pub mod client;
pub mod commands;
mod completion;
mod context;
pub mod contexts;
pub mod credentials;
mod entry;
mod escape;
pub mod failure;
pub mod format;
mod help;
mod invalid_value;
pub mod preferences;
pub mod printer;
pub mod progress;
pub mod spec;
pub mod stream;

pub use args::daemon::{BadDaemonFlag, DaemonFlags};
pub use commands::daemon::Daemon;
pub use context::{Context, Exit, Outcome};
pub use entry::main;
pub use hoist_args as args;
