//! Reports the node's claims to the managers, including those that containers are about to make.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_proto::{
    id::TaskId,
    spec::{Claim, ClaimOwner, ClaimReport},
    wire::{ReportClaimsRequest, dispatcher_client::DispatcherClient},
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::{Machine, ManagerConnection};

/// Keeps each report well below the size of one entry of the managers' log.
const MAX_CLAIMS_PER_REPORT: usize = 200;
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How often to ask whether the last manager has been upgraded.
const UNSUPPORTED_RETRY_DELAY: Duration = Duration::from_secs(3);

type Claims = BTreeMap<ClaimOwner, Claim>;

/// Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct ClaimReporter {
    inner: Arc<ClaimReporterInner>,
}

#[derive(Default)]
struct ClaimReporterInner {
    /// The claims of the tasks that are starting, each with the token that tells its task that the managers have it.
    announced: Mutex<BTreeMap<TaskId, (Claim, CancellationToken)>>,
    news: Notify,
}

/// A claim that is reported until this is dropped. By then the machine has recorded it, or the start has failed.
pub(crate) struct AnnouncedClaim {
    reporter: ClaimReporter,
    task: TaskId,
    stored: CancellationToken,
}

impl AnnouncedClaim {
    /// Completes when the managers have stored the claim, or have turned out to be too old for that.
    pub(crate) async fn stored(&self) {
        self.stored.cancelled().await;
    }
}

impl Drop for AnnouncedClaim {
    fn drop(&mut self) {
        self.reporter.announced().remove(&self.task);
        self.reporter.inner.news.notify_one();
    }
}

impl ClaimReporter {
    fn announced(&self) -> MutexGuard<'_, BTreeMap<TaskId, (Claim, CancellationToken)>> {
        self.inner.announced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn announce(&self, task: &TaskId, claim: Claim) -> AnnouncedClaim {
        let stored = CancellationToken::new();
        self.announced().insert(task.clone(), (claim, stored.clone()));
        self.inner.news.notify_one();
        AnnouncedClaim { reporter: self.clone(), task: task.clone(), stored }
    }

    /// Returns the machine's claims and the announced ones, and the tokens of the tasks that wait for those to be stored.
    fn current(&self, machine: &dyn Machine) -> (Claims, Vec<CancellationToken>) {
        // In this order, a claim that the machine records meanwhile is in at least one of the two.
        let (announced, waiting): (Vec<_>, Vec<_>) = self.announced().values().cloned().unzip();
        let all = machine.claims().into_iter().chain(announced);
        (all.map(|claim| (claim.owner.clone(), claim)).collect(), waiting)
    }

    pub(crate) fn owners(&self, machine: &dyn Machine) -> Vec<ClaimOwner> {
        let (claims, _) = self.current(machine);
        claims.into_keys().collect()
    }

    /// Keeps the managers' records up to date for as long as a session lasts. `assigned` is cancelled once the node has
    /// that session's assignments.
    pub(crate) async fn send(
        &self,
        mut client: DispatcherClient<ManagerConnection>,
        session: &str,
        machine: &dyn Machine,
        assigned: &CancellationToken,
    ) -> Status {
        let mut reported: Option<Claims> = None;
        loop {
            let (claims, waiting) = self.current(machine);
            let pause = match send_reports(&mut client, session, machine, reports(reported.as_ref(), &claims)).await {
                Ok(()) => {
                    reported = Some(claims);
                    None
                }
                Err(error) if error.code() == Code::Unimplemented => Some(UNSUPPORTED_RETRY_DELAY),
                // The heartbeats decide whether the session is over. The leader's disk may only be full.
                Err(error) => {
                    tracing::debug!(error = error.message(), "cannot report the node's claims");
                    reported = None;
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
            };

            // A task without a claim may have been replaced while the node was away, and must hear that before it starts.
            assigned.cancelled().await;
            waiting.iter().for_each(CancellationToken::cancel);

            tokio::select! {
                biased;
                () = self.inner.news.notified() => {}
                () = machine.wait_for_claims() => {}
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
        }
    }
}

/// Returns the reports that bring the managers from what they have been told, if anything, to these claims.
fn reports(reported: Option<&Claims>, claims: &Claims) -> Vec<ClaimReport> {
    let is_known = |claim: &&Claim| reported.and_then(|reported| reported.get(&claim.owner)) == Some(*claim);
    let changed: Vec<Claim> = claims.values().filter(|claim| !is_known(claim)).cloned().collect();
    let batches = changed.chunks(MAX_CLAIMS_PER_REPORT);

    let removals = match reported {
        None => ClaimReport { all_owners: Some(claims.keys().cloned().collect()), ..ClaimReport::default() },
        Some(reported) => {
            let ended = reported.keys().filter(|owner| !claims.contains_key(owner)).cloned().collect();
            ClaimReport { ended, ..ClaimReport::default() }
        }
    };

    let changes = batches.map(|batch| ClaimReport { changed: batch.to_vec(), ..ClaimReport::default() });
    changes.chain([removals]).filter(|report| *report != ClaimReport::default()).collect()
}

async fn send_reports(
    client: &mut DispatcherClient<ManagerConnection>,
    session: &str,
    machine: &dyn Machine,
    reports: Vec<ClaimReport>,
) -> Result<(), Status> {
    for report in reports {
        let report = serde_json::to_vec(&report).expect("claims have only strings and numbers");
        let answer = client.report_claims(ReportClaimsRequest { session_id: session.to_owned(), report }).await?;

        let removed = answer.into_inner().removed_services;
        if !removed.is_empty() {
            machine.tidy_claims(removed.iter().filter_map(|id| id.parse().ok()).collect());
        }
    }
    Ok(())
}
