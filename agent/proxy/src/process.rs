//! The proxy process: gives up its privileges, and obeys whichever daemon connects.

use std::{
    ffi::OsStr,
    fs::File,
    io,
    net::{Shutdown, TcpListener},
    os::{
        fd::AsFd,
        unix::{fs::MetadataExt, net::UnixStream},
    },
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use hoist_toolbox::json;
use nix::{
    errno::Errno,
    sched::CloneFlags,
    unistd::{self, Gid, Uid},
};
use rustix::{
    process::{Resource, Rlimit},
    thread::{CapabilitySet, CapabilitySets},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::UnixListener,
};

use crate::{
    access_log::AccessLog,
    control::{PROCESS_NAME, ProxyCommand, ProxyStatus, receive_descriptors, send_descriptors, send_line},
    log_files::LogFiles,
    server::Server,
    workers::{Workers, new_runtime},
};

/// The descriptors from the daemon begin with this many sockets; the files of the log may follow.
const SOCKETS: usize = 3;
const NOBODY: u32 = 65534;
/// How often changed counters are reported, idle connections closed, and the root directory checked.
const TICK: Duration = Duration::from_secs(1);

/// Runs as the proxy if the binary was started under its name.
pub fn run_if_invoked() -> Option<ExitCode> {
    let mut arguments = std::env::args_os();
    if arguments.next().as_deref() != Some(OsStr::new(PROCESS_NAME)) {
        return None;
    }
    let root = PathBuf::from(arguments.next()?);
    let log_bytes = arguments.next()?.to_str()?.parse().ok()?;
    let namespace = arguments.next().map(PathBuf::from);

    let mut daemon = UnixStream::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
    let result = run(&daemon, &root, log_bytes, namespace.as_deref());
    if let Err(error) = &result {
        let _ = io::Write::write_all(&mut daemon, error.to_string().as_bytes());
    }
    Some(if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn run(daemon: &UnixStream, root: &Path, log_bytes: u64, namespace: Option<&Path>) -> io::Result<()> {
    let (identity, mut descriptors) = receive_descriptors(daemon)?;
    let log_files: Vec<File> = descriptors.drain(SOCKETS.min(descriptors.len())..).map(File::from).collect();
    let log_files = log_files.try_into().ok().map(|files| LogFiles::new(files, log_bytes));
    let [control, http, https] = descriptors.try_into().map_err(|_| io::Error::other("sockets are missing"))?;

    let processors = std::thread::available_parallelism().map_or(2, usize::from);
    let owner = unistd::geteuid().as_raw();
    confine(root, log_bytes, namespace)?;

    let runtime = new_runtime()?;
    let workers = Workers::start(processors)?;
    let log = log_files.map(AccessLog::start).transpose()?;
    let control = std::os::unix::net::UnixListener::from(control);
    control.set_nonblocking(true)?;
    daemon.shutdown(Shutdown::Both)?;

    let server = Arc::new(Server::new(workers, log)?);
    let process = ProxyProcess { server, identity, listeners: [http.into(), https.into()], owner };
    let result = runtime.block_on(async { process.run(UnixListener::from_std(control)?).await });

    if let Some(log) = log {
        log.flush();
    }
    runtime.shutdown_background();
    result
}

/// Leaves the process without files, and so without the daemon's socket, and without privileges. No other thread may
/// exist yet.
fn confine(root: &Path, log_bytes: u64, namespace: Option<&Path>) -> io::Result<()> {
    nix::sys::prctl::set_name(c"hoist-proxy")?;
    let most = rustix::process::getrlimit(Resource::Nofile).maximum;
    rustix::process::setrlimit(Resource::Nofile, Rlimit { current: most, maximum: most })?;
    // Whoever takes the process over must not fill the disk through the log.
    let largest = Some(log_bytes.min(rustix::process::getrlimit(Resource::Fsize).maximum.unwrap_or(u64::MAX)));
    rustix::process::setrlimit(Resource::Fsize, Rlimit { current: largest, maximum: largest })?;

    if let Some(namespace) = namespace {
        nix::sched::setns(fs_err::File::open(namespace)?.file(), CloneFlags::CLONE_NEWNET)?;
    }
    unistd::chroot(root)?;
    unistd::chdir("/")?;
    let (uid, gid) = (Uid::from_raw(NOBODY), Gid::from_raw(NOBODY));
    match unistd::setgroups(&[])
        .and_then(|()| unistd::setresgid(gid, gid, gid))
        .and_then(|()| unistd::setresuid(uid, uid, uid))
    {
        // The daemon of an ordinary user may have no other id.
        Err(Errno::EPERM | Errno::EINVAL) if namespace.is_some() => {}
        changed => changed?,
    }
    let none = CapabilitySet::empty();
    rustix::thread::set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })?;
    nix::sys::prctl::set_dumpable(false)?;
    Ok(nix::sys::prctl::set_no_new_privs()?)
}

struct ProxyProcess {
    server: Arc<Server>,
    identity: String,
    /// For HTTP and for HTTPS.
    listeners: [TcpListener; 2],
    /// The daemon's user.
    owner: u32,
}

impl ProxyProcess {
    async fn run(self, control: UnixListener) -> io::Result<()> {
        let (http, https) = (self.listeners[0].try_clone()?, self.listeners[1].try_clone()?);
        let (daemon, seconds) = tokio::select! {
            retired = self.serve_daemons(control) => retired,
            failed = self.server.accept(http, false) => return failed,
            failed = self.server.accept(https, true) => return failed,
            () = self.keep_house() => return Ok(()),
        };
        // Closing the connection tells the daemon that the ports are closed.
        drop((self.listeners, daemon));
        tokio::select! {
            _ = tokio::time::timeout(Duration::from_secs(seconds), self.server.finish()) => {}
            () = root_is_removed() => {}
        }
        Ok(())
    }

    async fn keep_house(&self) {
        let closing = async {
            loop {
                tokio::time::sleep(TICK).await;
                self.server.table().close_idle_connections();
            }
        };
        tokio::select! {
            () = closing => {}
            () = root_is_removed() => {}
        }
    }

    /// Returns the connection of the daemon that has retired the proxy, and the seconds that it has left.
    async fn serve_daemons(&self, control: UnixListener) -> (tokio::net::UnixStream, u64) {
        loop {
            let Ok((mut daemon, _)) = control.accept().await else {
                // There may be no descriptor left for the moment.
                tokio::time::sleep(TICK).await;
                continue;
            };
            if daemon.peer_cred().is_ok_and(|peer| peer.uid() == self.owner)
                && let Ok(seconds) = self.apply_daemon_commands(&mut daemon).await
            {
                return (daemon, seconds);
            }
        }
    }

    async fn apply_daemon_commands(&self, daemon: &mut tokio::net::UnixStream) -> io::Result<u64> {
        send_descriptors(&*daemon, &self.identity, &self.listeners.each_ref().map(AsFd::as_fd))?;
        let (reader, mut writer) = daemon.split();
        let (mut lines, mut reported) = (BufReader::new(reader).lines(), None::<ProxyStatus>);
        // Nothing is sent before the first command, so that the greeting arrives alone.
        let mut is_configured = false;
        loop {
            tokio::select! {
                line = lines.next_line() => match json::from_str(&line?.ok_or(io::ErrorKind::UnexpectedEof)?)? {
                    ProxyCommand::Retire { seconds } => return Ok(seconds),
                    ProxyCommand::Configure { settings, table } => {
                        self.server.configure(settings, &table);
                        (is_configured, reported) = (true, None);
                    }
                },
                () = self.server.has_urgent_news() => {}
                () = tokio::time::sleep(TICK) => {}
            }
            let status = is_configured.then(|| self.server.status());
            if status != reported {
                send_line(&mut writer, &status).await?;
                reported = status;
            }
        }
    }
}

/// Returns when the daemon's run root is gone, or the daemon has removed the proxy's directory in it.
async fn root_is_removed() {
    while std::fs::metadata("/").is_ok_and(|root| root.nlink() > 0) {
        tokio::time::sleep(TICK).await;
    }
}
