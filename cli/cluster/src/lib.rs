//! hoist-cli-cluster: the commands for clusters, their nodes, services, secrets and devices.
//!
//! Each command has its own file, in the directory for its kind of object.

#![forbid(unsafe_code)]

pub mod access;
pub mod device;
pub mod file;
pub mod gpu;
pub mod node;
pub mod notify;
pub mod pushed;
pub mod route;
pub mod service;
pub mod swarm;
pub mod token;
