//! When certificates are renewed: after two thirds of their lifetime, or when the authority asks for it (RFC 9773).

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_link::{LinkError, site::SiteCertificate};
use hoist_proto::{
    clock::Timestamp,
    spec::{CertificateIssuer, IssuedCertificate, SecretText},
};
use instant_acme::CertificateIdentifier;
use tokio::time::Instant;

use super::{
    account::Session,
    failure::{Failure, Step},
};

/// The pause between two questions about a renewal, and the bounds of one that the authority chooses.
pub(super) const CONSULTATION_INTERVAL: Duration = Duration::from_hours(6);
const MIN_CONSULTATION_INTERVAL: Duration = Duration::from_secs(60);
const MAX_CONSULTATION_INTERVAL: Duration = Duration::from_hours(24);
/// An authority whose clock is behind, or that wants every certificate renewed at once, must not cause a tight loop.
const MIN_AGE_AT_RENEWAL: Duration = Duration::from_secs(10);

/// When the authority is next asked about each host's certificate.
#[derive(Default)]
pub(super) struct Consultations(Mutex<HashMap<String, Instant>>);

impl Consultations {
    pub fn is_due(&self, host: &str) -> bool {
        self.times().get(host).is_none_or(|next| *next <= Instant::now())
    }

    pub fn postpone(&self, host: &str, delay: Duration) {
        let next = Instant::now() + delay.clamp(MIN_CONSULTATION_INTERVAL, MAX_CONSULTATION_INTERVAL);
        self.times().insert(host.to_owned(), next);
    }

    pub fn forget(&self, host: &str) {
        self.times().remove(host);
    }

    fn times(&self) -> MutexGuard<'_, HashMap<String, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Checks a new certificate with its key, and sets the time of its renewal.
pub(super) fn schedule(pem: String, issuer: CertificateIssuer, now: Timestamp) -> Result<IssuedCertificate, LinkError> {
    let SiteCertificate { not_before, not_after, .. } = SiteCertificate::from_pem(pem.as_bytes())?;
    let renew_at = (not_before + not_after.duration_since(not_before) / 3 * 2).max(now + MIN_AGE_AT_RENEWAL / 2);

    Ok(IssuedCertificate { pem: SecretText(pem), issuer, expires: not_after, renew_at })
}

pub(super) fn identifier(issued: &IssuedCertificate) -> Option<CertificateIdentifier<'static>> {
    let certificate = SiteCertificate::from_pem(issued.pem.0.as_bytes()).ok()?;
    CertificateIdentifier::try_from(certificate.leaf()).ok().map(CertificateIdentifier::into_owned)
}

/// Returns a time in the window that the authority suggests, if the planned renewal lies outside it.
pub(super) async fn suggested_time(
    session: &Session,
    issued: &IssuedCertificate,
) -> Result<Option<Timestamp>, Failure> {
    let certificate = SiteCertificate::from_pem(issued.pem.0.as_bytes()).ok();
    let Some((certificate, id)) = certificate.zip(identifier(issued)) else { return Ok(None) };
    let window = match session.account.renewal_info(&id).await {
        Ok((info, _)) => info.suggested_window,
        Err(instant_acme::Error::Unsupported(_)) => return Ok(None),
        Err(error) => return Err(Step::Consult.failed(error)),
    };

    let start = window.start.unix_timestamp();
    let end = window.end.unix_timestamp();
    if (start..=end).contains(&issued.renew_at.as_second()) {
        return Ok(None);
    }

    let offset = u64::from_ne_bytes(hoist_toolbox::random()) % end.abs_diff(start).max(1);
    let at = Timestamp::from_second(start.saturating_add_unsigned(offset)).ok();
    Ok(at.map(|at| at.min(issued.expires).max(certificate.not_before + MIN_AGE_AT_RENEWAL)))
}
