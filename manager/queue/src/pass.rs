//! One pass of the queue: which jobs start and where, which are preempted, and why the others wait.
//!
//! A pass has one round for each [`JobStanding`], the highest first. Each round plans as if the jobs of lower standing
//! did not exist, and preempts those that are in its way.

mod give_way;
mod over_quota;
mod round;

use std::{
    cell::Cell,
    collections::{BTreeMap, HashMap},
    hash::Hash,
};

use self::{
    over_quota::{QuotaRefusal, QuotaReservation, QuotaWaiter},
    round::{Round, RoundMembers, RoundStay, join_stays},
};
use crate::{
    Account, JobCost, JobShape, JobStanding, Millis, NO_END_TIME, NodePlacement, PassInput, PendingEntry,
    PendingReason, PlannedStart, QueuePlan, WaitingJob,
    forecast::{ForecastJob, forecast},
    ledger::{JobQuotas, QuotaHolder, QuotaLedger},
    outlook::ResourceOutlook,
    place::{BackfillReservation, PlacementRules},
    preempt::PreemptionVictims,
    shadow::{ResourceRelease, hold},
};

/// The reason why a job waits, and its expected start.
type PendingOutcome<I> = (PendingReason<I>, Option<Millis>);

/// A job that gets resources in this pass, and when it releases them.
struct StartedJob {
    at: Millis,
    on: Vec<NodePlacement>,
}

/// What a pass knows about a running job.
struct RunningState<'a> {
    quotas: JobQuotas<'a>,
    cost: JobCost,
    standing: JobStanding,
    is_leaving: bool,
}

/// The waiting job that is being considered.
struct Applicant<'a, I> {
    id: I,
    job: &'a WaitingJob<I>,
    shape: &'a JobShape,
    /// Empty for a job that asks for a loan.
    quotas: JobQuotas<'a>,
    /// The latest end of the job if it starts now.
    end: Millis,
}

impl<I> Applicant<'_, I> {
    /// Returns the time for which the job reserves device hours.
    fn budgeted_time(&self) -> Option<Millis> {
        self.job.limit.filter(|_| !self.job.preemptible)
    }
}

/// The result of searching for a job's resources.
enum SearchResult<'a, I> {
    Free(Vec<NodePlacement>),
    /// Jobs of lower standing have them.
    Lent(PreemptionVictims),
    /// The job is the first in its partition, and jobs of lower priority have them.
    Outranked(PreemptionVictims),
    /// The job is the first in its partition, and gets them later.
    Reserved(PendingReason<I>, JobCost, BackfillReservation),
    /// The job would cost more on the suitable nodes than its quotas allow.
    TooCostly(QuotaRefusal<'a>),
    /// Nothing is reserved for the job: it is not the first, or its nodes are down or booked.
    Unavailable(PendingReason<I>),
}

/// Jobs with the same shape and, where that matters, the same account.
type JobGroupKey<'a> = (usize, Option<&'a Account>);

/// A job that got no resources. The jobs of its group that end no earlier get none either, as the free resources only
/// decrease.
struct FailedSearch<I> {
    end: Millis,
    reason: PendingReason<I>,
}

/// Plans one pass in which each waiting entry is one job.
pub fn plan<I: Clone + Eq + Hash + Ord>(input: &PassInput<'_, I>) -> QueuePlan<I> {
    plan_with_arrays(input, &|place, _| input.waiting[place].id.clone())
}

/// Plans one pass. `id_at` returns a job's id from the index of its waiting entry and its offset in that entry.
///
/// The decisions are the same as with an entry for each job, but the time does not depend on [`WaitingJob::count`].
pub fn plan_with_arrays<I: Clone + Eq + Hash + Ord>(
    input: &PassInput<'_, I>,
    id_at: &dyn Fn(usize, u32) -> I,
) -> QueuePlan<I> {
    SchedulingPass::new(input, id_at).run()
}

struct SchedulingPass<'a, I> {
    input: &'a PassInput<'a, I>,
    id_at: &'a dyn Fn(usize, u32) -> I,
    /// How often a job has changed anything that the outcome of later jobs depends on.
    changes: u64,
    /// In the order of the input's running jobs.
    running: Vec<RunningState<'a>>,
    outlook: ResourceOutlook,
    ledger: QuotaLedger<'a>,
    arrays: HashMap<&'a I, u32>,
    started: Vec<StartedJob>,
    /// The standing of the jobs in the current round, and the lowest of any running job.
    standing: JobStanding,
    lowest_standing: JobStanding,
    /// The first job of this round that waits for resources, by partition.
    firsts: BTreeMap<usize, I>,
    holds: Vec<BackfillReservation>,
    quota_reservations: HashMap<QuotaHolder<'a>, QuotaReservation<I>>,
    failed: HashMap<JobGroupKey<'a>, FailedSearch<I>>,
    /// The shapes and accounts for which no room could be made in a quota.
    over_quota: HashMap<(usize, &'a Account), QuotaWaiter<'a>>,
    out: QueuePlan<I>,
}

impl<'a, I: Clone + Eq + Hash + Ord> SchedulingPass<'a, I> {
    fn new(input: &'a PassInput<'a, I>, id_at: &'a dyn Fn(usize, u32) -> I) -> Self {
        let mut outlook = ResourceOutlook::new(input.lab.clone());
        let mut ledger = QuotaLedger::default();
        let mut arrays: HashMap<&I, u32> = HashMap::new();
        let mut running = Vec::with_capacity(input.running.len());

        for job in input.running {
            let quotas = JobQuotas::of(input.quotas, &job.account, input.partition_of(job.shape));
            let cost = JobCost::of(&input.lab, &input.shapes[job.shape], &job.on);
            outlook.take(&job.on);
            if !job.preemptible {
                ledger.take(quotas, &cost, 0);
            }
            if let Some(array) = &job.array {
                *arrays.entry(&array.of).or_default() += 1;
            }
            running.push(RunningState { quotas, cost, standing: JobStanding::Regular, is_leaving: job.leaving });
        }
        input.running.iter().filter(|job| job.leaving).for_each(|job| outlook.stop(&job.on));

        Self {
            input,
            id_at,
            changes: 0,
            running,
            outlook,
            ledger,
            arrays,
            started: Vec::new(),
            standing: JobStanding::Regular,
            lowest_standing: JobStanding::Regular,
            firsts: BTreeMap::new(),
            holds: Vec::new(),
            quota_reservations: HashMap::new(),
            failed: HashMap::new(),
            over_quota: HashMap::new(),
            out: QueuePlan { starts: Vec::new(), preempt: Vec::new(), stays: Vec::new(), standings: Vec::new() },
        }
    }

    fn run(mut self) -> QueuePlan<I> {
        let input = self.input;

        self.update_standings();
        let mut regular = self.round(JobStanding::Regular, RoundMembers::Regular);
        if input.policy.forecast {
            self.forecast(&mut regular);
        }

        // The jobs that have just started may have pushed preemptible ones out of their quotas.
        self.ledger = self.update_standings();
        let mut preemptible = self.round(JobStanding::Preemptible, RoundMembers::Preemptible);

        let is_borrower = |stay: &mut RoundStay<I>| matches!(stay.entry.reason, PendingReason::Quota(_));
        let borrowers: Vec<_> = preemptible.extract_if(.., is_borrower).collect();
        let on_loan = self.round(JobStanding::OnLoan, RoundMembers::borrowers(&borrowers));
        self.out.stays = join_stays([regular, preemptible, on_loan].into_iter().flatten());

        let kept = input.running.iter().zip(&self.running).filter(|(job, state)| job.preemptible && !state.is_leaving);
        self.out.standings = kept.map(|(job, state)| (job.id.clone(), state.standing)).collect();
        self.out
    }

    /// Considers some of the waiting jobs, and returns those that still wait.
    fn round(&mut self, standing: JobStanding, members: RoundMembers) -> Vec<RoundStay<I>> {
        let input = self.input;
        let has_members = match &members {
            RoundMembers::Regular => input.waiting.iter().any(|job| !job.preemptible),
            RoundMembers::Preemptible => input.waiting.iter().any(|job| job.preemptible),
            RoundMembers::Borrowers(borrowers) => !borrowers.is_empty(),
        };
        if !has_members {
            return Vec::new();
        }

        self.standing = standing;
        self.lowest_standing = self.running.iter().map(|job| job.standing).min().unwrap_or(standing);
        let all = input.running.iter().zip(&self.running);
        let lower = all.filter(|(_, state)| state.standing < standing && !state.is_leaving);
        self.outlook.set_reclaimable(lower.map(|(job, _)| job.on.as_slice()));

        // What the last round has reserved for later can be lent until then.
        self.holds.retain(|hold| hold.from <= input.now);
        self.quota_reservations.clear();
        self.firsts.clear();
        self.failed.clear();

        Round::run(self, members)
    }

    /// Predicts the starts of the jobs behind the first one.
    fn forecast(&self, stays: &mut [RoundStay<I>]) {
        let input = self.input;
        let mut lines: BTreeMap<usize, Vec<ForecastJob<'_>>> = BTreeMap::new();
        for (stay, RoundStay { at, entry }) in stays.iter().enumerate() {
            let job = &input.waiting[at.place];
            let PendingEntry { reason, expected, .. } = entry;
            if matches!((reason, expected), (PendingReason::First(_), Some(_)) | (PendingReason::Behind(_), _)) {
                let shape = &input.shapes[job.shape];
                let one = ForecastJob { stay, shape, account: &job.account, limit: job.limit, expected: *expected };
                lines.entry(shape.partition).or_default().push(one);
            }
        }
        lines.retain(|_, line| line.iter().any(|job| job.expected.is_none()));
        if lines.is_empty() {
            return;
        }

        let releases = self.releases();
        let releases: Vec<_> = releases.iter().map(|release| (release.at, release.on)).collect();
        let mut answers = Vec::new();
        for (partition, line) in &lines {
            let members = &input.partitions[*partition].1;
            let lab = self.outlook.reclaimed().clone();
            answers.extend(forecast(lab, members, input.bookings, line, &releases, input.now));
        }
        for (stay, at) in answers {
            stays[stay].entry.expected = Some(at);
        }
    }

    /// Returns when the jobs that do not give way to this round release their resources.
    fn releases(&self) -> Vec<ResourceRelease<'_>> {
        let all = self.input.running.iter().zip(&self.running);
        let staying = all.filter(|(_, state)| !state.is_leaving && state.standing >= self.standing);
        let running = staying.map(|(job, _)| ResourceRelease { at: job.end().max(self.input.now), on: &job.on });
        let started = self.started.iter().map(|started| ResourceRelease { at: started.at, on: &started.on });

        let mut releases: Vec<_> = running.chain(started).collect();
        releases.sort_by_key(|release| release.at);
        releases
    }

    /// Starts the job, or returns why it waits.
    fn consider(&mut self, job: &'a WaitingJob<I>, id: &I) -> Result<(), PendingOutcome<I>> {
        let input = self.input;
        if let Some(why) = &job.blocked {
            return Err((PendingReason::Blocked(why.clone()), None));
        }
        if let Some(array) = &job.array
            && array.at_once > 0
            && self.arrays.get(&array.of).copied().unwrap_or(0) >= array.at_once
        {
            return Err((PendingReason::ArrayFull(array.at_once), None));
        }

        let shape = &input.shapes[job.shape];
        let end = job.limit.map_or(NO_END_TIME, |limit| input.now.saturating_add(limit));
        let quotas = match self.standing {
            JobStanding::OnLoan => JobQuotas::default(),
            _ => JobQuotas::of(input.quotas, &job.account, input.partition_of(job.shape)),
        };
        let applicant = Applicant { id: id.clone(), job, shape, quotas, end };
        if !quotas.is_empty()
            && let Some(refusal) = self.refusal(&applicant, &JobCost::requested(&input.lab, shape))
        {
            return Err(self.over_quota(&applicant, refusal));
        }

        if let Some(first) = self.firsts.get(&shape.partition).filter(|_| !input.policy.backfill) {
            return Err((PendingReason::Behind(first.clone()), None));
        }
        let failure = |account| self.failed.get(&(job.shape, account)).filter(|failed| failed.end <= end);
        if let Some(failed) = failure(None).or_else(|| failure(Some(&job.account))) {
            return Err((failed.reason.clone(), None));
        }

        let result = self.search(&applicant);
        self.apply(&applicant, result)
    }

    fn rules<'r>(&'r self, applicant: &Applicant<'a, I>, affords: &'r dyn Fn(&JobCost) -> bool) -> PlacementRules<'r> {
        PlacementRules {
            members: &self.input.partitions[applicant.shape.partition].1,
            holds: &self.holds,
            bookings: self.input.bookings,
            account: &applicant.job.account,
            now: self.input.now,
            end: applicant.end,
            affords: Some(affords),
        }
    }

    fn search(&self, applicant: &Applicant<'a, I>) -> SearchResult<'a, I> {
        let Applicant { job, shape, .. } = *applicant;
        let refused = Cell::new(None);
        let affords = |cost: &JobCost| {
            let Some(refusal) = self.refusal(applicant, cost) else { return true };
            // The most suitable node is tried first.
            refused.set(refused.take().or(Some(refusal)));
            false
        };
        let rules = self.rules(applicant, &affords);
        let unavailable = |reason| refused.take().map_or(SearchResult::Unavailable(reason), SearchResult::TooCostly);

        let at_home = job.home.and_then(|home| rules.find_at(self.outlook.now(), shape, home));
        if let Some(on) = at_home.or_else(|| rules.find(self.outlook.now(), shape)) {
            return SearchResult::Free(on);
        }
        if let Some(found) = self.reclaim(applicant, &rules) {
            return SearchResult::Lent(found);
        }
        if job.preemptible
            && let Some(refusal) = refused.take()
        {
            // It can borrow what it has found.
            return SearchResult::TooCostly(refusal);
        }
        if let Some(first) = self.firsts.get(&shape.partition) {
            return unavailable(PendingReason::Behind(first.clone()));
        }

        if let Some(found) = self.outrank(applicant, &rules) {
            return SearchResult::Outranked(found);
        }
        let lab = self.outlook.reclaimed();
        let reserved = hold(lab, shape, &rules, job.limit, &self.releases());
        let why = PendingReason::First(rules.explain(self.outlook.now(), shape));
        match reserved {
            Some((on, hold)) => SearchResult::Reserved(why, JobCost::of(lab, shape, &on), hold),
            None => unavailable(why),
        }
    }

    fn apply(&mut self, applicant: &Applicant<'a, I>, result: SearchResult<'a, I>) -> Result<(), PendingOutcome<I>> {
        let Applicant { ref id, job, shape, quotas, end } = *applicant;
        self.changes += 1;

        match result {
            SearchResult::Free(mut on) => {
                let cost = self.allocate(applicant, &mut on);
                let backfilled = self.firsts.contains_key(&shape.partition);
                self.out.starts.push(PlannedStart { id: id.clone(), on, backfilled, cost, standing: self.standing });
                Ok(())
            }
            SearchResult::Lent(found) => Err(self.preempt(applicant, found)),
            SearchResult::Outranked(found) => {
                self.firsts.insert(shape.partition, id.clone());
                Err(self.preempt(applicant, found))
            }
            SearchResult::Reserved(why, cost, hold) => {
                let from = hold.from;
                self.firsts.insert(shape.partition, id.clone());
                self.holds.push(hold);
                if self.is_overdue(applicant) {
                    self.reserve_quotas(applicant, quotas, &cost, from);
                }
                Err((why, (from < NO_END_TIME).then_some(from)))
            }
            SearchResult::TooCostly(refusal) => {
                let reason = PendingReason::Quota(refusal.reason.clone());
                self.failed.insert((job.shape, Some(&job.account)), FailedSearch { end, reason });
                Err(self.over_quota(applicant, refusal))
            }
            SearchResult::Unavailable(reason) => {
                let account = (!self.input.bookings.is_empty()).then_some(&job.account);
                self.failed.insert((job.shape, account), FailedSearch { end, reason: reason.clone() });
                Err((reason, None))
            }
        }
    }

    /// Gives a job its resources, on the nodes and in its quotas, and returns its cost.
    fn allocate(&mut self, applicant: &Applicant<'a, I>, on: &mut [NodePlacement]) -> JobCost {
        // A job does not pay for a shortage that jobs of lower standing cause.
        for placement in on.iter_mut() {
            placement.stranded =
                self.outlook.reclaimed().stranded_by(applicant.shape, placement.node, &placement.takes);
        }
        let cost = JobCost::of(&self.input.lab, applicant.shape, on);
        self.ledger.take(applicant.quotas, &cost, applicant.budgeted_time().unwrap_or(0));

        self.outlook.take(on);
        for hold in self.holds.iter_mut().filter(|hold| applicant.end > hold.from) {
            // Fewer resources now remain beside those reserved for the first job.
            for placement in on.iter() {
                if let Some(spare) = hold.spare.get_mut(&placement.node) {
                    *spare = spare.minus(&placement.takes);
                }
            }
        }

        if let Some(array) = &applicant.job.array {
            *self.arrays.entry(&array.of).or_default() += 1;
        }
        self.started.push(StartedJob { at: applicant.end, on: on.to_vec() });
        cost
    }
}
