//! The daemons of an ordinary user's batch jobs.
//!
//! A daemon inherits the CPUs and devices of the process that starts it, and the batch system kills it when that
//! process's job or step ends. So a step uses the daemon of its batch script, which lives longer, or else starts its
//! own.

use std::{
    ffi::OsString,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use fs_err::os::unix::fs::OpenOptionsExt;
use hoist_toolbox::user_roots;
use rustix::thread::{CpuSet, sched_setaffinity};

/// The environment variable that lists the root directories a daemon must remove when its job ends.
pub const TEMPORARY_ROOTS_ENV: &str = "HOIST_TEMPORARY_ROOTS";
/// The time that a daemon may take to start, or to stop its containers.
const DAEMON_SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Appends the number of Slurm's step, if this process is in one.
fn of_step(root: PathBuf) -> PathBuf {
    let step = std::env::var("SLURM_STEP_ID").ok().and_then(|step| step.parse::<u32>().ok());
    let mut root = OsString::from(root);
    // Numbers at the end of the range are reserved for special steps, such as the batch script.
    if let Some(step) = step.filter(|step| *step < 0xffff_fff0 && user_roots::is_in_job()) {
        root.push(format!(".{step}"));
    }
    root.into()
}

fn answers(run_root: &Path) -> bool {
    UnixStream::connect(run_root.join("hoist.sock")).is_ok()
}

/// Returns the run root of the user's daemon for this login, job or step.
pub(super) fn run_root() -> PathBuf {
    let usual = user_roots::run_root();
    let own = of_step(usual.clone());
    if own != usual && !answers(&own) && answers(&usual) { usual } else { own }
}

/// Returns whether a run root was created for this job or its steps.
pub(super) fn is_job_run_root(run_root: &Path) -> bool {
    let usual = user_roots::run_root();
    user_roots::is_in_job() && (run_root.starts_with(&usual) || run_root.starts_with(of_step(usual)))
}

/// Returns the data root for a job or step to use while another daemon is using the default data root.
pub(super) fn data_root() -> Option<PathBuf> {
    user_roots::data_root_of_job().map(of_step)
}

/// Takes a lock that serializes the tasks of a step, which all start at the same moment.
pub(super) fn lock_step(run_root: &Path, name: &str) -> std::io::Result<fs_err::File> {
    user_roots::make_private(run_root)?;
    let file = fs_err::OpenOptions::new().append(true).create(true).mode(0o600).open(run_root.join(name))?;
    file.file().lock()?;
    Ok(file)
}

/// Returns the run root of the user's daemon that is using `data_root`, if any.
pub(super) fn daemon_using(data_root: &Path) -> Option<PathBuf> {
    let pid: u32 = std::fs::read_to_string(data_root.join("daemon.lock")).ok()?.trim().parse().ok()?;
    let variables = std::fs::read(format!("/proc/{pid}/environ")).ok()?;
    let value = variables.split(|byte| *byte == 0).find_map(|pair| pair.strip_prefix(b"HOIST_RUN_ROOT="))?;
    Some(String::from_utf8_lossy(value).into_owned().into())
}

/// Waits while the daemon that uses `data_root` is starting or stopping, as the previous step's daemon may be. Returns
/// its run root if it then responds.
pub(super) fn wait_for_daemon_using(data_root: &Path) -> Option<PathBuf> {
    let begin = Instant::now();
    loop {
        let run_root = daemon_using(data_root)?;
        if answers(&run_root) || begin.elapsed() > DAEMON_SETTLE_TIMEOUT {
            return Some(run_root);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Lets this thread use the CPUs of all tasks of its step on this node. Slurm binds each task to its own CPUs, and a
/// daemon that inherits them would confine the containers of all tasks to those.
pub(super) fn use_step_cpus() {
    let is_mask = std::env::var("SLURM_CPU_BIND_TYPE").is_ok_and(|kind| kind.starts_with("mask_cpu"));
    let Some(masks) = std::env::var("SLURM_CPU_BIND_LIST").ok().filter(|_| is_mask) else { return };
    let mut set = CpuSet::new();
    processors(&masks).into_iter().filter(|cpu| *cpu < CpuSet::MAX_CPU).for_each(|cpu| set.set(cpu));
    // On failure the thread keeps its current CPU affinity.
    let _ = sched_setaffinity(None, &set);
}

/// Returns the CPUs in masks such as `0x3,0x30`.
fn processors(masks: &str) -> Vec<usize> {
    let digits = masks.split(',').flat_map(|mask| {
        let mask = mask.split('*').next().unwrap_or(mask);
        mask.trim_start_matches("0x").chars().rev().map_while(|digit| digit.to_digit(16)).enumerate()
    });
    digits
        .flat_map(|(at, digit)| (0..4).filter(move |bit| digit >> bit & 1 == 1).map(move |bit| at * 4 + bit))
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn cpu_masks_of_any_length_are_parsed() {
        assert_eq!(super::processors("0x03,0x0A0*2,0x100000000000000000"), [0, 1, 5, 7, 68]);
    }
}
