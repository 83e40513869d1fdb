//! Accepts connections, serves each in a separate task, and closes all of them when the daemon stops.

use std::{convert::Infallible, panic::AssertUnwindSafe, time::Duration};

use axum::{
    Router,
    body::Body,
    http::{HeaderValue, Request, header},
    response::{IntoResponse, Response},
};
use futures_util::FutureExt;
use hoist_link::access::without_token;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::DuplexStream,
    net::{TcpListener, TcpStream, UnixListener, UnixStream},
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::{
    client_identity::{self, ClientIdentity},
    error::ApiError,
    link_names,
    stream::{
        connection::{ClientConnection, ClientSocket},
        disconnect::DisconnectWatcher,
        handle::ConnectionHandle,
        unread_body,
    },
    version,
};

/// How long responses in progress may take after the daemon was told to stop.
const SHUTDOWN_DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a client may take for the TLS handshake.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a client may take to send the headers of its first request. There is no time limit between requests.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of concurrent connections of unprivileged users: enough for 500 `srun`, each of which holds three.
/// Those of root and its group are not limited.
const MAX_UNPRIVILEGED_CONNECTIONS: usize = 1500;

/// A socket on which clients connect.
pub enum ApiListener {
    Unix(UnixListener),
    /// Open to everyone on the machine, but only for the queue.
    Everyone(UnixListener),
    /// Clients must present a certificate before anything else.
    Tls(TcpListener, TlsAcceptor),
}

/// A new connection, whose client may still have to present its certificate.
enum AcceptedConnection {
    Known(ClientSocket),
    Unprivileged(UnixStream),
    Unknown(TcpStream, TlsAcceptor),
}

impl ApiListener {
    async fn accept(&self) -> std::io::Result<AcceptedConnection> {
        match self {
            Self::Unix(listener) => Ok(AcceptedConnection::Known(ClientSocket::Unix(listener.accept().await?.0))),
            Self::Everyone(listener) => Ok(AcceptedConnection::Unprivileged(listener.accept().await?.0)),
            Self::Tls(listener, acceptor) => {
                let (stream, _) = listener.accept().await?;
                // Send small responses without delay. If this fails, they are only slower.
                let _ = stream.set_nodelay(true);
                Ok(AcceptedConnection::Unknown(stream, acceptor.clone()))
            }
        }
    }
}

impl AcceptedConnection {
    /// Returns the client's stream, after the TLS handshake if there is one, and its identity; `None` if the handshake
    /// fails.
    async fn authenticate(self) -> Option<(ClientSocket, ClientIdentity)> {
        let socket = match self {
            Self::Known(socket) => Some(socket),
            Self::Unprivileged(stream) => {
                let peer = ClientIdentity::unprivileged(&stream).await?;
                return Some((ClientSocket::Unix(stream), peer));
            }
            Self::Unknown(stream, acceptor) => {
                match tokio::time::timeout(TLS_HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
                    Ok(Ok(stream)) => Some(ClientSocket::Tls(Box::new(stream))),
                    Ok(Err(err)) => {
                        tracing::info!("refused a client: {err}");
                        None
                    }
                    Err(_) => None,
                }
            }
        };
        socket.map(|socket| {
            let peer = ClientIdentity::of(&socket);
            (socket, peer)
        })
    }
}

/// Serves a listener until `stop` is cancelled.
pub async fn serve(listener: ApiListener, router: Router, stop: CancellationToken) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok(AcceptedConnection::Unprivileged(_)) if connections.len() >= MAX_UNPRIVILEGED_CONNECTIONS => {
                    tracing::warn!("refused a connection: unprivileged users already have {MAX_UNPRIVILEGED_CONNECTIONS}, the maximum");
                }
                Ok(arrival) => {
                    connections.spawn(connection(arrival, router.clone(), stop.clone()));
                }
                Err(err) => {
                    // Probably out of file descriptors: some open connections must end first.
                    tracing::warn!("cannot accept a connection: {err}");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            },
            Some(_) = connections.join_next(), if !connections.is_empty() => {}
            () = stop.cancelled() => break,
        }
    }
    drop(listener);
    let _ =
        tokio::time::timeout(SHUTDOWN_DRAIN_TIMEOUT, async { while connections.join_next().await.is_some() {} }).await;
    connections.shutdown().await;
}

/// Serves a connection from another node of the cluster.
pub async fn serve_tunnel(stream: DuplexStream, router: Router, stop: CancellationToken) {
    connection(AcceptedConnection::Known(ClientSocket::Tunnel(stream)), router, stop).await;
}

async fn connection(arrival: AcceptedConnection, router: Router, stop: CancellationToken) {
    let Some((stream, peer)) = arrival.authenticate().await else { return };
    serve_client(stream, peer, ConnectionHandle::default(), router, stop).await;
}

/// Serves a connection until it ends, is upgraded, or is closed through its handle.
pub(crate) async fn serve_client(
    stream: ClientSocket,
    peer: ClientIdentity,
    handle: ConnectionHandle,
    router: Router,
    stop: CancellationToken,
) {
    let client = DisconnectWatcher::of(&stream);
    let Ok(Ok(mut stream)) = tokio::time::timeout(FIRST_REQUEST_TIMEOUT, ClientConnection::open(stream)).await else {
        return;
    };
    stream.attach(&handle);

    let is_on_endpoint = matches!(peer, ClientIdentity::Anonymous { .. });
    let of_requests = handle.clone();
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer.clone());
        request.extensions_mut().insert(of_requests.clone());
        let (router, client) = (router.clone(), client.clone());
        async move {
            let response = answer(router, unread_body::read_to_end(request)).await?;
            Ok::<_, Infallible>(match client {
                Some(client) => response.map(|body| client.until_disconnect(body)),
                None => response,
            })
        }
    });
    let mut builder = http1::Builder::new();
    // A client may close its sending side after the request, and still read the response. The endpoint has only so many
    // connections, and takes that for the end of one.
    builder.half_close(!is_on_endpoint).timer(TokioTimer::new()).max_buf_size(128 << 10);
    // The timeout would also end connections that clients keep for their next request.
    builder.header_read_timeout(None);
    let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service).with_upgrades());
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = handle.closed() => return,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(err) = ended {
        tracing::debug!("a connection failed: {err}");
    }
}

async fn answer(router: Router, mut request: Request<Body>) -> Result<Response, Infallible> {
    client_identity::strip_caller_prefix(&mut request);
    let mut response = match version::strip(&mut request) {
        Ok(()) => {
            link_names::escape(&mut request);
            tracing::debug!(method = %request.method(), path = without_token(request.uri().path()), "request");
            match AssertUnwindSafe(router.oneshot(request)).catch_unwind().await {
                Ok(Ok(response)) => with_json_error(response).await,
                Ok(Err(never)) => match never {},
                // The daemon's log already contains the panic's message.
                Err(_) => ApiError::internal("this request failed because of a bug in the daemon: see its log")
                    .into_response(),
            }
        }
        Err(err) => err.into_response(),
    };
    let headers = response.headers_mut();
    headers.insert("api-version", HeaderValue::from_static(API_VERSION));
    // Without this, Docker's client does not offer checkpoints.
    headers.insert("docker-experimental", HeaderValue::from_static("true"));
    headers.insert("ostype", HeaderValue::from_static("linux"));
    headers.insert(header::SERVER, HeaderValue::from_static(concat!("Hoist/", env!("CARGO_PKG_VERSION"), " (linux)")));
    Ok(response)
}

/// Converts the framework's own errors from plain text to JSON, which clients expect.
async fn with_json_error(response: Response) -> Response {
    let status = response.status();
    let plain =
        response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/plain"));
    if !plain || !(status.is_client_error() || status.is_server_error()) {
        return response;
    }
    match axum::body::to_bytes(response.into_body(), 4 << 10).await {
        Ok(bytes) => ApiError::new(status, String::from_utf8_lossy(&bytes)).into_response(),
        Err(err) => ApiError::new(status, err.to_string()).into_response(),
    }
}

const API_VERSION: &str = "1.57";

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    async fn answer_to(client: &mut tokio::net::UnixStream, request: &[u8]) -> String {
        client.write_all(request).await.unwrap();
        let mut answer = vec![0; 4096];
        let length = client.read(&mut answer).await.unwrap();
        String::from_utf8_lossy(&answer[..length]).into_owned()
    }

    /// The paused clock jumps ahead whenever all tasks wait.
    #[tokio::test(start_paused = true)]
    async fn idle_timeout_applies_only_before_first_request() {
        let open = || {
            let (client, server) = tokio::net::UnixStream::pair().unwrap();
            let arrival = AcceptedConnection::Known(ClientSocket::Unix(server));
            tokio::spawn(connection(arrival, Router::new(), CancellationToken::new()));
            client
        };
        for beginning in ["", "GET /_ping HT"] {
            assert_eq!(answer_to(&mut open(), beginning.as_bytes()).await, "", "{beginning:?}");
        }
        let mut kept = open();
        for _ in 0..2 {
            let answer = answer_to(&mut kept, b"GET /x HTTP/1.1\r\nHost: x\r\n\r\n").await;
            assert!(answer.starts_with("HTTP/1.1 404"), "{answer}");
            tokio::time::sleep(Duration::from_hours(1)).await;
        }
    }

    #[tokio::test]
    async fn handler_panic_becomes_error_response() {
        let bug = || async { hoist_toolbox::blocking(|| -> &'static str { panic!("a bug") }).await };
        let router = Router::new().fallback(bug);
        let (mut client, server) = tokio::net::UnixStream::pair().unwrap();
        tokio::spawn(connection(
            AcceptedConnection::Known(ClientSocket::Unix(server)),
            router,
            CancellationToken::new(),
        ));
        for _ in 0..2 {
            let answer = answer_to(&mut client, b"GET /bug HTTP/1.1\r\nHost: x\r\n\r\n").await;
            assert!(answer.starts_with("HTTP/1.1 500"), "{answer}");
        }
    }

    #[test]
    fn api_version_header_is_newest_version() {
        assert_eq!(API_VERSION, version::ApiVersion::NEWEST.to_string());
    }
}
