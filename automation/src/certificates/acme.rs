//! Orders certificates from an ACME authority (RFC 8555), and asks it when to renew them (RFC 9773).

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use hoist_link::site::SiteCertificate;
use hoist_proto::{
    clock::Timestamp,
    spec::{AcmeSettings, IssuedCertificate, SecretAddress, SecretText},
};
use hoist_toolbox::json;
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeType, ExternalAccountKey, Identifier, NewAccount,
    NewOrder, Order, OrderStatus, RetryPolicy,
};
use tokio::time::Instant;

use super::{CertificateError, dns, transport::AcmeTransport};
use crate::Leader;

const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));
/// The bounds of the pause between two questions about a renewal.
const MIN_CONSULTATION_INTERVAL: Duration = Duration::from_secs(60);
const MAX_CONSULTATION_INTERVAL: Duration = Duration::from_secs(6 * 3600);

pub(super) struct AcmeClient<'a> {
    leader: &'a Leader,
    /// Held while the account is looked up, so that only one is created.
    registering: tokio::sync::Mutex<()>,
    consultations: Mutex<HashMap<String, Consultation>>,
}

/// What the authority has said about the renewal of a host's certificate.
struct Consultation {
    next: Instant,
    /// The certificate that the next order replaces, if the authority knows of it.
    replaces: Option<CertificateIdentifier<'static>>,
}

impl<'a> AcmeClient<'a> {
    pub fn new(leader: &'a Leader) -> Self {
        Self { leader, registering: tokio::sync::Mutex::default(), consultations: Mutex::default() }
    }

    fn consultations(&self) -> MutexGuard<'_, HashMap<String, Consultation>> {
        self.consultations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_consultation_due(&self, host: &str) -> bool {
        self.consultations().get(host).is_none_or(|last| last.next <= Instant::now())
    }

    async fn account(&self, settings: &AcmeSettings) -> Result<Account, CertificateError> {
        let _one_at_a_time = self.registering.lock().await;
        let directory = SecretAddress(settings.directory.clone());
        let client = self.leader.state.engine.images().http_client(directory.authority().unwrap_or_default())?;
        let builder = Account::builder_with_http(Box::new(AcmeTransport(client)));
        let stored = self.leader.view(|tables| tables.automation()?.acme_account.clone());
        if let Some(credentials) = stored.and_then(|stored| json::from_str(&stored.0).ok()) {
            return Ok(builder.from_credentials(credentials).await?);
        }
        let external = settings.external_account.as_ref().map(|account| {
            let key = URL_SAFE_NO_PAD.decode(account.key.0.trim_end_matches('='));
            let key =
                key.map_err(|_| CertificateError::Other("the key of the external account is not base64url".into()))?;
            Ok::<_, CertificateError>(ExternalAccountKey::new(account.id.clone(), &key))
        });
        let (external, contact) = (external.transpose()?, format!("mailto:{}", settings.email));
        let new = NewAccount { contact: &[&contact], terms_of_service_agreed: true, only_return_existing: false };
        let (account, credentials) = builder.create(&new, settings.directory.clone(), external.as_ref()).await?;
        let credentials = SecretText(serde_json::to_string(&credentials).map_err(instant_acme::Error::from)?);
        let stored = self.leader.control.change_automation(|automation| {
            if automation.acme.as_ref() == Some(settings) {
                automation.acme_account = Some(credentials.clone());
            }
        });
        stored.await?;
        Ok(account)
    }

    /// Returns the chain and the key of a new certificate.
    pub async fn order(&self, settings: &AcmeSettings, host: &str) -> Result<String, CertificateError> {
        if host.starts_with('*') && settings.dns_command.is_none() {
            return Err(CertificateError::Other("a wildcard needs hoist route acme --dns-command".into()));
        }
        let (account, names) = (self.account(settings).await?, [Identifier::Dns(host.to_owned())]);
        // The authority accepts only one order as a replacement, so a repeated one does not claim to be it.
        let replaced = self.consultations().remove(host).and_then(|last| last.replaces);
        let mut order =
            account.new_order(&replaced.into_iter().fold(NewOrder::new(&names), NewOrder::replaces)).await?;
        let mut dns_value = None;
        let proven = self.prove_control(settings, host, &mut order, &mut dns_value).await;
        if let Some((program, value)) = settings.dns_command.as_ref().zip(dns_value)
            && let Err(error) = dns::run(program, "cleanup", host, &value).await
        {
            tracing::warn!(host, %error, "cannot remove the DNS record of a challenge");
        }
        proven?;
        let key = order.finalize().await?;
        Ok(format!("{}\n{key}", order.poll_certificate(&POLLING).await?.trim_end()))
    }

    /// Answers the order's challenge. `dns_value` gets the value of a DNS record that has to be removed again.
    async fn prove_control(
        &self,
        settings: &AcmeSettings,
        host: &str,
        order: &mut Order,
        dns_value: &mut Option<String>,
    ) -> Result<(), CertificateError> {
        let kind = if settings.dns_command.is_some() { ChallengeType::Dns01 } else { ChallengeType::Http01 };
        if let Some(mut authorization) = order.authorizations().next().await.transpose()?
            && authorization.status == AuthorizationStatus::Pending
        {
            let unsupported =
                || CertificateError::Other(format!("the authority does not offer the challenge {kind:?}"));
            let mut challenge = authorization.challenge(kind.clone()).ok_or_else(unsupported)?;
            let answer = challenge.key_authorization();
            if let Some(program) = &settings.dns_command {
                dns::run(program, "present", host, dns_value.insert(answer.dns_value())).await?;
            } else {
                let (token, control) = (challenge.token.clone(), &self.leader.control);
                control
                    .change_certificate(host, |record| {
                        record.challenge = Some((token.clone(), answer.as_str().to_owned()))
                    })
                    .await?;
                // A node that does not confirm may not be among the host's addresses, so the order goes on.
                control.wait_for_proxies(|table| table.challenges.contains_key(&token)).await;
            }
            challenge.set_ready().await?;
        }
        match order.poll_ready(&POLLING).await {
            Ok(OrderStatus::Ready) => Ok(()),
            failed => Err(match (rejection(order).await, failed) {
                (Some(why), _) => CertificateError::Other(why),
                (None, Err(error)) => error.into(),
                (None, Ok(status)) => CertificateError::Other(format!("the order is {status:?}")),
            }),
        }
    }

    /// Moves the renewal of a certificate into the window that the authority suggests, if it does.
    pub async fn consult(
        &self,
        settings: &AcmeSettings,
        host: &str,
        issued: &IssuedCertificate,
    ) -> Result<(), CertificateError> {
        let note = |pause: Duration, replaces| {
            let next = Instant::now() + pause.clamp(MIN_CONSULTATION_INTERVAL, MAX_CONSULTATION_INTERVAL);
            self.consultations().insert(host.to_owned(), Consultation { next, replaces });
        };
        note(MAX_CONSULTATION_INTERVAL, None);
        let certificate = SiteCertificate::from_pem(issued.pem.0.as_bytes())?;
        let Ok(id) = CertificateIdentifier::try_from(certificate.leaf()).map(CertificateIdentifier::into_owned) else {
            return Ok(());
        };
        let (info, pause) = match self.account(settings).await?.renewal_info(&id).await {
            Err(instant_acme::Error::Unsupported(_)) => return Ok(()),
            answer => answer?,
        };
        note(pause, Some(id));
        let (start, end) = (info.suggested_window.start.unix_timestamp(), info.suggested_window.end.unix_timestamp());
        if !(start..=end).contains(&issued.renew_at.as_second()) {
            let offset = u64::from_ne_bytes(hoist_toolbox::random()) % end.abs_diff(start).max(1);
            let at = Timestamp::from_second(start.saturating_add_unsigned(offset))
                .unwrap_or(issued.renew_at)
                .min(issued.expires);
            // An authority that wants every certificate renewed at once must not cause a loop of orders.
            let at = at.max(certificate.not_before + MIN_CONSULTATION_INTERVAL / 6);
            let moved = |record: &mut hoist_proto::spec::Certificate| {
                record.issued.iter_mut().for_each(|issued| issued.renew_at = at)
            };
            self.leader.control.change_certificate(host, moved).await?;
        }
        Ok(())
    }
}

/// Returns why the authority has rejected the answer to a challenge.
async fn rejection(order: &mut Order) -> Option<String> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    authorization.refresh().await.ok()?.challenges.iter().find_map(|challenge| challenge.error.as_ref()?.detail.clone())
}
