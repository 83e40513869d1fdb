//! A supervisor's main loop: launches the container, serves requests, and reports its exit.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use hoist_toolbox::AtomicWrite;
use hoist_toolbox::json;
use jiff::Timestamp;
use oci_spec::runtime::{LinuxNamespaceType, Spec};
use rustix::event::{PollFd, PollFlags};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

use super::execs::{ExecContainer, SupervisedExec, chown_pipes, failure_reply, reap, send_signal};
use super::logfile::LogFile;
use super::other::{ExternalRuntimeContainer, reap_orphans};
use super::output::{StreamMultiplexer, StreamPollSource};
use super::protocol::{
    ProcessExit, ReceivedMessage, RootfsSpec, SupervisorReply, SupervisorRequest, SupervisorStartRequest, receive, send,
};
use super::{EXIT_FILE, SPEC_FILE, SUPERVISOR_SOCKET, sender};
use crate::cgroup::{Cgroup, CgroupPath};
use crate::checkpoint::{RestoreOptions, restore};
use crate::launch::parent::{self, ExtraLaunchOptions};
use crate::launch::{ContainerStdio, LaunchError, LaunchOptions, LaunchedProcess, Rootfs};
use crate::mounts::template::MountTemplate;

/// How long a container runs before its supervisor returns memory that only the start needed.
const HEAP_TRIM_DELAY: std::time::Duration = std::time::Duration::from_millis(200);
/// How long the supervisor of an exited container waits for the log server to accept the remaining lines.
const LOG_FLUSH_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// Runs as the supervisor of one container, and returns when it has finished. See [`SupervisorStartRequest`] for `fds`.
pub(super) fn supervise(request: SupervisorStartRequest, mut fds: Vec<OwnedFd>, template: Option<MountTemplate>) {
    if fds.is_empty() {
        return;
    }
    let first = fds.remove(0);
    let prepared = settle(&request.run_dir)
        .and_then(|listener| Ok((listener, request.log.clone().map(LogFile::open).transpose()?)))
        .and_then(|(listener, log)| {
            let mut streaming = StreamMultiplexer::new(log, request.open_stdin, request.stdin_once);
            for (socket, wants) in fds.into_iter().zip(&request.attach) {
                streaming.add_client(socket, *wants)?;
            }
            if let Some(send) = &request.send {
                streaming.add_log_forwarder(sender::start(send.target.clone())?, send.buffer)?;
            }
            Ok((listener, streaming))
        });
    let (listener, mut streaming) = match prepared {
        Ok(prepared) => prepared,
        Err(error) => {
            let _ = send(
                &first,
                &SupervisorReply::Failed {
                    message: format!("cannot prepare the container's streams: {error}"),
                    exit_code: 125,
                },
                &[],
            );
            return;
        }
    };
    let other =
        request.runtime.as_ref().map(|runtime| ExternalRuntimeContainer::new(runtime, &request.id, &request.run_dir));
    let (launched, cgroup, all_end) = match start(&request, other.as_ref(), template, &mut streaming) {
        Ok(started) => started,
        Err(error) => {
            let _ = std::fs::remove_file(SUPERVISOR_SOCKET);
            let _ = send(&first, &failure_reply(&error), &[]);
            return;
        }
    };
    let started_at = Timestamp::now();
    let _ = send(&first, &SupervisorReply::Started { pid: launched.pid, at: started_at }, &[]);
    // Where the kernel offers no watch (no memory controller), it enforces no memory limit either.
    let oom = Cgroup::open(&cgroup).and_then(|cgroup| cgroup.oom_watch()).ok();
    let mut supervisor = Supervisor {
        pid: launched.pid,
        pidfd: launched.pidfd,
        started_at,
        cgroup,
        all_end,
        other: other.map(|other| (other, request.bundle)),
        oom,
        oom_kills: 0,
        listener,
        connections: vec![ControlConnection { socket: first, role: ConnectionRole::Watches, gone: false }],
        streaming,
    };
    supervisor.look_after();
}

/// Starts a new session, changes to the container's directory and opens the supervisor's socket there.
fn settle(run_dir: &Path) -> io::Result<OwnedFd> {
    rustix::process::setsid()?;
    set_signals()?;
    let _ = rustix::thread::set_name(c"hoist-super");
    // A socket's address has room for only 107 bytes, so its directory must be the working directory.
    rustix::process::chdir(run_dir)?;
    let listener = rustix::net::socket_with(
        AddressFamily::UNIX,
        SocketType::SEQPACKET,
        SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
        None,
    )?;
    let _ = std::fs::remove_file(EXIT_FILE);
    let _ = std::fs::remove_file(SUPERVISOR_SOCKET);
    rustix::net::bind(&listener, &SocketAddrUnix::new(SUPERVISOR_SOCKET)?)?;
    rustix::net::listen(&listener, 64)?;
    Ok(listener)
}

/// Keeps signals such as `SIGTERM` from ending the supervisor, which must live as long as its container. The handlers
/// do nothing; unlike ignored signals, they are not inherited by the container.
fn set_signals() -> io::Result<()> {
    use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};
    extern "C" fn nothing(_: libc::c_int) {}
    let handler = SigAction::new(SigHandler::Handler(nothing), SaFlags::SA_RESTART, SigSet::empty());
    let default = SigAction::new(SigHandler::SigDfl, SaFlags::empty(), SigSet::empty());
    for signal in [Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM, Signal::SIGPIPE] {
        // SAFETY: the handler does nothing, so it may run anywhere.
        unsafe { sigaction(signal, &handler) }?;
    }
    // SAFETY: installs no handler function.
    unsafe { sigaction(Signal::SIGCHLD, &default) }?;
    Ok(())
}

/// Wakes the supervisor when orphans of another runtime exit: a handler that does nothing interrupts `poll`.
fn watch_children() -> io::Result<()> {
    use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};
    extern "C" fn nothing(_: libc::c_int) {}
    let handler = SigAction::new(SigHandler::Handler(nothing), SaFlags::SA_RESTART, SigSet::empty());
    // SAFETY: the handler does nothing, so it may run anywhere.
    unsafe { sigaction(Signal::SIGCHLD, &handler) }?;
    Ok(())
}

fn start(
    request: &SupervisorStartRequest,
    other: Option<&ExternalRuntimeContainer>,
    template: Option<MountTemplate>,
    streaming: &mut StreamMultiplexer,
) -> Result<(LaunchedProcess, CgroupPath, bool), LaunchError> {
    let step = |what: &str| {
        let what = what.to_owned();
        move |source: io::Error| LaunchError::Step { what, source }
    };
    let spec = load_spec().map_err(step("reading the container's spec"))?;
    let cgroup = CgroupPath::new(&request.cgroup).map_err(|error| LaunchError::Invalid(error.to_string()))?;
    let pipe = || io::pipe().map(|(r, w)| (OwnedFd::from(r), OwnedFd::from(w))).map_err(step("making a pipe"));
    let mut ours = None;
    let stdio = if request.tty {
        ContainerStdio::Terminal { size: request.size, forwarded: false }
    } else {
        let (stdin, feed) = if request.open_stdin {
            let (read, write) = pipe()?;
            (read, Some(write))
        } else {
            (File::open("/dev/null").map_err(step("opening /dev/null"))?.into(), None)
        };
        let (out_read, stdout) = pipe()?;
        let (err_read, stderr) = pipe()?;
        if let Some(process) = spec.process() {
            chown_pipes(process, [&stdin, &stdout, &stderr]);
        }
        ours = Some((feed, out_read, err_read));
        ContainerStdio::Streams { stdin, stdout, stderr }
    };
    let rootfs = match &request.rootfs {
        RootfsSpec::Path(path) => Rootfs::Path(path.clone()),
        RootfsSpec::Overlay { lower, upper, work, volatile } => {
            Rootfs::Overlay { lower: lower.clone(), upper: upper.clone(), work: work.clone(), volatile: *volatile }
        }
    };
    let mut launched = match (other, &request.restore) {
        (Some(other), _) => {
            watch_children().map_err(step("setting signals"))?;
            let label = spec.linux().as_ref().and_then(|linux| linux.mount_label().as_deref());
            other.launch(&rootfs, &request.bundle, label, stdio)?
        }
        (None, Some(from)) => {
            let ContainerStdio::Streams { stdin, stdout, stderr } = stdio else {
                return Err(LaunchError::Invalid("a container with a terminal cannot be restored".into()));
            };
            restore(
                &from.criu,
                RestoreOptions {
                    id: &request.id,
                    spec: &spec,
                    bundle: &request.bundle,
                    rootfs,
                    images: &from.images,
                    log: &from.log,
                    streams: [stdin, stdout, stderr],
                    cgroup: &cgroup,
                },
            )?
        }
        (None, None) => {
            let options = LaunchOptions {
                id: &request.id,
                spec: &spec,
                bundle: &request.bundle,
                rootfs,
                stdio,
                cgroup: cgroup.clone(),
                init: request.init,
                mounts: Vec::new(),
                pass_fds: Vec::new(),
            };
            parent::start(options, ExtraLaunchOptions { template, ..ExtraLaunchOptions::default() })?
        }
    };
    let connected = match (launched.terminal.take(), ours) {
        (Some(terminal), _) => streaming.set_terminal(terminal),
        (None, Some((stdin, stdout, stderr))) => streaming.set_pipes(stdin, stdout, stderr),
        (None, None) => Err(io::Error::other("the runtime did not provide a terminal")),
    };
    if let Err(source) = connected {
        let _ = send_signal(&launched.pidfd, libc::SIGKILL);
        if let Some(other) = other {
            other.delete(&request.bundle);
        }
        return Err(LaunchError::Step { what: "connecting the container's streams".into(), source });
    }
    Ok((launched, cgroup, other.is_none() && has_own_pids(&spec)))
}

/// Returns whether the container's first process is PID 1 of a pid namespace: when it exits, the kernel kills all
/// others, and reports its exit only when they are gone.
fn has_own_pids(spec: &Spec) -> bool {
    let namespaces = spec.linux().as_ref().and_then(|linux| linux.namespaces().as_deref()).unwrap_or_default();
    namespaces.iter().any(|one| one.typ() == LinuxNamespaceType::Pid && one.path().is_none())
}

fn load_spec() -> io::Result<Spec> {
    Ok(json::from_slice(&std::fs::read(SPEC_FILE)?)?)
}

struct Supervisor {
    pid: i32,
    pidfd: OwnedFd,
    started_at: Timestamp,
    cgroup: CgroupPath,
    /// Whether all of the container's processes exit with its first.
    all_end: bool,
    /// The other runtime that created the container, if any, and where the container's root file system is mounted.
    other: Option<(ExternalRuntimeContainer, PathBuf)>,
    oom: Option<OwnedFd>,
    oom_kills: u64,
    listener: OwnedFd,
    connections: Vec<ControlConnection>,
    streaming: StreamMultiplexer,
}

struct ControlConnection {
    socket: OwnedFd,
    role: ConnectionRole,
    gone: bool,
}

enum ConnectionRole {
    /// A connection that is neither watching nor running an exec.
    New,
    Watches,
    WatchesLog,
    Runs(SupervisedExec),
}

/// A descriptor that `poll` waits for.
#[derive(Clone, Copy)]
enum SupervisorPollSource {
    Init,
    Oom,
    Listener,
    Connection(usize),
    Exec(usize),
    Stream(StreamPollSource),
}

impl Supervisor {
    fn look_after(&mut self) {
        // Delay trimming the heap, so that a short-lived command does not have to wait for it.
        let mut settles = Some(std::time::Instant::now() + HEAP_TRIM_DELAY);
        let exit = loop {
            let events = self.wait(true, settles.is_some().then_some(HEAP_TRIM_DELAY));
            if settles.take_if(|at| *at <= std::time::Instant::now()).is_some() {
                crate::memory::trim_heap();
            }
            for (source, flags) in events {
                match source {
                    SupervisorPollSource::Init => {}
                    SupervisorPollSource::Oom => self.notice_oom(),
                    SupervisorPollSource::Listener => self.accept(),
                    SupervisorPollSource::Connection(index) => self.serve(index),
                    SupervisorPollSource::Exec(index) => self.reap_exec(index),
                    SupervisorPollSource::Stream(part) => self.streaming.ready(part, flags),
                }
            }
            self.sweep();
            if let Some(exit) = reap(self.pid, self.started_at) {
                break exit;
            }
            if self.other.is_some() {
                self.reap_orphans();
            }
        };
        self.finish(exit);
    }

    /// Waits for events and returns them. Once the container has exited, only its streams are watched.
    fn wait(&self, alive: bool, limit: Option<std::time::Duration>) -> Vec<(SupervisorPollSource, PollFlags)> {
        let mut sources = Vec::new();
        let mut polls = Vec::new();
        let mut add = |source, fd, flags| {
            sources.push(source);
            polls.push(PollFd::from_borrowed_fd(fd, flags));
        };
        for (part, fd, flags) in self.streaming.polls() {
            add(SupervisorPollSource::Stream(part), fd, flags);
        }
        if alive {
            add(SupervisorPollSource::Init, self.pidfd.as_fd(), PollFlags::IN);
            add(SupervisorPollSource::Listener, self.listener.as_fd(), PollFlags::IN);
            if let Some(oom) = &self.oom {
                add(SupervisorPollSource::Oom, oom.as_fd(), PollFlags::IN | PollFlags::PRI);
            }
            for (index, connection) in self.connections.iter().enumerate() {
                add(SupervisorPollSource::Connection(index), connection.socket.as_fd(), PollFlags::IN);
                if let ConnectionRole::Runs(exec) = &connection.role {
                    add(SupervisorPollSource::Exec(index), exec.pidfd(), PollFlags::IN);
                }
            }
        }
        let limit = limit.map(|limit| rustix::time::Timespec {
            tv_sec: limit.as_secs().cast_signed(),
            tv_nsec: limit.subsec_nanos().into(),
        });
        if rustix::event::poll(&mut polls, limit.as_ref()).is_err() {
            return Vec::new();
        }
        sources.into_iter().zip(polls.iter().map(PollFd::revents)).filter(|(_, flags)| !flags.is_empty()).collect()
    }

    fn sweep(&mut self) {
        self.streaming.remove_disconnected();
        if self.streaming.take_output_flag() {
            for connection in &mut self.connections {
                // Sending fails if the client has not read the last notification, which makes this one redundant.
                if matches!(connection.role, ConnectionRole::WatchesLog) {
                    let _ = send(&connection.socket, &SupervisorReply::Grown, &[]);
                }
            }
        }
        // A client that has started an exec may disconnect; the exec continues and must still be reaped.
        self.connections.retain(|connection| !connection.gone || matches!(connection.role, ConnectionRole::Runs(_)));
    }

    fn accept(&mut self) {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        while let Ok(socket) = rustix::net::accept_with(&self.listener, flags) {
            self.connections.push(ControlConnection { socket, role: ConnectionRole::New, gone: false });
        }
    }

    fn serve(&mut self, index: usize) {
        if self.connections[index].gone {
            return;
        }
        match receive::<SupervisorRequest>(&self.connections[index].socket) {
            Ok(Some(received)) => self.answer(index, received),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Ok(None) | Err(_) => {
                self.connections[index].gone = true;
                if let ConnectionRole::Runs(exec) = &self.connections[index].role {
                    exec.abandon();
                }
                // A closed connection is always readable, so it must not be polled.
                if let Ok(null) = File::open("/dev/null")
                    && let ConnectionRole::Runs(_) = self.connections[index].role
                {
                    self.connections[index].socket = epoll_never().unwrap_or_else(|_| null.into());
                }
            }
        }
    }

    fn answer(&mut self, index: usize, received: ReceivedMessage<SupervisorRequest>) {
        let ReceivedMessage { message, mut fds } = received;
        let done = |result: io::Result<()>| match result {
            Ok(()) => SupervisorReply::Done,
            Err(error) => SupervisorReply::Refused { message: error.to_string() },
        };
        let reply = match message {
            SupervisorRequest::Watch => {
                self.connections[index].role = ConnectionRole::Watches;
                SupervisorReply::Started { pid: self.pid, at: self.started_at }
            }
            SupervisorRequest::WatchLog => {
                self.connections[index].role = ConnectionRole::WatchesLog;
                SupervisorReply::Done
            }
            SupervisorRequest::Attach { wants, continues_log } => match fds.pop() {
                Some(socket) if continues_log => match self.streaming.add_client_after_log(socket, wants) {
                    Ok(log_end) => SupervisorReply::Attached { log_end },
                    Err(error) => done(Err(error)),
                },
                Some(socket) => done(self.streaming.add_client(socket, wants)),
                None => SupervisorReply::Refused { message: "the client's socket is missing".into() },
            },
            SupervisorRequest::Streams => SupervisorReply::Streams { inodes: self.streaming.inodes() },
            SupervisorRequest::Resize(size) => done(self.streaming.resize(size)),
            SupervisorRequest::Signal { signal } => match &self.connections[index].role {
                ConnectionRole::Runs(exec) => done(exec.signal(signal)),
                _ => done(match &self.other {
                    Some((other, _)) => match other.signal(signal) {
                        // A runtime may report success for a signal that a security module has blocked.
                        _ if signal == libc::SIGKILL => send_signal(&self.pidfd, signal),
                        sent => sent,
                    },
                    None => send_signal(&self.pidfd, signal),
                }),
            },
            SupervisorRequest::Freeze { frozen } => match &self.other {
                Some((other, _)) => done(other.freeze(frozen)),
                None => SupervisorReply::Refused { message: "the container was not created by another runtime".into() },
            },
            SupervisorRequest::Exec { process, tty, size, contained } => {
                let spec = match load_spec() {
                    Ok(spec) => spec,
                    Err(error) => {
                        let message = format!("reading the container's spec: {error}");
                        let reply = SupervisorReply::Failed { message, exit_code: 125 };
                        let _ = send(&self.connections[index].socket, &reply, &[]);
                        return;
                    }
                };
                let target = ExecContainer {
                    init: self.pid,
                    spec: &spec,
                    cgroup: &self.cgroup,
                    other: self.other.as_ref().map(|(other, _)| other),
                };
                let connection = &mut self.connections[index];
                let started = SupervisedExec::start(&connection.socket, &target, &process, tty.then_some(size), fds);
                if let Some(exec) = started {
                    connection.role = ConnectionRole::Runs(if contained { exec.contained(&self.cgroup) } else { exec });
                }
                drop(spec);
                crate::memory::trim_heap();
                return;
            }
        };
        let _ = send(&self.connections[index].socket, &reply, &[]);
    }

    fn reap_exec(&mut self, index: usize) {
        let connection = &mut self.connections[index];
        if let ConnectionRole::Runs(exec) = &connection.role
            && let Some(exit) = exec.reap()
        {
            let _ = send(&connection.socket, &SupervisorReply::Exited(exit), &[]);
            connection.role = ConnectionRole::New;
        }
    }

    fn reap_orphans(&self) {
        let execs = self.connections.iter().filter_map(|connection| match &connection.role {
            ConnectionRole::Runs(exec) => Some(exec.pid()),
            _ => None,
        });
        reap_orphans(&std::iter::once(self.pid).chain(execs).collect::<Vec<_>>());
    }

    fn notice_oom(&mut self) {
        let mut count = [0; 8];
        if let Some(oom) = &self.oom {
            // On v1 the descriptor is an event counter; on v2 reading it re-arms the watch.
            let _ = rustix::io::read(oom, &mut count);
        }
        let kills = Cgroup::open(&self.cgroup).and_then(|cgroup| cgroup.oom_kills()).unwrap_or(self.oom_kills);
        if kills > self.oom_kills {
            self.oom_kills = kills;
            self.tell(&SupervisorReply::Oom);
        } else if self.oom.is_some() && u64::from_ne_bytes(count) == 0 {
            // A watch that fires for other reasons and cannot be re-armed would wake us all the time.
            self.oom = None;
        }
    }

    fn tell(&self, reply: &SupervisorReply) {
        for connection in &self.connections {
            if matches!(connection.role, ConnectionRole::Watches) {
                let _ = send(&connection.socket, reply, &[]);
            }
        }
    }

    /// Cleans up after the first process has exited and was reaped, and reports its exit.
    fn finish(&mut self, mut exit: ProcessExit) {
        let cgroup = Cgroup::open(&self.cgroup).ok();
        if let Some(cgroup) = &cgroup {
            if !self.all_end {
                let _ = cgroup.kill_all(libc::SIGKILL);
            }
            exit.oom_killed = self.oom_kills > 0 || cgroup.oom_kills().unwrap_or(0) > 0;
        }
        self.streaming.drain();
        self.sweep();
        if let Some((other, place)) = &self.other {
            other.delete(place);
        }
        let _ = write_exit(&exit);
        for connection in &mut self.connections {
            let ConnectionRole::Runs(exec) = &connection.role else { continue };
            // The exec was just killed by the kernel or by us, so this wait is short.
            let mut ended = [PollFd::from_borrowed_fd(exec.pidfd(), PollFlags::IN)];
            while rustix::event::poll(&mut ended, None) == Err(rustix::io::Errno::INTR) {}
            if let Some(exit) = exec.reap() {
                let _ = send(&connection.socket, &SupervisorReply::Exited(exit), &[]);
            }
        }
        let _ = std::fs::remove_file(SUPERVISOR_SOCKET);
        self.tell(&SupervisorReply::Exited(exit));
        self.connections.clear();
        let end = std::time::Instant::now() + LOG_FLUSH_TIMEOUT;
        while !self.streaming.delivered() {
            // Clients may read arbitrarily slowly, but stop waiting for a log server that accepts nothing.
            let left = end.saturating_duration_since(std::time::Instant::now());
            let limit = self.streaming.waits_for_senders().then_some(left);
            if limit.is_some_and(|left| left.is_zero()) {
                break;
            }
            for (source, flags) in self.wait(false, limit) {
                if let SupervisorPollSource::Stream(part) = source {
                    self.streaming.ready(part, flags);
                }
            }
            self.sweep();
        }
    }
}

/// Returns a descriptor that never becomes readable.
fn epoll_never() -> io::Result<OwnedFd> {
    Ok(rustix::event::epoll::create(rustix::event::epoll::CreateFlags::CLOEXEC)?)
}

fn write_exit(exit: &ProcessExit) -> io::Result<()> {
    AtomicWrite::PUBLIC.durable(false).write(Path::new(EXIT_FILE), &serde_json::to_vec(exit)?)
}
