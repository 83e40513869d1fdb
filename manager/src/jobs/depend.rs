//! Dependencies between jobs.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use hoist_proto::{
    clock::Timestamp,
    spec::{Job, JobCondition, JobDependency, JobState},
};
use hoist_store::Tables;

/// The result of checking a job's dependencies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DependencyStatus {
    /// The job may start.
    Met,
    /// The job must wait for this reason; includes its earliest start time, if known.
    Waits(String, Option<Timestamp>),
    /// The dependencies can no longer be met, because of this job.
    Never(u64),
}

/// The combined state of all jobs with one number.
#[derive(Debug, Clone, Copy)]
struct CombinedJobState {
    over: bool,
    well: bool,
    ill: bool,
    /// Whether none of the jobs is pending; `last_start` is the latest start.
    started: bool,
    last_start: Option<Timestamp>,
}

impl CombinedJobState {
    fn add(&mut self, other: Self) {
        self.over &= other.over;
        self.well &= other.well;
        self.ill |= other.ill;
        self.started &= other.started;
        self.last_start = self.last_start.max(other.last_start);
    }
}

/// Returns whether other jobs determine when this one may start.
pub(crate) fn waits_for_others(job: &Job) -> bool {
    !job.spec.depends.is_empty() || job.spec.singleton
}

/// The states of all jobs, for those that depend on them.
pub(crate) struct JobStateIndex<'a> {
    numbers: HashMap<u64, CombinedJobState>,
    /// The states of array jobs that other jobs depend on individually.
    indices: HashMap<(u64, u32), CombinedJobState>,
    /// The lowest number of the jobs that have not ended, by name and user.
    open: HashMap<(&'a str, &'a str), u64>,
}

impl<'a> JobStateIndex<'a> {
    /// `open` are the jobs that have not ended.
    pub(crate) fn of(tables: &'a Tables, open: &[&Arc<Job>]) -> Self {
        let mut others = Self { numbers: HashMap::new(), indices: HashMap::new(), open: HashMap::new() };
        let waiting = || open.iter().filter(|job| job.status.state == JobState::Pending);
        if !waiting().any(|job| waits_for_others(job)) {
            return others;
        }
        let same = |needed: &&JobDependency| needed.when == JobCondition::Same || needed.index.is_some();
        let by_index: HashSet<u64> =
            waiting().flat_map(|job| job.spec.depends.iter().filter(same).map(|needed| needed.job)).collect();
        let any_singleton = waiting().any(|job| job.spec.singleton);
        for job in tables.jobs().iter() {
            let state = job.status.state;
            let this = CombinedJobState {
                over: state.is_final(),
                well: state == JobState::Completed,
                ill: state.is_final() && state != JobState::Completed,
                started: state != JobState::Pending,
                last_start: job.status.started,
            };
            others.numbers.entry(job.number).and_modify(|known| known.add(this)).or_insert(this);
            if let Some(array) = job.array.filter(|_| by_index.contains(&job.number)) {
                others.indices.insert((job.number, array.index), this);
            }
            if any_singleton && super::is_active(tables, job) {
                let first = others.open.entry((&job.spec.name, &job.user)).or_insert(job.number);
                *first = job.number.min(*first);
            }
        }
        others
    }

    /// Checks all dependencies of a waiting job.
    pub(crate) fn check_dependencies(&self, job: &Job, now: Timestamp) -> DependencyStatus {
        if job.spec.singleton
            && let Some(first) = self.open.get(&(job.spec.name.as_str(), job.user.as_str()))
            && *first < job.number
        {
            return DependencyStatus::Waits(
                format!("waiting for the end of job {first}, which has the same name"),
                None,
            );
        }
        let mut waits = None;
        let mut never = None;
        for needed in &job.spec.depends {
            match self.one(job, needed, now) {
                DependencyStatus::Met if job.spec.depends_on_any => return DependencyStatus::Met,
                DependencyStatus::Met => {}
                DependencyStatus::Never(other) if !job.spec.depends_on_any => return DependencyStatus::Never(other),
                DependencyStatus::Never(other) => never = Some(other),
                DependencyStatus::Waits(why, until) => {
                    waits = Some(match waits {
                        Some((first, earlier)) => (first, [earlier, until].into_iter().flatten().min()),
                        None => (why, until),
                    });
                }
            }
        }
        match (waits, never) {
            (Some((why, until)), _) => DependencyStatus::Waits(why, until),
            (None, Some(other)) => DependencyStatus::Never(other),
            (None, None) => DependencyStatus::Met,
        }
    }

    fn one(&self, job: &Job, needed: &JobDependency, now: Timestamp) -> DependencyStatus {
        let number = needed.job;
        let own = job.array.map(|array| array.index).filter(|_| needed.when == JobCondition::Same);
        let one = needed.index.or(own).and_then(|index| self.indices.get(&(number, index)));
        // A job without a record ended long ago, and its result is unknown: do not let others wait for it.
        let Some(known) = one.or_else(|| self.numbers.get(&number)) else { return DependencyStatus::Met };
        let (met, over, how) = match needed.when {
            JobCondition::Success | JobCondition::Same => (known.over && known.well, known.over, "success"),
            JobCondition::Failure => (known.over && known.ill, known.over, "failure"),
            JobCondition::End => (known.over, known.over, "end"),
            JobCondition::Start => (known.started, known.started, "start"),
        };
        match (met, over) {
            (false, true) => DependencyStatus::Never(number),
            (false, false) => {
                let index = needed.index.map(|index| format!("_{index}")).unwrap_or_default();
                DependencyStatus::Waits(format!("waiting for the {how} of job {number}{index}"), None)
            }
            (true, _) => {
                let delay = needed.delay.zip(known.last_start);
                let until = delay.and_then(|(delay, start)| start.checked_add(delay).ok()).filter(|until| *until > now);
                until.map_or(DependencyStatus::Met, |until| {
                    DependencyStatus::Waits(
                        format!("not before {}", until.strftime("%Y-%m-%d %H:%M:%S UTC")),
                        Some(until),
                    )
                })
            }
        }
    }
}
