//! The image builder, through the command line and BuildKit's protocol.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

#[path = "../support/mod.rs"]
mod support;

mod bake;
mod basics;
mod buildkit;
mod buildkit_session;
mod caches;
mod concurrency;
mod errors;
mod grpc;
mod imagetools;
mod outputs;
mod patches;
mod sources;
