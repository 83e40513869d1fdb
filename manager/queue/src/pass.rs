//! One pass of the queue: which jobs start and where, which are preempted, and why the others wait.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fmt,
    hash::Hash,
};

use crate::{
    Account, AccountUsages, JobShape, Millis, NO_END_TIME, NodeBooking, NodeInventory, NodePlacement, Partition,
    Preemption, QueuePolicy, Quotas, RunningJob, WaitingJob,
    forecast::{ForecastJob, forecast},
    order::{order, weight},
    place::{BackfillReservation, PlacementRules},
    preempt::victims,
    quota::QuotaLedger,
    shadow::{ResourceRelease, hold, releases},
};

/// The input of a pass.
#[derive(Debug, Clone)]
pub struct PassInput<'a, I> {
    pub now: Millis,
    /// The nodes, without the resources that jobs use.
    pub lab: NodeInventory,
    /// The partitions, each with its nodes by their index in the node inventory.
    pub partitions: &'a [(Partition, Vec<bool>)],
    pub shapes: &'a [JobShape],
    pub waiting: &'a [WaitingJob<I>],
    pub running: &'a [RunningJob<I>],
    pub usages: &'a AccountUsages,
    pub quotas: &'a Quotas,
    pub bookings: &'a [NodeBooking],
    pub policy: &'a QueuePolicy,
}

/// The decisions of a pass.
#[derive(Debug, Clone)]
pub struct QueuePlan<I> {
    pub starts: Vec<PlannedStart<I>>,
    /// The preempted jobs, each with the job that replaces it.
    pub preempt: Vec<(I, I)>,
    /// The jobs that still wait, in the order of the queue.
    pub stays: Vec<PendingEntry<I>>,
}

/// A job that starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedStart<I> {
    pub id: I,
    pub on: Vec<NodePlacement>,
    /// Whether the job is backfilled: it fills a gap, and so starts before a job that is ahead of it.
    pub backfilled: bool,
}

/// A job that still waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingEntry<I> {
    pub id: I,
    pub reason: PendingReason<I>,
    /// The job's expected start time, if it can be predicted.
    pub expected: Option<Millis>,
}

/// The reason why a job waits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PendingReason<I> {
    /// The job cannot start regardless of free resources: it is held, or is waiting for another job or its start time.
    Blocked(String),
    /// The job's array has reached its limit of concurrently running jobs.
    ArrayFull(u32),
    Quota(String),
    /// The job is the first in its partition, and does not fit for this reason.
    First(String),
    /// Lower-priority jobs are being preempted for this job; lists those that have not been notified yet.
    GivenWay(Vec<I>),
    /// The free resources are too small, or reserved for the job ahead.
    Behind(I),
}

impl<I: fmt::Display> fmt::Display for PendingReason<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blocked(why) | Self::Quota(why) | Self::First(why) => f.write_str(why),
            Self::ArrayFull(most) => write!(f, "its array runs at most {most} at once"),
            Self::GivenWay(_) => f.write_str("lower-priority jobs are being preempted for it"),
            Self::Behind(first) => write!(f, "behind {first}: resources are in use or reserved"),
        }
    }
}

/// The reason why a job waits, and its expected start.
type PendingOutcome<I> = (PendingReason<I>, Option<Millis>);

/// The state of a partition during the pass.
struct PartitionState<I> {
    first: I,
    hold: BackfillReservation,
}

/// A job that starts in this pass, for the forecast.
struct StartedJob {
    at: Millis,
    on: Vec<NodePlacement>,
}

/// A group of jobs that either all fit or do not: they have the same shape and, if nodes are reserved for some
/// accounts, the same account.
type JobGroupKey<'a> = (usize, Option<&'a Account>);

/// Plans one pass.
pub fn plan<I: Clone + Eq + Hash + Ord>(input: &PassInput<'_, I>) -> QueuePlan<I> {
    SchedulingPass::new(input).run()
}

struct SchedulingPass<'a, I> {
    input: &'a PassInput<'a, I>,
    lab: NodeInventory,
    /// The number of devices that each shape needs in total.
    devices: Vec<f64>,
    ledger: QuotaLedger<'a>,
    arrays: HashMap<&'a I, u32>,
    lines: BTreeMap<usize, PartitionState<I>>,
    started: Vec<StartedJob>,
    /// Groups that did not fit. They cannot fit later in the pass either, as the free resources only decrease.
    failed: HashSet<(JobGroupKey<'a>, usize)>,
    /// Groups that would not even fit if all jobs had ended, with the reason.
    hopeless: HashMap<JobGroupKey<'a>, PendingReason<I>>,
    out: QueuePlan<I>,
}

impl<'a, I: Clone + Eq + Hash + Ord> SchedulingPass<'a, I> {
    fn new(input: &'a PassInput<'a, I>) -> Self {
        let mut lab = input.lab.clone();
        let devices: Vec<f64> = input.shapes.iter().map(|shape| shape.devices(&lab)).collect();
        let mut ledger = QuotaLedger::new(input.quotas);
        let mut arrays: HashMap<&I, u32> = HashMap::new();
        for job in input.running {
            lab.take_all(&job.on);
            ledger.take(&job.account, devices[job.shape]);
            if let Some(array) = &job.array {
                *arrays.entry(&array.of).or_default() += 1;
            }
        }
        Self {
            input,
            lab,
            devices,
            ledger,
            arrays,
            lines: BTreeMap::new(),
            started: Vec::new(),
            failed: HashSet::new(),
            hopeless: HashMap::new(),
            out: QueuePlan { starts: Vec::new(), preempt: Vec::new(), stays: Vec::with_capacity(input.waiting.len()) },
        }
    }

    fn run(mut self) -> QueuePlan<I> {
        let input = self.input;
        let weights: Vec<f64> = input.shapes.iter().map(|shape| weight(shape, &input.lab)).collect();
        let mut waits = Vec::new();
        let preempts = |shape: &JobShape| input.partitions[shape.partition].0.preemption == Preemption::Requeue;
        let preempts: Vec<bool> = input.shapes.iter().map(preempts).collect();
        for place in order(input.waiting, &weights, &preempts, input.usages, input.now, input.policy) {
            let job = &input.waiting[place];
            if let Err((reason, expected)) = self.consider(job) {
                if let PendingReason::GivenWay(gone) = &reason {
                    self.out.preempt.extend(gone.iter().map(|gone| (gone.clone(), job.id.clone())));
                }
                self.out.stays.push(PendingEntry { id: job.id.clone(), reason, expected });
                waits.push(job);
            }
        }
        if input.policy.forecast {
            self.forecast(&waits);
        }
        self.out
    }

    /// Predicts the starts of the jobs behind the first one. `waits` are the jobs of the plan's entries.
    fn forecast(&mut self, waits: &[&'a WaitingJob<I>]) {
        let input = self.input;
        let mut lines: BTreeMap<usize, Vec<ForecastJob<'_>>> = BTreeMap::new();
        for (stay, job) in waits.iter().enumerate() {
            let answer = &self.out.stays[stay];
            let in_line = match &answer.reason {
                PendingReason::First(_) | PendingReason::GivenWay(_) => answer.expected.is_some(),
                PendingReason::Behind(_) => true,
                PendingReason::Blocked(_) | PendingReason::ArrayFull(_) | PendingReason::Quota(_) => false,
            };
            if in_line {
                let shape = &input.shapes[job.shape];
                let (account, limit, expected) = (&job.account, job.limit, answer.expected);
                let one = ForecastJob { stay, shape, account, limit, expected };
                lines.entry(shape.partition).or_default().push(one);
            }
        }
        if lines.values().all(|line| line.len() < 2) {
            return;
        }
        let releases = self.releases();
        let releases: Vec<_> = releases.iter().map(|release| (release.at, release.on)).collect();
        let mut answers = Vec::new();
        for (partition, line) in lines.iter().filter(|(_, line)| line.len() > 1) {
            let members = &input.partitions[*partition].1;
            answers.extend(forecast(self.lab.clone(), members, input.bookings, line, &releases, input.now));
        }
        for (stay, at) in answers {
            self.out.stays[stay].expected = Some(at);
        }
    }

    /// Returns when running jobs, and those that start in this pass, release their resources.
    fn releases(&self) -> Vec<ResourceRelease<'_>> {
        let mut all = releases(self.input.running, self.input.now);
        all.extend(self.started.iter().map(|started| ResourceRelease { at: started.at, on: &started.on }));
        all.sort_by_key(|release| release.at);
        all
    }

    /// Starts the job, or records why it waits.
    fn consider(&mut self, job: &'a WaitingJob<I>) -> Result<(), PendingOutcome<I>> {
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
        if let Some(why) = self.ledger.exceeded_quota(&job.account, self.devices[job.shape]) {
            return Err((PendingReason::Quota(why), None));
        }
        let group = self.group(job.shape, &job.account);
        if let Some(why) = self.hopeless.get(&group) {
            return Err((why.clone(), None));
        }
        let line = self.lines.get(&shape.partition);
        if let Some(line) = line.filter(|_| !input.policy.backfill) {
            return Err((PendingReason::Behind(line.first.clone()), None));
        }
        let end = job.limit.map_or(NO_END_TIME, |limit| input.now.saturating_add(limit));
        let key = (group, self.end_class(end));
        if let Some(line) = line.filter(|_| self.failed.contains(&key)) {
            return Err((PendingReason::Behind(line.first.clone()), None));
        }
        let members = &input.partitions[shape.partition].1;
        let holds: Vec<&BackfillReservation> = self.lines.values().map(|line| &line.hold).collect();
        let rules = PlacementRules {
            members,
            holds: &holds,
            bookings: input.bookings,
            account: &job.account,
            now: input.now,
            end,
        };
        let at_home = job.home.and_then(|home| rules.find_at(&self.lab, shape, home));
        if let Some(on) = at_home.or_else(|| rules.find(&self.lab, shape)) {
            let backfilled = line.is_some();
            self.start(job, on, end, backfilled);
            return Ok(());
        }
        if let Some(line) = line {
            let first = line.first.clone();
            self.failed.insert(key);
            return Err((PendingReason::Behind(first), None));
        }
        let (outcome, line) = self.first_in_line(job, shape, &rules);
        if let Some(line) = line {
            self.lines.insert(shape.partition, line);
        } else {
            self.hopeless.insert(group, outcome.0.clone());
        }
        // Whether a group fits was first determined without the resources that are reserved for the first job.
        self.failed.clear();
        Err(outcome)
    }

    fn start(&mut self, job: &'a WaitingJob<I>, on: Vec<NodePlacement>, end: Millis, backfilled: bool) {
        self.lab.take_all(&on);
        for hold in self.lines.values_mut().map(|line| &mut line.hold).filter(|hold| end > hold.from) {
            // Fewer resources now remain beside those reserved for the first job.
            for placement in &on {
                if let Some(spare) = hold.spare.get_mut(&placement.node) {
                    *spare = spare.minus(&placement.takes);
                }
            }
        }
        self.ledger.take(&job.account, self.devices[job.shape]);
        if let Some(array) = &job.array {
            *self.arrays.entry(&array.of).or_default() += 1;
        }
        self.started.push(StartedJob { at: end, on: on.clone() });
        self.out.starts.push(PlannedStart { id: job.id.clone(), on, backfilled });
    }

    /// Handles the first job that does not fit: preempts others, or reserves nodes for it.
    fn first_in_line(
        &self,
        job: &WaitingJob<I>,
        shape: &JobShape,
        rules: &PlacementRules<'_>,
    ) -> (PendingOutcome<I>, Option<PartitionState<I>>) {
        let input = self.input;
        let partition = &input.partitions[shape.partition].0;
        let line = |hold| PartitionState { first: job.id.clone(), hold };
        if partition.preemption == Preemption::Requeue
            && let Some(found) =
                victims(&self.lab, input.shapes, shape, rules, job.priority, partition.min_run, input.running)
        {
            let gone = found.jobs.iter().map(|place| input.running[*place].id.clone()).collect();
            return ((PendingReason::GivenWay(gone), Some(input.now)), Some(line(found.hold)));
        }
        let all = self.releases();
        let why = PendingReason::First(rules.explain(&self.lab, shape));
        match hold(&self.lab, shape, rules, job.limit, &all) {
            Some((at, kept)) => ((why, (at < NO_END_TIME).then_some(at)), Some(line(kept))),
            // The job's nodes are down or reserved. Nothing can be reserved for it, so it does not delay other jobs.
            None => ((why, None), None),
        }
    }

    fn group(&self, shape: usize, account: &'a Account) -> JobGroupKey<'a> {
        (shape, (!self.input.bookings.is_empty()).then_some(account))
    }

    /// Returns the interval between reservation times in which a job ends. Two jobs with the same shape and the same
    /// interval either both fit or do not.
    fn end_class(&self, end: Millis) -> usize {
        let holds = self.lines.values().map(|line| line.hold.from);
        let dates = holds.chain(self.input.bookings.iter().map(|booking| booking.from));
        dates.filter(|date| end > *date).count()
    }
}
