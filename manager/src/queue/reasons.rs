//! Records why jobs wait, and when they are expected to start.
//!
//! Of the consecutive jobs of an array that have the same reason, only the first one stores it. Readers get it from
//! [`hoist_store::JobIndex::explaining`].

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    clock::Timestamp,
    spec::{Job, JobLabel, JobState, WaitCause},
};
use hoist_queue::{PendingEntry, PendingReason};
use hoist_store::{JobRun, StoreError, Tx};

use crate::jobs::{owners::OwnerGate, waits_for_others};

/// Whenever a job starts, the positions of all others change. Waiting jobs are only updated this often: otherwise each
/// start would rewrite a thousand records.
const POSITION_UPDATE_INTERVAL: Duration = Duration::from_secs(15);

/// What users are told about a waiting job.
#[derive(Default, PartialEq)]
struct Explanation {
    reason: String,
    cause: Option<WaitCause>,
    expected: Option<Timestamp>,
}

impl Explanation {
    fn of(job: &Job) -> Self {
        Self { reason: job.status.reason.clone(), cause: job.status.wait_cause, expected: job.status.expected }
    }

    fn write(self, tx: &mut Tx<'_>, job: &Job) -> Result<(), StoreError> {
        tx.modify::<Job>(&job.id, |job| {
            job.status.reason = self.reason;
            job.status.wait_cause = self.cause;
            job.status.expected = self.expected;
        })
    }
}

pub(super) fn record(
    tx: &mut Tx<'_>,
    mut stays: Vec<PendingEntry<JobLabel>>,
    gate: &OwnerGate,
    now: Timestamp,
) -> Result<(), StoreError> {
    let is_preempting = stays.iter().any(|stay| matches!(stay.reason, PendingReason::GivenWay(_)));
    // Whether a job needs a reason of its own depends on those before it.
    stays.sort_by_key(|stay| stay.id);

    for stay in stays {
        let index = tx.job_index();
        let Some(first) = index.with_label(stay.id).find(|job| job.status.state == JobState::Pending) else { continue };
        let cause = if gate.has_refused(first) { Some(WaitCause::Owner) } else { wait_cause(first, &stay.reason, now) };

        let is_due = |job: &Job| {
            let is_in_line = cause == Some(WaitCause::Priority) && job.status.wait_cause == cause;
            !is_in_line || now.duration_since(job.meta.updated).unsigned_abs() >= POSITION_UPDATE_INTERVAL
        };
        let run = JobRun { first, last: index.job_at(first, stay.count - 1) };
        let outdated = index.explained_in(run).filter(|job| job.id != first.id && is_due(job));
        let outdated: Vec<Arc<Job>> = outdated.cloned().collect();

        if is_due(first) {
            // The next pass finds such a job by its own reason.
            let is_given_way = matches!(stay.reason, PendingReason::GivenWay(_));
            let old = Explanation::of(if is_given_way { first } else { index.explaining(first) });
            let expected = expected_start(&stay, old.expected, is_preempting, now);

            let new = Explanation { reason: stay.reason.to_string(), cause, expected };
            if new != old {
                let first = first.clone();
                new.write(tx, &first)?;
            }
        }
        outdated.iter().try_for_each(|job| Explanation::default().write(tx, job))?;
    }
    Ok(())
}

/// A job that waits for others to stop is expected at once in each pass, which also moves the starts of the jobs behind
/// it. That is not worth a write, so the `old` time stays.
fn expected_start(
    stay: &PendingEntry<JobLabel>,
    old: Option<Timestamp>,
    is_preempting: bool,
    now: Timestamp,
) -> Option<Timestamp> {
    let new = stay.expected.and_then(|at| Timestamp::from_millisecond(i64::try_from(at).ok()?).ok());
    let has_drifted = |(old, new): (Timestamp, Timestamp)| {
        old.max(new) <= now || is_preempting && new.duration_since(old).as_mins() == 0
    };

    if old.zip(new).is_some_and(has_drifted) { old } else { new }
}

fn wait_cause<I>(job: &Job, reason: &PendingReason<I>, now: Timestamp) -> Option<WaitCause> {
    match reason {
        PendingReason::Behind(_) => Some(WaitCause::Priority),
        PendingReason::ArrayFull(_) => Some(WaitCause::ArrayLimit),
        PendingReason::Quota(_) => Some(WaitCause::Quota),
        PendingReason::Blocked(_) if job.status.held => None,
        PendingReason::Blocked(_) if job.spec.begin.is_some_and(|begin| begin > now) => Some(WaitCause::BeginTime),
        PendingReason::Blocked(_) if waits_for_others(job) => Some(WaitCause::Dependency),
        _ => None,
    }
}
