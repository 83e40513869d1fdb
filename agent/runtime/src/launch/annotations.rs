//! Settings for which the OCI spec has no field. Other runtimes ignore them.

use std::collections::HashMap;
use std::io;

use rustix::fs::OFlags;

use super::plan::{CLONE_NEWPID, ContainerPlan};
use super::step::{StepError, StepResultExt};
use crate::process::plan::number_set;
use crate::procfs::Procfs;
use crate::sys;

/// Where the ids in a new pid namespace continue after 1, as a fraction of 2^32 of the kernel's range.
pub const PID_POSITION: &str = "hoist.runtime.pid-position";
/// The list of CPUs to which the first process is bound.
pub const CPU_AFFINITY: &str = "hoist.runtime.cpu-affinity";
/// If present, each process enters its working directory with its user's rights, and none is created.
pub const UNTRUSTED_WORKING_DIR: &str = "hoist.runtime.untrusted-working-dir";

/// Ordinary containers use the ids below this one.
const LOWEST_PID: u64 = 1000;

/// Applies the settings to the container's first process, which must still be privileged.
pub(super) fn apply(plan: &ContainerPlan, proc: &mut Procfs) -> Result<(), StepError> {
    let position = plan.annotations.get(PID_POSITION).and_then(|text| text.parse().ok());
    if let Some(position) = position.filter(|_| plan.namespaces.creates(CLONE_NEWPID)) {
        // A kernel without CONFIG_CHECKPOINT_RESTORE lacks the setting, and must still run the container.
        let _ = skip_pids(position, proc);
    }

    match plan.annotations.get(CPU_AFFINITY).and_then(|list| number_set(list)) {
        Some(cpus) => match sys::sched_setaffinity(&cpus) {
            // The cgroup allows none of them, and already confines the process to others.
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(()),
            bound => bound.step("bind to the container's CPUs"),
        },
        None => Ok(()),
    }
}

pub(super) fn trusts_working_dir(annotations: &HashMap<String, String>) -> bool {
    !annotations.contains_key(UNTRUSTED_WORKING_DIR)
}

fn skip_pids(position: u32, proc: &mut Procfs) -> io::Result<()> {
    // Since Linux 6.14, each namespace has its own maximum.
    let file = std::fs::File::from(proc.open("sys/kernel/pid_max", OFlags::RDONLY)?);
    let max: u64 = io::read_to_string(file)?.trim().parse().map_err(io::Error::other)?;

    let last = LOWEST_PID + ((max.saturating_sub(LOWEST_PID) * u64::from(position)) >> u32::BITS);
    proc.write("sys/kernel/ns_last_pid", last.to_string().as_bytes())
}
