//! Networks on the real kernel, each test in its own namespaces.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

mod bridge;
mod direct;
mod encrypted;
mod host;
mod mesh;
mod names;
mod networks;
mod overlay;
mod ports;
mod restart;
mod support;
