//! The certificates of routed hosts. Each is one text in PEM, with the chain and the key.

use std::sync::Arc;

use hoist_proto::clock::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::{server::ParsedCertificate, sign::CertifiedKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject};
use time::{Duration, OffsetDateTime};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::LinkError;

const AUTHORITY_LIFETIME: Duration = Duration::days(20 * 365);
const HOST_LIFETIME: Duration = Duration::days(90);
/// Certificates become valid this much earlier, because the clients' clocks differ.
const CLOCK_SKEW_ALLOWANCE: Duration = Duration::hours(1);
const END_OF_CERTIFICATE: &str = "-----END CERTIFICATE-----\n";

/// A certificate whose key belongs to it.
#[derive(Debug, Clone)]
pub struct SiteCertificate {
    pub key: Arc<CertifiedKey>,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
}

impl SiteCertificate {
    /// Reads a chain and its key, in any order.
    ///
    /// # Errors
    /// Fails if one is missing or invalid, or if they do not belong together.
    pub fn from_pem(pem: &[u8]) -> Result<Self, LinkError> {
        let invalid = |why: &dyn std::fmt::Display| LinkError::malformed("certificate", why);
        let chain: Vec<_> =
            CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|error| invalid(&error))?;
        let (Some(leaf), Ok(key)) = (chain.first(), PrivateKeyDer::from_pem_slice(pem)) else {
            return Err(invalid(&"expected a certificate and its unencrypted key in one PEM file"));
        };
        let (_, parsed) = X509Certificate::from_der(leaf).map_err(|error| invalid(&error))?;
        let time =
            |time: x509_parser::time::ASN1Time| Timestamp::from_second(time.timestamp()).unwrap_or(Timestamp::MAX);
        let (not_before, not_after) = (time(parsed.validity().not_before), time(parsed.validity().not_after));
        let key = CertifiedKey::from_der(chain, key, &hoist_toolbox::tls::crypto_provider());
        Ok(Self { key: Arc::new(key.map_err(|error| invalid(&error))?), not_before, not_after })
    }

    pub fn leaf(&self) -> &CertificateDer<'static> {
        &self.key.cert[0]
    }

    /// Returns whether clients accept the certificate for a host, or for all hosts of a wildcard.
    pub fn covers(&self, host: &str) -> bool {
        let name = ServerName::try_from(host.replace('*', "any-label")).ok();
        let both = ParsedCertificate::try_from(self.leaf()).ok().zip(name);
        both.is_some_and(|(leaf, name)| rustls::client::verify_server_name(&leaf, &name).is_ok())
    }
}

fn cannot_make(source: rcgen::Error) -> LinkError {
    LinkError::Make { what: "certificate of the local authority", source }
}

fn parameters(
    name: &str,
    hosts: Vec<String>,
    now: Timestamp,
    lifetime: Duration,
) -> Result<CertificateParams, LinkError> {
    let now = OffsetDateTime::UNIX_EPOCH + Duration::seconds(now.as_second());
    let mut parameters = CertificateParams::new(hosts).map_err(cannot_make)?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    (parameters.not_before, parameters.not_after) = (now - CLOCK_SKEW_ALLOWANCE, now + lifetime);
    Ok(parameters)
}

/// Creates a local authority.
///
/// # Errors
/// Fails if no key can be generated.
pub fn new_authority(name: &str, now: Timestamp) -> Result<String, LinkError> {
    let mut parameters = parameters(name, Vec::new(), now, AUTHORITY_LIFETIME)?;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate().map_err(cannot_make)?;
    Ok(parameters.self_signed(&key).map_err(cannot_make)?.pem() + &key.serialize_pem())
}

/// Returns the certificate of a local authority without its key.
pub fn public_part(authority: &str) -> &str {
    authority.find(END_OF_CERTIFICATE).map_or("", |at| &authority[..at + END_OF_CERTIFICATE.len()])
}

/// Issues a certificate for a host from a local authority.
///
/// # Errors
/// Fails if the authority is damaged.
pub fn issue(authority: &str, host: &str, now: Timestamp) -> Result<String, LinkError> {
    let (certificate, key) = authority.split_at(public_part(authority).len());
    let issuer =
        Issuer::from_ca_cert_pem(certificate, KeyPair::from_pem(key).map_err(cannot_make)?).map_err(cannot_make)?;
    // A common name has at most 64 characters, which a host may exceed.
    let mut parameters = parameters("Hoist route", vec![host.to_owned()], now, HOST_LIFETIME)?;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    parameters.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate().map_err(cannot_make)?;
    Ok(parameters.signed_by(&key, &issuer).map_err(cannot_make)?.pem() + &key.serialize_pem())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_covers_its_host_and_needs_its_own_key() {
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        let authority = new_authority("test", now).unwrap();
        assert!(!public_part(&authority).contains("KEY"));
        let [exact, wildcard] = ["a.example.com", "*.example.com"].map(|host| issue(&authority, host, now).unwrap());
        let covers = |pem: &str, host| SiteCertificate::from_pem(pem.as_bytes()).unwrap().covers(host);
        assert!(
            covers(&exact, "a.example.com") && !covers(&exact, "b.example.com") && !covers(&exact, "*.example.com")
        );
        assert!(covers(&wildcard, "b.example.com") && covers(&wildcard, "*.example.com"));
        for wrong in [public_part(&exact).to_owned(), format!("{}{wildcard}", public_part(&exact))] {
            assert!(SiteCertificate::from_pem(wrong.as_bytes()).is_err());
        }
    }
}
