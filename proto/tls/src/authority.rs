//! Root certificates: creates them, issues node certificates, and signs their successors.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use hoist_proto::clock::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType, SerialNumber,
};
use rustls_pki_types::{CertificateDer, CertificateSigningRequestDer, pem::PemObject};
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::{CertificateSubject, LinkError, base36, identity::unit, request::NodeKey, token};

/// A root is valid for twenty years.
const ROOT_CA_VALIDITY: Duration = Duration::from_hours(20 * 365 * 24);
/// Certificates become valid this much earlier, because the nodes' clocks differ.
const CLOCK_SKEW_ALLOWANCE: Duration = Duration::from_hours(1);
/// The maximum size of a certificate signing request, in bytes.
const MAX_CSR_BYTES: usize = 16 << 10;

/// A root certificate and its key.
pub struct RootAuthority {
    trust: TrustedRoot,
    key: KeyPair,
}

/// A root certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrustedRoot {
    pem: String,
    der: CertificateDer<'static>,
    key_id: Vec<u8>,
    subject: Vec<u8>,
    public_key: Vec<u8>,
}

impl TrustedRoot {
    /// Reads a root certificate from PEM.
    ///
    /// # Errors
    /// Fails if the input is not a CA certificate.
    pub fn from_pem(pem: &str) -> Result<Self, LinkError> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes())
            .map_err(|err| LinkError::malformed("root certificate", err))?;
        Self::from_der(&der)
    }

    pub(crate) fn from_der(der: &CertificateDer<'_>) -> Result<Self, LinkError> {
        let (_, parsed) =
            X509Certificate::from_der(der).map_err(|err| LinkError::malformed("root certificate", err))?;
        if !parsed.is_ca() {
            return Err(LinkError::malformed("root certificate", "it is not allowed to sign certificates"));
        }
        let key_id = parsed.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            x509_parser::extensions::ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
            _ => None,
        });
        Ok(Self {
            pem: pem(der),
            key_id: key_id.unwrap_or_default(),
            subject: parsed.subject().as_raw().to_vec(),
            public_key: parsed.public_key().raw.to_vec(),
            der: der.clone().into_owned(),
        })
    }

    /// Returns the certificate in PEM.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    pub(crate) fn der(&self) -> &CertificateDer<'static> {
        &self.der
    }

    /// Returns the fingerprint by which join tokens refer to the certificate.
    pub fn fingerprint(&self) -> String {
        token::fingerprint(&Sha256::digest(&self.der))
    }

    /// Returns the key identifier by which certificates refer to their issuer.
    pub fn key_id(&self) -> &[u8] {
        &self.key_id
    }

    /// Returns the certificate's name, in DER.
    pub fn subject(&self) -> &[u8] {
        &self.subject
    }

    /// Returns the public key, in DER.
    pub fn public_key(&self) -> &[u8] {
        &self.public_key
    }
}

/// Encodes a certificate as PEM.
pub(crate) fn pem(der: &[u8]) -> String {
    use std::fmt::Write;
    let text = STANDARD.encode(der);
    let mut out = String::from("-----BEGIN CERTIFICATE-----\n");
    for line in text.as_bytes().chunks(64) {
        let _ = writeln!(out, "{}", String::from_utf8_lossy(line));
    }
    out.push_str("-----END CERTIFICATE-----\n");
    out
}

fn at(time: Timestamp) -> time::OffsetDateTime {
    time::OffsetDateTime::from_unix_timestamp(time.as_second()).unwrap_or(time::OffsetDateTime::UNIX_EPOCH)
}

fn root_params(now: Timestamp) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, "swarm-ca");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.serial_number = Some(SerialNumber::from_slice(&base36::random::<16>()));
    params.not_before = at(now - CLOCK_SKEW_ALLOWANCE);
    params.not_after = at(now + ROOT_CA_VALIDITY);
    params
}

impl RootAuthority {
    /// Creates a new root.
    ///
    /// # Errors
    /// Fails if the certificate cannot be signed.
    pub fn generate(now: Timestamp) -> Result<Self, LinkError> {
        let key = NodeKey::generate()?.0;
        let certificate = root_params(now)
            .self_signed(&key)
            .map_err(|source| LinkError::Make { what: "root certificate", source })?;
        Ok(Self { trust: TrustedRoot::from_der(certificate.der())?, key })
    }

    /// Reads a root from its certificate and key.
    ///
    /// # Errors
    /// Fails if the certificate or key is malformed, or if they do not match.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Self, LinkError> {
        let (trust, key) = (TrustedRoot::from_pem(certificate)?, NodeKey::from_pem(key)?.0);
        if rcgen::PublicKeyData::subject_public_key_info(&key) != trust.public_key() {
            return Err(LinkError::malformed("root certificate", "the key does not match the certificate"));
        }
        Ok(Self { trust, key })
    }

    /// Returns the certificate.
    pub fn trust(&self) -> &TrustedRoot {
        &self.trust
    }

    /// Returns the key in PEM.
    pub fn key_pem(&self) -> String {
        self.key.serialize_pem()
    }

    fn issuer(&self) -> Result<Issuer<'_, &KeyPair>, LinkError> {
        Issuer::from_ca_cert_der(&self.trust.der, &self.key)
            .map_err(|source| LinkError::Make { what: "certificate", source })
    }

    /// Issues a certificate for the key of `request` (DER), in PEM. Everything else in the request is ignored.
    ///
    /// # Errors
    /// Fails if the request is malformed or not signed by its own key.
    pub fn issue(
        &self,
        request: &[u8],
        subject: &CertificateSubject,
        now: Timestamp,
        life: Duration,
    ) -> Result<String, LinkError> {
        if request.len() > MAX_CSR_BYTES {
            return Err(LinkError::malformed("certificate request", "it is too long"));
        }
        let asked = CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(request))
            .map_err(|err| LinkError::malformed("certificate request", err))?;
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, subject.cluster.as_str());
        params.distinguished_name.push(DnType::OrganizationalUnitName, unit(subject.role));
        params.distinguished_name.push(DnType::CommonName, subject.node.as_str());
        if subject.generation > 0 {
            params.distinguished_name.push(DnType::LocalityName, subject.generation.to_string());
        }
        let name = |text: &str| {
            text.try_into().map(SanType::DnsName).map_err(|source| LinkError::Make { what: "certificate", source })
        };
        params.subject_alt_names = vec![name(subject.node.as_str())?, name(unit(subject.role))?];
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(SerialNumber::from_slice(&base36::random::<16>()));
        // Back-date the certificate: a node whose clock is behind must accept it immediately, even if it is
        // short-lived.
        params.not_before = at(now - CLOCK_SKEW_ALLOWANCE);
        params.not_after = at(now + life);
        let certificate = params
            .signed_by(&asked.public_key, &self.issuer()?)
            .map_err(|source| LinkError::Make { what: "certificate", source })?;
        Ok(pem(certificate.der()))
    }

    /// Signs the successor's certificate with this root, and returns it in PEM. Anyone who trusts this root then also
    /// trusts the successor's certificates, if this one is presented with them.
    ///
    /// # Errors
    /// Fails if the certificate cannot be signed.
    pub fn cross_sign(&self, next: &Self, now: Timestamp) -> Result<String, LinkError> {
        let mut params = root_params(now);
        params.use_authority_key_identifier_extension = true;
        let certificate = params
            .signed_by(&next.key, &self.issuer()?)
            .map_err(|source| LinkError::Make { what: "root certificate", source })?;
        Ok(pem(certificate.der()))
    }
}

impl std::fmt::Debug for RootAuthority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority").field("fingerprint", &self.trust.fingerprint()).finish_non_exhaustive()
    }
}
