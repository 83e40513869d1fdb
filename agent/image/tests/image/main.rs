//! The image store and the registry client, with a real registry.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

mod auth;
mod collection;
mod platforms;
mod pull;
mod registries;
mod store;
mod support;
