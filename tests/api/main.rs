//! The API, as Docker's clients and browsers use it.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

#[path = "../support/mod.rs"]
mod support;

mod bollard_client;
mod compose_v1;
mod coverage;
mod dashboard;
mod docker_conventions;
mod docker_inspect;
mod docker_socket;
mod docker_syntax;
mod events;
mod http;
mod inside_containers;
mod load;
mod mounts;
mod python_sdk;
