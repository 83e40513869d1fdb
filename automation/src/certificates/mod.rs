//! Obtains and renews the certificates of routed hosts: from the local authority, or by `acme`.

mod acme;
mod dns;
mod transport;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use hoist_link::{
    LinkError,
    site::{self, SiteCertificate},
};
use hoist_manager::control::ControlError;
use hoist_proto::{
    clock::{Timestamp, is_pausing},
    spec::{AcmeSettings, Certificate, CertificateIssuer, IssuedCertificate, RouteTls, SecretText},
};
use hoist_toolbox::chain;
use jiff::SignedDuration;

use crate::Leader;
use acme::AcmeClient;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_CONCURRENT_ORDERS: usize = 4;
/// The pause after the first attempt. It grows fivefold, which keeps within the five failures an hour that Let's Encrypt
/// allows.
const FIRST_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(10);
const MAX_RETRY_DELAY: SignedDuration = SignedDuration::from_hours(6);

#[derive(Debug, thiserror::Error)]
enum CertificateError {
    #[error(transparent)]
    Acme(#[from] instant_acme::Error),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Certificate(#[from] LinkError),
    #[error(transparent)]
    Client(#[from] hoist_image::Error),
    #[error("{0}")]
    Other(String),
}

/// What is to be done for a host.
enum Work {
    Issue,
    Order(AcmeSettings),
    /// Asks the authority when it wants the certificate to be renewed.
    Consult(AcmeSettings, IssuedCertificate),
}

pub(crate) async fn run(leader: &Leader) {
    let (mut snapshots, acme) = (leader.control.route_snapshots(), AcmeClient::new(leader));
    let (mut running, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
    loop {
        let snapshot = snapshots.borrow_and_update().clone().unwrap_or_default();
        for (host, work) in due(leader, &acme, &snapshot.hosts) {
            if (busy.len() < MAX_CONCURRENT_ORDERS || matches!(work, Work::Issue)) && busy.insert(host.clone()) {
                running.push(carry_out(leader, &acme, host, work));
            }
        }
        for record in unused(leader, &snapshot.hosts) {
            let _ = leader.control.remove_certificate(&record).await;
        }
        tokio::select! {
            Some(host) = running.next() => drop(busy.remove(&host)),
            _ = snapshots.changed() => {}
            () = tokio::time::sleep(CHECK_INTERVAL), if !snapshot.hosts.is_empty() => {}
        }
    }
}

fn due(leader: &Leader, acme: &AcmeClient<'_>, hosts: &BTreeMap<String, RouteTls>) -> Vec<(String, Work)> {
    let now = leader.now();
    leader.view(|tables| {
        let settings = tables.automation().and_then(|automation| automation.acme.as_ref());
        let work = |host: &str, tls: &RouteTls| {
            let (issuer, settings) = match tls {
                RouteTls::Local => (CertificateIssuer::Local, None),
                RouteTls::Auto => (CertificateIssuer::Acme(settings?.directory.clone()), settings),
                RouteTls::Off | RouteTls::Secret(_) => return None,
            };
            let record = tables.certificates().named(host);
            match record
                .and_then(|record| record.issued.as_ref())
                .filter(|issued| issued.issuer == issuer && issued.renew_at > now)
            {
                Some(issued) => settings
                    .filter(|_| acme.is_consultation_due(host))
                    .map(|settings| Work::Consult(settings.clone(), issued.clone())),
                None if record.is_some_and(|record| waits_for_retry(record, now)) => None,
                None => Some(settings.cloned().map_or(Work::Issue, Work::Order)),
            }
        };
        hosts.iter().filter_map(|(host, tls)| Some((host.clone(), work(host, tls)?))).collect()
    })
}

/// Returns the records of hosts without a route. One is kept while it is valid, because its project may come back.
fn unused(leader: &Leader, hosts: &BTreeMap<String, RouteTls>) -> Vec<Arc<Certificate>> {
    let now = leader.now();
    let is_useful = |record: &Certificate| {
        let until = record.issued.as_ref().map(|issued| issued.expires).max(record.retry_at);
        hosts.contains_key(&record.host) || until.is_some_and(|until| until > now)
    };
    leader.view(|tables| tables.certificates().iter().filter(|record| !is_useful(record)).cloned().collect())
}

/// Returns the host.
async fn carry_out(leader: &Leader, acme: &AcmeClient<'_>, host: String, work: Work) -> String {
    let result = match work {
        Work::Issue => renew(leader, &host, CertificateIssuer::Local, issue_locally(leader, &host)).await,
        Work::Order(settings) => {
            renew(leader, &host, CertificateIssuer::Acme(settings.directory.clone()), acme.order(&settings, &host))
                .await
        }
        Work::Consult(settings, issued) => acme.consult(&settings, &host, &issued).await,
    };
    if let Err(error) = result {
        tracing::warn!(host, error = chain(&error), "cannot renew a certificate");
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    host
}

async fn issue_locally(leader: &Leader, host: &str) -> Result<String, CertificateError> {
    Ok(site::issue(&leader.control.local_authority().await?.0, host, leader.now())?)
}

/// Makes one attempt, and records it and its outcome. The present certificate stays until there is a new one.
async fn renew(
    leader: &Leader,
    host: &str,
    issuer: CertificateIssuer,
    obtain: impl Future<Output = Result<String, CertificateError>>,
) -> Result<(), CertificateError> {
    let begin = |record: &mut Certificate| {
        record.retry_at = Some(leader.now() + retry_delay(record, leader.now()));
        record.attempts += 1;
    };
    leader.control.change_certificate(host, begin).await?;
    let obtained = obtain.await.and_then(|pem| {
        let SiteCertificate { not_before, not_after, .. } = SiteCertificate::from_pem(pem.as_bytes())?;
        // An authority whose clock is behind must not cause a loop of orders.
        let renew_at =
            (not_before + not_after.duration_since(not_before) / 3 * 2).max(leader.now() + FIRST_RETRY_DELAY / 2);
        Ok(IssuedCertificate { pem: SecretText(pem), issuer, expires: not_after, renew_at })
    });
    let end = |record: &mut Certificate| {
        (record.challenge, record.error) = (None, obtained.as_ref().err().map(|error| chain(error)));
        if let Ok(issued) = &obtained {
            (record.issued, record.attempts, record.retry_at) = (Some(issued.clone()), 0, None);
        }
    };
    leader.control.change_certificate(host, end).await?;
    obtained.map(drop)
}

fn waits_for_retry(record: &Certificate, now: Timestamp) -> bool {
    record.retry_at.is_some_and(|at| is_pausing(at, MAX_RETRY_DELAY.unsigned_abs(), now))
}

/// Returns the pause after the next attempt. It leaves time for several more before the present certificate expires.
fn retry_delay(record: &Certificate, now: Timestamp) -> SignedDuration {
    let delay = FIRST_RETRY_DELAY.saturating_mul(5_i32.saturating_pow(record.attempts)).min(MAX_RETRY_DELAY);
    let left =
        record.issued.as_ref().map(|issued| issued.expires.duration_since(now)).filter(|left| left.is_positive());
    left.map_or(delay, |left| delay.min((left / 4).max(FIRST_RETRY_DELAY)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_orders_are_repeated_less_and_less_often() {
        let delay =
            |attempts| retry_delay(&Certificate { attempts, ..Certificate::new("a") }, Timestamp::UNIX_EPOCH).as_secs();
        assert_eq!([0, 1, 2, 3, 4, 5, u32::MAX].map(delay), [10, 50, 250, 1250, 6250, 21_600, 21_600]);
    }

    #[test]
    fn an_order_does_not_wait_for_a_clock_that_was_far_ahead() {
        let waits = |hours| {
            let retry_at = Some(Timestamp::UNIX_EPOCH + SignedDuration::from_hours(hours));
            waits_for_retry(&Certificate { retry_at, ..Certificate::new("a") }, Timestamp::UNIX_EPOCH)
        };
        assert_eq!([0, 6, 7].map(waits), [false, true, false]);
    }
}
