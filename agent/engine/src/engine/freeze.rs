//! Freezes containers for a moment, without changing their status. They thaw even if the daemon dies meanwhile.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::{Mutex, PoisonError};

use hoist_runtime::cgroup::{Cgroup, CgroupError, CgroupPath};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use super::Engine;
use crate::ContainerStatus;
use crate::Result;

/// The name under which the binary waits for the end of its input, and then thaws the cgroups in its arguments.
const THAW_HELPER_NAME: &str = "hoist-thaw";

/// How many copies need each cgroup frozen, so that the end of one does not thaw the writers of another.
static FREEZE_COUNTS: Mutex<BTreeMap<String, usize>> = Mutex::new(BTreeMap::new());

/// Containers that stay frozen until this is dropped.
#[derive(Debug)]
pub struct FrozenContainers {
    cgroups: Vec<String>,
    helper: Child,
}

fn open(path: &str) -> std::result::Result<Cgroup, CgroupError> {
    Cgroup::open(&CgroupPath::new(path)?)
}

fn thaw(path: &str) {
    // A container that has exited has no cgroup.
    let _ = open(path).and_then(|cgroup| cgroup.thaw());
}

/// The engine learns of an exit only after the container's cgroup is gone, so this asks the kernel.
fn is_alive(pid: Option<i32>) -> bool {
    pid.and_then(Pid::from_raw).is_some_and(|pid| test_kill_process(pid) != Err(Errno::SRCH))
}

impl Drop for FrozenContainers {
    fn drop(&mut self) {
        let mut counts = FREEZE_COUNTS.lock().unwrap_or_else(PoisonError::into_inner);
        for path in &self.cgroups {
            match counts.remove(path) {
                Some(count @ 2..) => drop(counts.insert(path.clone(), count - 1)),
                _ => thaw(path),
            }
        }
        drop(counts);

        let _ = self.helper.kill();
        let _ = self.helper.wait();
    }
}

impl Engine {
    /// Freezes those of the containers that are not paused already. One that exits meanwhile needs no freezing. Blocks.
    ///
    /// # Errors
    /// Fails if one cannot be frozen; none is then.
    pub fn freeze(&self, ids: impl IntoIterator<Item = String>) -> Result<FrozenContainers> {
        let handles = ids.into_iter().filter_map(|id| self.inner.registry.find(&id).ok());
        let unpaused: Vec<_> = handles.filter(|handle| handle.status() != ContainerStatus::Paused).collect();
        let cgroups: Vec<String> = unpaused.iter().map(|handle| self.inner.cgroup_path(&handle.record())).collect();
        let mut helper = Command::new("/proc/self/exe");
        helper.arg0(THAW_HELPER_NAME).args(&cgroups).process_group(0);
        let frozen = FrozenContainers {
            helper: helper.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?,
            cgroups,
        };

        let mut counts = FREEZE_COUNTS.lock().unwrap_or_else(PoisonError::into_inner);
        frozen.cgroups.iter().for_each(|path| *counts.entry(path.clone()).or_default() += 1);
        drop(counts);

        for (handle, path) in unpaused.iter().zip(&frozen.cgroups) {
            let result = open(path).and_then(|cgroup| cgroup.freeze());
            let pid = handle.cell().state.pid;
            if is_alive(pid) {
                result?;
            }
        }
        Ok(frozen)
    }
}

/// Runs as the helper if the binary was started under its name.
pub fn run_thaw_helper_if_invoked() -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    if arguments.next().as_deref() != Some(OsStr::new(THAW_HELPER_NAME)) {
        return None;
    }
    // The input ends when the daemon does.
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    arguments.for_each(|path| thaw(&path.to_string_lossy()));
    Some(ExitCode::SUCCESS)
}
