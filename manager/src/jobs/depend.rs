//! Dependencies between jobs.

use std::{collections::HashMap, sync::Arc};

use hoist_proto::{
    clock::Timestamp,
    label::JOB,
    spec::{Job, JobCondition, JobDependency, JobLabel, JobState},
};
use hoist_store::{JobIndex, Tables};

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
}

impl CombinedJobState {
    fn of(state: JobState) -> Self {
        Self {
            over: state.is_final(),
            well: state == JobState::Completed,
            ill: state.is_final() && state != JobState::Completed,
        }
    }

    fn and(self, other: Self) -> Self {
        Self { over: self.over && other.over, well: self.well && other.well, ill: self.ill || other.ill }
    }
}

/// Returns whether other jobs determine when this one may start.
pub(crate) fn waits_for_others(job: &Job) -> bool {
    !job.spec.depends.is_empty() || job.spec.singleton
}

/// The states of all jobs, for those that depend on them.
pub(crate) struct JobStateIndex<'a> {
    jobs: &'a JobIndex,
    /// The lowest number of the jobs that have not ended, by name and user.
    open: HashMap<(&'a str, &'a str), u64>,
}

impl<'a> JobStateIndex<'a> {
    pub(crate) fn of(tables: &'a Tables) -> Self {
        let jobs = tables.job_index();
        let mut others = Self { jobs, open: HashMap::new() };
        if !jobs.waiting().any(|run| run.first.spec.singleton) {
            return others;
        }

        for job in jobs.distinct_open().chain(jobs_with_live_tasks(tables)) {
            let first = others.open.entry((&job.spec.name, &job.user)).or_insert(job.number);
            *first = job.number.min(*first);
        }
        others
    }

    /// Returns the highest index up to which the following jobs of a waiting run have the same status as this one.
    pub(crate) fn last_index_alike(&self, job: &Job) -> u32 {
        let Some(array) = job.array else { return u32::MAX };
        let by_index = job.spec.depends.iter().filter(|needed| needed.when == JobCondition::Same);

        let limits =
            by_index.filter(|needed| needed.index.is_none()).map(|needed| self.same_until(needed, array.index));
        limits.min().unwrap_or(u32::MAX)
    }

    /// Returns the highest index up to which the jobs of another array are to a dependency what the one at `index` is.
    fn same_until(&self, needed: &JobDependency, index: u32) -> u32 {
        let index_of = |job: &Job| job.array.map_or(index, |array| array.index);
        let Some(next) = self.jobs.starting_at(JobLabel { number: needed.job, index: Some(index) }).next() else {
            return u32::MAX;
        };
        if index_of(next) > index {
            return index_of(next) - 1;
        }

        let run = self.jobs.run_from(next);
        let has_gaps = index_of(run.last) - index >= run.count();
        let has_own_time = needed.delay.is_some() && next.status.state == JobState::Completed;
        if has_gaps || has_own_time { index } else { index_of(run.last) }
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

    fn have_all_started(&self, number: u64) -> bool {
        let waiting = self.jobs.waiting().filter(|run| run.first.number == number);
        let mut jobs =
            waiting.flat_map(|run| self.jobs.starting_at(JobLabel::of(run.first)).take(run.count() as usize));
        jobs.all(|job| has_started(job))
    }

    fn one(&self, job: &Job, needed: &JobDependency, now: Timestamp) -> DependencyStatus {
        let number = needed.job;
        let own = job.array.map(|array| array.index).filter(|_| needed.when == JobCondition::Same);
        let label = needed.index.or(own).map(|index| JobLabel { number, index: Some(index) });
        let one = label.and_then(|label| self.jobs.with_label(label).next());
        let known = match one {
            Some(one) => Some(CombinedJobState::of(one.status.state)),
            None => self.jobs.states_of(number).map(CombinedJobState::of).reduce(CombinedJobState::and),
        };
        // A job without a record ended long ago, and its result is unknown: do not let others wait for it.
        let Some(known) = known else { return DependencyStatus::Met };

        let (met, over, how) = match needed.when {
            JobCondition::Success | JobCondition::Same => (known.over && known.well, known.over, "success"),
            JobCondition::Failure => (known.over && known.ill, known.over, "failure"),
            JobCondition::End => (known.over, known.over, "end"),
            JobCondition::Start => {
                (one.map_or_else(|| self.have_all_started(number), |one| has_started(one)), false, "start")
            }
        };
        match (met, over) {
            (false, true) => DependencyStatus::Never(number),
            (false, false) => {
                let index = needed.index.map(|index| format!("_{index}")).unwrap_or_default();
                DependencyStatus::Waits(format!("waiting for the {how} of job {number}{index}"), None)
            }
            (true, _) => {
                let started = || match one {
                    Some(one) => last_start(one),
                    None => self.jobs.with_number(number).filter_map(|job| last_start(job)).max(),
                };
                let delay = needed.delay.and_then(|delay| Some((delay, started()?)));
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

/// A job that waits again has started too. Otherwise a job that preempts it would have to wait for it, and so on forever.
fn has_started(job: &Job) -> bool {
    job.status.state != JobState::Pending || job.status.attempts > 0
}

fn last_start(job: &Job) -> Option<Timestamp> {
    job.status.started.or_else(|| Some(job.status.earlier.last()?.started))
}

/// Returns the jobs whose containers may be running, which includes some that have ended.
fn jobs_with_live_tasks(tables: &Tables) -> impl Iterator<Item = &Arc<Job>> {
    let tasks = tables.nodes().iter().flat_map(|node| tables.active_tasks_on(&node.id));
    let ids = tasks.filter_map(|task| tables.services().get(&task.service)?.spec.labels.get(JOB)?.parse().ok());

    ids.filter_map(|id| tables.jobs().get(&id)).filter(|job| super::is_active(tables, job))
}
