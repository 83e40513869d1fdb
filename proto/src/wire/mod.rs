//! The gRPC messages between agents and managers, generated from `proto/hoist.proto`.
//!
//! Records are sent as the JSON of their [`crate::spec`] types in `bytes` fields, so an older node ignores new fields
//! as unknown keys.
//!
//! After a change of the `.proto` file, `cargo test --test repository generated` renews the code.

#![allow(missing_docs, clippy::all)]
include!("generated/hoist.v1.rs");
