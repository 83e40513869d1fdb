//! The certificates that the leader obtains for routed hosts.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{RecordMeta, SecretText};
use crate::{clock::is_pausing, id::CertificateId};

/// The certificate of a host, and the state of its next order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    pub id: CertificateId,
    pub meta: RecordMeta,
    pub host: String,
    /// From the ACME authority. Releases before 0.10 keep a local certificate here too.
    pub issued: Option<IssuedCertificate>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local: Option<IssuedCertificate>,
    /// A copy of a wildcard's secret. If that is removed, it serves the hosts that it covers until they have their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spare: Option<SecretText>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<AcmeOrder>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<AcmePause>,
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
            local: None,
            spare: None,
            order: None,
            pause: None,
            challenge: None,
            attempts: 0,
            retry_at: None,
            error: None,
        }
    }

    pub fn acme_certificate(&self) -> Option<&IssuedCertificate> {
        self.issued.as_ref().filter(|issued| issued.issuer != CertificateIssuer::Local)
    }

    pub fn local_certificate(&self) -> Option<&IssuedCertificate> {
        self.local.iter().chain(&self.issued).find(|issued| issued.issuer == CertificateIssuer::Local)
    }

    pub fn active_pause(&self, now: Timestamp) -> Option<&AcmePause> {
        self.pause.as_ref().filter(|pause| match pause.end {
            PauseEnd::Requested(end) | PauseEnd::Backoff(end) => is_pausing(end, AcmePause::LONGEST, now),
            PauseEnd::Never => true,
        })
    }
}

/// An order that the authority has accepted, with all that another leader needs to continue it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeOrder {
    pub url: String,
    /// The URL of the account that owns it.
    pub account: String,
    /// The key of the future certificate, in PEM.
    pub key: SecretText,
    pub created: Timestamp,
    pub proof: ProofStage,
    /// The program that publishes the proof; `None` if the proxies do.
    pub dns_command: Option<String>,
    /// The value of a DNS record that has to be removed again.
    pub dns_value: Option<String>,
}

/// How far the answer to an order's challenge has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProofStage {
    Unpublished,
    Published,
    /// The authority has been asked to check it.
    Submitted,
}

/// A time in which requests are not sent to the authority. It is stored with the host whose request has caused it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmePause {
    pub scope: PauseScope,
    pub end: PauseEnd,
    pub reason: String,
}

impl AcmePause {
    /// The longest limits of Let's Encrypt last a week.
    pub const LONGEST: Duration = Duration::from_hours(8 * 24);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PauseScope {
    Host,
    /// The host, and new orders for all others.
    NewOrders,
    Authority,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PauseEnd {
    /// By `Retry-After`. Unlike the others, it outlasts `hoist route acme` for the same authority.
    Requested(Timestamp),
    Backoff(Timestamp),
    Never,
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
