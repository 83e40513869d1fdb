//! Both ends of the zygote: the process that forks supervisors, and the daemon's handle to it.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use oci_spec::runtime::LinuxSeccomp;
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use serde::{Deserialize, Serialize};

use super::protocol::{ReceivedMessage, SupervisorStartRequest, receive, send};
use super::run;
use crate::mounts::template::MountTemplate;

/// The binary runs as the zygote if it was started under this name.
const ZYGOTE_PROCESS_NAME: &str = "hoist-supervisor";

/// A request to the zygote.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ZygoteRequest<S> {
    /// Compile these filters, so that supervisors find them already compiled. See [`Zygote::spawn`] for the heir.
    Prepare { filters: Vec<LinuxSeccomp>, heir: Vec<String> },
    /// Fork a supervisor.
    Start(S),
}

/// The daemon's handle to the zygote. Dropping it terminates the zygote, but not the supervisors.
#[derive(Debug)]
pub struct Zygote {
    socket: OwnedFd,
    child: Child,
}

impl Zygote {
    /// Starts a zygote. The program's `main` must begin with [`guard`](crate::guard). `filters` are the system call
    /// filters of most containers; the zygote compiles them once, so that the supervisors do not have to.
    ///
    /// If the daemon dies without dropping this value, the zygote re-executes this program with the name and arguments
    /// in `heir`; if that is empty, it exits.
    ///
    /// # Errors
    /// Fails if the binary cannot be re-executed.
    pub fn spawn(filters: Vec<LinuxSeccomp>, heir: Vec<String>) -> io::Result<Self> {
        let (ours, theirs) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        let program = crate::sealed_self()?;
        let child = Command::new(format!("/proc/self/fd/{}", program.as_raw_fd()))
            .arg0(ZYGOTE_PROCESS_NAME)
            .env_clear()
            .current_dir("/")
            .stdin(Stdio::from(theirs))
            // A supervisor may outlive the reader of the daemon's output.
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        send(&ours, &ZygoteRequest::<SupervisorStartRequest>::Prepare { filters, heir }, &[])?;
        rustix::io::ioctl_fionbio(&ours, true)?;
        Ok(Self { socket: ours, child })
    }

    /// Requests a supervisor, which answers on the first descriptor; see [`SupervisorStartRequest`] for all of them.
    ///
    /// # Errors
    /// `WouldBlock` if the zygote is busy (wait until the socket is writable); `BrokenPipe` or `ConnectionReset` if it
    /// has exited.
    pub fn start(&self, request: &SupervisorStartRequest, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        send(&self.socket, &ZygoteRequest::Start(request), fds)
    }

    /// Returns the zygote's process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl AsFd for Zygote {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl AsRawFd for Zygote {
    fn as_raw_fd(&self) -> std::os::fd::RawFd {
        self.socket.as_raw_fd()
    }
}

impl Drop for Zygote {
    fn drop(&mut self) {
        // Supervisors have their own sessions, and the zygote itself has nothing to clean up.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Becomes the zygote and never returns, if the program was started under that name.
pub(crate) fn run_if_zygote() {
    let is_zygote = std::env::args_os().next().as_deref() == Some(OsStr::new(ZYGOTE_PROCESS_NAME));
    if is_zygote {
        let code = if std::env::args_os().len() == 1 { serve() } else { 2 };
        // SAFETY: ends the process at once; a child must not run its parent's exit handlers.
        unsafe { libc::_exit(code) }
    }
}

fn serve() -> i32 {
    // SAFETY: `spawn` has put the socket at descriptor 0, and nothing else in this process owns it.
    let socket = unsafe { OwnedFd::from_raw_fd(0) };
    // SAFETY: closes descriptors that the parent may have left open; this process has opened none above 2.
    unsafe { libc::syscall(libc::SYS_close_range, 3_u32, u32::MAX, 0_u32) };
    // Descriptor 0 is replaced, so that a supervisor's container never finds the zygote's socket there.
    let Ok(moved) = rustix::io::fcntl_dupfd_cloexec(&socket, 3) else { return 1 };
    if open_null_as_stdin(socket).is_err() || set_signals().is_err() {
        return 1;
    }
    let socket = moved;
    let mut heir = Vec::new();
    let mut template = create_mount_template();
    loop {
        match receive::<ZygoteRequest<SupervisorStartRequest>>(&socket) {
            Ok(Some(ReceivedMessage { message: ZygoteRequest::Start(request), fds })) => {
                supervise(request, fds, &mut template, &socket)
            }
            Ok(Some(ReceivedMessage { message: ZygoteRequest::Prepare { filters, heir: given }, .. })) => {
                heir = given;
                prepare(&filters);
            }
            // The daemon has died.
            Ok(None) => return exec_successor(&heir),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
            Err(_) => return 1,
        }
    }
}

/// Executes the daemon's successor (`heir`), if there is one; returns the exit code if not.
fn exec_successor(heir: &[String]) -> i32 {
    let Some((name, arguments)) = heir.split_first() else { return 0 };
    // The successor must not receive signals that are sent to the daemon's session.
    let _ = rustix::process::setsid();
    let _failed = Command::new("/proc/self/exe").arg0(name).args(arguments).exec();
    1
}

/// Replaces descriptor 0 by `/dev/null`.
fn open_null_as_stdin(stdin: OwnedFd) -> io::Result<()> {
    let null = std::fs::File::open("/dev/null")?;
    let mut stdin = std::mem::ManuallyDrop::new(stdin);
    Ok(rustix::io::dup2(&null, &mut stdin)?)
}

/// Lets the zygote's children be reaped automatically, and unblocks all signals.
fn set_signals() -> nix::Result<()> {
    use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, SigmaskHow, Signal, sigaction, sigprocmask};
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None)?;
    let ignore = SigAction::new(SigHandler::SigIgn, SaFlags::SA_NOCLDWAIT, SigSet::empty());
    // SAFETY: does not install a handler function.
    unsafe { sigaction(Signal::SIGCHLD, &ignore) }?;
    Ok(())
}

/// Does the work that every supervisor would otherwise repeat. Failures are ignored: they recur in the supervisor,
/// which reports them.
fn prepare(filters: &[LinuxSeccomp]) {
    for filter in filters {
        let _ = crate::seccomp::compile(filter);
    }
    let _ = crate::cgroup::CgroupLayout::get();
}

/// Creates the template in a child process, because the zygote must stay in the host's mount namespace. Without a
/// template, as on an initramfs, containers copy that namespace.
fn create_mount_template() -> Option<MountTemplate> {
    let (ours, theirs) =
        rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None).ok()?;
    // SAFETY: this process has a single thread, so the child may do everything that the parent could.
    if unsafe { libc::fork() } == 0 {
        if let Ok(template) = MountTemplate::create() {
            let _ = send(&theirs, &(), &[template.as_fd()]);
        }
        crate::sys::exit_now(0);
    }
    drop(theirs);
    receive::<()>(&ours).ok()??.fds.pop().map(MountTemplate::from)
}

fn supervise(
    request: SupervisorStartRequest,
    fds: Vec<OwnedFd>,
    template: &mut Option<MountTemplate>,
    zygote_socket: &OwnedFd,
) {
    // SAFETY: this process has a single thread, so the child may do everything that the parent could.
    let pid = unsafe { libc::fork() };
    match pid {
        0 => {
            // SAFETY: this is the child's copy of the descriptor; its owner is in a stack frame that never runs again.
            unsafe { libc::close(zygote_socket.as_raw_fd()) };
            run::supervise(request, fds, template.take());
            // SAFETY: ends the process at once, without the zygote's destructors.
            unsafe { libc::_exit(0) }
        }
        -1 => {
            let error = io::Error::last_os_error();
            let reply = super::SupervisorReply::Failed {
                message: format!("cannot start a process for the supervisor: {error}"),
                exit_code: 125,
            };
            if let Some(connection) = fds.first() {
                let _ = send(connection, &reply, &[]);
            }
        }
        _ => {}
    }
}
