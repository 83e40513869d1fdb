//! Stops instances when the batch job that started them ends. Only a batch system that uses cgroups can find them
//! itself.

use std::io::{IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use rustix::process::{PidfdFlags, Signal, geteuid, getpid, kill_process, pidfd_open};

use crate::failure::Result;

/// How long an instance's processes have to exit after the job ends.
const STOP_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Returns the process that exits when the job ends, or `None` outside a job.
pub(crate) fn find() -> Option<OwnedFd> {
    if !hoist_toolbox::user_roots::is_in_job() || geteuid().is_root() {
        return None;
    }
    pidfd_open(hoist_toolbox::batch_job::last_process(), PidfdFlags::empty()).ok()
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

/// Receives the job's descriptor from [`send`].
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
pub(crate) fn stop_when_job_ends(job: OwnedFd) {
    std::thread::spawn(move || {
        while poll(&mut [PollFd::new(&job, PollFlags::IN)], None) == Err(rustix::io::Errno::INTR) {}
        let _ = kill_process(getpid(), Signal::TERM);
        std::thread::sleep(STOP_GRACE_PERIOD);
        // The kernel kills all other processes of the namespace.
        std::process::exit(0);
    });
}
