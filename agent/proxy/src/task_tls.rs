//! TLS towards tasks.

use std::sync::Arc;

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};

#[derive(Debug)]
enum Trust {
    /// Images that insist on TLS mostly make up a certificate. The task is known by its address, as with plain HTTP.
    AnyCertificate,
    /// These certificates themselves, and those that they have signed.
    Listed(Vec<CertificateDer<'static>>, RootCertStore),
}

#[derive(Debug)]
struct TaskVerifier {
    trust: Trust,
    algorithms: WebPkiSupportedAlgorithms,
}

/// `authorities` is the secret of `verify`, if the route has that key. An empty one trusts nobody.
pub(crate) fn config(authorities: Option<&str>, is_http2: bool) -> Result<Arc<ClientConfig>, Error> {
    let trust = authorities.map_or(Trust::AnyCertificate, |pem| {
        let listed: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok).collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(listed.iter().cloned());
        Trust::Listed(listed, roots)
    });

    let provider = crypto::ring::default_provider();
    let verifier = TaskVerifier { trust, algorithms: provider.signature_verification_algorithms };
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![if is_http2 { b"h2".to_vec() } else { b"http/1.1".to_vec() }];
    Ok(Arc::new(config))
}

impl ServerCertVerifier for TaskVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Trust::Listed(listed, roots) = &self.trust
            && !listed.iter().any(|own| own.as_ref() == leaf.as_ref())
        {
            let leaf = ParsedCertificate::try_from(leaf)?;
            verify_server_cert_signed_by_trust_anchor(&leaf, roots, intermediates, now, self.algorithms.all)?;
            verify_server_name(&leaf, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.trust {
            // A signature by an unknown key proves nothing, and checking it would refuse certificates of version 1.
            Trust::AnyCertificate => Ok(HandshakeSignatureValid::assertion()),
            Trust::Listed(..) => crypto::verify_tls12_signature(message, leaf, signature, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.trust {
            Trust::AnyCertificate => Ok(HandshakeSignatureValid::assertion()),
            Trust::Listed(..) => crypto::verify_tls13_signature(message, leaf, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
