//! Takes the order of a host as far as it can go now (RFC 8555).
//!
//! Each step follows from the stored order and from its status at the authority, so an attempt may end anywhere.

use std::time::Duration;

use hoist_proto::spec::{
    AcmeOrder, AcmeSettings, Certificate, CertificateIssuer, IssuedCertificate, PauseScope, ProofStage, SecretText,
};
use hoist_toolbox::chain;
use instant_acme::{
    AuthorizationStatus, ChallengeStatus, ChallengeType, Identifier, KeyAuthorization, NewOrder, Order, OrderStatus,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use tokio::time::Instant;

use super::{
    account::{Accounts, Session},
    dns,
    failure::{Consequence, Failure, Fault, Step},
    records::Records,
    renewal, retry,
};
use crate::Leader;

const FIRST_POLL_DELAY: Duration = Duration::from_millis(250);
/// How long an attempt waits for the result of its own request. Later attempts check only once.
const POLLING_TIME: Duration = Duration::from_secs(5);

pub(super) struct Attempt<'a> {
    pub leader: &'a Leader,
    pub records: &'a Records<'a>,
    pub accounts: &'a Accounts<'a>,
    pub settings: &'a AcmeSettings,
    pub host: &'a str,
}

enum Progress {
    Issued(IssuedCertificate),
    /// With the authority's `Retry-After`.
    Unfinished(Duration),
}

impl Attempt<'_> {
    /// Makes the attempt, and records it and its outcome. The present certificate stays until there is a new one.
    pub async fn run(&self) -> Result<(), Failure> {
        let host = self.host;
        if self.records.get(host).order.is_none() {
            let count = |record: &mut Certificate| {
                record.attempts = record.attempts.saturating_add(1);
                record.retry_at = Some(self.leader.now() + retry::delay(record, self.leader.now()));
            };
            self.records.change(host, count).await?;
        }

        let Some(outcome) = self.accounts.while_unchanged(self.settings, self.connect_and_advance()).await else {
            tracing::info!(host, "interrupted an order, because the settings have changed");
            return Ok(());
        };

        let is_overdue = retry::is_order_overdue(&self.records.get(host), self.leader.now());
        match outcome {
            Ok(Progress::Issued(issued)) => self.succeed(issued).await,
            Ok(Progress::Unfinished(_)) if is_overdue => {
                let fault = Fault::Unusable("the authority has not finished it in time".into());
                self.fail(&Step::Poll.failed(fault), is_overdue).await
            }
            Ok(Progress::Unfinished(requested)) => {
                tracing::info!(host, ?requested, "the order is not finished yet, and will be continued");
                Ok(self
                    .records
                    .change(host, |record| retry::note_unfinished(record, requested, self.leader.now()))
                    .await?)
            }
            Err(failure) => self.fail(&failure, is_overdue).await,
        }
    }

    async fn succeed(&self, issued: IssuedCertificate) -> Result<(), Failure> {
        tracing::info!(host = self.host, expires = %issued.expires, "obtained a certificate");
        let store = |record: &mut Certificate| {
            record.issued = Some(issued);
            record.order = None;
            record.challenge = None;
            record.attempts = 0;
            record.retry_at = None;
            record.pause = None;
            record.error = None;
        };
        Ok(self.records.change(self.host, store).await?)
    }

    async fn fail(&self, failure: &Failure, is_overdue: bool) -> Result<(), Failure> {
        let consequence = failure.consequence(self.host);
        tracing::warn!(host = self.host, error = %failure, ?consequence, "cannot get a certificate");

        let keeps_order = match consequence {
            // Another order would not reach the authority either.
            Consequence::Later(PauseScope::Authority) => true,
            Consequence::Later(_) => !is_overdue,
            Consequence::NewOrder | Consequence::NewAccount | Consequence::Never(_) => false,
        };
        if !keeps_order {
            discard(self.records, self.host).await?;
        }
        Ok(self.records.change(self.host, |record| retry::note_failure(record, failure, self.leader.now())).await?)
    }

    async fn connect_and_advance(&self) -> Result<Progress, Failure> {
        if self.host.starts_with('*') && self.settings.dns_command.is_none() {
            return Err(Step::Order.failed(Fault::Settings("a wildcard needs hoist route acme --dns-command")));
        }

        let session = self.accounts.open(self.settings).await?;
        let outcome = self.advance(&session).await;
        let is_account_lost = match &outcome {
            Err(failure) if failure.consequence(self.host) == Consequence::NewAccount => true,
            // Giving up the account ends the orders of all hosts, so a refusal that may be about one is not enough.
            Err(failure) if failure.is_unauthorized() => {
                session.set_contact(&self.settings.email).await.is_err_and(|failure| failure.is_unauthorized())
            }
            _ => false,
        };

        if is_account_lost {
            self.accounts.forget(&session).await?;
        }
        outcome
    }

    async fn advance(&self, session: &Session) -> Result<Progress, Failure> {
        let (mut order, mut stored) = match self.resume(session).await? {
            Some(resumed) => resumed,
            None => self.place(session).await?,
        };

        let mut poll_until = Instant::now();
        let mut poll_delay = FIRST_POLL_DELAY;
        let mut is_finalized = false;
        loop {
            let status = order.state().status;
            if status != OrderStatus::Pending {
                remove_dns_record(self.records, self.host).await?;
            }

            match status {
                OrderStatus::Pending if stored.proof != ProofStage::Submitted => {
                    self.prove_control(&mut order, &mut stored).await?;
                    poll_until = Instant::now() + POLLING_TIME;
                }
                OrderStatus::Ready if !is_finalized => {
                    self.finalize(&mut order, &stored).await.map_err(|fault| Step::Finalize.failed(fault))?;
                    is_finalized = true;
                    poll_until = Instant::now() + POLLING_TIME;
                    continue;
                }
                OrderStatus::Pending | OrderStatus::Ready | OrderStatus::Processing => {}
                OrderStatus::Valid => {
                    let issued = self.download(&mut order, &stored).await;
                    return issued.map(Progress::Issued).map_err(|fault| Step::Download.failed(fault));
                }
                OrderStatus::Invalid => return Err(rejection(&mut order).await),
            }

            let requested = session.transport.requested_delay();
            let next_poll = Instant::now() + poll_delay.max(requested);
            if next_poll > poll_until {
                return Ok(Progress::Unfinished(requested));
            }
            tokio::time::sleep_until(next_poll).await;
            poll_delay *= 2;
            order.refresh().await.map_err(|error| Step::Poll.failed(error))?;
        }
    }

    /// Returns the stored order, unless other settings have made it useless.
    async fn resume(&self, session: &Session) -> Result<Option<(Order, AcmeOrder)>, Failure> {
        let Some(stored) = self.records.get(self.host).order.clone() else { return Ok(None) };

        if stored.account == session.account.id() {
            let mut order =
                session.account.order(stored.url.clone()).await.map_err(|error| Step::Poll.failed(error))?;
            if stored.dns_command == self.settings.dns_command || order.state().status != OrderStatus::Pending {
                return Ok(Some((order, stored)));
            }
        }

        discard(self.records, self.host).await?;
        Ok(None)
    }

    async fn place(&self, session: &Session) -> Result<(Order, AcmeOrder), Failure> {
        let key = KeyPair::generate().map_err(|error| Step::Order.failed(error))?;
        let order = self.request_order(session).await?;
        tracing::info!(host = self.host, order = order.url(), "ordered a certificate");

        let stored = AcmeOrder {
            url: order.url().to_owned(),
            account: session.account.id().to_owned(),
            key: SecretText(key.serialize_pem()),
            created: self.leader.now(),
            proof: ProofStage::Unpublished,
            dns_command: self.settings.dns_command.clone(),
            dns_value: None,
        };
        self.store(&stored).await?;
        Ok((order, stored))
    }

    /// Names the certificate that the order replaces, which exempts it from limits, unless the authority objects.
    async fn request_order(&self, session: &Session) -> Result<Order, Failure> {
        let names = [Identifier::Dns(self.host.to_owned())];
        let record = self.records.get(self.host);
        let present = record.issued.as_ref().filter(|issued| issued.issuer == self.issuer());

        if let Some(replaced) = present.and_then(renewal::identifier) {
            match session.account.new_order(&NewOrder::new(&names).replaces(replaced)).await {
                Ok(order) => return Ok(order),
                Err(instant_acme::Error::Unsupported(_)) => {}
                Err(error) => {
                    let failure = Step::Order.failed(error);
                    // The library rejects an order in which the authority has ignored the field.
                    let is_ignored = matches!(failure.fault, Fault::Unreadable(_));
                    if !is_ignored && failure.consequence(self.host) != Consequence::NewOrder {
                        return Err(failure);
                    }
                    tracing::info!(host = self.host, error = %failure, "ordering without naming the present certificate");
                }
            }
        }

        session.account.new_order(&NewOrder::new(&names)).await.map_err(|error| Step::Order.failed(error))
    }

    async fn prove_control(&self, order: &mut Order, stored: &mut AcmeOrder) -> Result<(), Failure> {
        let failed = |error: instant_acme::Error| Step::Prove.failed(error);
        let (kind, missing) = match stored.dns_command {
            Some(_) => (ChallengeType::Dns01, "the authority offers no check by DNS; omit --dns-command"),
            None => (ChallengeType::Http01, "the authority offers no check by HTTP; use --dns-command"),
        };

        if let Some(mut authorization) = order.authorizations().next().await.transpose().map_err(failed)?
            && authorization.status == AuthorizationStatus::Pending
        {
            let challenge = authorization.challenge(kind);
            let mut challenge = challenge.ok_or_else(|| Step::Prove.failed(Fault::Unusable(missing.into())))?;
            if stored.proof == ProofStage::Unpublished {
                self.publish(stored, &challenge.token, &challenge.key_authorization()).await?;
            }
            if challenge.status == ChallengeStatus::Pending {
                challenge.set_ready().await.map_err(failed)?;
            }
        }

        stored.proof = ProofStage::Submitted;
        self.store(stored).await
    }

    async fn publish(&self, stored: &mut AcmeOrder, token: &str, answer: &KeyAuthorization) -> Result<(), Failure> {
        if let Some(program) = &stored.dns_command {
            let value = answer.dns_value();
            stored.dns_value = Some(value.clone());
            self.store(stored).await?;
            dns::run(program, "present", self.host, &value).await.map_err(|fault| Step::Prove.failed(fault))?;
        } else {
            let challenge = (token.to_owned(), answer.as_str().to_owned());
            self.records.change(self.host, |record| record.challenge = Some(challenge)).await?;
            // A node that does not confirm may not be among the host's addresses, so the order goes on.
            self.leader.control.wait_for_proxies(|table| table.challenges.contains_key(token)).await;
        }

        stored.proof = ProofStage::Published;
        self.store(stored).await
    }

    async fn finalize(&self, order: &mut Order, stored: &AcmeOrder) -> Result<(), Fault> {
        let mut parameters = CertificateParams::new([self.host.to_owned()])?;
        parameters.distinguished_name = DistinguishedName::new();
        let request = parameters.serialize_request(&KeyPair::from_pem(&stored.key.0)?)?;

        Ok(order.finalize_csr(request.der()).await?)
    }

    async fn download(&self, order: &mut Order, stored: &AcmeOrder) -> Result<IssuedCertificate, Fault> {
        let body = order.certificate().await?.unwrap_or_default();
        let certificates = body.trim_end();
        if !certificates.ends_with("-----END CERTIFICATE-----") {
            return Err(Fault::Unreadable("expected a chain of certificates in PEM".into()));
        }

        let pem = format!("{certificates}\n{}", stored.key.0);
        renewal::schedule(pem, self.issuer(), self.leader.now()).map_err(|error| Fault::Unusable(chain(&error)))
    }

    async fn store(&self, order: &AcmeOrder) -> Result<(), Failure> {
        let store = |record: &mut Certificate| {
            record.order = Some(order.clone());
            record.retry_at = Some(self.leader.now() + retry::delay(record, self.leader.now()));
        };
        Ok(self.records.change(self.host, store).await?)
    }

    fn issuer(&self) -> CertificateIssuer {
        CertificateIssuer::Acme(self.settings.directory.clone())
    }
}

/// Forgets the order of a host, and withdraws the answer to its challenge.
pub(super) async fn discard(records: &Records<'_>, host: &str) -> Result<(), Failure> {
    if records.get(host).order.is_none() {
        return Ok(());
    }

    tracing::info!(host, "giving up an order");
    remove_dns_record(records, host).await?;
    let forget = |record: &mut Certificate| {
        record.order = None;
        record.challenge = None;
    };
    Ok(records.change(host, forget).await?)
}

async fn remove_dns_record(records: &Records<'_>, host: &str) -> Result<(), Failure> {
    let Some(mut order) = records.get(host).order.clone() else { return Ok(()) };
    let Some((program, value)) = order.dns_command.clone().zip(order.dns_value.take()) else { return Ok(()) };

    if let Err(error) = dns::run(&program, "cleanup", host, &value).await {
        tracing::warn!(host, %error, "cannot remove the DNS record of a challenge");
    }
    Ok(records.change(host, |record| record.order = Some(order)).await?)
}

/// Returns why an order is invalid. The error of its challenge says more than its own.
async fn rejection(order: &mut Order) -> Failure {
    if let Some(Ok(mut authorization)) = order.authorizations().next().await
        && let Some(problem) = authorization
            .refresh()
            .await
            .ok()
            .and_then(|state| state.challenges.iter().find_map(|challenge| challenge.error.clone()))
    {
        return Step::Prove.failed(Fault::Invalid(problem.into()));
    }

    match order.state().error.clone() {
        Some(problem) => Step::Finalize.failed(Fault::Invalid(problem.into())),
        None => {
            Step::Poll.failed(Fault::Unusable("it has expired, or the authority has ended it without a reason".into()))
        }
    }
}
