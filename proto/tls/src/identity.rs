//! A node's identity, as its certificate states it.

use hoist_proto::{
    clock::Timestamp,
    id::{ClusterId, NodeId},
    spec::Role,
};
use rustls_pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::LinkError;

/// The subject of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateSubject {
    /// The common name.
    pub node: NodeId,
    /// The organisation.
    pub cluster: ClusterId,
    /// The organisational unit.
    pub role: Role,
    /// The cluster's generation, as the locality. Certificates of the first one have none.
    pub generation: u64,
}

/// The contents of an issued certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeIdentity {
    pub subject: CertificateSubject,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    /// DER of the issuer's name, as `node inspect` shows it.
    pub issuer: Vec<u8>,
    /// The issuer's key identifier, which shows which root signed the certificate.
    pub issuer_key: Vec<u8>,
}

/// Returns the role's name in Swarm's certificates.
pub(crate) fn unit(role: Role) -> &'static str {
    match role {
        Role::Manager => "swarm-manager",
        Role::Worker => "swarm-worker",
    }
}

impl NodeIdentity {
    /// Reads a node's certificate. TLS has already decided whether to trust it.
    ///
    /// # Errors
    /// Fails if the input is not a node's certificate.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Self, LinkError> {
        let wrong = |reason: &str| LinkError::malformed("certificate", reason);
        let (_, parsed) = X509Certificate::from_der(certificate).map_err(|err| wrong(&err.to_string()))?;
        let name = parsed.subject();
        let one = |mut values: Vec<&str>, what: &str| match (values.pop(), values.pop()) {
            (Some(value), None) => Ok(value.to_owned()),
            _ => Err(wrong(&format!("expected exactly one {what}"))),
        };
        let node = one(name.iter_common_name().filter_map(|value| value.as_str().ok()).collect(), "common name")?;
        let cluster = one(name.iter_organization().filter_map(|value| value.as_str().ok()).collect(), "organisation")?;
        let units = name.iter_organizational_unit().filter_map(|value| value.as_str().ok()).collect();
        let role = match one(units, "organisational unit")?.as_str() {
            "swarm-manager" => Role::Manager,
            "swarm-worker" => Role::Worker,
            other => return Err(wrong(&format!("unknown role {other:?}"))),
        };
        let time = |seconds: i64| Timestamp::from_second(seconds).map_err(|err| wrong(&err.to_string()));
        let issuer_key = parsed.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            x509_parser::extensions::ParsedExtension::AuthorityKeyIdentifier(key) => {
                key.key_identifier.as_ref().map(|id| id.0.to_vec())
            }
            _ => None,
        });
        Ok(Self {
            subject: CertificateSubject {
                node: node.parse().map_err(|err| wrong(&format!("{err}")))?,
                cluster: cluster.parse().map_err(|err| wrong(&format!("{err}")))?,
                role,
                generation: name
                    .iter_locality()
                    .find_map(|value| value.as_str().ok()?.parse().ok())
                    .unwrap_or_default(),
            },
            not_before: time(parsed.validity().not_before.timestamp())?,
            not_after: time(parsed.validity().not_after.timestamp())?,
            issuer: parsed.issuer().as_raw().to_vec(),
            issuer_key: issuer_key.unwrap_or_default(),
        })
    }
}
