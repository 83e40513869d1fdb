//! An optional init process for the container: it starts the command, forwards signals to it, reaps orphans, and exits
//! with the command's exit code. It needs nothing from the image, because it is a fork of this process that never calls
//! `execve`.

use std::ffi::CStr;
use std::io;

use crate::sys;

/// The memory region that holds the command line of this process and of its forks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProcessTitle {
    start: usize,
    end: usize,
}

/// The first process's name, as the container's processes see it.
const INIT_PROCESS_NAME: &CStr = c"init";

impl ProcessTitle {
    /// Finds the command line of this process.
    pub(crate) fn of_current_process() -> io::Result<Self> {
        let stat = std::fs::read_to_string("/proc/self/stat")?;
        // The name in parentheses may contain anything; fields 48 and 49 of proc(5) come after it.
        let fields: Vec<&str> = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3).and_then(|field| field.parse().ok());
        match (field(48), field(49)) {
            (Some(start), Some(end)) if start != 0 && start < end => Ok(Self { start, end }),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, "/proc/self/stat lacks the address of the arguments")),
        }
    }

    /// Replaces the command line with a plain name, so that the container does not see the launcher's arguments.
    fn overwrite(self) {
        let _ = rustix::thread::set_name(INIT_PROCESS_NAME);
        let name = INIT_PROCESS_NAME.to_bytes_with_nul();
        let length = self.end - self.start;
        // SAFETY: the kernel has put the arguments there, on the stack, when this program was executed. The stack is
        // always writable, and nothing in this process reads the arguments again.
        unsafe {
            let place = std::ptr::with_exposed_provenance_mut::<u8>(self.start);
            std::ptr::write_bytes(place, 0, length);
            std::ptr::copy_nonoverlapping(name.as_ptr(), place, name.len().min(length));
        }
    }
}

/// Forks. Returns `Some(pid)` in the process that reaps, `None` in the one that becomes the command.
pub(crate) fn fork_reaper(title: &ProcessTitle) -> io::Result<Option<i32>> {
    // Without a pid namespace, orphans would go to another reaper.
    sys::prctl(libc::PR_SET_CHILD_SUBREAPER, 1, 0)?;
    block_signals(libc::SIG_BLOCK)?;
    title.overwrite();
    // SAFETY: the container's process has a single thread.
    match unsafe { sys::fork(0, None) }? {
        sys::ForkOutcome::Parent { pid, .. } => Ok(Some(pid)),
        sys::ForkOutcome::Child => {
            block_signals(libc::SIG_UNBLOCK)?;
            // The command gets its own process group, in the foreground if there is a terminal. A signal from the
            // terminal then reaches it once, and is not forwarded a second time.
            rustix::process::setpgid(None, None)?;
            foreground();
            sys::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as u64, 0)?;
            Ok(None)
        }
    }
}

fn foreground() {
    let Ok(group) = rustix::process::getpgid(None) else {
        return;
    };
    let stdin = rustix::stdio::stdin();
    // A background process that sets the terminal's foreground group is stopped by SIGTTOU unless the signal is
    // blocked.
    let _ = signal_mask(libc::SIG_BLOCK, &[libc::SIGTTOU]);
    if rustix::termios::isatty(stdin) {
        let _ = rustix::termios::tcsetpgrp(stdin, group);
    }
    let _ = signal_mask(libc::SIG_UNBLOCK, &[libc::SIGTTOU]);
}

/// Signals that report a process's own faults, and are therefore not forwarded to the command.
const FAULT_SIGNALS: [libc::c_int; 6] =
    [libc::SIGFPE, libc::SIGILL, libc::SIGSEGV, libc::SIGBUS, libc::SIGABRT, libc::SIGTRAP];

fn forwarded() -> libc::sigset_t {
    // SAFETY: both functions only write the set, which is large enough by its type.
    unsafe {
        let mut set = std::mem::zeroed();
        libc::sigfillset(&raw mut set);
        for signal in FAULT_SIGNALS {
            libc::sigdelset(&raw mut set, signal);
        }
        set
    }
}

fn block_signals(how: libc::c_int) -> io::Result<()> {
    let set = forwarded();
    // SAFETY: the set is initialised; the old one is not requested.
    if unsafe { libc::sigprocmask(how, &raw const set, std::ptr::null_mut()) } == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

fn signal_mask(how: libc::c_int, signals: &[libc::c_int]) -> io::Result<()> {
    // SAFETY: the set is initialised before it is used; the old one is not requested.
    let result = unsafe {
        let mut set = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        for signal in signals {
            libc::sigaddset(&raw mut set, *signal);
        }
        libc::sigprocmask(how, &raw const set, std::ptr::null_mut())
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Forwards signals and reaps children until the command has exited, then exits with its exit code.
pub(crate) fn reap(command: i32) -> ! {
    // Close everything that the supervisor had open, and the container's own streams too; otherwise a reader would wait
    // for this process.
    let _ = rustix::fs::open("/dev/null", rustix::fs::OFlags::RDWR, rustix::fs::Mode::empty())
        .map(|null| (0..3).for_each(|target| drop(sys::dup_to(std::os::fd::AsRawFd::as_raw_fd(&null), target))));
    sys::close_from(3);
    let set = forwarded();
    loop {
        let mut signal = 0;
        // SAFETY: the set is initialised and `signal` lives through the call.
        if unsafe { libc::sigwait(&raw const set, &raw mut signal) } != 0 {
            continue;
        }
        match signal {
            libc::SIGCHLD => {
                if let Some(code) = reap_all(command) {
                    sys::exit_now(code);
                }
            }
            // The command gets these signals from its terminal.
            libc::SIGTTIN | libc::SIGTTOU | libc::SIGTSTP => {}
            other => drop(sys::kill(command, other)),
        }
    }
}

/// Reaps all children that have exited; returns the command's exit code if it is among them.
fn reap_all(command: i32) -> Option<i32> {
    let mut code = None;
    loop {
        let mut status = 0;
        // SAFETY: `status` lives through the call.
        match unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) } {
            pid if pid > 0 => {
                if pid == command {
                    code = Some(crate::hooks::exit_code(status));
                }
            }
            -1 if io::Error::last_os_error().kind() == io::ErrorKind::Interrupted => {}
            _ => return code,
        }
    }
}
