//! Connects to a syslog server over TLS (RFC 5425).

use std::io::{self, Write};
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::sync::Arc;

use hoist_toolbox::tls::{AcceptAnyCertificate, CA_BUNDLE_PATHS, TrustedCertificates};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::super::protocol::SyslogTls;

/// A connection to a server whose certificate was verified.
pub(super) type TlsStream = StreamOwned<ClientConnection, TcpStream>;

/// Builds the TLS configuration from the files that the settings name.
pub(super) fn config(settings: &SyslogTls) -> io::Result<Arc<ClientConfig>> {
    let provider = hoist_toolbox::tls::crypto_provider();
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?;
    let builder = if settings.skip_verify {
        builder.dangerous().with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate(provider)))
    } else {
        builder.dangerous().with_custom_certificate_verifier(Arc::new(authorities(settings.ca.as_deref(), provider)?))
    };
    let config = match (&settings.cert, &settings.key) {
        (Some(cert), Some(key)) => {
            let failed = |error: rustls::pki_types::pem::Error| bad(key, &error);
            let key = PrivateKeyDer::from_pem_file(key).map_err(failed)?;
            builder.with_client_auth_cert(certificates(cert)?, key).map_err(|error| bad(cert, &error))?
        }
        _ => builder.with_no_client_auth(),
    };
    Ok(Arc::new(config))
}

/// Performs the handshake; refuses a server whose certificate does not match.
pub(super) fn connect(config: &Arc<ClientConfig>, host: &str, mut stream: TcpStream) -> io::Result<TlsStream> {
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name).trim_matches(['[', ']']);
    let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
    let mut connection = ClientConnection::new(Arc::clone(config), name).map_err(io::Error::other)?;
    while connection.is_handshaking() {
        connection.complete_io(&mut stream)?;
    }
    Ok(StreamOwned::new(connection, stream))
}

/// Writes the whole message and flushes it.
pub(super) fn write(stream: &mut TlsStream, message: &[u8]) -> io::Result<()> {
    stream.write_all(message)?;
    stream.flush()
}

/// Ends the connection, and waits until the server has ended it too. Closing a socket with unread data, such as TLS 1.3's
/// session tickets, would reset the connection, and the server would lose what it has not read yet.
pub(super) fn close(stream: &mut TlsStream) -> io::Result<()> {
    stream.conn.send_close_notify();
    stream.flush()?;
    stream.sock.shutdown(Shutdown::Write)?;
    io::copy(&mut stream.sock, &mut io::sink()).map(drop)
}

fn authorities(own: Option<&Path>, provider: Arc<CryptoProvider>) -> io::Result<TrustedCertificates> {
    let mut store = TrustedCertificates::new(provider);
    if let Some(path) = own {
        for certificate in certificates(path)? {
            store.add(certificate).map_err(|error| bad(path, &error))?;
        }
        return Ok(store);
    }
    let bundle = CA_BUNDLE_PATHS.iter().map(Path::new).find(|path| path.exists()).ok_or_else(|| {
        io::Error::new(io::ErrorKind::NotFound, "this machine has no trusted CA certificates: set syslog-tls-ca-cert")
    })?;
    store.add_bundle(certificates(bundle)?);
    Ok(store)
}

fn certificates(path: &Path) -> io::Result<Vec<CertificateDer<'static>>> {
    let all: Vec<_> = CertificateDer::pem_file_iter(path)
        .and_then(Iterator::collect::<Result<_, _>>)
        .map_err(|error| bad(path, &error))?;
    if all.is_empty() { Err(bad(path, &"the file contains no certificate")) } else { Ok(all) }
}

fn bad(path: &Path, why: &dyn std::fmt::Display) -> io::Error {
    io::Error::other(format!("{}: {why}", path.display()))
}
