//! hoist-cli-local: the parts of the command line that work on this machine itself, and so need Linux.
//!
//! [`LinuxMachine`] gives them to `hoist-cli`, which does not depend on this crate: the client is built without it.

#![forbid(unsafe_code)]

mod autostart;
mod check;
mod connections;
mod daemon;
mod gpu_probe;
mod lab;
mod machine;
mod programs;
mod unshare;

pub use autostart::TEMPORARY_ROOTS_ENV;
pub use daemon::DaemonEntryPoints;
pub use gpu_probe::run_probe_if_invoked;
pub use machine::LinuxMachine;
pub use programs::run_if_linked;
