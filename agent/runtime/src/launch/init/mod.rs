//! An optional init process for the container, which needs nothing from the image.
//!
//! Init is confined exactly as the command is, and executes a small program from a file in memory. It then holds nothing
//! of the host, so the container may look into it: cron jobs write to `/proc/1/fd/1` and read `/proc/1/environ`.
//!
//! If the container's seccomp profile denies what init needs, init gets a filter of its own. It then executes nothing and
//! stays untraceable, so that the command cannot make system calls through it.

mod reaper;

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;

use nix::sys::signal::SigSet;
use nix::unistd::ForkResult;

use super::step::{StepError, StepResultExt};
use crate::process::{ProcessPlan, apply};
use crate::seccomp::SeccompFilter;
use crate::{guard, sys};

const PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/init"));

const CAP_SYS_PTRACE: u32 = 19;

const _: () = assert!(
    reaper::SIGCHLD == libc::SIGCHLD
        && matches!(reaper::TERMINAL_SIGNALS, [libc::SIGTSTP, libc::SIGTTIN, libc::SIGTTOU])
);

/// What the container's process needs to become init, prepared before it is forked.
#[derive(Debug)]
pub(crate) struct Init {
    /// `None` if the machine does not allow such a file.
    program: Option<OwnedFd>,
    title: ProcessTitle,
}

impl Init {
    /// Prepares an init for a container whose files have this SELinux label.
    pub(crate) fn new(file_label: Option<&str>) -> io::Result<Self> {
        // Each container gets a copy, because it can change the mode of the file through `/proc/1/exe`.
        let copy = || -> io::Result<OwnedFd> {
            let file = guard::sealed_program(reaper::NAME, PROGRAM)?;
            if let Some(label) = file_label {
                rustix::fs::fsetxattr(&file, "security.selinux", label.as_bytes(), rustix::fs::XattrFlags::empty())?;
            }
            Ok(file)
        };
        Ok(Self { program: copy().ok(), title: ProcessTitle::of_current_process()? })
    }

    /// Moves the program's descriptor to `first` or above.
    pub(crate) fn move_above(&mut self, first: RawFd) -> io::Result<()> {
        let first = first.max(reaper::SOCKET_FD + 1);
        self.program = self.program.as_ref().map(|program| sys::dup_above(program, first)).transpose()?;
        Ok(())
    }

    /// Makes the system calls that can precede the container's seccomp filter, which need not allow them. `private`
    /// are the descriptors that only the command may keep.
    pub(crate) fn prepare(self, private: Vec<RawFd>) -> io::Result<PreparedInit> {
        // Without a pid namespace, orphans would go to another reaper.
        sys::prctl(libc::PR_SET_CHILD_SUBREAPER, 1, 0)?;
        let (init_end, command_end) = UnixStream::pair()?;
        Ok(PreparedInit {
            init: self,
            private,
            init_end: init_end.into(),
            command_end: OwnedFd::from(command_end).into(),
        })
    }

    fn execute(&self, args: &[CString], env: &[CString]) -> ! {
        if let Some(program) = &self.program {
            let args = [&[reaper::NAME.to_owned(), c"--".to_owned()], args].concat();
            sys::fexecve(program.as_fd(), &args, env);
        }
        // A security policy forbids the program. This process does its work, and stays untraceable, because it has the
        // launcher's memory.
        self.title.overwrite();
        sys::close_from(reaper::SOCKET_FD.cast_unsigned() + 1);
        reaper::run()
    }
}

/// Returns the filter that init needs in place of the container's. There is none for a command that could trace even an
/// untraceable init.
pub(crate) fn own_filter<'a>(
    filter: Option<&'a SeccompFilter>,
    process: &ProcessPlan,
) -> Option<&'a [libc::sock_filter]> {
    let can_trace =
        (process.caps.bounding | process.caps.permitted | process.caps.inheritable) & (1 << CAP_SYS_PTRACE) != 0;
    filter?.init_program.as_deref().filter(|_| !can_trace)
}

/// An init with its connection to the command.
pub(crate) struct PreparedInit {
    init: Init,
    private: Vec<RawFd>,
    init_end: OwnedFd,
    /// A file, because a socket would use `sendto` and `recvfrom`, which a profile without networking denies.
    command_end: File,
}

impl PreparedInit {
    /// Turns this process into init, and returns in a child, which is to execute the command.
    pub(crate) fn start(self, args: &[CString], env: &[CString]) -> Result<(), StepError> {
        self.fork_command(args, env, || Ok(()))
    }

    /// Like [`Self::start`], for a process that is not confined yet. Init confines itself with `filter`; the caller must
    /// confine the child.
    pub(crate) fn start_with_filter(
        mut self,
        filter: &[libc::sock_filter],
        process: &ProcessPlan,
        set_groups: bool,
    ) -> Result<(), StepError> {
        // Executing a program would make init traceable.
        self.init.program = None;

        self.fork_command(&[], &[], || {
            apply::set_identity(process, set_groups)?;
            // A change of the user resets this setting.
            sys::prctl(libc::PR_SET_DUMPABLE, 0, 0).step("become untraceable")?;
            sys::prctl(libc::PR_SET_PDEATHSIG, 0, 0).step("clear the parent death signal")?;
            sys::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0).step("set no_new_privs")?;
            sys::seccomp(0, filter).map(drop).step("load the system call filter of the init process")
        })
    }

    /// Returns in the child once init has run `confine_init` and is ready.
    fn fork_command(
        self,
        args: &[CString],
        env: &[CString],
        confine_init: impl FnOnce() -> Result<(), StepError>,
    ) -> Result<(), StepError> {
        const STEP: &str = "start the command under the init process";

        let Self { init, private, init_end, mut command_end } = self;
        SigSet::all().thread_block().step(STEP)?;
        // SAFETY: the container's process has a single thread.
        let forked = unsafe { nix::unistd::fork() };

        if let ForkResult::Parent { child } = forked.step(STEP)? {
            command_end.write_all(&child.as_raw().to_ne_bytes()).step(STEP)?;
            drop(command_end);
            if let Err(error) = confine_init() {
                // The command must not start beside an unconfined init: the socket stays open until this process exits.
                std::mem::forget(init_end);
                return Err(error);
            }

            // One by one, because the filter may deny `close_range`.
            for fd in private {
                // SAFETY: this process never returns to the owners of these descriptors.
                unsafe { libc::close(fd) };
            }
            sys::dup_to(init_end.as_raw_fd(), reaper::SOCKET_FD).step(STEP)?;
            if init_end.as_raw_fd() != reaper::SOCKET_FD {
                drop(init_end);
            }
            init.execute(args, env);
        }

        drop(init_end);
        let _ = sys::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as u64, 0);
        // The command gets its own process group, in the foreground if there is a terminal. A signal from the terminal
        // then reaches it once, and is not forwarded a second time. SIGTTOU must still be blocked for this.
        rustix::process::setpgid(None, None).step(STEP)?;
        let _ = rustix::termios::tcsetpgrp(rustix::stdio::stdin(), rustix::process::getpid());

        // Init sends nothing, and closes its end when it is ready.
        let _ = command_end.read(&mut [0]);
        SigSet::all().thread_unblock().step(STEP)
    }
}

/// The memory region that holds the command line of this process and of its forks.
#[derive(Debug, Clone, Copy)]
struct ProcessTitle {
    start: usize,
    end: usize,
}

impl ProcessTitle {
    /// Finds the command line of this process.
    fn of_current_process() -> io::Result<Self> {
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
        let name = reaper::NAME.to_bytes_with_nul();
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
