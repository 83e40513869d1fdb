//! Obtains and renews the certificates of routed hosts, from the local authority or by ACME.
//!
//! `plan` chooses the work for each host, and `order` advances an order. `failure` says what follows from an error, and
//! `retry` when. The manager decides which hosts need a certificate.

mod account;
mod dns;
mod failure;
mod order;
mod plan;
mod records;
mod renewal;
mod retry;
mod transport;

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use hoist_link::{LinkError, site};
use hoist_manager::control::{CertificateNeeds, ControlError};
use hoist_proto::spec::{
    AcmePause, AcmeSettings, Certificate, CertificateIssuer, IssuedCertificate, PauseEnd, PauseScope,
};
use hoist_toolbox::chain;
use tokio::time::Instant;

use crate::Leader;
use account::Accounts;
use failure::{Consequence, Failure};
use order::Attempt;
use plan::{Planner, Work};
use records::Records;
use renewal::Consultations;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const ERROR_DELAY: Duration = Duration::from_secs(5);
const MAX_CONCURRENT_ORDERS: usize = 4;
/// An attempt that takes longer leaves its turn to another host, up to [`MAX_OPEN_ATTEMPTS`].
const TURN_TIME: Duration = Duration::from_secs(5);
const MAX_OPEN_ATTEMPTS: usize = 64;
/// How long the nodes may take to report to a new leader.
const REPORTING_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
enum WorkError {
    #[error(transparent)]
    Acme(#[from] Failure),
    #[error(transparent)]
    Control(#[from] ControlError),
    #[error(transparent)]
    Certificate(#[from] LinkError),
}

struct Keeper<'a> {
    leader: &'a Leader,
    records: Records<'a>,
    accounts: Accounts<'a>,
    consultations: Consultations,
    started: Instant,
}

pub(crate) async fn run(leader: &Leader) {
    let keeper = Keeper {
        leader,
        records: Records::new(leader),
        accounts: Accounts::new(leader),
        consultations: Consultations::default(),
        started: Instant::now(),
    };
    let is_paused = || keeper.records.widest_pause() == Some(PauseScope::Authority);

    tokio::join!(keeper.keep_certificates(), keeper.accounts.keep_contact(is_paused));
}

impl Keeper<'_> {
    async fn keep_certificates(&self) {
        let mut snapshots = self.leader.control.route_snapshots();
        let mut running = FuturesUnordered::new();
        // The hosts that have work in progress, with its start if it needs the authority.
        let mut busy = BTreeMap::new();

        loop {
            snapshots.mark_unchanged();
            let needs = self.leader.control.certificate_needs();
            for (host, work) in self.due(&needs) {
                if !busy.contains_key(&host) && (!work.needs_authority() || self.has_free_turn(&busy)) {
                    busy.insert(host.clone(), work.needs_authority().then(Instant::now));
                    running.push(self.carry_out(host, work));
                }
            }

            let holds_keys = self.records.all().iter().any(|record| record.order.is_some() || record.spare.is_some());
            tokio::select! {
                Some(host) = running.next() => drop(busy.remove(&host)),
                _ = snapshots.changed() => {}
                () = tokio::time::sleep(CHECK_INTERVAL), if holds_keys || !needs.hosts.is_empty() => {}
            }
        }
    }

    fn has_free_turn(&self, busy: &BTreeMap<String, Option<Instant>>) -> bool {
        let open = busy.values().flatten().count();
        let recent = busy.values().flatten().filter(|start| start.elapsed() < TURN_TIME).count();

        // Without an account, each attempt would repeat the same registration.
        open == 0 || (recent < MAX_CONCURRENT_ORDERS && open < MAX_OPEN_ATTEMPTS && self.accounts.exists())
    }

    /// Returns the work that is due, the most urgent first.
    fn due(&self, needs: &CertificateNeeds) -> Vec<(String, Work)> {
        let planner = Planner {
            needs,
            settings: self.accounts.settings(),
            consultations: &self.consultations,
            widest_pause: self.records.widest_pause(),
            stores_everything: self.records.stores_everything(),
            knows_all_hosts: self.started.elapsed() > REPORTING_TIME,
            now: self.leader.now(),
        };

        let routed = needs.hosts.keys().map(|host| self.records.get(host));
        let others = self.records.all().into_iter().filter(|record| !needs.hosts.contains_key(&record.host));
        let mut due: Vec<_> =
            routed.chain(others).filter_map(|record| Some((planner.next(&record)?, record))).collect();

        due.sort_by_key(|(work, record)| (matches!(work, Work::Consult(..)), record.attempts, record.retry_at));
        due.into_iter().map(|(work, record)| (record.host.clone(), work)).collect()
    }

    /// Returns the host.
    async fn carry_out(&self, host: String, work: Work) -> String {
        if let Err(error) = self.try_work(&host, work).await {
            tracing::warn!(host, error = chain(&error), "cannot maintain a certificate");
            tokio::time::sleep(ERROR_DELAY).await;
        }
        host
    }

    async fn try_work(&self, host: &str, work: Work) -> Result<(), WorkError> {
        let Self { leader, records, accounts, .. } = self;
        match work {
            Work::IssueLocally => self.issue_locally(host).await?,
            Work::Order(settings) => {
                self.consultations.forget(host);
                Attempt { leader, records, accounts, settings: &settings, host }.run().await?;
            }
            Work::Consult(settings, issued) => {
                if let Some(Err(failure)) =
                    accounts.while_unchanged(&settings, self.consult(&settings, host, &issued)).await
                {
                    self.note_failed_consultation(host, &failure).await?;
                }
            }
            Work::DiscardOrder => order::discard(records, host).await?,
            Work::SetSpare(spare) => {
                tracing::info!(host, is_needed = spare.is_some(), "updating the copy of a wildcard's certificate");
                records.change(host, |record| record.spare = spare).await?;
            }
            Work::DropExpired => {
                tracing::info!(host, "removing an expired certificate that is not needed");
                records.change(host, |record| record.issued = None).await?;
            }
            Work::RemoveRecord => {
                tracing::info!(host, "forgetting the certificates of a host without a route");
                self.consultations.forget(host);
                leader.control.remove_certificate(&records.get(host)).await?;
            }
        }
        Ok(())
    }

    async fn issue_locally(&self, host: &str) -> Result<(), WorkError> {
        let authority = self.leader.control.local_authority().await?;
        let now = self.leader.now();
        let issued =
            site::issue(&authority.0, host, now).and_then(|pem| renewal::schedule(pem, CertificateIssuer::Local, now));

        let has_own_place = self.records.stores_everything();
        let store = |record: &mut Certificate| match &issued {
            Ok(issued) if has_own_place => record.local = Some(issued.clone()),
            Ok(issued) => record.issued = Some(issued.clone()),
            Err(error) => record.error = Some(chain(error)),
        };
        self.records.change(host, store).await?;

        let expires = issued?.expires;
        tracing::info!(host, %expires, "issued a local certificate");
        Ok(())
    }

    async fn consult(&self, settings: &AcmeSettings, host: &str, issued: &IssuedCertificate) -> Result<(), Failure> {
        let session = self.accounts.open(settings).await?;
        if let Some(renew_at) = renewal::suggested_time(&session, issued).await? {
            tracing::info!(host, %renew_at, "the authority has moved the renewal of a certificate");
            let moved = IssuedCertificate { renew_at, ..issued.clone() };
            self.records.change(host, |record| record.issued = Some(moved)).await?;
        }

        let requested = session.transport.requested_delay();
        self.consultations.postpone(host, if requested.is_zero() { renewal::CONSULTATION_INTERVAL } else { requested });
        Ok(())
    }

    async fn note_failed_consultation(&self, host: &str, failure: &Failure) -> Result<(), ControlError> {
        tracing::warn!(host, error = %failure, "the renewal of a certificate stays as planned");
        self.consultations.postpone(host, failure.retry_after().unwrap_or(renewal::CONSULTATION_INTERVAL));

        let scope = PauseScope::Authority;
        if let Some(delay) = failure.retry_after()
            && failure.consequence(host) == Consequence::Later(scope)
        {
            let pause =
                AcmePause { scope, end: PauseEnd::Requested(self.leader.now() + delay), reason: failure.to_string() };
            self.records.change(host, |record| record.pause = Some(pause)).await?;
        }
        Ok(())
    }
}
