//! Finds jobs by their numbers and states, and knows which jobs of an array are alike.
//!
//! An array may have 100,000 jobs, and finished jobs stay for days. With this index the queue only looks at the running
//! jobs, and at the first one of each [`JobRun`] that waits.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Bound, RangeInclusive},
    sync::Arc,
};

use hoist_proto::spec::{Job, JobLabel, JobState};

use crate::record::DerivedIndex;

/// Earlier releases have accepted arrays with the same index twice, so a label is not enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct JobKey {
    label: JobLabel,
    unique_number: u64,
}

impl JobKey {
    fn of(job: &Job) -> Self {
        Self { label: JobLabel::of(job), unique_number: job.unique_number().unwrap_or(0) }
    }

    fn between(first: JobLabel, last: JobLabel) -> RangeInclusive<Self> {
        Self { label: first, unique_number: 0 }..=Self { label: last, unique_number: u64::MAX }
    }
}

/// Consecutive jobs of an array that are in the same state; if they wait, the queue cannot tell them apart. Any other job
/// is a run of its own.
#[derive(Debug, Clone, Copy)]
pub struct JobRun<'a> {
    pub first: &'a Arc<Job>,
    pub last: &'a Arc<Job>,
}

impl JobRun<'_> {
    pub fn count(&self) -> u32 {
        let [first, last] = [self.first, self.last].map(|job| JobKey::of(job).unique_number);
        u32::try_from(last - first + 1).unwrap_or(u32::MAX)
    }

    fn keys(&self) -> RangeInclusive<JobKey> {
        JobKey::of(self.first)..=JobKey::of(self.last)
    }
}

/// Returns whether two jobs that follow each other are in the same run.
fn continues(job: &Job, next: &Job) -> bool {
    let Some((ours, theirs)) = job.array.zip(next.array) else { return false };
    let is_next = job.number == next.number
        && ours.index < theirs.index
        && ours.number.is_some_and(|number| theirs.number == Some(number + 1));

    let state = job.status.state;
    is_next && state == next.status.state && (state != JobState::Pending || wait_alike(job, next))
}

/// Compares everything that the queue reads of waiting jobs, except for their reasons.
fn wait_alike(job: &Job, other: &Job) -> bool {
    let (ours, theirs) = (&job.status, &other.status);
    let at_once = |job: &Job| job.array.map(|array| array.at_once);

    (&job.user, job.uid, job.meta.created, at_once(job)) == (&other.user, other.uid, other.meta.created, at_once(other))
        && (ours.held, &ours.checkpoint_node, &ours.files) == (theirs.held, &theirs.checkpoint_node, &theirs.files)
        && job.is_suspended() == other.is_suspended()
        && (ours.failed_starts, theirs.failed_starts) == (None, None)
        && (Arc::ptr_eq(&job.spec, &other.spec) || job.spec == other.spec)
}

/// All iterators are in the order of the jobs' labels.
#[derive(Debug, Clone, Default)]
pub struct JobIndex {
    jobs: BTreeMap<JobKey, Arc<Job>>,
    /// The jobs of arrays, by their unique numbers.
    elements: BTreeMap<u64, Arc<Job>>,
    running: BTreeSet<JobKey>,
    /// The first job of each waiting run.
    waiting: BTreeSet<JobKey>,
    /// The last job of each run in an array.
    run_ends: BTreeSet<JobKey>,
    /// The waiting jobs of arrays that have a reason of their own.
    explained: BTreeSet<JobKey>,
    counts: BTreeMap<JobState, usize>,
    counts_by_number: BTreeMap<(u64, JobState), usize>,
}

impl JobIndex {
    pub fn all(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs.values()
    }

    /// Returns the jobs with this number from a label on; `None` is before all indices.
    pub fn starting_at(&self, label: JobLabel) -> impl Iterator<Item = &Arc<Job>> {
        let last = JobLabel { index: Some(u32::MAX), ..label };
        self.jobs.range(JobKey::between(label, last)).map(|(_, job)| job)
    }

    /// Returns the job or the array with this number.
    pub fn with_number(&self, number: u64) -> impl Iterator<Item = &Arc<Job>> {
        self.starting_at(JobLabel { number, index: None })
    }

    pub fn with_label(&self, label: JobLabel) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs.range(JobKey::between(label, label)).map(|(_, job)| job)
    }

    /// Returns the job of an array that has this unique number.
    pub fn element(&self, unique_number: u64) -> Option<&Arc<Job>> {
        self.elements.get(&unique_number)
    }

    /// Returns how many jobs are in each state that any job has.
    pub fn counts(&self) -> &BTreeMap<JobState, usize> {
        &self.counts
    }

    /// Returns the distinct states of the jobs with this number.
    pub fn states_of(&self, number: u64) -> impl Iterator<Item = JobState> {
        let keys = self.counts_by_number.range((number, JobState::Pending)..).map(|(key, _)| *key);
        keys.map_while(move |(other, state)| (other == number).then_some(state))
    }

    pub fn running(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.running.iter().filter_map(|key| self.jobs.get(key))
    }

    pub fn waiting(&self) -> impl Iterator<Item = JobRun<'_>> {
        self.waiting.iter().filter_map(|key| self.jobs.get(key)).map(|job| self.run_from(job))
    }

    /// Returns the running jobs, and then the first job of each waiting run.
    pub fn distinct_open(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.running().chain(self.waiting().map(|run| run.first))
    }

    /// Returns a job with the rest of its run.
    pub fn run_from<'a>(&'a self, first: &'a Arc<Job>) -> JobRun<'a> {
        let end = first.array.and_then(|_| self.run_ends.range(JobKey::of(first)..).next());
        JobRun { first, last: end.and_then(|key| self.jobs.get(key)).unwrap_or(first) }
    }

    /// Returns the job that is this far behind another one in its run.
    pub fn job_at<'a>(&'a self, first: &'a Arc<Job>, offset: u32) -> &'a Arc<Job> {
        let number = first.unique_number().filter(|_| offset > 0);
        number.and_then(|number| self.element(number + u64::from(offset))).unwrap_or(first)
    }

    pub fn jobs_in(&self, run: JobRun<'_>) -> impl Iterator<Item = &Arc<Job>> {
        self.jobs.range(run.keys()).map(|(_, job)| job)
    }

    /// Splits a run. For the first job of each part, `last_index` returns the highest index that the part may have.
    pub fn split<'a>(&'a self, run: JobRun<'a>, last_index: impl Fn(&Job) -> u32) -> impl Iterator<Item = JobRun<'a>> {
        let mut rest = Some(run);

        std::iter::from_fn(move || {
            let run = rest.take()?;
            if run.count() == 1 {
                return Some(run);
            }

            let label = JobLabel { number: run.first.number, index: Some(last_index(run.first)) };
            let end = JobKey { label, unique_number: u64::MAX }.clamp(JobKey::of(run.first), JobKey::of(run.last));
            let (_, last) = self.jobs.range(..=end).next_back()?;

            rest = (last.id != run.last.id).then(|| JobRun { first: self.job_at(last, 1), ..run });
            Some(JobRun { last, ..run })
        })
    }

    /// Returns the jobs of an array's waiting run that have a reason of their own.
    pub fn explained_in(&self, run: JobRun<'_>) -> impl Iterator<Item = &Arc<Job>> {
        self.explained.range(run.keys()).filter_map(|key| self.jobs.get(key))
    }

    /// Returns the job whose `reason`, `wait_cause` and `expected` apply to this one. A waiting job without a reason has
    /// those of the nearest one before it in its run, so that a new reason is not written to a whole array.
    pub fn explaining<'a>(&'a self, job: &'a Job) -> &'a Job {
        if job.array.is_none() || job.status.state != JobState::Pending {
            return job;
        }

        let key = JobKey::of(job);
        let nearest = self.explained.range(..=key).next_back();
        let in_run = nearest.filter(|nearest| self.run_ends.range(**nearest..key).next().is_none());
        in_run.and_then(|nearest| self.jobs.get(nearest)).map_or(job, |nearest| nearest)
    }

    fn add(&mut self, job: &Arc<Job>) {
        let key = JobKey::of(job);
        let state = job.status.state;
        self.jobs.insert(key, job.clone());
        if let Some(number) = job.array.and_then(|array| array.number) {
            self.elements.insert(number, job.clone());
        }

        let is_explained = job.array.is_some() && state == JobState::Pending && !job.status.reason.is_empty();
        set_member(&mut self.explained, key, is_explained);
        set_member(&mut self.running, key, state == JobState::Running);
        *self.counts.entry(state).or_default() += 1;
        *self.counts_by_number.entry((job.number, state)).or_default() += 1;
    }

    fn remove(&mut self, job: &Job) {
        let key = JobKey::of(job);
        self.jobs.remove(&key);
        if let Some(number) = job.array.and_then(|array| array.number) {
            self.elements.remove(&number);
        }

        for set in [&mut self.running, &mut self.waiting, &mut self.run_ends, &mut self.explained] {
            set.remove(&key);
        }
        count_down(&mut self.counts, job.status.state);
        count_down(&mut self.counts_by_number, (job.number, job.status.state));
    }

    /// Decides again where runs begin and end next to a job that has changed, or is gone.
    fn relink(&mut self, key: JobKey) {
        let before = self.jobs.range(..key).next_back().map(|(_, job)| job);
        let this = self.jobs.get(&key);
        let after = self.jobs.range((Bound::Excluded(key), Bound::Unbounded)).next().map(|(_, job)| job);

        for (job, next) in [(before, this.or(after)), (this.or(before), after)] {
            let is_border = !job.zip(next).is_some_and(|(job, next)| continues(job, next));
            if let Some(job) = job {
                set_member(&mut self.run_ends, JobKey::of(job), is_border && job.array.is_some());
            }
            if let Some(next) = next {
                set_member(&mut self.waiting, JobKey::of(next), is_border && next.status.state == JobState::Pending);
            }
        }
    }
}

impl DerivedIndex<Job> for JobIndex {
    fn update(&mut self, before: Option<&Job>, now: Option<&Arc<Job>>) {
        let old_key = before.map(JobKey::of);
        let new_key = now.map(|job| JobKey::of(job));

        before.into_iter().for_each(|job| self.remove(job));
        now.into_iter().for_each(|job| self.add(job));
        old_key.filter(|_| old_key != new_key).into_iter().chain(new_key).for_each(|key| self.relink(key));
    }
}

fn set_member(set: &mut BTreeSet<JobKey>, key: JobKey, is_member: bool) {
    if is_member {
        set.insert(key);
    } else {
        set.remove(&key);
    }
}

fn count_down<K: Ord>(counts: &mut BTreeMap<K, usize>, key: K) {
    if let Some(count) = counts.remove(&key).filter(|count| *count > 1) {
        counts.insert(key, count - 1);
    }
}
