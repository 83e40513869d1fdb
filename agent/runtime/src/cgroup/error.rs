//! Errors of cgroup operations.

use std::io;

/// Why an operation on a cgroup failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CgroupError {
    /// A file could not be read or written.
    #[error("{what}")]
    Io {
        /// The operation and the file, and for a write the value.
        what: String,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The path is empty or leads outside the hierarchy.
    #[error("invalid cgroup path {0:?}")]
    Path(String),
    /// A limit was requested whose controller this host does not have.
    #[error("{what} cannot be set: this host has no {controller} cgroup controller")]
    NoController {
        /// The name of the limit.
        what: &'static str,
        /// The missing controller.
        controller: &'static str,
    },
    /// A limit was requested that the controller does not offer in this kernel.
    #[error("{} cannot be set: this kernel's cgroups have no file {file}", as_typed(.what))]
    NoFile {
        /// The limit.
        what: &'static str,
        /// The missing file.
        file: String,
    },
    /// A limit was requested by an ordinary user who was not given the cgroup controller for it.
    #[error(
        "{} cannot be set: an ordinary user needs a cgroup with the {controller} controller, as in a batch job, or by \
         \"systemd-run --user --scope -p Delegate=yes\"",
        as_typed(.what)
    )]
    NotDelegated {
        /// The name of the limit.
        what: &'static str,
        /// The missing controller.
        controller: &'static str,
    },
    /// A value that the kernel interface cannot express.
    #[error("{what} is invalid: {why}")]
    Value {
        /// The name of the limit.
        what: &'static str,
        /// Why the value is invalid.
        why: String,
    },
}

/// Returns the user-facing name of a limit, which usually differs from its name in the specification.
fn as_typed(what: &str) -> &str {
    match what {
        "cpu.period" | "cpu.quota" => "the CPU limit (--cpus, cpus)",
        "cpu.shares" => "the CPU shares (--cpu-shares, cpu_shares)",
        "cpu.cpus" => "the CPU set (--cpuset-cpus, cpuset)",
        "memory.limit" => "the memory limit (--memory, mem_limit)",
        "memory.swap" => "the swap limit (--memory-swap, memswap_limit)",
        "pids.limit" => "the process limit (--pids-limit, pids_limit)",
        other => other,
    }
}

impl CgroupError {
    /// Returns the error for a limit or an operation whose controller is missing.
    pub(crate) fn missing(what: &'static str, controller: &'static str) -> Self {
        if hoist_toolbox::ids::AvailableIds::are_mapped() {
            Self::NotDelegated { what, controller }
        } else {
            Self::NoController { what, controller }
        }
    }

    /// Returns whether the cgroup, or one of its files, does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}
