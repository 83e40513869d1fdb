//! The ports that the dashboard listens on: one on the loopback address, and on request one for other machines, with TLS.

use std::{net::IpAddr, path::Path, sync::Arc, time::Duration};

use axum::http::HeaderMap;
use hoist_api::pages::IncomingConnections;
use hoist_api::{client_identity::ClientIdentity, error::ApiError};
use hoist_link::PeerConnection;
use rustls::ServerConfig;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use tokio::{
    net::TcpListener,
    sync::{Semaphore, mpsc},
};
use tokio_rustls::TlsAcceptor;

use crate::app::DashboardApp;

/// The TLS handshake timeout, and the maximum number of concurrent handshakes.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CONCURRENT_HANDSHAKES: usize = 64;

/// A listening port and its sign-in method.
#[derive(Clone)]
pub struct DashboardEndpoint {
    pub app: DashboardApp,
    pub port: u16,
    /// Whether the port serves other machines, with passwords instead of links.
    pub is_public: bool,
    pub proxy: Option<ReverseProxy>,
    /// The user who opened the port. Users who sign in with a password act as this user.
    pub peer: ClientIdentity,
}

/// A proxy in front of the public port, which does the TLS.
#[derive(Debug, Clone)]
pub struct ReverseProxy {
    /// `https://HOST[:PORT]`; `None` if the proxy passes the browser's `Host` on.
    pub origin: Option<String>,
}

impl DashboardEndpoint {
    /// Returns the origin of the dashboard's own pages, for a request with this `Host`.
    pub fn origin(&self, host: &str) -> String {
        let configured = self.proxy.as_ref().and_then(|proxy| proxy.origin.clone());
        configured.unwrap_or_else(|| format!("{}://{host}", if self.is_public { "https" } else { "http" }))
    }

    /// Returns the client of a request. A proxy appends it to `X-Forwarded-For`; earlier entries are the client's own claims.
    pub fn client(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let forwarded = headers.get_all("x-forwarded-for").iter().next_back().filter(|_| self.proxy.is_some());
        forwarded.and_then(|value| value.to_str().ok()?.rsplit(',').next()?.trim().parse().ok()).unwrap_or(peer)
    }

    /// Returns the cookie's name. Several daemons may have a dashboard each, on different ports of one name.
    pub fn cookie_name(&self) -> String {
        // Browsers accept this prefix only for cookies that nobody else can have set.
        format!("{}hoist-{}", if self.is_public { "__Host-" } else { "" }, self.port)
    }

    /// Returns the header that sets the cookie for this many seconds.
    pub fn cookie(&self, secret: &str, seconds: u64) -> String {
        let secure = if self.is_public { "; Secure" } else { "" };
        format!("{}={secret}; Path=/; HttpOnly; SameSite=Strict; Max-Age={seconds}{secure}", self.cookie_name())
    }
}

/// Reads a certificate and its key.
///
/// # Errors
/// Returns an error that names the missing or invalid file.
pub fn acceptor(certificate: &str, key: &str) -> Result<TlsAcceptor, ApiError> {
    let invalid =
        |path: &str, error: &dyn std::fmt::Display| ApiError::bad_request(format!("cannot use {path}: {error}"));
    for path in [certificate, key] {
        if !Path::new(path).is_absolute() {
            return Err(ApiError::bad_request("remote access requires a certificate and its key"));
        }
    }
    let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_file_iter(certificate)
        .and_then(Iterator::collect)
        .map_err(|error| invalid(certificate, &error))?;
    let private = PrivateKeyDer::from_pem_file(key).map_err(|error| invalid(key, &error))?;
    let mut config = ServerConfig::builder_with_provider(hoist_toolbox::tls::crypto_provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| ApiError::internal(error.to_string()))?
        .with_no_client_auth()
        .with_single_cert(chain, private)
        .map_err(|error| invalid(certificate, &error))?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Accepts connections with TLS, until the dashboard is closed. A slow handshake does not hold up the others.
pub fn with_tls(app: &DashboardApp, listener: TcpListener, acceptor: TlsAcceptor) -> IncomingConnections {
    let (sender, mut arrived) = mpsc::channel(MAX_CONCURRENT_HANDSHAKES);
    let tasks = app.state.tasks.clone();
    let accepting = async move {
        let places = Arc::new(Semaphore::new(MAX_CONCURRENT_HANDSHAKES));
        while let Ok(place) = places.clone().acquire_owned().await {
            let Ok((stream, address)) = listener.accept().await else {
                // Probably out of file descriptors: some connections must end first.
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            };
            // Disable Nagle's algorithm, which delays small responses. A failure only costs latency.
            let _ = stream.set_nodelay(true);
            let (acceptor, sender) = (acceptor.clone(), sender.clone());
            tasks.spawn(async move {
                if let Ok(Ok(stream)) = tokio::time::timeout(TLS_HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
                    let _ = sender.send((PeerConnection::anonymous(stream), address)).await;
                }
                drop(place);
            });
        }
    };
    app.state.tasks.spawn(app.closed.clone().run_until_cancelled_owned(accepting));
    IncomingConnections(Box::pin(futures_util::stream::poll_fn(move |context| arrived.poll_recv(context))))
}
