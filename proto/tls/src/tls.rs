//! The TLS configuration of connections between nodes.

use std::{sync::Arc, time::Duration};

use hoist_toolbox::tls::crypto_provider;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig,
    SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime},
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    version::TLS13,
};

use crate::{LinkError, NodeIdentity, TrustedRoot};

/// The timeout for a TLS handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

fn store(roots: &[TrustedRoot]) -> Result<Arc<RootCertStore>, Error> {
    let mut store = RootCertStore::empty();
    for root in roots {
        store.add(root.der().clone())?;
    }
    Ok(Arc::new(store))
}

/// Returns the server's configuration. It sends the root certificates with the node's own, so that a new node can
/// compare them with its join token. Callers may present a certificate, which must be valid or have expired.
pub(crate) fn server(
    roots: &[TrustedRoot],
    chain: &[CertificateDer<'static>],
    key: PrivateKeyDer<'static>,
) -> Result<Arc<ServerConfig>, LinkError> {
    let clients = WebPkiClientVerifier::builder_with_provider(store(roots)?, crypto_provider())
        .allow_unauthenticated()
        .build()
        .map_err(|err| LinkError::malformed("root certificate", err))?;
    let clients = Arc::new(AllowExpiredVerifier(clients));
    let shown = chain.iter().cloned().chain(roots.iter().map(|root| root.der().clone())).collect();
    let mut config = ServerConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(clients)
        .with_single_cert(shown, key)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// Also accepts a certificate that has expired but is valid otherwise: a machine that was off for a long time has no
/// other, and must be able to request a new one. [`PeerInfo`](crate::PeerInfo) distinguishes the two.
#[derive(Debug)]
struct AllowExpiredVerifier(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for AllowExpiredVerifier {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let expired = match self.0.verify_client_cert(end_entity, intermediates, now) {
            Err(
                error @ Error::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }),
            ) => error,
            other => return other,
        };
        let end =
            NodeIdentity::of(end_entity).ok().and_then(|identity| u64::try_from(identity.not_after.as_second()).ok());
        let Some(end) = end else { return Err(expired) };
        self.0.verify_client_cert(end_entity, intermediates, UnixTime::since_unix_epoch(Duration::from_secs(end)))
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

pub(crate) fn client(
    roots: &[TrustedRoot],
    chain: &[CertificateDer<'static>],
    key: PrivateKeyDer<'static>,
) -> Result<Arc<ClientConfig>, LinkError> {
    let mut config = ClientConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(store(roots)?)
        .with_client_auth_cert(chain.to_vec(), key)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// Returns the configuration for a node that has no certificate yet and knows only the root's fingerprint.
///
/// # Errors
/// Fails if the provider does not support TLS 1.3, which this one does.
pub fn join_client_config(fingerprint: &str) -> Result<Arc<ClientConfig>, LinkError> {
    pinned_client_config(fingerprint, b"h2")
}

pub(crate) fn pinned_client_config(fingerprint: &str, protocol: &[u8]) -> Result<Arc<ClientConfig>, LinkError> {
    let verifier = FingerprintVerifier { fingerprint: fingerprint.to_owned(), provider: crypto_provider() };
    let mut config = ClientConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];
    Ok(Arc::new(config))
}

/// Finds the certificate with the known fingerprint among those that the server sends, and verifies the others with it.
#[derive(Debug)]
struct FingerprintVerifier {
    fingerprint: String,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for FingerprintVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let root = intermediates
            .iter()
            .filter_map(|der| TrustedRoot::from_der(der).ok())
            .find(|trust| trust.fingerprint() == self.fingerprint)
            .ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
        WebPkiServerVerifier::builder_with_provider(store(&[root])?, self.provider.clone())
            .build()
            .map_err(|err| Error::General(err.to_string()))?
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("nodes only use TLS 1.3".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
