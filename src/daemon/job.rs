//! The batch job in which an ordinary user's daemon was started. Not all batch systems end every process of a job, so the
//! daemon watches for the job's end itself.

use std::{
    os::{fd::OwnedFd, unix::process::CommandExt},
    path::Path,
    process::Command,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, getpid, pidfd_open},
};
use tokio::io::{Interest, unix::AsyncFd};
use tokio_util::sync::CancellationToken;

use super::rootless_daemon;

/// Names the job's process for a daemon that is no longer its descendant.
const JOB_PROCESS_VARIABLE: &str = "HOIST_JOB_PROCESS";

/// The process that exits with the job: the batch script's shell, or the one that runs the tasks of Slurm's step.
#[derive(Debug)]
pub struct HostBatchJob(OwnedFd);

impl HostBatchJob {
    /// Returns the batch job that this daemon runs in, if it is a rootless daemon inside one.
    ///
    /// # Errors
    /// Fails if the job for which the daemon was started has already ended.
    pub fn find() -> std::io::Result<Option<Self>> {
        let open = |pid| pidfd_open(pid, PidfdFlags::empty()).map(Self);
        if !rootless_daemon::is_rootless() || !hoist_toolbox::user_roots::is_in_job() {
            return Ok(None);
        }
        let Ok(told) = std::env::var(JOB_PROCESS_VARIABLE) else {
            return Ok(last_process().and_then(|pid| open(pid).ok()));
        };
        let job = told.parse().ok().and_then(Pid::from_raw).and_then(|pid| open(pid).ok());
        job.map(Some).ok_or_else(|| std::io::Error::other("the batch job has ended"))
    }

    pub fn is_over(&self) -> bool {
        poll(&mut [PollFd::new(&self.0, PollFlags::IN)], Some(&Timespec { tv_sec: 0, tv_nsec: 0 })) == Ok(1)
    }

    /// Cancels `stop` when the job ends.
    pub fn watch(&self, stop: CancellationToken) -> std::io::Result<()> {
        // The other constructor is unsafe because a type may return a wrong descriptor; `OwnedFd` returns its own.
        #[allow(deprecated)]
        let process = AsyncFd::with_interest(self.0.try_clone()?, Interest::READABLE)?;
        tokio::spawn(async move {
            if process.readable().await.is_ok() {
                stop.cancel();
            }
        });
        Ok(())
    }
}

/// Finds the job among the ancestors of this process, which still exist while the command that has started the daemon
/// waits for it.
fn last_process() -> Option<Pid> {
    Some(hoist_toolbox::batch_job::last_process()).filter(|pid| *pid != getpid())
}

/// Continues as `daemon`, and returns only on failure. A daemon that a command has started for a job continues in a new
/// process without a parent: a batch system that kills a job's descendants would otherwise kill it, but miss the
/// containers, and nothing would be left to stop them.
#[allow(clippy::exit)] // the new process takes over, as it would with execve(2)
pub fn continue_as(mut daemon: Command) -> std::io::Error {
    if std::env::var_os(hoist_cli_local::TEMPORARY_ROOTS_ENV).is_none() {
        return daemon.exec();
    }
    let job = last_process().map_or(0, |pid| pid.as_raw_nonzero().get());
    match daemon.env(JOB_PROCESS_VARIABLE, job.to_string()).spawn() {
        Ok(_) => std::process::exit(0),
        Err(error) => error,
    }
}

/// Removes the temporary roots of a finished job. A root with named volumes is kept, as they may hold results.
pub fn remove_temporary_roots() {
    let roots = std::env::var_os(hoist_cli_local::TEMPORARY_ROOTS_ENV).unwrap_or_default();
    for root in std::env::split_paths(&roots).filter_map(|root| root.canonicalize().ok()) {
        if has_named_volumes(&root) {
            tracing::warn!(root = %root.display(), "keeping the job's files, because they include volumes");
            continue;
        }
        // A volume may be a mount of one of the user's directories, whose files must be kept.
        let removed = unmount_below(&root).and_then(|()| fs_err::remove_dir_all(&root));
        if let Err(error) = removed {
            tracing::warn!(root = %root.display(), "cannot remove the job's files: {error}");
        }
    }
}

fn has_named_volumes(root: &Path) -> bool {
    let is_anonymous = |name: &[u8]| name.len() == 64 && name.iter().all(u8::is_ascii_hexdigit);
    let mut volumes = std::fs::read_dir(root.join("volumes")).into_iter().flatten().flatten();
    let is_named = |name: &[u8]| !is_anonymous(name) && !name.starts_with(b".");
    volumes.any(|volume| is_named(volume.file_name().as_encoded_bytes()))
}

fn unmount_below(root: &Path) -> std::io::Result<()> {
    loop {
        let mut points = hoist_toolbox::mount_table::current()?.into_iter().rev().map(|mount| mount.mount_point);
        let Some(point) = points.find(|point| point.starts_with(root)) else { return Ok(()) };
        rustix::mount::unmount(&point, rustix::mount::UnmountFlags::DETACH)?;
    }
}
