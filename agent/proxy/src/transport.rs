//! Opens connections to tasks, in the protocol of their route.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use hoist_proto::spec::{Route, RouteProtocol, RouteTable};
use http::{HeaderValue, Request, Response, Uri, Version, header, request::Parts, uri::Scheme};
use hyper::{
    body::{Body, Incoming},
    client::conn::{TrySendError, http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;

use crate::{
    client_stream::ByteStream,
    limits::{HANDSHAKE_TIMEOUT, MAX_HEADER_BYTES, MAX_HEADER_FIELDS},
    task_stream::TaskStream,
    task_tls,
    upload::RequestBody,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// What the proxy holds of an HTTP/2 response that its client does not read.
const RESPONSE_WINDOW_BYTES: u32 = 512 << 10;

/// What routes must have in common to share connections.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TransportKey {
    protocol: RouteProtocol,
    server_name: Option<String>,
    /// The id of a secret.
    authorities: Option<String>,
}

impl TransportKey {
    pub fn of(route: &Route) -> Self {
        let name = route.verify.as_ref().and_then(|verify| verify.name.as_ref()).unwrap_or(&route.host);
        Self {
            protocol: route.protocol,
            server_name: route.protocol.has_tls().then(|| name.clone()),
            authorities: route.verify.as_ref().map(|verify| verify.ca.clone()),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Transport {
    pub protocol: RouteProtocol,
    /// `None` for a wildcard too.
    server_name: Option<ServerName<'static>>,
    tls: Option<Result<Arc<ClientConfig>, rustls::Error>>,
}

impl Transport {
    pub fn new(key: &TransportKey, table: &RouteTable) -> Self {
        let authorities = key.authorities.as_ref().map(|id| table.authorities.get(id).map_or("", |pem| &pem.0));
        Self {
            protocol: key.protocol,
            server_name: key.server_name.clone().and_then(|name| name.try_into().ok()),
            tls: key.protocol.has_tls().then(|| task_tls::config(authorities, key.protocol.is_http2())),
        }
    }

    /// Puts a request that has a `Host` field into the form of this protocol. It is boxed because each future that it
    /// passes through would otherwise have space for a copy.
    pub fn frame(&self, mut head: Parts, body: RequestBody) -> http::Result<Box<Request<RequestBody>>> {
        let mut uri = http::uri::Parts::default();
        uri.path_and_query = head.uri.into_parts().path_and_query;

        if self.protocol.is_http2() {
            head.version = Version::HTTP_2;
            uri.scheme = Some(if self.protocol.has_tls() { Scheme::HTTPS } else { Scheme::HTTP });
            uri.authority = head.headers.remove(header::HOST).map(|host| host.as_bytes().try_into()).transpose()?;
        } else {
            head.version = Version::HTTP_11;
            // Without this field, hyper takes a GET to have no body.
            if body.size_hint().exact().is_none() {
                head.headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
                head.headers.remove(header::CONTENT_LENGTH);
            }
        }

        head.uri = Uri::from_parts(uri)?;
        Ok(Box::new(Request::from_parts(head, body)))
    }

    pub async fn connect(&self, address: SocketAddr, node_is_down: CancellationToken) -> io::Result<RequestSender> {
        let socket = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
        let mut stream: Box<dyn ByteStream> = Box::new(TaskStream::new(socket, node_is_down)?);

        if let Some(config) = self.tls.clone() {
            let connector = TlsConnector::from(config.map_err(io::Error::other)?);
            let name = self.server_name.clone().unwrap_or_else(|| address.ip().into());
            stream = Box::new(timeout(HANDSHAKE_TIMEOUT, connector.connect(name, stream)).await??);
        }

        let opened = if self.protocol.is_http2() { open_http2(stream).await } else { open_http1(stream).await };
        opened.map_err(io::Error::other)
    }
}

async fn open_http1(stream: Box<dyn ByteStream>) -> hyper::Result<RequestSender> {
    let (sender, connection) = http1::Builder::new()
        .max_headers(MAX_HEADER_FIELDS)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .handshake(TokioIo::new(stream))
        .await?;
    tokio::spawn(connection.with_upgrades());
    Ok(RequestSender::Http1(sender))
}

async fn open_http2(stream: Box<dyn ByteStream>) -> hyper::Result<RequestSender> {
    let (sender, connection) = http2::Builder::new(TokioExecutor::new())
        .max_header_list_size(MAX_HEADER_BYTES)
        .initial_stream_window_size(RESPONSE_WINDOW_BYTES)
        .handshake(TokioIo::new(stream))
        .await?;
    tokio::spawn(connection);
    Ok(RequestSender::Http2(sender))
}

/// A connection, which has one request at a time. That holds for HTTP/2 too: its streams share two windows and the
/// server's limit of streams, any of which one client could use up.
#[derive(Debug)]
pub(crate) enum RequestSender {
    Http1(http1::SendRequest<RequestBody>),
    Http2(http2::SendRequest<RequestBody>),
}

impl RequestSender {
    pub fn is_ready(&self) -> bool {
        match self {
            Self::Http1(sender) => sender.is_ready(),
            Self::Http2(sender) => sender.is_ready(),
        }
    }

    pub async fn ready(&mut self) -> hyper::Result<()> {
        match self {
            Self::Http1(sender) => sender.ready().await,
            Self::Http2(sender) => sender.ready().await,
        }
    }

    pub async fn send(
        &mut self,
        request: Box<Request<RequestBody>>,
    ) -> Result<Response<Incoming>, Box<TrySendError<Request<RequestBody>>>> {
        match self {
            Self::Http1(sender) => Ok(sender.try_send_request(*request).await?),
            Self::Http2(sender) => Ok(sender.try_send_request(*request).await?),
        }
    }
}
