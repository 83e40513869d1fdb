//! Sessions: connections on which the client provides services and the daemon calls them.

use std::{
    collections::{HashMap, HashSet},
    io,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    extract::{Request, State},
    http::{HeaderMap, uri::PathAndQuery},
    response::Response,
};
use hoist_link::{
    PeerConnection,
    grpc::{self, ConnectFn},
};
use prost::Message;
use tokio::{
    io::{AsyncRead, AsyncWrite, Join, ReadBuf},
    sync::Notify,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{
    Status, Streaming,
    client::Grpc,
    metadata::MetadataMap,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use crate::{
    ApiState,
    error::ApiError,
    stream::hijack::{HijackRequest, HijackedConnection},
};

/// The header with a session's id.
pub const SESSION_ID_HEADER: &str = "x-docker-expose-session-uuid";
const SHARED_KEY_HEADER: &str = "x-docker-expose-session-sharedkey";
const GRPC_METHOD_HEADER: &str = "x-docker-expose-session-grpc-method";

/// How long to wait for a session. Clients open it in parallel to the request that names it, so either may arrive
/// first.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum size of a message; known clients send smaller ones.
const MAX_MESSAGE_BYTES: usize = 32 << 20;
/// The flow-control window in bytes; large, because build contexts are large.
const HTTP2_WINDOW_BYTES: u32 = 4 << 20;

type SessionReader = Pin<Box<dyn AsyncRead + Send>>;
type SessionWriter = Pin<Box<dyn AsyncWrite + Send>>;

/// An upgraded connection that cancels a token when it is dropped.
pub struct SessionConnection {
    io: Join<SessionReader, SessionWriter>,
    _open: DropGuard,
}

impl SessionConnection {
    pub fn new(taken: HijackedConnection, gone: &CancellationToken) -> Self {
        Self { io: tokio::io::join(taken.reader, taken.writer), _open: gone.clone().drop_guard() }
    }
}

impl AsyncRead for SessionConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl AsyncWrite for SessionConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// One client's session.
pub struct BuildkitSession {
    /// A key that the client keeps the same across builds of the same directory, as far as it can.
    pub shared_key: String,
    /// The paths of the methods that the client offers.
    methods: HashSet<String>,
    channel: Channel,
    /// Cancelled when the connection is closed.
    pub gone: CancellationToken,
}

impl BuildkitSession {
    async fn open(headers: &HeaderMap, taken: HijackedConnection) -> Result<Self, tonic::transport::Error> {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
        let methods = headers.get_all(GRPC_METHOD_HEADER).iter().filter_map(|value| value.to_str().ok());
        let gone = CancellationToken::new();
        let line = Mutex::new(Some(SessionConnection::new(taken, &gone)));
        let connect: ConnectFn = Arc::new(move || {
            let line = line.lock().unwrap_or_else(PoisonError::into_inner).take();
            Box::pin(
                async move { line.map(PeerConnection::anonymous).ok_or_else(|| io::ErrorKind::NotConnected.into()) },
            )
        });
        let endpoint = Endpoint::from_static("http://session")
            .initial_stream_window_size(HTTP2_WINDOW_BYTES)
            .initial_connection_window_size(HTTP2_WINDOW_BYTES);
        Ok(Self {
            shared_key: text(SHARED_KEY_HEADER),
            methods: methods.map(str::to_lowercase).collect(),
            channel: grpc::channel(endpoint, connect).await?,
            gone,
        })
    }

    /// Returns whether the client offers a method.
    pub fn offers(&self, path: &str) -> bool {
        self.methods.contains(&path.to_lowercase())
    }

    async fn grpc(&self) -> Result<Grpc<Channel>, Status> {
        let mut grpc = Grpc::new(self.channel.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
        grpc.ready().await.map_err(|error| Status::unavailable(format!("the session has ended: {error}")))?;
        Ok(grpc)
    }

    /// Makes a single call.
    ///
    /// # Errors
    /// Returns the client's error status.
    pub async fn call_unary<Q, A>(&self, path: &'static str, question: Q) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let codec = ProstCodec::<Q, A>::default();
        let request = tonic::Request::new(question);
        Ok(self.grpc().await?.unary(request, PathAndQuery::from_static(path), codec).await?.into_inner())
    }

    /// Opens a stream in both directions. The client may respond only after it has received a message, so sending must
    /// not wait for this call.
    ///
    /// # Errors
    /// Returns the client's error status.
    pub async fn call_streaming<Q, A>(
        &self,
        path: &'static str,
        metadata: MetadataMap,
        said: tokio::sync::mpsc::Receiver<Q>,
    ) -> Result<Streaming<A>, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let codec = ProstCodec::<Q, A>::default();
        let mut request = tonic::Request::new(ReceiverStream::new(said));
        *request.metadata_mut() = metadata;
        Ok(self.grpc().await?.streaming(request, PathAndQuery::from_static(path), codec).await?.into_inner())
    }
}

/// All open sessions. Clones share them.
#[derive(Clone, Default)]
pub struct BuildkitSessions {
    open: Arc<Mutex<HashMap<String, Arc<BuildkitSession>>>>,
    opened: Arc<Notify>,
}

impl BuildkitSessions {
    fn change<T>(&self, change: impl FnOnce(&mut HashMap<String, Arc<BuildkitSession>>) -> T) -> T {
        let value = change(&mut self.open.lock().unwrap_or_else(PoisonError::into_inner));
        self.opened.notify_waiters();
        value
    }

    /// Keeps a session open until its client disconnects.
    pub async fn serve_session(
        &self,
        id: &str,
        headers: &HeaderMap,
        taken: HijackedConnection,
        stop: CancellationToken,
    ) {
        let session = match BuildkitSession::open(headers, taken).await {
            Ok(session) => Arc::new(session),
            Err(error) => return tracing::debug!(%error, "cannot open a session"),
        };
        let gone = session.gone.clone();
        self.change(|open| open.insert(id.to_owned(), Arc::clone(&session)));
        tokio::select! {
            () = gone.cancelled() => {}
            () = stop.cancelled() => {}
        }
        // A new session with the same id may have replaced this one.
        self.change(|open| open.get(id).is_some_and(|there| Arc::ptr_eq(there, &session)).then(|| open.remove(id)));
    }

    /// Returns a session that is open, or waits a moment for it to be opened.
    ///
    /// # Errors
    /// 404 if the session is not opened in time.
    pub async fn find(&self, id: &str) -> Result<Arc<BuildkitSession>, ApiError> {
        let found = async {
            loop {
                let mut opened = std::pin::pin!(self.opened.notified());
                opened.as_mut().enable();
                let session = self.open.lock().unwrap_or_else(PoisonError::into_inner).get(id).cloned();
                match session {
                    Some(session) => return session,
                    None => opened.await,
                }
            }
        };
        let none = |_| {
            ApiError::not_found(format!("no session with id {id:?}: its client has disconnected or never opened it"))
        };
        tokio::time::timeout(SESSION_TIMEOUT, found).await.map_err(none)
    }
}

/// `POST /session`.
///
/// # Errors
/// 400 if the request names no session or does not ask for an upgrade.
pub async fn session(State(state): State<ApiState>, request: Request) -> Result<Response, ApiError> {
    let headers = request.headers().clone();
    let hijack = HijackRequest::new(request);
    if let Some(protocol) = headers.get("upgrade").filter(|protocol| !protocol.as_bytes().eq_ignore_ascii_case(b"h2c"))
    {
        return Err(ApiError::bad_request(format!("protocol {protocol:?} not supported: send Upgrade: h2c")));
    }
    if !hijack.is_upgrade() {
        return Err(ApiError::bad_request("no upgrade was requested: send Connection: Upgrade and Upgrade: h2c"));
    }
    let id = headers.get(SESSION_ID_HEADER).and_then(|value| value.to_str().ok()).filter(|id| !id.is_empty());
    let id = id.ok_or_else(|| ApiError::bad_request("a session needs the header X-Docker-Expose-Session-Uuid"))?;
    let id = id.to_owned();
    let (sessions, stop) = (state.builds.sessions.clone(), state.stop.clone());
    Ok(hijack.answer("application/vnd.docker.raw-stream", &state.tasks, move |taken| async move {
        sessions.serve_session(&id, &headers, taken, stop).await;
    }))
}
