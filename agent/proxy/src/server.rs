//! Accepts connections, and speaks TLS and HTTP on them.

use std::{convert::Infallible, io, sync::Arc, time::Duration};

use hoist_proto::spec::RouteTable;
use hyper::service::service_fn;
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use rustix::net::sockopt;
use rustls::{
    ServerConfig,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::{Notify, Semaphore, watch},
};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::{
    control::ProxySettings,
    forward,
    limits::{
        ClientConnection, Clients, HANDSHAKE_TIMEOUT, MAX_CONNECTIONS, MAX_HEADER_BYTES, MAX_STREAMS_PER_CONNECTION,
        STALL_TIMEOUT,
    },
    table::ProxyTable,
};

const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long an idle connection has to say goodbye.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Server {
    table: watch::Sender<Arc<ProxyTable>>,
    /// Notified when a request waits for a task, or the last one at a draining task has ended.
    news: Arc<Notify>,
    /// Connections wait in the sockets until there is a table.
    configured: CancellationToken,
    retiring: CancellationToken,
    slots: Arc<Semaphore>,
    clients: Arc<Clients>,
    tls: TlsAcceptor,
    http: auto::Builder<TokioExecutor>,
}

#[derive(Debug)]
struct CertificateResolver(watch::Receiver<Arc<ProxyTable>>);

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.borrow().certificate(hello.server_name()?)?.key.clone())
    }
}

impl Server {
    pub fn new() -> io::Result<Self> {
        let table = watch::Sender::default();
        let mut tls = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(CertificateResolver(table.subscribe())));
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let mut http = auto::Builder::new(TokioExecutor::new());
        http.http1().max_buf_size(MAX_HEADER_BYTES as usize);
        http.http2().max_header_list_size(MAX_HEADER_BYTES).max_concurrent_streams(MAX_STREAMS_PER_CONNECTION);
        Ok(Self {
            table,
            news: Arc::default(),
            configured: CancellationToken::new(),
            retiring: CancellationToken::new(),
            slots: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            clients: Arc::default(),
            tls: Arc::new(tls).into(),
            http,
        })
    }

    pub fn table(&self) -> Arc<ProxyTable> {
        self.table.borrow().clone()
    }

    pub fn configure(&self, settings: ProxySettings, routes: &RouteTable) {
        self.table.send_replace(Arc::new(self.table().successor(settings, routes, &self.news)));
        self.configured.cancel();
    }

    pub async fn has_urgent_news(&self) {
        self.news.notified().await;
    }

    /// Serves a port until the future is dropped.
    pub async fn accept(self: &Arc<Self>, listener: std::net::TcpListener, is_tls: bool) -> io::Result<()> {
        self.configured.cancelled().await;
        let listener = TcpListener::from_std(listener)?;
        loop {
            let slot = self.slots.clone().acquire_owned().await.map_err(io::Error::other)?;
            let Ok((stream, peer)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            let peer = peer.ip().to_canonical();
            let is_trusted = self.table.borrow().trusts(peer);
            if let Some(client) = ClientConnection::admit(&self.clients, peer, is_tls, is_trusted, slot) {
                tokio::spawn(self.clone().open(stream, Arc::new(client)));
            }
        }
    }

    /// Closes each connection after its requests, and returns when all are closed.
    pub async fn finish(&self) {
        self.retiring.cancel();
        let _ = self.slots.acquire_many(MAX_CONNECTIONS as u32).await;
    }

    async fn open(self: Arc<Self>, stream: TcpStream, client: Arc<ClientConnection>) -> io::Result<()> {
        stream.set_nodelay(true)?;
        sockopt::set_tcp_user_timeout(&stream, STALL_TIMEOUT.as_millis() as u32)?;
        sockopt::set_socket_keepalive(&stream, true)?;
        sockopt::set_tcp_keepidle(&stream, STALL_TIMEOUT)?;
        if client.is_tls {
            let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, self.tls.accept(stream)).await??;
            self.serve(stream, &client).await;
        } else {
            self.serve(stream, &client).await;
        }
        Ok(())
    }

    async fn serve(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        client: &Arc<ClientConnection>,
    ) {
        let tables = self.table.subscribe();
        let owned = client.clone();
        let service = service_fn(move |request| {
            let (table, client) = (tables.borrow().clone(), owned.clone());
            async move { Ok::<_, Infallible>(forward::respond(table, client, request).await) }
        });
        let connection = self.http.serve_connection_with_upgrades(TokioIo::new(stream), service);
        tokio::pin!(connection);
        tokio::select! {
            biased;
            _ = &mut connection => return,
            () = client.is_idle_for_too_long() => {}
            // A connection that has just been accepted may not have delivered its request yet.
            () = async { self.retiring.cancelled().await; tokio::time::sleep(CLOSE_TIMEOUT).await } => {}
        }
        connection.as_mut().graceful_shutdown();
        let abandoned = async {
            client.is_idle_for_too_long().await;
            tokio::time::sleep(CLOSE_TIMEOUT).await;
        };
        tokio::select! {
            _ = connection => {}
            () = abandoned => {}
        }
    }
}
