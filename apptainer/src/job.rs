//! Ends instances with the batch job in which they were started, as only a batch system with cgroups finds them itself.

use std::io::{IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use rustix::process::{Pid, PidfdFlags, Signal, geteuid, getpid, getppid, kill_process, pidfd_open};

use crate::failure::Result;

/// The time that an instance's processes have to end after the job.
const PATIENCE: Duration = Duration::from_secs(10);

/// Returns the process that ends with the job: the caller's topmost ancestor, or the one above it that runs all tasks of
/// Slurm's step. `None` outside of jobs.
pub(crate) fn find() -> Option<OwnedFd> {
    if !hoist_toolbox::user_roots::is_in_job() || geteuid().is_root() {
        return None;
    }
    let directory = |pid: Pid| format!("/proc/{}", pid.as_raw_nonzero());
    let is_own = |pid: Pid| std::fs::metadata(directory(pid)).is_ok_and(|found| found.uid() == geteuid().as_raw());
    let (mut top, mut next) = (getpid(), getppid());
    while let Some(pid) = next.filter(|pid| !pid.is_init() && is_own(*pid)) {
        let status = std::fs::read_to_string(directory(pid) + "/status").ok()?;
        top = pid;
        next = Pid::from_raw(status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()?);
    }
    let is_task = std::env::var_os("SLURM_STEP_ID").is_some()
        && std::env::var("SLURM_TASK_PID").is_ok_and(|task| task == top.as_raw_nonzero().to_string());
    pidfd_open(next.filter(|pid| is_task && !pid.is_init()).unwrap_or(top), PidfdFlags::empty()).ok()
}

/// Sends the job, if there is one, to an instance's first process, which cannot see processes outside.
pub(crate) fn send(socket: impl AsFd, job: Option<&OwnedFd>) -> Result<()> {
    let job: Vec<_> = job.iter().map(|job| job.as_fd()).collect();
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !job.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(&job));
    }
    sendmsg(socket, &[IoSlice::new(b"!")], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Receives what [`send`] has sent.
pub(crate) fn receive(socket: impl AsFd) -> Result<Option<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let job = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    Ok(job)
}

/// Stops this instance when the job has ended. The calling thread must have blocked all signals.
#[allow(clippy::exit)] // the main thread still waits for processes that do not end
pub(crate) fn end_with(job: OwnedFd) {
    std::thread::spawn(move || {
        while poll(&mut [PollFd::new(&job, PollFlags::IN)], None) == Err(rustix::io::Errno::INTR) {}
        let _ = kill_process(getpid(), Signal::TERM);
        std::thread::sleep(PATIENCE);
        // The kernel kills all other processes of the namespace.
        std::process::exit(0);
    });
}
