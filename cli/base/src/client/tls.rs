//! TLS with a daemon on another machine: mutual, or with the cluster that a token names.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use hoist_link::access::{AccessToken, ENDPOINT_NAME};
use hoist_toolbox::tls::{AcceptAnyCertificate, TrustedCertificates};
use rustls::ClientConfig;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::ClientError;

/// How long one of the endpoint's addresses gets, before the next is tried. Its name may lead to several managers.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects to the first manager at an address that proves to be of the token's cluster.
pub(super) async fn connect_to_cluster(address: &str, token: &AccessToken) -> std::io::Result<TlsStream<TcpStream>> {
    let connector = TlsConnector::from(token.client_config().map_err(std::io::Error::other)?);
    let name = ServerName::try_from(ENDPOINT_NAME).map_err(std::io::Error::other)?;
    let mut failure = std::io::Error::other("the name has no address");

    for manager in tokio::net::lookup_host(address).await? {
        let handshake = async {
            let stream = TcpStream::connect(manager).await?;
            stream.set_nodelay(true)?;
            connector.connect(name.clone(), stream).await
        };

        match tokio::time::timeout(MANAGER_TIMEOUT, handshake).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => failure = error,
            Err(_) => failure = std::io::ErrorKind::TimedOut.into(),
        }
    }
    Err(failure)
}

/// The certificates and key for mutual TLS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    pub ca: PathBuf,
    pub cert: PathBuf,
    pub key: PathBuf,
    /// Whether any certificate of the daemon is accepted (`SkipTLSVerify` of a context). All files are optional then.
    pub skip_verify: bool,
}

impl TlsFiles {
    /// Returns the paths of `ca.pem`, `cert.pem` and `key.pem` in a directory.
    pub fn in_dir(dir: &Path) -> Self {
        Self { ca: dir.join("ca.pem"), cert: dir.join("cert.pem"), key: dir.join("key.pem"), skip_verify: false }
    }

    /// Connects and performs the TLS handshake.
    pub(super) async fn connect(&self, address: &str) -> std::io::Result<TlsStream<TcpStream>> {
        let name = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name = name.trim_start_matches('[').trim_end_matches(']').to_owned();
        let name = ServerName::try_from(name).map_err(std::io::Error::other)?;
        let config = self.config().map_err(|err| std::io::Error::other(err.to_string()))?;
        let stream = TcpStream::connect(address).await?;
        // Send keystrokes without delay. A failure to set the option only adds latency.
        let _ = stream.set_nodelay(true);
        TlsConnector::from(Arc::new(config)).connect(name, stream).await
    }

    fn config(&self) -> Result<ClientConfig, ClientError> {
        let fail = |path: &Path, reason: String| ClientError::Tls { path: path.to_owned(), reason };
        let read = |path: &Path| -> Result<Vec<CertificateDer<'static>>, ClientError> {
            CertificateDer::pem_file_iter(path).and_then(Iterator::collect).map_err(|err| fail(path, err.to_string()))
        };
        let provider = hoist_toolbox::tls::crypto_provider();
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|err| fail(&self.ca, err.to_string()))?;
        let builder = if self.skip_verify {
            builder.dangerous().with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate(provider)))
        } else {
            let mut authorities = TrustedCertificates::new(provider);
            for certificate in read(&self.ca)? {
                authorities.add(certificate).map_err(|err| fail(&self.ca, err.to_string()))?;
            }
            builder.dangerous().with_custom_certificate_verifier(Arc::new(authorities))
        };
        if self.skip_verify && !self.cert.exists() {
            return Ok(builder.with_no_client_auth());
        }
        let key = PrivateKeyDer::from_pem_file(&self.key).map_err(|err| fail(&self.key, err.to_string()))?;
        builder.with_client_auth_cert(read(&self.cert)?, key).map_err(|err| fail(&self.cert, err.to_string()))
    }
}
