//! Hoist: a container engine, Compose and a cluster in one binary.
//!
//! The command line is in `cli/`. On Linux, the feature `daemon` adds everything else: `full` runs re-executed helpers,
//! and `daemon` connects the parts of the daemon. Without it, or on another system, the binary is only the client.
// The tests include the source of the programs in the built-in image, which make system calls directly because they use
// no crates.
#![cfg_attr(not(test), forbid(unsafe_code))]

#[cfg(with_daemon)]
mod builtin;
#[cfg(with_daemon)]
mod daemon;
#[cfg(with_daemon)]
mod full;

#[cfg(with_daemon)]
pub use full::main;
#[cfg(not(with_daemon))]
pub use hoist_cli::client_main as main;
