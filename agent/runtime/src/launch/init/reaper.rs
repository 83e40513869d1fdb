//! The loop of the init process: forwards signals to the command, reaps orphans, and exits with the command's code.
//!
//! `build.rs` also compiles this file as a program of its own, so it can use no crates. That program skips the start-up
//! code of `std`, which makes system calls that a container's seccomp profile need not allow.
#![cfg_attr(init_program, no_main)]

use std::ffi::{CStr, c_int, c_void};

/// The name under which the container's processes see their init.
pub const NAME: &CStr = c"init";

/// A socket from which init reads the command's process id. The command waits until init has closed it.
pub const SOCKET_FD: c_int = 3;

pub const SIGCHLD: c_int = 17;
/// SIGTSTP, SIGTTIN and SIGTTOU, which the command gets from its terminal.
pub const TERMINAL_SIGNALS: [c_int; 3] = [20, 21, 22];
const WNOHANG: c_int = 1;
const PR_SET_NAME: c_int = 15;
const FAILURE_EXIT_CODE: c_int = 125;

/// The C library's `sigset_t`.
type SignalSet = [u64; 16];

unsafe extern "C" {
    fn prctl(option: c_int, ...) -> c_int;
    fn read(fd: c_int, buffer: *mut c_void, length: usize) -> isize;
    fn close(fd: c_int) -> c_int;
    fn sigfillset(set: *mut SignalSet) -> c_int;
    fn sigwait(set: *const SignalSet, signal: *mut c_int) -> c_int;
    fn waitpid(pid: c_int, status: *mut c_int, options: c_int) -> c_int;
    safe fn kill(pid: c_int, signal: c_int) -> c_int;
    safe fn _exit(code: c_int) -> !;
}

/// Runs until the command has exited. All signals must be blocked.
pub fn run() -> ! {
    let (mut command, mut all): (c_int, SignalSet) = (0, [0; 16]);
    // SAFETY: the name ends with a zero, both buffers have the sizes that the calls write, and nothing else uses the socket.
    unsafe {
        prctl(PR_SET_NAME, NAME.as_ptr());
        read(SOCKET_FD, (&raw mut command).cast(), size_of::<c_int>());
        close(SOCKET_FD);
        sigfillset(&raw mut all);
    }
    // `kill` takes any other number for a group of processes.
    if command <= 0 {
        _exit(FAILURE_EXIT_CODE);
    }
    loop {
        let mut signal = 0;
        // SAFETY: the set is initialised, and `signal` lives through the call.
        if unsafe { sigwait(&raw const all, &raw mut signal) } != 0 {
            _exit(FAILURE_EXIT_CODE);
        }
        if signal == SIGCHLD {
            reap(command);
        } else if !TERMINAL_SIGNALS.contains(&signal) {
            kill(command, signal);
        }
    }
}

/// Reaps all children that have exited, and exits if the command is one of them.
fn reap(command: c_int) {
    loop {
        let mut status = 0;
        // SAFETY: `status` lives through the call.
        match unsafe { waitpid(-1, &raw mut status, WNOHANG) } {
            ..=0 => return,
            pid if pid != command => {}
            _ => match status & 0x7f {
                0 => _exit(status >> 8 & 0xff),
                signal => _exit(128 + signal),
            },
        }
    }
}

// SAFETY: this is the only `main` of the program.
#[cfg(init_program)]
#[unsafe(no_mangle)]
extern "C" fn main() -> c_int {
    run()
}
