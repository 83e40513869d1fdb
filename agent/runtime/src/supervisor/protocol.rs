//! The messages between a daemon, the zygote and supervisors: JSON over `SOCK_SEQPACKET`, one message per packet, with
//! descriptors beside it. A message that is too long for a packet is sent as a memory file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use super::collector::CollectorSettings;
use crate::checkpoint::Criu;
use crate::launch::TerminalSize;
use hoist_toolbox::json;
use jiff::Timestamp;
use oci_spec::runtime::Process;
use rustix::fs::{MemfdFlags, Mode, OFlags, SealFlags};
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, SocketAddrUnix, SocketFlags, SocketType,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A request to the zygote for a supervisor for one container. The first descriptor sent with it is the connection on
/// which the supervisor answers (as on one that sent [`SupervisorRequest::Watch`]); the others are attach streams, one for each
/// of `attach`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SupervisorStartRequest {
    /// The container's id.
    pub id: String,
    /// The run directory, which contains the spec; the socket and the exit file are created there.
    pub run_dir: PathBuf,
    /// See [`LaunchOptions::bundle`](crate::launch::LaunchOptions::bundle).
    pub bundle: PathBuf,
    /// The root file system.
    pub rootfs: RootfsSpec,
    /// The cgroup's path.
    pub cgroup: String,
    /// See [`LaunchOptions::init`](crate::launch::LaunchOptions::init).
    pub init: bool,
    /// Gives the container a terminal.
    pub tty: bool,
    /// The terminal's size.
    pub size: Option<TerminalSize>,
    /// Keeps stdin open; otherwise it is `/dev/null`.
    pub open_stdin: bool,
    /// Closes stdin when the first client that had it disconnects or ends its input.
    pub stdin_once: bool,
    /// Where output is logged; `None` keeps no log.
    pub log: Option<LogFileSettings>,
    /// Where output is also forwarded.
    #[serde(default)]
    pub send: Option<LogForwardSettings>,
    /// The streams of each client that is attached from the beginning.
    pub attach: Vec<AttachedStreamSet>,
    /// Runs the container with this runtime instead of Hoist's own.
    #[serde(default)]
    pub runtime: Option<ExternalOciRuntime>,
    /// Restores its processes from a checkpoint instead of starting its command.
    #[serde(default)]
    pub restore: Option<CheckpointSource>,
}

/// A checkpoint to restore a container from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointSource {
    /// The `criu` binary that restores the container.
    pub criu: Criu,
    /// The directory that [`dump`](crate::checkpoint::dump) has written.
    pub images: PathBuf,
    /// CRIU's log file; its other working files are placed beside it.
    pub log: PathBuf,
}

/// Another OCI runtime, used through its command line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalOciRuntime {
    /// The absolute path of the runtime's binary.
    pub program: PathBuf,
    /// Arguments that precede the runtime's own command.
    pub args: Vec<String>,
}

/// The serialised form of [`Rootfs`](crate::launch::Rootfs).
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum RootfsSpec {
    /// An existing directory.
    Path(PathBuf),
    /// Read-only layers and a writable one.
    Overlay {
        /// The read-only layers, topmost first.
        lower: Vec<PathBuf>,
        /// The directory that receives the container's changes.
        upper: PathBuf,
        /// overlayfs's scratch directory.
        work: PathBuf,
        /// Never syncs to the disk.
        #[serde(default)]
        volatile: bool,
    },
}

/// Rotation of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogFileSettings {
    /// The newest file; older ones get `.1`, `.2`, ….
    pub path: PathBuf,
    /// Size in bytes after which a new file is started; `None` means never.
    pub max_size: Option<u64>,
    /// How many files are kept, at least one.
    pub max_files: u32,
    /// Whether older files are compressed and end in `.gz`. The comment in their header is the inode that the file had
    /// before.
    #[serde(default)]
    pub compress: bool,
    /// What each record has as `attrs`, for programs that collect the files.
    #[serde(default)]
    pub attributes: BTreeMap<String, String>,
}

/// How output is forwarded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogForwardSettings {
    /// The receiver.
    pub target: LogForwardTarget,
    /// The number of bytes buffered for the receiver before output is dropped; with `None`, the container blocks
    /// instead.
    pub buffer: Option<usize>,
}

/// A receiver of log lines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogForwardTarget {
    /// systemd's journal.
    Journald(JournaldSettings),
    /// A syslog server.
    Syslog(SyslogSettings),
    /// A GELF or Fluentd server.
    Collector(Box<CollectorSettings>),
}

/// systemd's journal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournaldSettings {
    /// The path of the journal's socket.
    pub socket: PathBuf,
    /// Fields that are added to every line.
    pub fields: Vec<(String, String)>,
}

/// A syslog server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyslogSettings {
    /// The server's address.
    pub address: SyslogAddress,
    /// The format of the messages.
    pub format: SyslogFormat,
    /// The syslog facility, from 0 to 23.
    pub facility: u8,
    /// The tag that identifies the sender.
    pub tag: String,
    /// This machine's host name.
    pub host_name: String,
}

/// The address of a syslog server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyslogAddress {
    /// This machine's own server, at one of the usual paths.
    Local,
    /// A datagram socket.
    Datagram(PathBuf),
    /// A stream socket.
    Stream(PathBuf),
    /// A UDP host and port.
    Udp(String),
    /// A TCP host and port.
    Tcp(String),
    /// Host and port, and the certificates to use.
    Tls(String, SyslogTls),
}

/// The certificates with which a syslog server and this machine identify themselves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyslogTls {
    /// The authorities that the server's certificate must come from; by default, the machine's own.
    pub ca: Option<PathBuf>,
    /// This machine's certificate.
    pub cert: Option<PathBuf>,
    /// The private key of that certificate.
    pub key: Option<PathBuf>,
    /// Accepts any certificate from the server.
    pub skip_verify: bool,
}

/// The format of syslog messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyslogFormat {
    /// The format that programs use for their own machine's syslog.
    Unix,
    /// RFC 3164.
    Rfc3164,
    /// RFC 5424, with times to the second.
    Rfc5424,
    /// RFC 5424, with times to the microsecond.
    Rfc5424Micro,
}

/// The streams that a client wants.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AttachedStreamSet {
    /// Whether the client sends input.
    pub stdin: bool,
    /// Whether the client receives standard output.
    pub stdout: bool,
    /// Whether the client receives standard error.
    pub stderr: bool,
}

/// A request to a supervisor.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum SupervisorRequest {
    /// Reports the current state and all further events.
    Watch,
    /// Reports (with [`SupervisorReply::Grown`]) that the log has grown, and closes the connection once it cannot grow any more.
    WatchLog,
    /// Attaches a new client, whose stream socket is sent along; see [`frame`](super::frame).
    Attach {
        /// The client's streams.
        #[serde(flatten)]
        wants: AttachedStreamSet,
        /// Whether the client reads the log first. Its stream then begins with the unfinished lines, which the log
        /// lacks, and the reply is [`SupervisorReply::Attached`]. A supervisor of an earlier release does neither.
        #[serde(default)]
        continues_log: bool,
    },
    /// Returns which pipes are the container's streams.
    Streams,
    /// Sets the terminal's size.
    Resize(TerminalSize),
    /// Sends a signal to the first process; on a connection that started an exec, to the exec's.
    Signal {
        /// The signal's number.
        signal: i32,
    },
    /// Freezes or resumes all processes through the other runtime that created the container.
    Freeze {
        /// True to freeze the processes, false to resume them.
        frozen: bool,
    },
    /// Starts an additional process. From then on the connection belongs to that process: it receives
    /// [`SupervisorReply::Started`] (with the terminal's master) and [`SupervisorReply::Exited`]. Without a terminal, stdin, stdout and
    /// stderr are sent along.
    Exec {
        /// The command.
        process: Box<Process>,
        /// Allocates a terminal for the process.
        tty: bool,
        /// The terminal's size.
        size: Option<TerminalSize>,
        /// Kills all of the process's descendants when it exits, for whatever reason. A supervisor of an earlier
        /// release kills only the process itself.
        #[serde(default)]
        contained: bool,
    },
}

/// A supervisor's reply.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case")]
pub enum SupervisorReply {
    /// The request succeeded.
    Done,
    /// The request failed.
    Refused {
        /// The error message.
        message: String,
    },
    /// A client was attached that continues the log.
    Attached {
        /// Records up to this time are only in the log; the client's stream has the rest.
        log_end: Timestamp,
    },
    /// The command is running.
    Started {
        /// The command's process id on the host.
        pid: i32,
        /// The start time.
        at: Timestamp,
    },
    /// The command could not be started.
    Failed {
        /// The error with all its causes.
        message: String,
        /// The exit code for the error: 125, 126 or 127.
        exit_code: i32,
    },
    /// The kernel has killed one of the processes for lack of memory.
    Oom,
    /// The log has grown.
    Grown,
    /// The inodes of the pipes that are stdin, stdout and stderr.
    Streams {
        /// The inodes of stdin, stdout and stderr, in that order.
        inodes: [Option<u64>; 3],
    },
    /// The command has exited.
    Exited(ProcessExit),
}

/// How a command exited.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProcessExit {
    /// The exit code; 128 plus the signal's number if a signal killed it.
    pub code: i32,
    /// The signal that killed the command, if any.
    pub signal: Option<i32>,
    /// Whether the kernel has killed one of the processes for lack of memory.
    pub oom_killed: bool,
    /// When the command was started.
    pub started_at: Timestamp,
    /// When the command exited.
    pub finished_at: Timestamp,
}

/// A message and the descriptors that were sent with it.
#[derive(Debug)]
pub struct ReceivedMessage<T> {
    /// The message.
    pub message: T,
    /// The descriptors, in the order of sending.
    pub fds: Vec<OwnedFd>,
}

/// A packet must fit the default socket buffer together with the kernel's own overhead.
const MAX_INLINE_MESSAGE_BYTES: usize = 64 << 10;
/// The maximum length of a message in a file. The kernel also limits the arguments and environment of a process.
const MAX_SPILLED_MESSAGE_BYTES: u64 = 16 << 20;
const MAX_MESSAGE_FDS: usize = 32;
const INLINE_MESSAGE_TAG: u8 = b'i';
const SPILLED_MESSAGE_TAG: u8 = b's';

/// Sends one message. Fails with `WouldBlock` on a non-blocking socket whose reader is slow.
///
/// # Errors
/// Returns the errors of sendmsg(2), memfd_create(2) and write(2).
pub fn send<T: Serialize>(socket: impl AsFd, message: &T, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    if json.len() <= MAX_INLINE_MESSAGE_BYTES {
        return send_raw(socket, &[IoSlice::new(&[INLINE_MESSAGE_TAG]), IoSlice::new(&json)], fds);
    }
    let file = rustix::fs::memfd_create("message", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
    let mut file = File::from(file);
    file.write_all(&json)?;
    // Seal the file, because the reader relies on its length not changing.
    rustix::fs::fcntl_add_seals(&file, SealFlags::WRITE | SealFlags::SHRINK | SealFlags::GROW)?;
    let mut all = vec![file.as_fd()];
    all.extend_from_slice(fds);
    send_raw(socket, &[IoSlice::new(&[SPILLED_MESSAGE_TAG])], &all)
}

fn send_raw(socket: impl AsFd, parts: &[IoSlice<'_>], fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    if fds.len() > MAX_MESSAGE_FDS {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "too many descriptors for one message"));
    }
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_MESSAGE_FDS))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(fds));
    }
    loop {
        match rustix::net::sendmsg(&socket, parts, &mut control, SendFlags::NOSIGNAL) {
            Ok(_) => return Ok(()),
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Receives one message; returns `None` if the other side has closed the connection.
///
/// # Errors
/// Returns the errors of recvmsg(2), or `InvalidData` if the data is not a message.
pub fn receive<T: DeserializeOwned>(socket: impl AsFd) -> io::Result<Option<ReceivedMessage<T>>> {
    let mut buffer = vec![0; MAX_INLINE_MESSAGE_BYTES + 1];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_MESSAGE_FDS + 1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = loop {
        let mut parts = [IoSliceMut::new(&mut buffer)];
        match rustix::net::recvmsg(&socket, &mut parts, &mut control, RecvFlags::CMSG_CLOEXEC) {
            Ok(received) => break received,
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    };
    let mut fds: Vec<OwnedFd> = control
        .drain()
        .filter_map(|message| match message {
            RecvAncillaryMessage::ScmRights(fds) => Some(fds),
            _ => None,
        })
        .flatten()
        .collect();
    let bad = |why: &str| io::Error::new(io::ErrorKind::InvalidData, why.to_owned());
    match buffer[..received.bytes].split_first() {
        None => Ok(None),
        Some((&INLINE_MESSAGE_TAG, json)) => Ok(Some(ReceivedMessage { message: json::from_slice(json)?, fds })),
        Some((&SPILLED_MESSAGE_TAG, _)) if !fds.is_empty() => {
            let mut json = Vec::new();
            let mut file = File::from(fds.remove(0)).take(MAX_SPILLED_MESSAGE_BYTES);
            io::Seek::rewind(file.get_mut())?;
            file.read_to_end(&mut json)?;
            Ok(Some(ReceivedMessage { message: json::from_slice(&json)?, fds }))
        }
        Some(_) => Err(bad("unknown message format")),
    }
}

/// Connects to the supervisor of the container whose run directory is `run_dir`. The connection does not block.
///
/// # Errors
/// `NotFound` or `ConnectionRefused` if the container has no supervisor.
pub fn connect(run_dir: &Path) -> io::Result<OwnedFd> {
    // A socket's address has room for 107 bytes only; a path through the directory's descriptor always fits.
    let dir = rustix::fs::open(run_dir, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let path = format!("/proc/self/fd/{}/{}", std::os::fd::AsRawFd::as_raw_fd(&dir), super::SUPERVISOR_SOCKET);
    let socket = rustix::net::socket_with(
        AddressFamily::UNIX,
        SocketType::SEQPACKET,
        SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
        None,
    )?;
    rustix::net::connect(&socket, &SocketAddrUnix::new(path.as_str())?)?;
    Ok(socket)
}

/// Returns how the container whose run directory is `run_dir` exited, if it has.
///
/// # Errors
/// Fails if the file cannot be read or is incomplete.
pub fn read_exit(run_dir: &Path) -> io::Result<Option<ProcessExit>> {
    match std::fs::read(run_dir.join(super::EXIT_FILE)) {
        Ok(json) => Ok(Some(json::from_slice(&json)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn pair() -> (OwnedFd, OwnedFd) {
        rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None).unwrap()
    }

    #[test]
    fn messages_of_any_length_arrive_with_their_descriptors() {
        let (here, there) = pair();
        for length in [10, MAX_INLINE_MESSAGE_BYTES, 3 << 20] {
            let message = SupervisorReply::Refused { message: "x".repeat(length) };
            let (reader, mut writer) = std::io::pipe().unwrap();
            send(&here, &message, &[reader.as_fd()]).unwrap();
            drop(reader);
            let mut received = receive::<SupervisorReply>(&there).unwrap().unwrap();
            assert_eq!(received.message, message);
            assert_eq!(received.fds.len(), 1);
            writer.write_all(b"through").unwrap();
            drop(writer);
            let mut text = String::new();
            File::from(received.fds.remove(0)).read_to_string(&mut text).unwrap();
            assert_eq!(text, "through");
        }
        drop(here);
        assert!(receive::<SupervisorReply>(&there).unwrap().is_none());
    }

    #[test]
    fn attach_is_understood_across_releases() {
        #[derive(Serialize, Deserialize)]
        #[serde(tag = "op", rename_all = "snake_case")]
        enum EarlierRequest {
            Attach(AttachedStreamSet),
        }

        let (here, there) = pair();
        let sent = AttachedStreamSet { stdin: true, stdout: false, stderr: true };

        send(&here, &SupervisorRequest::Attach { wants: sent, continues_log: true }, &[]).unwrap();
        let EarlierRequest::Attach(wants) = receive(&there).unwrap().unwrap().message;
        assert_eq!(wants, sent);

        send(&here, &EarlierRequest::Attach(sent), &[]).unwrap();
        let received = receive(&there).unwrap().unwrap().message;
        assert_matches!(received, SupervisorRequest::Attach { wants, continues_log: false } if wants == sent);
    }

    #[test]
    fn malformed_messages_are_rejected() {
        let (here, there) = pair();
        for bytes in [&b"x"[..], b"i{", b"s"] {
            rustix::net::send(&here, bytes, SendFlags::empty()).unwrap();
            assert!(receive::<SupervisorReply>(&there).is_err());
        }
    }

    #[test]
    fn frozen_records_open_whole() {
        hoist_frozen::check::<super::ProcessExit>("container-exit");
    }
}
