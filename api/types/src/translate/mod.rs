//! Translates a container from a request to a [`ContainerSpec`], and rejects unsupported fields with an error that
//! names them.
//!
//! Begin with [`create`]. The other direction, for `inspect`, is in the `api` crate.
//!
//! [`ContainerSpec`]: hoist_proto::spec::ContainerSpec

pub mod create;
mod host;
pub mod mounts;
pub mod networks;
mod ports;
pub mod resources;
pub mod security;
pub mod verbatim;

pub use resources::{ignored_limits, restart_policy, update_limits};
