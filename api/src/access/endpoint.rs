//! The port for clients with tokens, which a manager keeps open while the access rules name it.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::Router;
use hoist_image::ImagePeer;
use hoist_link::{
    LinkError,
    access::{ENDPOINT_NAME, endpoint_certificate},
    site::{self, SiteCertificate},
};
use hoist_manager::control::ControlApi;
use hoist_proto::{
    clock::Timestamp,
    spec::{Access, SecretText},
};
use hoist_timeline::{Entry, EntryKind, Severity};
use hoist_toolbox::chain;
use jiff::SignedDuration;
use rustix::net::sockopt;
use tokio::{
    net::{TcpListener, TcpStream, UnixListener},
    sync::{Semaphore, watch},
};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        self, ServerConfig,
        server::{ClientHello, ResolvesServerCert},
        sign::CertifiedKey,
    },
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::limits::{Stranger, Strangers};
use crate::{
    ApiListener, ApiState,
    client_identity::ClientIdentity,
    serve::{serve, serve_client},
    stream::{connection::ClientSocket, handle::ConnectionHandle},
};

const MAX_CONNECTIONS: usize = 1024;
/// How long a client has for its handshake and a request with a valid token.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);
/// After this silence, the kernel finds out whether a client is still there.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// How often a port that is taken is tried again, and a new certificate is noticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The age at which the certificates that this node has issued are replaced. They last 90 days.
const REISSUE_AGE: SignedDuration = SignedDuration::from_hours(30 * 24);
/// Through this socket in the run root, the manager's own pulls reach the registry.
const REGISTRY_SOCKET: &str = "registry.sock";

#[derive(Debug, thiserror::Error)]
enum EndpointError {
    #[error("cannot listen on port {0}")]
    Listen(u16, #[source] io::Error),
    #[error("cannot open the registry's socket")]
    Socket(#[source] io::Error),
    #[error(transparent)]
    Certificate(#[from] LinkError),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

/// The version of the rules that this node has last applied, and why that has failed.
#[derive(Debug, Default)]
pub(super) struct PortStatus(watch::Sender<(Option<u64>, Option<String>)>);

impl PortStatus {
    /// Waits until these rules or later ones are applied, and returns the failure.
    pub(super) async fn outcome(&self, version: u64) -> Option<String> {
        let mut status = self.0.subscribe();
        let applied = status.wait_for(|(applied, _)| *applied >= Some(version));
        tokio::time::timeout(ADMISSION_TIMEOUT, applied).await.ok()?.ok()?.1.clone()
    }
}

/// The endpoint's two certificates, and what they were made from.
#[derive(Debug)]
struct Certificates {
    sources: (Arc<Access>, Option<SecretText>),
    made: Timestamp,
    for_tokens: Arc<CertifiedKey>,
    for_others: Option<Arc<CertifiedKey>>,
}

#[derive(Debug, Default)]
struct CertificateChoice(Mutex<Option<Certificates>>);

impl ResolvesServerCert for CertificateChoice {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let certificates = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let certificates = certificates.as_ref()?;
        let for_others = certificates.for_others.as_ref().filter(|_| hello.server_name() != Some(ENDPOINT_NAME));
        Some(for_others.unwrap_or(&certificates.for_tokens).clone())
    }
}

impl CertificateChoice {
    fn renew(&self, control: &ControlApi, access: &Arc<Access>, host: &str, now: Timestamp) -> Result<(), LinkError> {
        let sources = (access.clone(), control.endpoint_certificate());
        let current = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if current()
            .as_ref()
            .is_some_and(|current| current.sources == sources && now.duration_since(current.made).abs() < REISSUE_AGE)
        {
            return Ok(());
        }

        let local_authority = control.store().view(|tables| tables.automation()?.local_authority.clone());
        let pem = match &sources.1 {
            Some(of_route) => Some(of_route.0.clone()),
            None => local_authority.map(|authority| site::issue(&authority.0, host, now)).transpose()?,
        };
        let for_others = pem.map(|pem| SiteCertificate::from_pem(pem.as_bytes())).transpose()?.map(|site| site.key);
        let for_tokens = endpoint_certificate(&access.authority.0, now)?;

        *current() = Some(Certificates { sources, made: now, for_tokens, for_others });
        Ok(())
    }
}

/// What a manager has open for the rules. Dropping it closes all of that.
struct Keeper {
    state: ApiState,
    router: Router,
    socket: PathBuf,
    certificates: Arc<CertificateChoice>,
    port: Option<(SocketAddr, DropGuard)>,
    registry: Option<DropGuard>,
}

/// Opens and closes the endpoint as the access rules and this node's role say, until the daemon stops.
#[hoist_toolbox::boxed]
pub async fn keep_endpoint(state: ApiState, router: Router, run_root: PathBuf) {
    let keeping = hoist_toolbox::supervise("endpoint", || {
        let socket = run_root.join(REGISTRY_SOCKET);
        let certificates = Arc::default();
        Keeper { state: state.clone(), router: router.clone(), socket, certificates, port: None, registry: None }.run()
    });
    state.stop.run_until_cancelled(keeping).await;
}

impl Keeper {
    async fn run(mut self) {
        let state = self.state.clone();
        loop {
            let role_changed = state.member.changed();
            let control = state.member.control();
            let access = control.as_ref().and_then(ControlApi::access);
            let version = access.as_ref().map(|access| access.meta.version);

            state.access.leader.is_recent(&state);
            let applied = self.apply(control.as_ref().zip(access.as_ref())).await;
            self.report(version, applied.err().map(|error| chain(&error)));

            let rules_changed = async {
                match &control {
                    Some(control) => control.access_changed(version).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = role_changed => {}
                () = rules_changed => {}
                () = tokio::time::sleep(CHECK_INTERVAL), if access.is_some() => {}
            }
        }
    }

    fn report(&self, version: Option<u64>, failure: Option<String>) {
        let (_, earlier) = self.state.access.port.0.send_replace((version, failure.clone()));
        if let Some(why) = failure.filter(|why| earlier.as_ref() != Some(why)) {
            let entry = Entry::new(
                self.state.now(),
                EntryKind::Problem,
                "the endpoint of the access rules",
                "cannot be opened",
            );
            entry.with_severity(Severity::Error).on_node(&self.state.facts().host_name).because(why).record();
        }
    }

    async fn apply(&mut self, manager: Option<(&ControlApi, &Arc<Access>)>) -> Result<(), EndpointError> {
        let rules = manager.map(|(_, access)| &access.rules);
        let opened = self.offer_registry(rules.and_then(|rules| rules.registry_domain()));

        let (Some((control, access)), Some((host, port))) = (manager, rules.and_then(|rules| rules.endpoint_address()))
        else {
            if let Some((address, _)) = self.port.take() {
                tracing::info!(%address, "closed the endpoint");
            }
            return opened.map_err(EndpointError::Socket);
        };
        self.certificates.renew(control, access, host, self.state.now())?;

        let address = SocketAddr::new(listen_address(host), port);
        if self.port.as_ref().is_none_or(|(open, _)| *open != address) {
            self.port = None;
            self.open_port(address).await?;
        }
        opened.map_err(EndpointError::Socket)
    }

    async fn open_port(&mut self, address: SocketAddr) -> Result<(), EndpointError> {
        let listener = match TcpListener::bind(address).await {
            // A machine without IPv6.
            Err(error) if address.ip().is_unspecified() && error.kind() != io::ErrorKind::AddrInUse => {
                TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
            }
            bound => bound,
        };
        let listener = listener.map_err(|error| EndpointError::Listen(address.port(), error))?;

        let builder = ServerConfig::builder_with_provider(hoist_toolbox::tls::crypto_provider());
        let mut config = builder
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(self.certificates.clone());
        config.alpn_protocols = vec![b"http/1.1".to_vec()];

        let closed = self.state.stop.child_token();
        let port = OpenPort { acceptor: Arc::new(config).into(), router: self.router.clone(), closed: closed.clone() };
        tokio::spawn(closed.clone().run_until_cancelled_owned(port.accept(listener)));
        self.port = Some((address, closed.drop_guard()));
        tracing::info!(%address, "opened the endpoint");
        Ok(())
    }

    /// Lets this node's image store resolve the registry's names.
    fn offer_registry(&mut self, domain: Option<&str>) -> io::Result<()> {
        let peer = domain.map(|domain| ImagePeer { name: domain.to_owned(), socket: self.socket.clone() });
        self.state.engine.images().set_own_registry(peer);

        if domain.is_none() {
            self.registry = None;
        } else if self.registry.is_none() {
            let closed = self.state.stop.child_token();
            tokio::spawn(serve(ApiListener::Unix(private_socket(&self.socket)?), self.router.clone(), closed.clone()));
            self.registry = Some(closed.drop_guard());
        }
        Ok(())
    }
}

/// Binds a socket that nobody else can connect to, not even before it has its mode.
fn private_socket(path: &Path) -> io::Result<UnixListener> {
    let private =
        tempfile::Builder::new().permissions(PermissionsExt::from_mode(0o700)).tempdir_in(path.with_file_name(""))?;
    let unready = private.path().join("s");

    let listener = UnixListener::bind(&unready)?;
    fs_err::set_permissions(&unready, PermissionsExt::from_mode(0o600))?;
    fs_err::rename(&unready, path)?;
    Ok(listener)
}

/// An endpoint on the loopback address stays there. Any other host may be a balancer's, so all addresses are opened.
fn listen_address(host: &str) -> IpAddr {
    let address = if host == "localhost" { Some(Ipv4Addr::LOCALHOST.into()) } else { host.parse().ok() };
    address.filter(IpAddr::is_loopback).unwrap_or(Ipv6Addr::UNSPECIFIED.into())
}

#[derive(Clone)]
struct OpenPort {
    acceptor: TlsAcceptor,
    router: Router,
    closed: CancellationToken,
}

impl OpenPort {
    async fn accept(self, listener: TcpListener) {
        let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let strangers = Strangers::default();
        let mut is_full = false;

        loop {
            let (stream, peer) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    // Probably out of file descriptors: some open connections must end first.
                    tracing::warn!(%error, "the endpoint cannot accept a connection");
                    tokio::time::sleep(CHECK_INTERVAL).await;
                    continue;
                }
            };

            let room = strangers.add(peer.ip()).zip(slots.clone().try_acquire_owned().ok());
            if !std::mem::replace(&mut is_full, room.is_none()) && is_full {
                tracing::warn!(address = %peer.ip(), "the endpoint has too many connections, and closes new ones");
            }
            if let Some((stranger, slot)) = room {
                tokio::spawn(self.clone().serve(
                    stream,
                    peer.ip().to_canonical(),
                    stranger,
                    ConnectionHandle::with_slot(slot),
                ));
            }
        }
    }

    async fn serve(self, stream: TcpStream, address: IpAddr, stranger: Stranger, handle: ConnectionHandle) {
        // If these fail, small responses are slower, and a client that has vanished is noticed later.
        let _ = stream.set_nodelay(true);
        let _ = sockopt::set_socket_keepalive(&stream, true)
            .and_then(|()| sockopt::set_tcp_keepidle(&stream, KEEPALIVE_IDLE));

        let serving = async {
            let Ok(stream) = self.acceptor.accept(stream).await else { return };
            let peer = ClientIdentity::Anonymous { address: Some(address) };
            serve_client(ClientSocket::Tls(Box::new(stream)), peer, handle.clone(), self.router, self.closed).await;
        };
        let too_late = async {
            if tokio::time::timeout(ADMISSION_TIMEOUT, handle.admitted()).await.is_ok() {
                drop(stranger);
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = serving => {}
            () = too_late => {}
        }
    }
}
