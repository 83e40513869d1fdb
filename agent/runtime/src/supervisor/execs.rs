//! Additional processes in the container, each with the connection that requested it.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use jiff::Timestamp;
use oci_spec::runtime::{Process, Spec};
use rustix::process::{Pid, WaitOptions};

use super::family;
use super::other::ExternalRuntimeContainer;
use super::protocol::{ProcessExit, SupervisorReply, send};
use crate::cgroup::CgroupPath;
use crate::launch::{ContainerStdio, ExecIntoOptions, LaunchError, TerminalSize, exec_into};

/// A process that was started by `Request::SupervisedExec`.
pub(super) struct SupervisedExec {
    pid: i32,
    pidfd: OwnedFd,
    started_at: Timestamp,
    /// The container's cgroup, if the process's descendants must be killed when it exits.
    contained: Option<CgroupPath>,
}

/// The container in which an exec runs.
pub(super) struct ExecContainer<'a> {
    pub init: i32,
    pub spec: &'a Spec,
    pub cgroup: &'a CgroupPath,
    /// The external OCI runtime that created the container, if any.
    pub other: Option<&'a ExternalRuntimeContainer>,
}

impl SupervisedExec {
    /// Starts the process and reports that on `connection`.
    pub(super) fn start(
        connection: &OwnedFd,
        target: &ExecContainer<'_>,
        process: &Process,
        terminal: Option<Option<TerminalSize>>,
        fds: Vec<OwnedFd>,
    ) -> Option<Self> {
        let mut fds = fds.into_iter();
        let stdio = match (terminal, fds.next(), fds.next(), fds.next()) {
            (Some(size), ..) => ContainerStdio::Terminal { size, forwarded: false },
            (None, Some(stdin), Some(stdout), Some(stderr)) => {
                chown_pipes(process, [&stdin, &stdout, &stderr]);
                ContainerStdio::Streams { stdin, stdout, stderr }
            }
            _ => {
                let message = "the streams of the process are missing".to_owned();
                let _ = send(connection, &SupervisorReply::Failed { message, exit_code: 125 }, &[]);
                return None;
            }
        };
        let launched = match target.other {
            Some(other) => other.exec(process, stdio),
            None => exec_into(ExecIntoOptions {
                init: target.init,
                process,
                spec: target.spec,
                stdio,
                cgroup: target.cgroup.clone(),
                pass_fds: Vec::new(),
            }),
        };
        match launched {
            Ok(launched) => {
                let started_at = Timestamp::now();
                let terminal: Vec<BorrowedFd<'_>> = launched.terminal.iter().map(AsFd::as_fd).collect();
                let _ = send(connection, &SupervisorReply::Started { pid: launched.pid, at: started_at }, &terminal);
                Some(Self { pid: launched.pid, pidfd: launched.pidfd, started_at, contained: None })
            }
            Err(error) => {
                let _ = send(connection, &failure_reply(&error), &[]);
                None
            }
        }
    }

    /// Arranges for all of the process's descendants to be killed when it exits.
    pub(super) fn contained(self, cgroup: &CgroupPath) -> Self {
        Self { contained: Some(cgroup.clone()), ..self }
    }

    pub(super) fn pidfd(&self) -> BorrowedFd<'_> {
        self.pidfd.as_fd()
    }

    pub(super) fn pid(&self) -> i32 {
        self.pid
    }

    pub(super) fn signal(&self, signal: i32) -> io::Result<()> {
        if let Some(cgroup) = self.contained.as_ref().filter(|_| signal == libc::SIGKILL) {
            // While the process is alive, descendants that have left its session can still be recognised as its
            // children.
            family::kill(self.pid, cgroup);
        }
        send_signal(&self.pidfd, signal)
    }

    /// Called when the client that requested the process has disconnected. Nothing else would kill a contained process.
    pub(super) fn abandon(&self) {
        if self.contained.is_some() {
            // The process may have exited in the meantime.
            let _ = self.signal(libc::SIGKILL);
        }
    }

    /// Returns the process's exit code once it has exited.
    pub(super) fn reap(&self) -> Option<ProcessExit> {
        let exit = reap(self.pid, self.started_at)?;
        if let Some(cgroup) = &self.contained {
            family::kill(self.pid, cgroup);
        }
        Some(exit)
    }
}

/// Makes the process's user the owner of the pipes, as it may open them by name (`/dev/stdout`). Streams that are not
/// pipes do not belong to us.
pub(super) fn chown_pipes(process: &Process, streams: [&OwnedFd; 3]) {
    let owner = Some(rustix::fs::Uid::from_raw(process.user().uid()));
    for stream in streams {
        let kind = rustix::fs::fstat(stream).map(|stat| rustix::fs::FileType::from_raw_mode(stat.st_mode));
        if kind.is_ok_and(|kind| kind.is_fifo()) {
            // Ignore errors: only a process that opens the pipes by name needs to own them.
            let _ = rustix::fs::fchown(stream, owner, None);
        }
    }
}

pub(super) fn send_signal(pidfd: &OwnedFd, signal: i32) -> io::Result<()> {
    use std::os::fd::AsRawFd;
    // Real-time signals have no name in `rustix::process::Signal`, and users may send any signal.
    // SAFETY: the system call reads nothing through its null pointer.
    let result = unsafe {
        libc::syscall(libc::SYS_pidfd_send_signal, pidfd.as_raw_fd(), signal, std::ptr::null::<libc::siginfo_t>(), 0)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns how the child `pid` exited, or `None` while it runs.
pub(super) fn reap(pid: i32, started_at: Timestamp) -> Option<ProcessExit> {
    let (_, status) = rustix::process::waitpid(Pid::from_raw(pid), WaitOptions::NOHANG).ok()??;
    let signal = status.terminating_signal();
    let code = signal.map_or(status.exit_status().unwrap_or(255), |signal| 128 + signal);
    Some(ProcessExit { code, signal, oom_killed: false, started_at, finished_at: Timestamp::now() })
}

/// Converts a failure to the protocol's reply: the error with all its causes.
pub(super) fn failure_reply(error: &LaunchError) -> SupervisorReply {
    SupervisorReply::Failed { message: hoist_toolbox::chain(error), exit_code: error.exit_code() }
}
