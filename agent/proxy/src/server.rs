//! Accepts connections, and speaks TLS and HTTP on them.

use std::{
    io,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use hoist_link::site::{self, SiteCertificate};
use hoist_proto::{clock::Timestamp, spec::RouteTable};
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
    net::{TcpListener, TcpStream},
    sync::{Notify, OwnedSemaphorePermit, Semaphore, watch},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    access_log::AccessLog,
    client_stream::{ByteStream, ClientStream, Framing},
    control::ProxyStatus,
    limits::{
        ClientConnection, Clients, HANDSHAKE_TIMEOUT, MAX_CONNECTIONS, MAX_HEADER_BYTES, MAX_HEADER_FIELDS,
        MAX_STREAMS_PER_CONNECTION, Peer, STALL_TIMEOUT,
    },
    proxy_protocol,
    respond::respond,
    settings::ProxySettings,
    table::ProxyTable,
    upload::RequestBody,
    workers::Workers,
};

const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long an idle connection has to say goodbye.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// What the proxy holds of an HTTP/2 upload that its task does not read.
const UPLOAD_WINDOW_BYTES: u32 = 1 << 20;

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
    log: Option<&'static AccessLog>,
    workers: Workers,
}

#[derive(Debug)]
struct CertificateResolver {
    tables: watch::Receiver<Arc<ProxyTable>>,
    /// For balancers, which connect by address and check no certificate. It tells scanners no host.
    nameless: OnceLock<Option<Arc<CertifiedKey>>>,
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let table = self.tables.borrow();
        let certificate_of = |host: &str| Some(table.certificate(host)?.key.clone());
        if let Some(host) = hello.server_name() {
            return certificate_of(host);
        }

        let chosen = table.settings.default_host.as_deref().and_then(certificate_of);
        chosen.or_else(|| self.nameless.get_or_init(nameless_certificate).clone())
    }
}

fn nameless_certificate() -> Option<Arc<CertifiedKey>> {
    let authority = site::new_authority("Hoist", Timestamp::now()).ok()?;
    let pem = site::issue(&authority, "hoist.invalid", Timestamp::now()).ok()?;
    Some(SiteCertificate::from_pem(pem.as_bytes()).ok()?.key)
}

fn http_settings(peer: &Peer) -> auto::Builder<TokioExecutor> {
    // The streams of a trusted proxy are those of different clients, so one that stalls must not hold up the others.
    let independent_uploads = if peer.is_trusted { MAX_STREAMS_PER_CONNECTION } else { 1 };

    let mut http = auto::Builder::new(TokioExecutor::new());
    http.http1().max_buf_size(MAX_HEADER_BYTES as usize).max_headers(MAX_HEADER_FIELDS);
    http.http2()
        .max_header_list_size(MAX_HEADER_BYTES)
        .max_concurrent_streams(MAX_STREAMS_PER_CONNECTION)
        .initial_stream_window_size(UPLOAD_WINDOW_BYTES)
        .initial_connection_window_size(UPLOAD_WINDOW_BYTES * independent_uploads);
    http
}

async fn time_to_close(client: Arc<ClientConnection>, retiring: CancellationToken) {
    tokio::select! {
        () = client.is_idle_for_too_long() => {}
        // A connection that has just been accepted may not have delivered its request yet.
        () = async { retiring.cancelled().await; tokio::time::sleep(CLOSE_TIMEOUT).await } => {}
    }
}

impl Server {
    pub fn new(workers: Workers, log: Option<&'static AccessLog>) -> io::Result<Self> {
        let table = watch::Sender::default();
        let mut tls = ServerConfig::builder_with_provider(hoist_toolbox::tls::crypto_provider())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(CertificateResolver { tables: table.subscribe(), nameless: OnceLock::new() }));
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];

        Ok(Self {
            table,
            news: Arc::default(),
            configured: CancellationToken::new(),
            retiring: CancellationToken::new(),
            slots: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
            clients: Arc::default(),
            tls: Arc::new(tls).into(),
            log,
            workers,
        })
    }

    pub fn table(&self) -> Arc<ProxyTable> {
        self.table.borrow().clone()
    }

    pub fn status(&self) -> ProxyStatus {
        self.table().status(self.log.and_then(AccessLog::error))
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
            let accepted = listener.accept().await.and_then(|(stream, peer)| Ok((stream.into_std()?, peer)));
            let Ok((stream, peer)) = accepted else {
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            self.workers.next_in_turn().spawn(self.clone().open(stream, peer.ip().to_canonical(), is_tls, slot));
        }
    }

    /// Closes each connection after its requests, and returns when all are closed.
    pub async fn finish(&self) {
        self.retiring.cancel();
        let _ = self.slots.acquire_many(MAX_CONNECTIONS as u32).await;
    }

    async fn open(
        self: Arc<Self>,
        socket: std::net::TcpStream,
        address: IpAddr,
        is_tls: bool,
        slot: OwnedSemaphorePermit,
    ) -> io::Result<()> {
        let socket = TcpStream::from_std(socket)?;
        socket.set_nodelay(true)?;
        sockopt::set_tcp_user_timeout(&socket, STALL_TIMEOUT.as_millis() as u32)?;
        sockopt::set_socket_keepalive(&socket, true)?;
        sockopt::set_tcp_keepidle(&socket, STALL_TIMEOUT)?;

        let (named, mut stream) = if self.table().settings.takes_proxy_protocol_from(address) {
            timeout(HANDSHAKE_TIMEOUT, proxy_protocol::read_header(socket)).await??
        } else {
            (None, Box::new(socket) as Box<dyn ByteStream>)
        };
        let mut peer = Peer::new(named.unwrap_or(address), is_tls, &self.table().settings);
        peer.is_balanced |= named.is_some();
        let Some(client) = ClientConnection::admit(&self.clients, peer, slot) else { return Ok(()) };

        if is_tls {
            stream = Box::new(timeout(HANDSHAKE_TIMEOUT, self.tls.accept(stream)).await??);
        }
        self.serve(stream, &Arc::new(client)).await;
        Ok(())
    }

    async fn serve(&self, stream: Box<dyn ByteStream>, client: &Arc<ClientConnection>) {
        let framing = Framing::default();
        let stream = TokioIo::new(ClientStream::new(stream, framing.clone()));
        let service = service_fn(|request| {
            framing.note(&request);
            respond(self.table(), client.clone(), self.log, RequestBody::wrap(request))
        });

        let http = http_settings(&client.peer);
        let connection = http.serve_connection_with_upgrades(stream, service);
        tokio::pin!(connection);

        // In this task, its timer and its token would be polled again for every request and every response.
        let closing = AbortOnDropHandle::new(tokio::spawn(time_to_close(client.clone(), self.retiring.clone())));
        tokio::select! {
            biased;
            _ = &mut connection => return,
            _ = closing => {}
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
