//! The daemon's handle of the proxy process, which only exists while there are routes.

use std::{
    fs::File,
    io::{self, Read},
    net::TcpListener,
    os::{
        fd::{AsFd, OwnedFd},
        unix::{
            fs::{MetadataExt, PermissionsExt},
            net::{UnixListener, UnixStream},
        },
    },
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use hoist_proto::spec::{RouteTable, RoutedService};
use hoist_toolbox::{blocking, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader},
    process::Command,
    sync::watch,
};

use crate::{
    control::{PROCESS_NAME, ProxyCommand, ProxyStatus, receive_descriptors, send_descriptors, send_line},
    listen::listener,
    log_files,
    settings::ProxySettings,
};

const CONTROL_SOCKET: &str = "proxy.sock";
/// The empty directory that is the proxy's root. It exits when that is removed.
const ROOT_DIR: &str = "proxy";
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long the requests of a proxy may go on after it was replaced, and after its last route was removed.
const REPLACED_SECONDS: u64 = 3600;
const UNUSED_SECONDS: u64 = 10;
/// The proxy is not trusted to keep its reports small.
const MAX_STATUS_BYTES: u64 = 16 << 20;

/// What the daemon knows about its proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProxyState {
    pub status: ProxyStatus,
    /// Why it does not run although there are routes.
    pub error: Option<String>,
}

/// The handle. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Proxy(Arc<ProxyInner>);

#[derive(Debug)]
struct ProxyInner {
    settings: ProxySettings,
    run_root: PathBuf,
    log_files: [PathBuf; 2],
    /// The namespace of the containers' networks, if that is not the daemon's.
    namespace: Option<PathBuf>,
    /// `None` until it is known; a proxy of an earlier daemon is left alone until then.
    table: watch::Sender<Option<RouteTable>>,
    state: watch::Sender<ProxyState>,
}

/// A connection to a proxy process.
struct RunningProxy {
    control: UnixStream,
    /// Identifies its binary.
    identity: String,
    listeners: Vec<TcpListener>,
}

impl Proxy {
    pub fn new(settings: ProxySettings, data_root: &Path, run_root: &Path, namespace: Option<PathBuf>) -> Self {
        let (table, state) = Default::default();
        let log_files = log_files::paths(data_root);
        Self(Arc::new(ProxyInner { settings, log_files, run_root: run_root.to_owned(), namespace, table, state }))
    }

    pub fn settings(&self) -> &ProxySettings {
        &self.0.settings
    }

    /// Returns the files of the access log, which may not exist.
    pub fn log_files(&self) -> &[PathBuf; 2] {
        &self.0.log_files
    }

    /// Returns the services and containers whose routes this node serves.
    pub fn services(&self) -> Vec<RoutedService> {
        self.0.table.borrow().as_ref().map(|table| table.services.clone()).unwrap_or_default()
    }

    /// Sets what the proxy is to serve.
    pub fn configure(&self, table: RouteTable) {
        self.0.table.send_if_modified(|known| known.replace(table) != *known);
    }

    pub fn state(&self) -> watch::Receiver<ProxyState> {
        self.0.state.subscribe()
    }

    /// Makes a proxy exit that would otherwise outlive the daemon.
    pub fn stop(&self) {
        let _ = std::fs::remove_dir(self.0.run_root.join(ROOT_DIR));
    }

    /// Keeps a process running as long as there are routes. Never returns; the process goes on if this is dropped.
    pub async fn run(&self) {
        let mut tables = self.0.table.subscribe();
        loop {
            let wanted = tables.borrow_and_update().as_ref().map(|table| (table.version, table.needs_proxy()));
            let Some((version, has_routes)) = wanted else {
                let _ = tables.changed().await;
                continue;
            };
            let inner = self.0.clone();
            let result = match blocking(move || inner.reconcile(has_routes)).await {
                Ok(Some(running)) => self.serve(running, &mut tables).await,
                Ok(None) => {
                    self.publish(version, None);
                    let _ = tables.changed().await;
                    Ok(())
                }
                Err(error) => Err(error),
            };
            if let Err(error) = result {
                if self.publish(version, Some(error.to_string())) {
                    tracing::error!(%error, "routes are not served");
                }
                let _ = tokio::time::timeout(RETRY_DELAY, tables.changed()).await;
            }
        }
    }

    /// Records that no process runs. Returns whether that is news.
    fn publish(&self, version: u64, error: Option<String>) -> bool {
        let state = ProxyState { status: ProxyStatus { version, ..ProxyStatus::default() }, error };
        self.0.state.send_if_modified(|known| std::mem::replace(known, state) != *known)
    }

    /// Sends the tables to a process and follows its status, until there are no routes or the process is gone.
    async fn serve(&self, running: RunningProxy, tables: &mut watch::Receiver<Option<RouteTable>>) -> io::Result<()> {
        drop(running.listeners);
        running.control.set_nonblocking(true)?;
        let (reader, mut writer) = tokio::net::UnixStream::from_std(running.control)?.into_split();
        let sending = async {
            loop {
                let table = tables.borrow_and_update().clone().unwrap_or_default();
                let (is_unused, settings) = (!table.needs_proxy(), self.0.settings.clone());
                send_line(&mut writer, &ProxyCommand::Configure { settings, table: Box::new(table) }).await?;
                if is_unused {
                    // The tasks that are stopping may finish their requests first.
                    let is_idle =
                        |state: &ProxyState| state.status.services.is_empty() && state.status.draining.is_empty();
                    let mut state = self.state();
                    tokio::select! {
                        _ = state.wait_for(is_idle) => return Ok(()),
                        _ = tables.changed() => continue,
                    }
                }
                let _ = tables.changed().await;
            }
        };
        let receiving = async {
            let mut reader = BufReader::new(reader);
            loop {
                let mut line = Vec::new();
                if (&mut reader).take(MAX_STATUS_BYTES).read_until(b'\n', &mut line).await? == 0 {
                    return Err(io::Error::other("the proxy has exited"));
                }

                let status: ProxyStatus = json::from_slice(&line)?;
                if let Some(error) = &status.log_error
                    && self.0.state.borrow().status.log_error.is_none()
                {
                    tracing::warn!(error, "cannot write the access log of routes");
                }
                self.0.state.send_replace(ProxyState { status, error: None });
            }
        };
        tokio::select! {
            ended = sending => ended,
            failed = receiving => failed,
        }
    }
}

impl ProxyInner {
    /// Keeps, starts, replaces or retires the process. Returns the one that runs afterwards. Blocks.
    fn reconcile(&self, has_routes: bool) -> io::Result<Option<RunningProxy>> {
        let previous = self.connect().ok();
        if !has_routes {
            return previous.map_or(Ok(()), |previous| previous.retire(UNUSED_SECONDS)).map(|()| None);
        }
        let identity = self.identity()?;
        let previous = match previous {
            Some(same) if same.identity == identity => return Ok(Some(same)),
            other => other,
        };
        let kept = previous.as_ref().map_or(&[][..], |previous| &previous.listeners);
        let ProxySettings { address, http_port, https_port, .. } = self.settings;
        let listeners =
            listener(kept, address, http_port).and_then(|http| Ok([http, listener(kept, address, https_port)?]));
        // Connections wait in the sockets until the new process has its table. If the ports cannot be opened, the
        // previous process may be what holds them.
        let retired = previous.map_or(Ok(()), |previous| previous.retire(REPLACED_SECONDS));
        self.spawn(&listeners?, &identity).and(retired)?;
        self.connect().map(Some)
    }

    /// Returns a text that changes with the binary, and with the settings that a process gets at its start.
    fn identity(&self) -> io::Result<String> {
        let binary = fs_err::metadata("/proc/self/exe")?;
        let binary = format!("{} {} {}", binary.dev(), binary.ino(), binary.mtime());

        let ProxySettings { address, http_port, https_port, access_log_size, .. } = &self.settings;
        Ok(format!("{binary} {address:?} {http_port} {https_port} {access_log_size}"))
    }

    /// Returns both files or none. Sites are served even if their log cannot be written.
    fn open_log(&self) -> Vec<File> {
        if !self.settings.has_access_log() {
            return Vec::new();
        }

        let opened: io::Result<_> = self.log_files.iter().map(|path| log_files::open(path)).collect();
        opened
            .inspect_err(|error| tracing::warn!(%error, "routes are served without an access log"))
            .unwrap_or_default()
    }

    fn connect(&self) -> io::Result<RunningProxy> {
        let control = UnixStream::connect(self.run_root.join(CONTROL_SOCKET))?;
        control.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        let (identity, descriptors) = receive_descriptors(&control)?;
        if identity.is_empty() {
            return Err(io::Error::other("the proxy has exited"));
        }
        Ok(RunningProxy { control, identity, listeners: descriptors.into_iter().map(TcpListener::from).collect() })
    }

    fn spawn(&self, [http, https]: &[TcpListener; 2], identity: &str) -> io::Result<()> {
        let (root, path) = (self.run_root.join(ROOT_DIR), self.run_root.join(CONTROL_SOCKET));
        fs_err::create_dir_all(&root)?;
        fs_err::set_permissions(&root, PermissionsExt::from_mode(0o555))?;
        let _ = std::fs::remove_file(&path);
        // The proxy accepts only connections of this user.
        let control = UnixListener::bind(&path)?;
        let (mut ours, theirs) = UnixStream::pair()?;
        let log = self.open_log();
        let mut descriptors = vec![control.as_fd(), http.as_fd(), https.as_fd()];
        descriptors.extend(log.iter().map(File::as_fd));
        send_descriptors(&ours, identity, &descriptors)?;

        hoist_runtime::inherit::set_inherited_fds_cloexec()?;
        let mut command = Command::new("/proc/self/exe");
        command.arg0(PROCESS_NAME).arg(root).arg(self.settings.access_log_size.to_string()).args(&self.namespace);
        command.env_clear().current_dir("/").process_group(0);
        command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        drop(command);
        let mut answer = String::new();
        ours.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        ours.read_to_string(&mut answer)?;
        if answer.is_empty() { Ok(()) } else { Err(io::Error::other(format!("cannot start the proxy: {answer}"))) }
    }
}

impl RunningProxy {
    /// Returns when the process no longer accepts connections.
    fn retire(mut self, seconds: u64) -> io::Result<()> {
        serde_json::to_writer(&self.control, &ProxyCommand::Retire { seconds })?;
        io::Write::write_all(&mut self.control, b"\n")?;
        io::copy(&mut (&self.control).take(MAX_STATUS_BYTES), &mut io::sink()).map(drop)
    }
}
