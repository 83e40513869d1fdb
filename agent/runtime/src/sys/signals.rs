//! Signal handling around the start of commands.

use std::io;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};

use super::check;

/// Makes this process exit on SIGTERM, SIGINT and SIGHUP until it executes a program. The first process of a PID
/// namespace would not receive them without a handler.
pub(crate) fn exit_on_termination() -> io::Result<()> {
    use nix::sys::signal::{SigHandler, Signal, signal};
    extern "C" fn exit(signal: libc::c_int) {
        super::exit_now(128 + signal)
    }
    for number in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        // SAFETY: the handler only calls `_exit`, which is async-signal-safe.
        unsafe { signal(number, SigHandler::Handler(exit)) }?;
    }
    Ok(())
}

/// Resets every signal to its default action and unblocks all of them. Otherwise the command would inherit the
/// launching process's ignored and blocked signals.
pub(crate) fn reset_signals() {
    const SIGNAL_COUNT: libc::c_int = 64;
    const SIGSET_BYTES: usize = 8;
    // The kernel's `struct sigaction`, in which zero is the default action. The C library's function would refuse the
    // signals that it reserves for itself, but this program may have been started with those ignored.
    let default = [0u64; 4];
    for signal in 1..=SIGNAL_COUNT {
        // SAFETY: the struct has the size that the kernel expects, and the default action runs no code of this program.
        // For signals that cannot be changed, the call fails as it should.
        unsafe {
            libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), std::ptr::null_mut::<u64>(), SIGSET_BYTES)
        };
    }
    // SAFETY: the set is initialised before it is used.
    unsafe {
        let mut set = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigprocmask(libc::SIG_SETMASK, &raw const set, std::ptr::null_mut());
    }
}

/// Blocks the signals that a foreground process forwards, and opens a descriptor to read them from.
pub(crate) fn signal_fd() -> io::Result<OwnedFd> {
    const FAULT_SIGNALS: [libc::c_int; 6] =
        [libc::SIGFPE, libc::SIGILL, libc::SIGSEGV, libc::SIGBUS, libc::SIGABRT, libc::SIGTRAP];
    // SAFETY: the set is initialised before it is used; all calls only read it afterwards.
    unsafe {
        let mut set = std::mem::zeroed();
        libc::sigfillset(&raw mut set);
        for signal in FAULT_SIGNALS.into_iter().chain([libc::SIGPIPE, libc::SIGTTIN, libc::SIGTTOU]) {
            libc::sigdelset(&raw mut set, signal);
        }
        check(libc::sigprocmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut()).into())?;
        let fd = check(libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK).into())?;
        Ok(OwnedFd::from_raw_fd(fd as RawFd))
    }
}
