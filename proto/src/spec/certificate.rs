//! The certificates that the leader obtains for routed hosts.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{RecordMeta, SecretText};
use crate::id::CertificateId;

/// The certificate of a host, and the state of its next order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    pub id: CertificateId,
    pub meta: RecordMeta,
    pub host: String,
    pub issued: Option<IssuedCertificate>,
    /// The token and the answer of the HTTP challenge in progress.
    pub challenge: Option<(String, String)>,
    /// The number of orders since the last success. Each is counted before it begins, so that a new leader backs off too.
    pub attempts: u32,
    pub retry_at: Option<Timestamp>,
    pub error: Option<String>,
}

impl Certificate {
    pub fn new(host: &str) -> Self {
        Self {
            id: CertificateId::random(),
            meta: RecordMeta::default(),
            host: host.to_owned(),
            issued: None,
            challenge: None,
            attempts: 0,
            retry_at: None,
            error: None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    /// The chain and the key.
    pub pem: SecretText,
    pub issuer: CertificateIssuer,
    pub expires: Timestamp,
    pub renew_at: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CertificateIssuer {
    Local,
    /// The authority with this directory.
    Acme(String),
}

/// The body of `PUT /hoist/v1/routes/acme`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeSettings {
    pub email: String,
    /// The URL of the authority's directory.
    pub directory: String,
    #[serde(default)]
    pub external_account: Option<ExternalAccount>,
    /// A program on the managers that sets DNS records; without one, the authority checks by HTTP.
    #[serde(default)]
    pub dns_command: Option<String>,
}

/// An account that an authority requires its customers to have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalAccount {
    pub id: String,
    /// In base64url.
    pub key: SecretText,
}
