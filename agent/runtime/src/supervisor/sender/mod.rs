//! A process that forwards a container's lines to the machine's log or to another machine.
//!
//! A slow or unreachable server must not block the single-threaded supervisor, so a child process does the sending. It
//! reads output in the same form as an attached client ([`frame`]), and may block indefinitely. It exits when the
//! supervisor has exited and everything is sent.

mod collector;
mod fluentd;
mod gelf;
mod journald;
mod lines;
mod outbox;
mod syslog;
mod tls;
mod transport;

use std::io::{self, Read};
use std::os::fd::{AsRawFd, OwnedFd};

use jiff::Timestamp;
use rustix::net::{AddressFamily, SocketFlags, SocketType};

use self::lines::LogLineSplitter;
use super::frame;
use super::protocol::LogForwardTarget;
use crate::sys;

/// A line, or a part of one that is too long.
struct ForwardedLine<'a> {
    /// Whether the line was written to stderr.
    error: bool,
    time: Timestamp,
    /// The text without the line end.
    text: &'a [u8],
    /// Set if the line is longer than this part.
    part: Option<LineFragment>,
}

/// The position of a part in a long line.
#[derive(Debug, Clone, PartialEq, Eq)]
struct LineFragment {
    /// The line's id, which all of its parts share.
    id: u64,
    /// The part's number, starting at 1.
    ordinal: u64,
    last: bool,
}

/// The destination of the lines.
enum LogDestination {
    Journald(journald::JournaldSender),
    Syslog(Box<syslog::SyslogSender>),
    Collector(Box<collector::CollectorSender>),
}

impl LogDestination {
    fn open(target: LogForwardTarget) -> io::Result<Self> {
        Ok(match target {
            LogForwardTarget::Journald(settings) => Self::Journald(journald::JournaldSender::open(settings)?),
            LogForwardTarget::Syslog(settings) => Self::Syslog(Box::new(syslog::SyslogSender::open(settings)?)),
            LogForwardTarget::Collector(settings) => {
                Self::Collector(Box::new(collector::CollectorSender::open(*settings)?))
            }
        })
    }

    /// Sends all lines. Drops those that fail, as there is nowhere to report the error.
    fn serve(self, frames: OwnedFd) {
        match self {
            Self::Journald(mut journald) => read_lines(frames, |line| drop(journald.send(line))),
            Self::Syslog(mut syslog) => {
                read_lines(frames, |line| drop(syslog.send(line)));
                syslog.close();
            }
            Self::Collector(collector) => collector.serve(frames),
        }
    }
}

/// Connects, starts the process and returns the socket that accepts frames. Fails if the destination does not accept
/// the connection.
pub(super) fn start(target: LogForwardTarget) -> io::Result<OwnedFd> {
    let connection = LogDestination::open(target)?;
    let (ours, theirs) = rustix::net::socketpair(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    // SAFETY: this process has a single thread, so the child may do everything that the parent could.
    match unsafe { libc::fork() } {
        0 => {
            let _ = rustix::thread::set_name(c"hoist-log");
            keep_only(&theirs, &connection);
            end_after_supervisor();
            connection.serve(theirs);
            sys::exit_now(0)
        }
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(ours),
    }
}

/// Closes all other descriptors inherited from the supervisor, so that attached clients, for example, notice when it
/// exits.
fn keep_only(frames: &OwnedFd, connection: &LogDestination) {
    let used = match connection {
        LogDestination::Journald(journald) => Some(journald.descriptor()),
        LogDestination::Syslog(syslog) => Some(syslog.descriptor()),
        LogDestination::Collector(collector) => collector.descriptor(),
    };
    sys::close_all_except(3, [frames.as_raw_fd(), used.unwrap_or(frames.as_raw_fd())]);
}

/// Limits the time for sending the remaining lines after the supervisor has ended: the server may never accept them.
fn end_after_supervisor() {
    use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};
    extern "C" fn end_soon(_: libc::c_int) {
        // SAFETY: alarm may be called in a signal handler. Its signal ends the process.
        unsafe { libc::alarm(10) };
    }
    let action = SigAction::new(SigHandler::Handler(end_soon), SaFlags::SA_RESTART, SigSet::empty());
    // SAFETY: the handler only makes one system call.
    let _ = unsafe { sigaction(Signal::SIGUSR1, &action) };
    let _ = sys::prctl(libc::PR_SET_PDEATHSIG, libc::SIGUSR1 as u64, 0);
}

fn read_lines(frames: OwnedFd, mut send: impl FnMut(&ForwardedLine<'_>)) {
    let mut frames = io::BufReader::with_capacity(frame::MAX_FRAME_BYTES, std::fs::File::from(frames));
    let mut lines = [LogLineSplitter::default(), LogLineSplitter::default()];
    let mut data = Vec::new();
    loop {
        let mut header = [0; frame::FRAME_HEADER_LEN];
        if frames.read_exact(&mut header).is_err() {
            break;
        }
        let Some((kind, length)) = frame::parse(&header) else { break };
        data.resize(length.min(frame::MAX_FRAME_BYTES), 0);
        if frames.read_exact(&mut data).is_err() {
            break;
        }
        let error = kind == frame::STDERR;
        lines[usize::from(error)].take(error, &data, &mut send);
    }
    for (lines, error) in lines.iter_mut().zip([false, true]) {
        lines.finish(error, &mut send);
    }
}
