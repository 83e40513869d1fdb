//! Runs real containers from a busybox bundle, and checks the kernel's own state.
//!
//! Needs root, and a static busybox at `/bin/busybox`.

// The harness is not a test function, but a failure in it must fail the test.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod cgroups;
mod conventions;
mod escapes;
mod harness;
mod hooks;
mod launching;
mod lifecycle;
mod mounts;
mod namespaces;
mod process;
