//! The data types that Hoist's components and nodes exchange.
//!
//! - [`id`]: one type for each kind of identifier, so that a task's id cannot be mistaken for a service's.
//! - [`unit`]: byte sizes and durations in Docker's and Go's formats.
//! - [`label`]: labels that identify what a container, network or volume belongs to.
//! - [`clock`]: the only access to the wall clock.
//! - [`cron`]: schedules in the syntax of cron.
//! - [`protocol`]: the version of the protocol, and the features that came with each version.
//! - [`signal`]: parses signals by name and number.
//! - [`source`]: the commit that this binary was built from.
//! - [`text`]: immutable texts that records share.
//! - [`spec`]: desired and actual state: containers, services, tasks, networks, volumes, nodes.
//! - [`wire`]: the gRPC messages between managers and agents, generated from `proto/hoist.proto`.
//!
//! There is no logic here: a type may check whether it is well-formed, but never decides what to do about it. All types
//! implement `serde`'s traits with defaults for missing fields, so that a newer binary can read older records.
#![forbid(unsafe_code)]

pub mod clock;
pub mod config_hash;
pub mod cron;
pub mod id;
pub mod label;
pub mod protocol;
pub mod signal;
pub mod source;
pub mod spec;
pub mod text;
pub mod wire;

pub use hoist_toolbox::unit;
