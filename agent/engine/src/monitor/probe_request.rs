//! The requests of probes, which are made from a container's network namespace to its own addresses.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use hoist_proto::spec::{Probe, ProbeMethod};
use hoist_toolbox::{blocking, unit::format_duration};
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Empty, Full, Limited};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::TcpStream;

const USER_AGENT: &str = "hoist-probe";
/// A gRPC message follows a byte that says whether it is compressed, and four with its length.
const GRPC_PREFIX_BYTES: usize = 5;
const MAX_GRPC_RESPONSE_BYTES: usize = 4096;
const GRPC_SERVING: i32 = 1;

/// Why a probe has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProbeFailure {
    #[error("no answer within {}", format_duration(*.0))]
    Timeout(Duration),
    #[error("the status is {0}")]
    Status(StatusCode),
    #[error("the call has failed with gRPC status {0}; the server needs the service grpc.health.v1.Health")]
    Call(String),
    #[error("the server is not SERVING")]
    NotServing,
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
}

/// `grpc.health.v1.HealthCheckRequest`
#[derive(Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

/// `grpc.health.v1.HealthCheckResponse`
#[derive(Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// Makes a probe's request in a network namespace, or in the daemon's own, to the first of `addresses` that accepts it.
pub(super) async fn send(probe: &Probe, namespace: Option<PathBuf>, addresses: &[IpAddr]) -> Result<(), ProbeFailure> {
    let request = async {
        let stream = connect_to_any(namespace, addresses, probe.port).await?;
        let host = probe.host.clone().unwrap_or_else(|| format!("localhost:{}", probe.port));
        match &probe.method {
            ProbeMethod::Tcp => Ok(()),
            ProbeMethod::Http { path } => get(stream, &host, path).await,
            ProbeMethod::Grpc { service } => check(stream, &host, service).await,
        }
    };
    tokio::time::timeout(probe.timeout, request).await.unwrap_or(Err(ProbeFailure::Timeout(probe.timeout)))
}

async fn connect_to_any(namespace: Option<PathBuf>, addresses: &[IpAddr], port: u16) -> io::Result<TcpStream> {
    let mut first_error = None;
    for address in addresses {
        match connect(namespace.clone(), *address, port).await {
            Ok(stream) => return Ok(stream),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or_else(|| io::ErrorKind::AddrNotAvailable.into()))
}

async fn connect(namespace: Option<PathBuf>, address: IpAddr, port: u16) -> io::Result<TcpStream> {
    let socket = blocking(move || hoist_network::tcp_socket(namespace.as_deref(), address.is_ipv6())).await?;
    socket.connect((address, port).into()).await
}

async fn get(stream: TcpStream, host: &str, path: &str) -> Result<(), ProbeFailure> {
    let request = Request::get(path).header(header::HOST, host).header(header::USER_AGENT, USER_AGENT);
    let request = request.header(header::CONNECTION, "close").body(Empty::<Bytes>::new())?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let status = beside(connection, sender.send_request(request)).await?.status();
    if status.is_success() || status.is_redirection() { Ok(()) } else { Err(ProbeFailure::Status(status)) }
}

async fn check(stream: TcpStream, host: &str, service: &str) -> Result<(), ProbeFailure> {
    let message = HealthCheckRequest { service: service.to_owned() }.encode_to_vec();
    let mut body = vec![0];
    body.put_u32(message.len() as u32);
    body.extend(message);
    let request = Request::post(format!("http://{host}/grpc.health.v1.Health/Check"))
        .header(header::CONTENT_TYPE, "application/grpc")
        .header(header::TE, "trailers")
        .header(header::USER_AGENT, USER_AGENT)
        .body(Full::new(Bytes::from(body)))?;
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    let call = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, MAX_GRPC_RESPONSE_BYTES).collect().await.map_err(io::Error::other)?;
        // A call that fails at once has its status in the headers.
        let status = body.trailers().unwrap_or(&head.headers).get("grpc-status").and_then(|code| code.to_str().ok());
        if status != Some("0") {
            return Err(ProbeFailure::Call(status.unwrap_or("unknown").to_owned()));
        }
        let response =
            body.to_bytes().get(GRPC_PREFIX_BYTES..).and_then(|bytes| HealthCheckResponse::decode(bytes).ok());
        if response.is_some_and(|response| response.status == GRPC_SERVING) {
            Ok(())
        } else {
            Err(ProbeFailure::NotServing)
        }
    };
    beside(connection, call).await
}

/// Runs a request together with its connection, which is closed afterwards. The request reports the errors of both.
async fn beside<T>(connection: impl Future, request: impl Future<Output = T>) -> T {
    tokio::pin!(request);
    tokio::select! {
        result = &mut request => return result,
        _ = connection => {}
    }
    request.await
}
