//! The gRPC messages between agents and managers, generated from `proto/hoist.proto`.
//!
//! Records are sent as the JSON of their [`crate::spec`] types in `bytes` fields, so an older node ignores new fields
//! as unknown keys.
//!
//! After a change of the `.proto` file, `cargo test --test repository generated` regenerates the code.

#![allow(missing_docs, clippy::all)]
include!("generated/hoist.v1.rs");

/// The metadata key with which a dispatcher refuses a node permanently. The node stops the cluster's tasks.
pub const EXPELLED: &str = "hoist-expelled";
/// The value of [`EXPELLED`] for a node that was removed from the cluster.
pub const EXPELLED_REMOVED: &str = "removed";
/// The value of [`EXPELLED`] for the second of two machines with the same node id.
pub const EXPELLED_DUPLICATE: &str = "duplicate";
/// The value of [`EXPELLED`] for a machine with an old copy of a node's disk.
pub const EXPELLED_OUTDATED: &str = "outdated";
