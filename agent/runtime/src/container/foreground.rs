//! Attaches this process to one that it has started: forwards signals and the terminal, and returns the exit code.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;

use rustix::event::{PollFd, PollFlags};
use rustix::fs::OFlags;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags};
use rustix::termios::{OptionalActions, Termios};

use crate::launch::stdio::open_terminal_peer;
use crate::launch::{ContainerStdio, LaunchedProcess};
use crate::sys;

/// Returns the streams of a process. Without a console socket, its terminal is forwarded by this process.
pub(super) fn stdio(terminal: bool, has_console_socket: bool) -> ContainerStdio {
    if terminal {
        ContainerStdio::Terminal { size: None, forwarded: !has_console_socket }
    } else {
        ContainerStdio::Inherit
    }
}

/// Sends a terminal's master to the console socket.
pub(super) fn send_terminal(socket: &Path, master: &OwnedFd) -> io::Result<()> {
    send_descriptor(socket, b"/dev/ptmx", master)
}

/// Sends the pidfd of a process to the socket of `--pidfd-socket`, if there is one.
pub(super) fn send_pidfd(socket: Option<&Path>, process: &LaunchedProcess) -> Result<(), super::Error> {
    let Some(socket) = socket else { return Ok(()) };
    send_descriptor(socket, b"pidfd", &process.pidfd)
        .map_err(super::io_error(format!("send the pidfd to {}", socket.display())))
}

/// Sends a descriptor with a name, which receivers may display.
fn send_descriptor(socket: &Path, name: &[u8], descriptor: &OwnedFd) -> io::Result<()> {
    let socket = UnixStream::connect(socket)?;
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    let fds = [descriptor.as_fd()];
    control.push(SendAncillaryMessage::ScmRights(&fds));
    rustix::net::sendmsg(&socket, &[IoSlice::new(name)], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Signals that this process receives on behalf of its child, read through a descriptor.
pub(crate) struct ForwardedSignals(OwnedFd);

impl ForwardedSignals {
    /// Blocks the signals from now on. Must be called before the child is started, so that none is lost.
    pub(crate) fn take() -> io::Result<Self> {
        sys::signal_fd().map(Self)
    }

    fn next(&self) -> io::Result<Option<i32>> {
        let mut info = [0u8; 128];
        match rustix::io::read(&self.0, &mut info) {
            Ok(_) => Ok(info.first_chunk().map(|number| i32::from_ne_bytes(*number))),
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Puts the caller's terminal in raw mode, and restores it on drop.
struct RawModeGuard(Option<Termios>);

impl RawModeGuard {
    fn new() -> Self {
        let stdin = rustix::stdio::stdin();
        let Ok(before) = rustix::termios::tcgetattr(stdin) else { return Self(None) };
        let mut raw = before.clone();
        raw.make_raw();
        // The process's terminal leaves line ends to this one.
        raw.output_modes = before.output_modes;
        let _ = rustix::termios::tcsetattr(stdin, OptionalActions::Now, &raw);
        Self(Some(before))
    }
}

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        if let Some(before) = &self.0 {
            let _ = rustix::termios::tcsetattr(rustix::stdio::stdin(), OptionalActions::Now, before);
        }
    }
}

/// Copies between the caller's streams and the process's terminal, if it has one, and forwards signals, until the
/// process exits. Returns its exit code.
pub(crate) fn wait_in_foreground(launched: &LaunchedProcess, signals: &ForwardedSignals) -> io::Result<i32> {
    let terminal = launched.terminal.as_ref();
    let _raw = terminal.map(|_| RawModeGuard::new());
    if let Some(terminal) = terminal {
        copy_size(terminal);
    }
    // The process may close its terminal and open it again.
    let _peer = terminal.map(open_terminal_peer).transpose()?;
    let mut input = terminal.is_some();
    let mut output = terminal.is_some();
    loop {
        let mut fds = vec![PollFd::new(&launched.pidfd, PollFlags::IN), PollFd::new(&signals.0, PollFlags::IN)];
        let stdin = rustix::stdio::stdin();
        if let Some(terminal) = terminal.filter(|_| output) {
            fds.push(PollFd::new(terminal, PollFlags::IN));
            if input {
                fds.push(PollFd::from_borrowed_fd(stdin, PollFlags::IN));
            }
        }
        match rustix::event::poll(&mut fds, None) {
            Ok(_) => {}
            Err(rustix::io::Errno::INTR) => continue,
            Err(error) => return Err(error.into()),
        }
        let ready: Vec<bool> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
        if ready[1] {
            while let Some(signal) = signals.next()? {
                pass_on(signal, launched, terminal);
            }
        }
        if let Some(terminal) = terminal {
            if ready.get(2) == Some(&true) {
                output = copy(terminal.as_fd(), rustix::stdio::stdout());
            }
            if ready.get(3) == Some(&true) {
                input = copy(stdin, terminal.as_fd());
                if !input {
                    // On a terminal, end of input is signalled by the EOF character (Ctrl-D).
                    let _ = rustix::io::write(terminal, b"\x04");
                }
            }
        }
        if ready[0] {
            break;
        }
    }
    if let Some(terminal) = terminal.filter(|_| output) {
        drain(terminal);
    }
    sys::waitpid(launched.pid).map(crate::hooks::exit_code)
}

/// Copies the output that the process wrote before it exited.
fn drain(terminal: &OwnedFd) {
    if rustix::fs::fcntl_setfl(terminal, OFlags::NONBLOCK).is_ok() {
        while copy(terminal.as_fd(), rustix::stdio::stdout()) {}
    }
}

fn pass_on(signal: i32, launched: &LaunchedProcess, terminal: Option<&OwnedFd>) {
    match signal {
        libc::SIGWINCH => {
            if let Some(terminal) = terminal {
                copy_size(terminal);
            }
        }
        libc::SIGCHLD | libc::SIGURG => {}
        other => drop(sys::pidfd_send_signal(launched.pidfd.as_fd(), other)),
    }
}

fn copy_size(terminal: &OwnedFd) {
    if let Ok(size) = rustix::termios::tcgetwinsize(rustix::stdio::stdin()) {
        let _ = rustix::termios::tcsetwinsize(terminal, size);
    }
}

/// Copies the available data; returns false once there will be no more.
fn copy(from: BorrowedFd<'_>, to: BorrowedFd<'_>) -> bool {
    let mut buffer = [0; 8192];
    let length = match rustix::io::read(from, &mut buffer) {
        Ok(0) => return false,
        Ok(length) => length,
        Err(rustix::io::Errno::INTR) => return true,
        // EIO: the other side of the terminal is closed. EAGAIN: no data is left while draining.
        Err(_) => return false,
    };
    let mut rest = &buffer[..length];
    while !rest.is_empty() {
        match rustix::io::write(to, rest) {
            Ok(written) => rest = &rest[written..],
            Err(rustix::io::Errno::INTR) => {}
            Err(_) => return false,
        }
    }
    true
}
