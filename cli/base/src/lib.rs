//! hoist-cli-base: what every command uses.
//!
//! - A command gets a [`Context`] and its arguments, and returns an [`CommandResult`].
//! - [`client`] talks to the daemon, and starts it if none is running; [`stream`] handles attached terminals.
//! - [`spec`] converts flags to the JSON bodies of Docker's API, with pure functions.
//! - [`printer`] writes data to standard output and messages to standard error; [`format`] has tables and Go templates.
//! - [`escape`] makes untrusted text safe for terminals; [`credentials`] reads registry credentials in Docker's format.
//! - [`contexts`] manages named daemons; [`each`] runs a command for several objects.
//! - [`follow`] carries logs and waits across restarts of daemons; [`interrupts`] ends a command whose daemon hangs.
//! - [`plugins`] finds the plugins of Docker's command line; [`log_history`] reads the logs of services from all nodes.
//! - [`progress`] shows live progress; [`failure`] defines errors with hints and an exit code.

#![forbid(unsafe_code)]

pub mod client;
mod context;
pub mod contexts;
pub mod credentials;
pub mod each;
pub mod edition;
pub mod escape;
pub mod failure;
pub mod follow;
pub mod format;
pub mod interrupts;
pub mod log_history;
pub mod plugins;
pub mod printer;
pub mod progress;
pub mod spec;
pub mod stream;

pub use context::{CommandResult, Context, Exit};
