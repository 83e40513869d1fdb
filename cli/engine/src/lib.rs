//! hoist-cli-engine: the commands for containers, images, networks, volumes and registries.
//!
//! Each command has its own file, in the directory for its kind of object. [`prompt`] asks for confirmation, and
//! [`unresponsive`] explains stops that had to kill.

#![forbid(unsafe_code)]

pub mod checkpoint;
pub mod container;
pub mod image;
pub mod manifest;
pub mod network;
pub mod project_events;
pub mod prompt;
pub mod registry;
pub mod unresponsive;
pub mod volume;
