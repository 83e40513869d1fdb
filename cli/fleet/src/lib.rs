//! hoist-cli-fleet: the commands that install Hoist on other machines, over SSH.
//!
//! - [`add`] is `hoist node add`, and [`upgrade`] is `hoist swarm upgrade`. Neither keeps a state of its own: both
//!   survey the machines and do what is missing, so repeating a command continues it.
//! - `machine` is a root shell on one machine; `release` is the files that get installed there, and `replacement`
//!   those that replace an installation.
//! - `cluster` asks and changes the cluster through a manager; `progress` shows a line for each machine.

#![forbid(unsafe_code)]

pub mod add;
mod cluster;
mod machine;
mod progress;
mod prompt;
mod release;
mod replacement;
pub mod upgrade;
