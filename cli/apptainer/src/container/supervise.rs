//! Starts a program, waits for it, passes signals on to it, and determines the exit code.

#![allow(unsafe_code)] // the death signal and the signal mask must be set between fork(2) and execve(2)

use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus};

use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::signalfd::SignalFd;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::failure::Result;

/// The code of signals that the kernel sends, such as those of the terminal.
const SI_KERNEL: i32 = 0x80;

/// Starts a program for [`supervise`]. If this process is killed, so is the program.
///
/// From now on, signals wait until `supervise` reads them; the program gets the caller's own signal mask.
pub(crate) fn start(command: &mut Command) -> io::Result<Child> {
    let mask = SigSet::thread_get_mask()?;
    SigSet::all().thread_block()?;
    set_parent_death_signal(command, rustix::process::Signal::KILL);
    // SAFETY: the closure only makes a system call.
    unsafe { command.pre_exec(move || Ok(mask.thread_set_mask()?)) };
    command.spawn().inspect_err(|_| {
        let _ = mask.thread_set_mask();
    })
}

/// Makes the kernel send a signal to the process of `command` when this thread exits for any reason.
pub(crate) fn set_parent_death_signal(command: &mut Command, signal: rustix::process::Signal) {
    let parent = rustix::process::getpid();
    let bind = move || {
        rustix::process::set_parent_process_death_signal(Some(signal))?;
        // The parent may have exited before the signal was set up. In a new PID namespace, the parent is not visible.
        match rustix::process::getppid() {
            Some(found) if found != parent => Err(io::ErrorKind::BrokenPipe.into()),
            _ => Ok(()),
        }
    };
    // SAFETY: the closure only makes system calls, and allocates nothing.
    unsafe { command.pre_exec(bind) };
}

/// Waits until `child` exits, which [`start`] has started. Also reaps orphaned processes, as the first process of a
/// container must.
///
/// The terminal sends its signals to the program directly, so only those from other processes are passed on.
pub(crate) fn supervise(child: &Child) -> Result<u8> {
    supervise_with(child, |signal| signal)
}

/// Like [`supervise`]; `translate` chooses which signal is passed on instead of the one received.
pub(crate) fn supervise_with(child: &Child, translate: impl Fn(Signal) -> Signal) -> Result<u8> {
    let child = Pid::from_raw(child.id().cast_signed());
    let signals = SignalFd::new(&SigSet::all())?;
    loop {
        if let Some(code) = reap(child)? {
            return Ok(code);
        }
        let Some(received) = signals.read_signal()? else { continue };
        let signal = Signal::try_from(received.ssi_signo.cast_signed());
        match signal {
            Ok(Signal::SIGCHLD) | Err(_) => {}
            // Ctrl-Z stops the whole job, to which this process belongs.
            Ok(Signal::SIGTSTP | Signal::SIGTTIN | Signal::SIGTTOU) if received.ssi_code == SI_KERNEL => {
                kill(Pid::this(), Signal::SIGSTOP)?;
            }
            _ if received.ssi_code == SI_KERNEL => {}
            // The child may have exited meanwhile.
            Ok(signal) => drop(kill(child, translate(signal))),
        }
    }
}

/// Reaps all processes that have exited. Returns the exit code if the child is among them.
fn reap(child: Pid) -> Result<Option<u8>> {
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(pid, code)) if pid == child => return Ok(Some(code as u8)),
            Ok(WaitStatus::Signaled(pid, signal, _)) if pid == child => return Ok(Some(128 + signal as u8)),
            Ok(WaitStatus::StillAlive) | Err(Errno::ECHILD) => return Ok(None),
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns the exit code that a shell would report.
pub(crate) fn code(status: ExitStatus) -> u8 {
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0)) as u8
}
