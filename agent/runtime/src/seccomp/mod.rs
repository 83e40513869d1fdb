//! System call filters: the default profile, and the compiler from an OCI profile to a BPF program.
//!
//! Hoist has its own compiler because a container's filter runs on every system call. The result is a binary search
//! over ranges of system call numbers instead of a list of comparisons, and it also covers the calls that a 64-bit
//! kernel accepts from 32-bit programs.

mod compile;
mod load;
mod profile;
mod syscalls;

pub use compile::SeccompError;
pub(crate) use compile::{SeccompFilter, compile};
pub(crate) use load::{load, send_listener};
pub use profile::{docker_default, from_docker, native_arch};
