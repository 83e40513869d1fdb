//! Hoist on its machine: crashes, devices, runtimes, service managers, packages, and users without root.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

#[path = "../support/mod.rs"]
mod support;

mod apptainer;
mod benchmarks;
mod container_defaults;
mod crash;
mod device_usage;
mod devices;
mod guards;
mod logging;
mod nvidia;
mod oci;
mod package;
mod power_cut;
mod rootless;
mod routes;
mod runtimes;
mod service_manager;
