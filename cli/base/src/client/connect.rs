//! Connects to the daemon.

use std::{
    io,
    path::Path,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use hoist_docker::dto::system::SystemVersionResponse;
use hoist_link::access::AccessToken;
use hoist_oci::Platform;
use http_body_util::{Empty, combinators::BoxBody};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream},
    sync::Notify,
};

use super::{
    Autostart, ClientError, DaemonHost, DaemonRequest, TlsFiles,
    autostart::{DAEMON_START_TIMEOUT, PUBLIC_SOCKET_NAME, WhenAbsent, has_project_rights},
    early_response::EarlyResponseStream,
    ssh::DialOptions,
    tls, unit,
};
use crate::printer::Printer;

/// The body of a request: bytes, a file or standard input.
pub type RequestBody = BoxBody<Bytes, io::Error>;

/// How long to wait for any answer: a daemon that is starting may have thousands of containers to restore.
const PING_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection that was unused for longer may have been dropped on the way without notice.
const MAX_IDLE_TIME: Duration = Duration::from_secs(10);

pub trait DaemonStream: AsyncRead + AsyncWrite + Send {}
impl<T: AsyncRead + AsyncWrite + Send> DaemonStream for T {}

type KeptConnection = (SendRequest<RequestBody>, Instant);

/// A command's client of the daemon. Each request uses a new connection, except over SSH, where a login takes long.
#[derive(Debug, Clone)]
pub struct Client {
    host: DaemonHost,
    tls: Option<TlsFiles>,
    token: Option<AccessToken>,
    /// The project that the command is about, once that is known.
    project: Arc<Mutex<Option<String>>>,
    /// Whether the access rules give this Unix account a role, once that has been asked.
    has_project_rights: Arc<OnceLock<bool>>,
    when_absent: WhenAbsent,
    /// Whether users without root can also run the command.
    for_queue: bool,
    /// Additional headers for each request.
    pub(super) headers: Vec<(http::HeaderName, http::HeaderValue)>,
    /// Shows each request, for `--debug`.
    pub(super) trace: Option<Printer>,
    /// What the responses so far could not confirm.
    pub(super) gaps: Arc<Mutex<super::AnswerGaps>>,
    /// The connections over SSH that have had a response, with its time.
    kept: Arc<Mutex<Vec<KeptConnection>>>,
    /// What a daemon on another machine has said of itself.
    platform: Arc<OnceLock<Platform>>,
    pub(super) responses: Arc<Notify>,
}

impl Client {
    /// Creates a client for a daemon that must be running, unless a login over SSH can start it.
    pub fn new(host: DaemonHost) -> Self {
        let when_absent = if matches!(host, DaemonHost::Ssh(_)) { WhenAbsent::StartThere } else { WhenAbsent::Fail };

        Self {
            host,
            tls: None,
            token: None,
            project: Arc::default(),
            has_project_rights: Arc::default(),
            when_absent,
            for_queue: false,
            headers: Vec::new(),
            trace: None,
            gaps: Arc::default(),
            kept: Arc::default(),
            platform: Arc::default(),
            responses: Arc::default(),
        }
    }

    /// Creates a client that starts the daemon if none is running.
    pub fn starting(host: DaemonHost, autostart: impl Autostart + 'static) -> Self {
        Self { when_absent: WhenAbsent::Start(Arc::new(autostart)), ..Self::new(host) }
    }

    /// Creates a client for a binary without a daemon. Unless one runs here, it explains how to create a context.
    pub fn without_context(run_root: &Path) -> Self {
        Self { when_absent: WhenAbsent::AskForContext, ..Self::new(DaemonHost::from_run_root(run_root)) }
    }

    /// Creates a client of a daemon on another machine, which is identified by its certificate.
    pub fn over_tls(host: DaemonHost, files: TlsFiles) -> Self {
        Self { tls: Some(files), ..Self::new(host) }
    }

    /// Creates a client that acts as the user of a token. Over TCP, the token also identifies the cluster.
    pub fn with_token(host: DaemonHost, token: AccessToken) -> Self {
        Self { token: Some(token), ..Self::new(host).for_queue() }
    }

    /// Names the project for the requests that do not tell it themselves, such as builds. A user who is no admin may make
    /// those only within a project.
    pub fn work_in_project(&self, name: &str) {
        *self.project.lock().unwrap_or_else(PoisonError::into_inner) = Some(name.to_owned());
    }

    /// Returns the headers that tell who asks, and in which project.
    pub(super) fn access_headers(&self) -> impl Iterator<Item = (&'static str, http::HeaderValue)> {
        let token = self.token.as_ref().map(|token| ("authorization", format!("Bearer {token}")));
        let project = self.project.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let project = project.map(|name| (hoist_docker::PROJECT_HEADER, name));

        // A name that fits no header is no project's, which the daemon will say.
        token.into_iter().chain(project).filter_map(|(name, value)| Some((name, value.parse().ok()?)))
    }

    /// Sets the additional headers for each request.
    pub fn with_headers(self, headers: Vec<(http::HeaderName, http::HeaderValue)>) -> Self {
        Self { headers, ..self }
    }

    /// Shows each request with this printer.
    pub fn with_trace(self, printer: Printer) -> Self {
        Self { trace: Some(printer), ..self }
    }

    /// Lets the client fall back to the public job socket if this user cannot access the daemon's main socket.
    pub fn for_queue(self) -> Self {
        Self { for_queue: true, ..self }
    }

    /// Adds a header with the value `true` to each request.
    pub fn with_header(mut self, name: &'static str) -> Self {
        self.headers.push((http::HeaderName::from_static(name), http::HeaderValue::from_static("true")));
        self
    }

    /// Adds a header to each request. Returns `None` if the value cannot be part of one.
    pub fn with_header_value(mut self, name: &'static str, value: &str) -> Option<Self> {
        self.headers.push((http::HeaderName::from_static(name), value.parse().ok()?));
        Some(self)
    }

    /// Returns what the answers so far could not confirm.
    pub fn gaps(&self) -> super::AnswerGaps {
        self.gaps.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns how the client starts its daemon, if it does.
    pub fn autostart(&self) -> Option<&dyn Autostart> {
        match &self.when_absent {
            WhenAbsent::Start(autostart) => Some(autostart.as_ref()),
            WhenAbsent::Fail | WhenAbsent::StartThere | WhenAbsent::AskForContext => None,
        }
    }

    /// Returns a client for the same daemon that does not start it.
    pub fn without_autostart(&self) -> Self {
        match self.when_absent {
            WhenAbsent::Start(_) | WhenAbsent::StartThere => Self { when_absent: WhenAbsent::Fail, ..self.clone() },
            WhenAbsent::Fail | WhenAbsent::AskForContext => self.clone(),
        }
    }

    /// Asks a daemon on another machine for its processor, which need not be that of this one.
    ///
    /// # Errors
    /// Fails if the daemon does not answer.
    pub async fn learn_platform(&self) -> Result<(), ClientError> {
        if matches!(self.host, DaemonHost::Unix(_)) || self.platform.get().is_some() {
            return Ok(());
        }

        let version: SystemVersionResponse = self.get("/version").read().await?;
        self.platform.get_or_init(|| Platform::new(&version.os, &version.arch));
        Ok(())
    }

    /// Returns the daemon's platform once [`learn_platform`](Self::learn_platform) has asked, and before that this
    /// machine's.
    pub fn platform(&self) -> Platform {
        self.platform.get().cloned().unwrap_or_else(Platform::host)
    }

    /// Waits until the daemon begins to answer any request of this command.
    pub(crate) async fn next_response(&self) {
        self.responses.notified().await;
    }

    pub fn host(&self) -> &DaemonHost {
        &self.host
    }

    pub fn get(&self, path: impl Into<String>) -> DaemonRequest<'_> {
        DaemonRequest::new(self, http::Method::GET, path.into())
    }

    pub fn head(&self, path: impl Into<String>) -> DaemonRequest<'_> {
        DaemonRequest::new(self, http::Method::HEAD, path.into())
    }

    pub fn post(&self, path: impl Into<String>) -> DaemonRequest<'_> {
        DaemonRequest::new(self, http::Method::POST, path.into())
    }

    pub fn put(&self, path: impl Into<String>) -> DaemonRequest<'_> {
        DaemonRequest::new(self, http::Method::PUT, path.into())
    }

    pub fn delete(&self, path: impl Into<String>) -> DaemonRequest<'_> {
        DaemonRequest::new(self, http::Method::DELETE, path.into())
    }

    fn kept(&self) -> MutexGuard<'_, Vec<KeptConnection>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Offers a connection for another request, once its response has been read.
    pub(super) fn keep(&self, sender: SendRequest<RequestBody>) {
        if matches!(self.host, DaemonHost::Ssh(_)) {
            self.kept().push((sender, Instant::now()));
        }
    }

    async fn reuse(&self) -> Option<SendRequest<RequestBody>> {
        if self.kept().is_empty() {
            return None;
        }
        // The task of a connection has yet to notice that its response has ended.
        tokio::task::yield_now().await;
        let mut kept = self.kept();
        kept.retain(|(sender, since)| !sender.is_closed() && since.elapsed() < MAX_IDLE_TIME);
        let idle = kept.iter().position(|(sender, _)| sender.is_ready())?;
        Some(kept.swap_remove(idle).0)
    }

    /// Returns a connection on which a request can be sent.
    pub(super) async fn connect(&self) -> Result<SendRequest<RequestBody>, ClientError> {
        if let Some(sender) = self.reuse().await {
            return Ok(sender);
        }
        let stream = self.open().await?;
        let (sender, connection) = http1::Builder::new()
            .handshake(TokioIo::new(EarlyResponseStream::new(stream)))
            .await
            .map_err(ClientError::Broken)?;
        // The task ends with the connection. Errors are returned to the caller that awaits the response.
        tokio::spawn(connection.with_upgrades());
        Ok(sender)
    }

    /// Opens a connection; starts the daemon first if none is running and `autostart` allows it.
    pub async fn open(&self) -> Result<Pin<Box<dyn DaemonStream>>, ClientError> {
        let stream = match self.dial().await {
            Err(err) if matches!(err.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => {
                match &self.when_absent {
                    WhenAbsent::Fail | WhenAbsent::StartThere => Err(err),
                    WhenAbsent::AskForContext => return Err(ClientError::NoContext),
                    WhenAbsent::Start(autostart) => {
                        autostart.start()?;
                        self.dial_patiently().await
                    }
                }
            }
            other => other,
        };

        let host = self.host.to_string();
        stream.map_err(|source| match source.kind() {
            io::ErrorKind::InvalidData if self.token.is_some() => ClientError::OtherCluster { host, source },
            _ => ClientError::Connect { host, source },
        })
    }

    /// Checks whether a daemon on this machine answers.
    ///
    /// # Errors
    /// [`ClientError::Silent`] if its socket accepts connections, but nothing answers.
    pub async fn check_alive(&self) -> Result<(), ClientError> {
        let DaemonHost::Unix(path) = &self.host else { return Ok(()) };
        let silent = || ClientError::Silent { host: self.host.to_string() };
        let Ok(stream) = self.dial_socket(path).await else { return Ok(()) };
        // With socket activation, the listening process is the service manager.
        let is_units = stream.peer_cred().is_ok_and(|peer| peer.pid() == Some(1));
        if is_units && unit::is_dead().await {
            return Err(silent());
        }
        let ping = async {
            let (mut sender, connection) = http1::Builder::new().handshake(TokioIo::new(stream)).await?;
            tokio::spawn(connection);
            let request = http::Request::get("/_ping").header(http::header::HOST, "hoist");
            let request = request.body(Empty::<Bytes>::new()).expect("the ping request is valid");
            sender.send_request(request).await
        };
        // Any response shows that the daemon is alive.
        tokio::time::timeout(PING_TIMEOUT, ping).await.map(drop).map_err(|_| silent())
    }

    /// Returns the error for a request that got no response.
    pub(super) fn no_response_error(&self, err: hyper::Error) -> ClientError {
        let is_plain = matches!(self.host, DaemonHost::Tcp(_)) && self.tls.is_none() && self.token.is_none();
        if is_plain && (err.is_parse() || err.is_incomplete_message()) {
            return ClientError::SpeaksTls { host: self.host.to_string() };
        }
        if matches!(self.host, DaemonHost::Ssh(_)) && (err.is_incomplete_message() || err.is_canceled()) {
            return ClientError::NoAnswerOverSsh { host: self.host.to_string() };
        }
        ClientError::Broken(err)
    }

    /// Connects repeatedly, because a unit that does not wait for its daemon counts as started before that listens.
    async fn dial_patiently(&self) -> io::Result<Pin<Box<dyn DaemonStream>>> {
        let end = tokio::time::Instant::now() + DAEMON_START_TIMEOUT;
        loop {
            match self.dial().await {
                Err(err)
                    if matches!(err.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
                        && tokio::time::Instant::now() < end =>
                {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                other => return other,
            }
        }
    }

    async fn dial(&self) -> io::Result<Pin<Box<dyn DaemonStream>>> {
        if let (DaemonHost::Tcp(address), Some(token)) = (&self.host, &self.token) {
            return Ok(Box::pin(tls::connect_to_cluster(address, token).await?));
        }
        if let (DaemonHost::Tcp(address), Some(files)) = (&self.host, &self.tls) {
            return Ok(Box::pin(files.connect(address).await?));
        }
        Ok(match &self.host {
            DaemonHost::Unix(path) => Box::pin(self.dial_socket(path).await?),
            DaemonHost::Tcp(address) => Box::pin(TcpStream::connect(address).await?),
            DaemonHost::Ssh(host) => {
                let may_start = matches!(self.when_absent, WhenAbsent::StartThere);
                Box::pin(host.connect(DialOptions { for_queue: self.for_queue, may_start }).await?)
            }
        })
    }

    async fn dial_socket(&self, path: &Path) -> io::Result<UnixStream> {
        let public = path.with_file_name(PUBLIC_SOCKET_NAME);
        let may_use_public = || self.for_queue || *self.has_project_rights.get_or_init(|| has_project_rights(&public));

        match UnixStream::connect(path).await {
            Err(denied) if denied.kind() == io::ErrorKind::PermissionDenied && may_use_public() => {
                // A socket that the user has named may have no public one beside it, and then its own error is more useful.
                let public = UnixStream::connect(&public).await;
                public.map_err(|absent| if self.autostart().is_some() { absent } else { denied })
            }
            other => other,
        }
    }
}
