//! Desired and actual state: the objects of the engine and of the cluster.
//!
//! [`ContainerSpec`] is used everywhere: the REST API converts Docker's JSON to it, the control plane converts a
//! compose service to it, and an agent passes it to the engine unchanged.

mod backup;
mod batch;
mod certificate;
mod cluster;
mod constraint;
mod container;
mod device;
mod explanation;
mod job;
mod network;
mod node_report;
mod notification;
mod private_image;
mod probe;
mod project;
mod queue_rules;
mod release;
mod report;
mod resources;
mod route;
mod route_table;
mod run_as;
mod secret_text;
mod service;
mod task;
mod ulimit;
mod usage;
mod volume;
mod volume_move;
mod volume_step;

pub use backup::*;
pub use batch::*;
pub use certificate::*;
pub use cluster::*;
pub use constraint::{Constraint, InvalidConstraint, NodeAttribute};
pub use container::*;
pub use device::*;
pub use explanation::*;
pub use job::*;
pub use network::*;
pub use node_report::*;
pub use notification::*;
pub use private_image::{private_image_name, private_image_owner};
pub use probe::*;
pub use project::*;
pub use queue_rules::*;
pub use release::*;
pub use report::{DeviceReport, RunReport};
pub use resources::*;
pub use route::*;
pub use route_table::*;
pub use run_as::RunAs;
pub use secret_text::SecretText;
pub use service::*;
pub use task::*;
pub use ulimit::{BadUlimit, Ulimit};
pub use usage::*;
pub use volume::*;
pub use volume_move::*;
pub use volume_step::*;
