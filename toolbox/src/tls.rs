//! The cryptography of TLS, and ways to check a server's certificate.

use std::sync::Arc;

use rustls::{
    CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::CryptoProvider,
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use sha2::{Digest, Sha256};

/// The paths where distributions keep their CA bundle.
pub const CA_BUNDLE_PATHS: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Returns the cryptography of every TLS client and server in Hoist.
///
/// It is ring's, which SSH, WireGuard and the certificates use as well. ring has no post-quantum key exchange; rustls
/// offers one only with AWS-LC, a second and much larger library in C.
#[expect(deprecated, reason = "rustls marks ring for its lack of post-quantum algorithms")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Accepts any certificate of a server. Only for servers whose certificates the user has asked not to check: insecure
/// registries, log servers with `syslog-tls-skip-verify`, and the tasks of routes without `verify`.
///
/// rustls cannot read certificates of version 1, which `openssl x509 -req` creates. The handshake's signature is then
/// taken unchecked; from a key that nobody vouches for, it would prove nothing.
#[derive(Debug)]
pub struct AcceptAnyCertificate(pub Arc<CryptoProvider>);

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if ParsedCertificate::try_from(cert).is_err() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        rustls::crypto::verify_tls12_signature(message, cert, dss, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if ParsedCertificate::try_from(cert).is_err() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        rustls::crypto::verify_tls13_signature(message, cert, dss, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

/// Verifies servers against trusted certificates. Like Go and OpenSSL, it also accepts a server that presents one of
/// them as its own: `openssl req -x509` creates a single certificate that is marked as an authority.
#[derive(Debug)]
pub struct TrustedCertificates {
    provider: Arc<CryptoProvider>,
    roots: RootCertStore,
    fingerprints: Vec<[u8; 32]>,
}

impl TrustedCertificates {
    /// Returns a verifier that trusts no certificate yet.
    pub fn new(provider: Arc<CryptoProvider>) -> Self {
        Self { provider, roots: RootCertStore::empty(), fingerprints: Vec::new() }
    }

    /// Trusts a certificate, and those that it has signed.
    ///
    /// # Errors
    /// If the certificate cannot be parsed.
    pub fn add(&mut self, certificate: CertificateDer<'_>) -> Result<(), rustls::Error> {
        let fingerprint = Sha256::digest(certificate.as_ref()).into();
        self.roots.add(certificate)?;
        self.fingerprints.push(fingerprint);
        Ok(())
    }

    /// Trusts the certificates of a system's bundle, except those that are not supported.
    pub fn add_bundle(&mut self, certificates: Vec<CertificateDer<'_>>) {
        for certificate in certificates {
            let _ = self.add(certificate);
        }
    }
}

impl ServerCertVerifier for TrustedCertificates {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        let verified = rustls::client::verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            algorithms,
        );
        if let Err(error) = verified {
            // Both errors are only reported for a certificate whose dates are valid.
            let has_no_chain = match &error {
                rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => true,
                rustls::Error::InvalidCertificate(CertificateError::Other(other)) => {
                    other.to_string() == "CaUsedAsEndEntity"
                }
                _ => false,
            };
            if !has_no_chain {
                return Err(error);
            }
            if !self.fingerprints.contains(&Sha256::digest(end_entity.as_ref()).into()) {
                return Err(CertificateError::UnknownIssuer.into());
            }
        }
        rustls::client::verify_server_name(&parsed, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, cert, dss, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::pki_types::pem::PemObject;

    use super::*;

    /// From `openssl req -x509`, for `server.test`. It is valid for two days.
    const SELF_SIGNED: &str = "-----BEGIN CERTIFICATE-----
MIIBjzCCATWgAwIBAgIURMS07tBpbjgq+cHWr43tAcL4EgQwCgYIKoZIzj0EAwIw
ETEPMA0GA1UEAwwGc2VydmVyMB4XDTI2MTIyNjIzMTQzOVoXDTI2MTIyODIzMTQz
OVowETEPMA0GA1UEAwwGc2VydmVyMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE
WZD6AfmHsO5EZ782Xv+LkiBdjlvvWPwPgRburB66l7kU8rgUobeCKorfIIzO84sI
sTVwR5+33WKCppMpP/lIlaNrMGkwHQYDVR0OBBYEFLGKsADahyXrh5Lyf4DGDR49
N0/1MB8GA1UdIwQYMBaAFLGKsADahyXrh5Lyf4DGDR49N0/1MA8GA1UdEwEB/wQF
MAMBAf8wFgYDVR0RBA8wDYILc2VydmVyLnRlc3QwCgYIKoZIzj0EAwIDSAAwRQIh
AIqT1g5iaweXBLQQS4aYQZ8aiivaOBjHO73VTTBFbdI8AiAUHxnApfeCKWvtjbB9
3cIP7WWzHn/g42doUOTqdJC/sA==
-----END CERTIFICATE-----
";
    const VALID_AT: u64 = 1_798_413_279;

    #[test]
    fn self_signed_authority_is_accepted_only_if_trusted_and_valid() {
        let certificate = CertificateDer::from_pem_slice(SELF_SIGNED.as_bytes()).unwrap();
        let verify = |trusted: &TrustedCertificates, name: &'static str, seconds: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            trusted.verify_server_cert(&certificate, &[], &name.try_into().unwrap(), &[], now).map(drop)
        };
        let mut trusted = TrustedCertificates::new(crypto_provider());
        assert_eq!(verify(&trusted, "server.test", VALID_AT), Err(CertificateError::UnknownIssuer.into()));
        trusted.add(certificate.clone()).unwrap();
        assert_eq!(verify(&trusted, "server.test", VALID_AT), Ok(()));
        assert!(verify(&trusted, "other.test", VALID_AT).is_err());
        assert!(verify(&trusted, "server.test", VALID_AT + 200_000).is_err());
        assert!(verify(&trusted, "server.test", VALID_AT - 200_000).is_err());
    }
}
