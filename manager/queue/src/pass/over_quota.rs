//! Jobs that wait for room in a quota.
//!
//! Smaller jobs of the same account pass such a job. So that they cannot do this forever, room is reserved for it once it
//! has waited long, as it is on the nodes for the first job of a partition.

use std::hash::Hash;

use super::{Applicant, PendingOutcome, PendingReason, SchedulingPass};
use crate::{
    JobCost, Millis,
    ledger::{JobQuotas, QuotaHolder, QuotaLedger},
};

/// How long a job waits before room in its quotas is reserved for it.
const QUOTA_RESERVATION_DELAY: Millis = 3_600_000;

/// Room in a quota that a waiting job needs from some time on.
pub(super) struct QuotaReservation<I> {
    job: I,
    cost: JobCost,
    from: Millis,
}

/// A job for which no room could be made in its quotas.
pub(super) struct QuotaWaiter<'a> {
    quotas: JobQuotas<'a>,
    cost: JobCost,
    limit: Option<Millis>,
}

/// Why a quota does not admit a job with this cost.
pub(super) struct QuotaRefusal<'a> {
    holder: QuotaHolder<'a>,
    cost: JobCost,
    pub(super) reason: String,
}

impl<'a, I: Clone + Eq + Hash + Ord> SchedulingPass<'a, I> {
    /// Checks a job against all its quotas, and the reservations in them.
    pub(super) fn refusal(&self, applicant: &Applicant<'a, I>, cost: &JobCost) -> Option<QuotaRefusal<'a>> {
        self.refusal_in(&self.ledger, applicant, cost)
    }

    pub(super) fn refusal_in(
        &self,
        ledger: &QuotaLedger<'a>,
        applicant: &Applicant<'a, I>,
        cost: &JobCost,
    ) -> Option<QuotaRefusal<'a>> {
        if let Some(quota) = ledger.exceeded(applicant.quotas, cost, applicant.budgeted_time()) {
            let why = match cost.stranded.is_empty() {
                true => "",
                false => "; the job would take the CPUs or memory of other GPUs, which count as well",
            };
            return Some(QuotaRefusal { holder: quota.holder, cost: cost.clone(), reason: format!("{quota}{why}") });
        }

        applicant.quotas.iter().find_map(|(holder, _)| {
            let reserved = self.quota_reservations.get(&holder)?;
            if reserved.job == applicant.id || applicant.end <= reserved.from {
                return None;
            }

            let quota = applicant.quotas.only(holder);
            let mut ledger = ledger.excerpt(quota);
            ledger.take(quota, &reserved.cost, 0);
            ledger.exceeded(quota, cost, None)?;

            let reason = format!("quota of {holder}: the rest is reserved for a job that is ahead in the queue");
            Some(QuotaRefusal { holder, cost: cost.clone(), reason })
        })
    }

    /// Makes room in a quota if jobs of lower priority fill it; otherwise the job waits.
    pub(super) fn over_quota(&mut self, applicant: &Applicant<'a, I>, refusal: QuotaRefusal<'a>) -> PendingOutcome<I> {
        let job = applicant.job;
        let group = (job.shape, &job.account);

        if self.standing.is_regular() && !self.over_quota.contains_key(&group) {
            self.changes += 1;
            if let Some(found) = self.outrank_in_quota(applicant, &refusal.cost)
                && !self.admits_job_ahead(&found.jobs)
            {
                return self.preempt(applicant, found);
            }

            let waiter = QuotaWaiter { quotas: applicant.quotas, cost: refusal.cost.clone(), limit: job.limit };
            self.over_quota.insert(group, waiter);

            let quota = applicant.quotas.only(refusal.holder);
            if self.is_overdue(applicant)
                && !self.quota_reservations.contains_key(&refusal.holder)
                && let Some(from) = self.time_of_room(quota, &refusal.cost, job.limit)
            {
                self.reserve_quotas(applicant, quota, &refusal.cost, from);
            }
        }
        (PendingReason::Quota(refusal.reason), None)
    }

    /// Returns whether the room that these victims leave in a quota would go to a job that is ahead in the queue. While
    /// that one waits for its nodes, they could be backfilled and preempted again without end.
    fn admits_job_ahead(&self, victims: &[usize]) -> bool {
        let victims = || victims.iter().map(|place| &self.running[*place]).filter(|job| job.standing.is_regular());

        self.over_quota.values().filter(|ahead| victims().any(|job| job.quotas.overlaps(ahead.quotas))).any(|ahead| {
            let mut ledger = self.ledger.excerpt(ahead.quotas);
            victims().for_each(|job| ledger.release(job.quotas, &job.cost));
            ledger.exceeded(ahead.quotas, &ahead.cost, ahead.limit).is_none()
        })
    }

    pub(super) fn is_overdue(&self, applicant: &Applicant<'a, I>) -> bool {
        self.input.now.saturating_sub(applicant.job.submitted) >= QUOTA_RESERVATION_DELAY
    }

    /// Returns when enough running jobs have reached their time limits for a job to fit into a quota.
    fn time_of_room(&self, quota: JobQuotas<'a>, cost: &JobCost, limit: Option<Millis>) -> Option<Millis> {
        let all = self.input.running.iter().zip(&self.running);
        let mut counted: Vec<_> = all.filter(|(job, state)| !job.preemptible && state.quotas.overlaps(quota)).collect();
        counted.sort_by_key(|(job, _)| job.end());

        let mut ledger = self.ledger.excerpt(quota);
        counted.into_iter().find_map(|(job, state)| {
            ledger.release(quota, &state.cost);
            ledger.exceeded(quota, cost, limit).is_none().then(|| job.end())
        })
    }

    pub(super) fn reserve_quotas(
        &mut self,
        applicant: &Applicant<'a, I>,
        quotas: JobQuotas<'a>,
        cost: &JobCost,
        from: Millis,
    ) {
        for (holder, _) in quotas.iter() {
            let reservation = || QuotaReservation { job: applicant.id.clone(), cost: cost.clone(), from };
            self.quota_reservations.entry(holder).or_insert_with(reservation);
        }
    }
}
