//! Checks of the repository itself: its structure, its generated code and its fuzz targets.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

mod crates;
mod deletion;
mod docs;
mod fuzz;
mod generated;
mod modules;
mod references;
