//! Pure functions that convert between the API's JSON types and the types of the engine and the cluster.
//!
//! [`create`] converts the body of `POST /containers/create` to a [`ContainerSpec`] and rejects unsupported fields by
//! name; [`container_config`] converts a spec to what Docker's inspect shows.
//!
//! [`ContainerSpec`]: hoist_proto::spec::ContainerSpec

pub mod attachments;
pub mod container_config;
pub mod inspect;
pub mod service;
pub mod service_back;
mod service_change;
mod service_container;
pub mod swarm;
pub mod task;

use hoist_docker::translate::{mounts, resources};
pub use hoist_docker::{
    time,
    translate::{create, ignored_limits, networks, restart_policy, update_limits},
};
