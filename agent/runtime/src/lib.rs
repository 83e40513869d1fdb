//! Turns an OCI bundle into a process: namespaces, cgroups, mounts, capabilities, seccomp.
//!
//! This crate is the runtime for the engine and for `hoist oci`. It is synchronous, and knows nothing about images,
//! networks or names: an OCI [`Spec`](oci_spec::runtime::Spec) defines each container.
//!
//! - [`launch`]: turns a spec and a root file system into a running process in one call; also `exec`.
//! - [`cgroup`]: cgroups on v1, v2 and hybrid hosts: create, limit, measure, freeze, kill, delete.
//! - [`checkpoint`]: saves a container's processes to a directory, and restores them from it.
//! - [`seccomp`]: system call filters, compiled here, and the default profile.
//! - [`cli`]: the command line that other engines use (`hoist oci create|start|…`).
//! - [`file_tree`]: the files of a container that is not running, with its mounts.
//! - [`inherit`]: descriptors and settings that a process takes over when it starts.
//! - [`memory`]: returns freed memory from the allocator to the kernel.
//! - [`supervisor`]: the small process that outlives the daemon, and holds a container's streams and exit code.
//! - [`rootless`]: user namespaces in which an ordinary user is root.
//! - [`container`]: containers that are created, started and deleted in separate calls, with their state on disk.
//! - [`guard`]: must be called first by every program that links this crate.

pub mod cgroup;
pub mod checkpoint;
pub mod cli;
pub mod container;
pub mod file_tree;
mod guard;
mod hooks;
pub mod inherit;
pub mod launch;
pub mod memory;
mod mounts;
mod process;
mod procfs;
pub mod rootless;
pub mod seccomp;
pub mod supervisor;
mod sys;

pub use container::{OciContainerRuntime, check_config};
pub use guard::{guard, sealed_self};
pub use process::caps::all as capabilities;
pub use procfs::pids_in_same_namespace;
