//! Takes over a request's connection.

use std::pin::Pin;

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures_util::{TryStreamExt, future::BoxFuture};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio_util::io::{ReaderStream, StreamReader};

use super::connection::ClientConnection;

/// The protocol of Hoist's own upgrades, whose clients read the headers correctly.
pub const HOIST_FRAMES_PROTOCOL: &str = "hoist-frames";

/// Both directions of an upgraded connection.
pub struct HijackedConnection {
    pub reader: Pin<Box<dyn AsyncRead + Send>>,
    pub writer: Pin<Box<dyn AsyncWrite + Send>>,
}

/// A request that asks to take over its connection.
pub struct HijackRequest {
    upgrade: Option<(OnUpgrade, HeaderValue)>,
    body: Body,
}

type HijackHandler = Box<dyn FnOnce(HijackedConnection) -> BoxFuture<'static, ()> + Send>;

/// The buffer size if a request has no upgrade, and its response's body is used instead.
const FALLBACK_BUFFER_BYTES: usize = 64 << 10;

impl HijackRequest {
    /// Creates a hijack request from a request whose body is still unread.
    pub fn new(request: Request) -> Self {
        let (mut parts, body) = request.into_parts();
        let name = parts.headers.get(header::UPGRADE).cloned();
        let upgrade = parts.extensions.remove::<OnUpgrade>().zip(name);
        Self { upgrade, body }
    }

    /// Creates a hijack request from the parts of a request whose body was already read.
    pub fn from_parts(upgrade: Option<OnUpgrade>, headers: &HeaderMap) -> Self {
        Self { upgrade: upgrade.zip(headers.get(header::UPGRADE).cloned()), body: Body::empty() }
    }

    /// Returns whether the client has explicitly requested an upgrade.
    pub fn is_upgrade(&self) -> bool {
        self.upgrade.is_some()
    }

    /// Returns the response, and runs `talk` on the connection. Without an upgrade, the request's body is used as its
    /// input, and the response's body as its output.
    pub fn answer<F: Future<Output = ()> + Send + 'static>(
        self,
        content_type: &'static str,
        tasks: &tokio_util::task::TaskTracker,
        talk: impl FnOnce(HijackedConnection) -> F + Send + 'static,
    ) -> Response {
        self.respond(content_type, tasks, Box::new(|taken| Box::pin(talk(taken))))
    }

    fn respond(
        self,
        content_type: &'static str,
        tasks: &tokio_util::task::TaskTracker,
        talk: HijackHandler,
    ) -> Response {
        let kind = (header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        let Some((upgrade, name)) = self.upgrade else {
            let (theirs, ours) = tokio_util::io::simplex::new(FALLBACK_BUFFER_BYTES);
            let reader = StreamReader::new(self.body.into_data_stream().map_err(std::io::Error::other));
            tasks.spawn(talk(HijackedConnection { reader: Box::pin(reader), writer: Box::pin(theirs) }));
            return ([kind], Body::from_stream(ReaderStream::new(ours))).into_response();
        };
        let ours = name == HOIST_FRAMES_PROTOCOL;
        tasks.spawn(async move {
            match upgrade.await {
                Ok(upgraded) => {
                    let parts = match upgraded.downcast::<TokioIo<ClientConnection>>() {
                        Ok(parts) => parts,
                        Err(_) => return tracing::error!("an upgraded connection has an unknown type"),
                    };
                    let connection = parts.io.into_inner();
                    if !ours {
                        connection.wait_until_headers_read().await;
                    }
                    let (reader, writer) = tokio::io::split(connection);
                    let reader = std::io::Cursor::new(parts.read_buf).chain(reader);
                    talk(HijackedConnection { reader: Box::pin(reader), writer: Box::pin(writer) }).await;
                }
                Err(err) => tracing::debug!("a client disconnected before its upgrade: {err}"),
            }
        });
        let headers = [kind, (header::CONNECTION, HeaderValue::from_static("Upgrade")), (header::UPGRADE, name)];
        (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
    }
}
