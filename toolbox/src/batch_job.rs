//! Finds the process whose exit marks the end of a batch job. Not all batch systems kill every process of a job, so
//! background processes watch that process themselves.

use std::os::unix::fs::MetadataExt;

use rustix::process::{Pid, geteuid, getpid, getppid};

/// Returns the topmost of the user's processes among this process and its ancestors: the batch system's own process
/// above them belongs to root. For a task of a Slurm step, returns the process above that, because the step's other
/// tasks may run longer.
pub fn last_process() -> Pid {
    let (mut top, mut next) = (getpid(), getppid());
    while let Some(pid) = next.filter(|pid| !pid.is_init() && is_users(*pid)) {
        top = pid;
        next = parent(pid);
    }
    let is_task = std::env::var_os("SLURM_STEP_ID").is_some()
        && std::env::var("SLURM_TASK_PID").is_ok_and(|task| task == top.as_raw_nonzero().to_string());
    next.filter(|pid| is_task && !pid.is_init()).unwrap_or(top)
}

fn is_users(pid: Pid) -> bool {
    std::fs::metadata(format!("/proc/{}", pid.as_raw_nonzero())).is_ok_and(|found| found.uid() == geteuid().as_raw())
}

fn parent(pid: Pid) -> Option<Pid> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).ok()?;
    Pid::from_raw(status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()?)
}
