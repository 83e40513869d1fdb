//! Decides which running jobs give way to a waiting one, on their nodes or in a quota.

use std::{cmp::Reverse, hash::Hash};

use super::{Applicant, PendingOutcome, PendingReason, SchedulingPass};
use crate::{
    JobCost, JobStanding, Preemption, WaitingJob,
    ledger::QuotaLedger,
    place::PlacementRules,
    preempt::{PreemptionVictims, victims},
};

/// Each search for victims looks at all running jobs. Stopping them causes another pass, which continues.
const MAX_PREEMPTIONS_PER_PASS: usize = 32;

impl<'a, I: Clone + Eq + Hash + Ord> SchedulingPass<'a, I> {
    /// Decides which preemptible jobs fit into what the others leave of their quotas, the oldest first. Returns a
    /// ledger that includes them.
    pub(super) fn update_standings(&mut self) -> QuotaLedger<'a> {
        let running = self.input.running;
        let mut ledger = self.ledger.clone();
        let mut places: Vec<usize> = (0..running.len()).filter(|place| running[*place].preemptible).collect();
        places.sort_by_key(|place| running[*place].started);

        for place in places {
            let job = &mut self.running[place];
            job.standing = JobStanding::OnLoan;
            if !job.is_leaving && ledger.exceeded(job.quotas, &job.cost, None).is_none() {
                job.standing = JobStanding::Preemptible;
                ledger.take(job.quotas, &job.cost, 0);
            }
        }
        ledger
    }

    /// Returns whether a running job of the same standing gives way because of its priority, or that of its partition.
    fn outranks(&self, job: &WaitingJob<I>, place: usize) -> bool {
        let other = &self.input.running[place];
        let ours = self.input.partition_of(job.shape);
        let theirs = self.input.partition_of(other.shape);

        theirs.preemption == Preemption::Requeue
            && self.running[place].standing == self.standing
            && (theirs.priority < ours.priority || other.priority < job.priority && theirs.name == ours.name)
            && (theirs.min_run == 0 || other.started.saturating_add(theirs.min_run) <= self.input.now)
    }

    pub(super) fn has_lower_standing(&self, place: usize) -> bool {
        self.running[place].standing < self.standing
    }

    /// Returns the running jobs that pass a test and are not being stopped, the least important first.
    fn candidates(&self, test: impl Fn(usize) -> bool) -> Vec<usize> {
        let all = 0..self.running.len();
        let mut places: Vec<usize> = all.filter(|place| !self.running[*place].is_leaving && test(*place)).collect();

        places.sort_by_key(|place| {
            let job = &self.input.running[*place];
            let partition = self.input.partition_of(job.shape);
            (self.running[*place].standing, partition.priority, job.priority, Reverse(job.started))
        });
        places
    }

    /// Finds room for a job among those of lower standing.
    pub(super) fn reclaim(
        &self,
        applicant: &Applicant<'a, I>,
        rules: &PlacementRules<'_>,
    ) -> Option<PreemptionVictims> {
        if self.lowest_standing >= self.standing {
            return None;
        }
        if let Some(on) = rules.find(self.outlook.soon(), applicant.shape) {
            return Some(PreemptionVictims { jobs: Vec::new(), on });
        }
        if self.out.preempt.len() >= MAX_PREEMPTIONS_PER_PASS {
            return None;
        }

        rules.find(self.outlook.reclaimed(), applicant.shape)?;
        let candidates = self.candidates(|place| self.has_lower_standing(place));
        victims(self.outlook.soon(), applicant.shape, rules, self.input.running, &candidates)
    }

    /// Finds room for a job among those of lower standing or priority.
    pub(super) fn outrank(
        &self,
        applicant: &Applicant<'a, I>,
        rules: &PlacementRules<'_>,
    ) -> Option<PreemptionVictims> {
        (0..self.running.len()).find(|place| self.outranks(applicant.job, *place))?;

        let candidates = self.candidates(|place| self.has_lower_standing(place) || self.outranks(applicant.job, place));
        victims(self.outlook.soon(), applicant.shape, rules, self.input.running, &candidates)
    }

    /// Finds jobs of lower priority without which a job fits into its quotas, and onto the nodes.
    pub(super) fn outrank_in_quota(&self, applicant: &Applicant<'a, I>, cost: &JobCost) -> Option<PreemptionVictims> {
        let Applicant { job, shape, quotas, .. } = *applicant;
        let is_rival = |place: usize| self.outranks(job, place) && self.running[place].quotas.overlaps(quotas);
        (0..self.running.len()).find(|place| is_rival(*place))?;

        let mut ledger = self.ledger.excerpt(quotas);
        let mut going = self.candidates(is_rival);
        let leaving = self.running.iter().filter(|other| other.is_leaving && other.standing.is_regular());
        for other in leaving.chain(going.iter().map(|place| &self.running[*place])) {
            ledger.release(other.quotas, &other.cost);
        }
        if ledger.exceeded(quotas, cost, job.limit).is_some() {
            return None;
        }

        // Spare the most important jobs first.
        going.reverse();
        going.retain(|place| {
            let other = &self.running[*place];
            ledger.take(other.quotas, &other.cost, 0);
            let must_go = ledger.exceeded(quotas, cost, job.limit).is_some();
            if must_go {
                ledger.release(other.quotas, &other.cost);
            }
            must_go
        });

        let mut lab = self.outlook.soon().clone();
        for place in &going {
            lab.release_all(&self.input.running[*place].on);
        }
        let affords = |cost: &JobCost| self.refusal_in(&ledger, applicant, cost).is_none();
        let rules = self.rules(applicant, &affords);
        let others = self.candidates(|place| {
            !going.contains(&place) && (self.has_lower_standing(place) || self.outranks(job, place))
        });

        let mut found = victims(&lab, shape, &rules, self.input.running, &others)?;
        found.jobs.extend(going);
        Some(found)
    }

    /// Stops the victims, and keeps their resources for the job.
    pub(super) fn preempt(&mut self, applicant: &Applicant<'a, I>, mut found: PreemptionVictims) -> PendingOutcome<I> {
        let mut gone = Vec::new();
        for place in found.jobs {
            let victim = &self.input.running[place];
            if self.has_lower_standing(place) {
                self.outlook.reclaim(&victim.on);
            } else {
                self.outlook.stop(&victim.on);
            }
            self.running[place].is_leaving = true;
            self.out.preempt.push((victim.id.clone(), applicant.id.clone()));
            gone.push(victim.id.clone());
        }

        self.allocate(applicant, &mut found.on);
        (PendingReason::GivenWay(gone), Some(self.input.now))
    }
}
