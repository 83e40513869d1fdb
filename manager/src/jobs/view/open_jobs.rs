//! Adds the running and the waiting jobs to the input of a pass.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    spec::{Availability, Job, JobLabel, JobState, NodeState},
};
use hoist_queue::{
    Account, ArrayLimit, GIVEN_WAY_REASON, JobShape, Millis, ResourceAmount, RunningJob, TaskSpread, WaitingJob,
};
use hoist_store::{JobRun, Tables};

use super::{QueuePassView, describe_data};
use crate::{
    jobs::{
        account::{duration_millis, millis, usage_of},
        attempts,
        depend::{DependencyStatus, JobStateIndex},
        quotas, replicas, sessions, start_pause,
    },
    placement::inventory::{DataNodes, data_nodes},
    tasks::unreachable_hint,
};

/// Returns the waiting runs, split wherever something outside the jobs' records, or a reason, tells them apart.
pub(super) fn alike_waiting_jobs(tables: &Tables) -> Vec<JobRun<'_>> {
    let index = tables.job_index();
    let others = JobStateIndex::of(tables);

    let unconfirmed = attempts::unconfirmed(tables).into_keys().filter_map(|id| tables.jobs().get(&id.parse().ok()?));
    let given_way = index.waiting().flat_map(|run| index.explained_in(run)).filter(|job| is_given_way(job));
    let apart: BTreeSet<JobLabel> = unconfirmed.chain(given_way).map(|job| JobLabel::of(job)).collect();

    let last_index = |job: &Job| {
        let label = JobLabel::of(job);
        let until_apart = match apart.range(label..).next().filter(|next| next.number == job.number) {
            Some(next) if *next == label => label.index,
            Some(next) => next.index.map(|index| index.saturating_sub(1)),
            None => None,
        };
        until_apart.unwrap_or(u32::MAX).min(others.last_index_alike(job))
    };
    index.waiting().flat_map(|run| index.split(run, last_index)).collect()
}

/// A job's shape or why it has none, and why it cannot reach its data now.
type JobRequirements = (Result<usize, String>, Option<String>);

impl QueuePassView {
    pub(super) fn add_jobs(&mut self, tables: &Tables, waiting: &[JobRun<'_>]) {
        // All jobs of an array share one spec, so there are fewer specs than jobs.
        let mut of_spec = HashMap::new();
        let mut requirements = |view: &mut Self, job: &Job| -> JobRequirements {
            let known = of_spec.entry(Arc::as_ptr(&job.spec)).or_insert_with(|| {
                let (data, why_not) = bound_nodes(tables, job, view.now);
                (view.shape(&job.spec, data), why_not)
            });
            known.clone()
        };

        for job in tables.job_index().running() {
            // A job holds its resources even if its partition has been removed.
            let shape = requirements(self, job).0.unwrap_or_else(|_| self.any_shape());
            self.add_running(tables, job, shape);
        }

        let others = JobStateIndex::of(tables);
        let unconfirmed = attempts::unconfirmed(tables);
        for run in waiting {
            let job = run.first;
            let (shape, without_data) = requirements(self, job);
            let earlier_attempt = || unconfirmed.get(job.id.as_str()).map(|node| wait_for_attempt(tables, node));
            let blocked = match &shape {
                Err(why) => Some(why.clone()),
                Ok(_) => self.blocked(job, &others).or(without_data).or_else(earlier_attempt),
            };

            // If no node has the job's kind of device any longer, the job is blocked, and its shape does not matter.
            let shape = shape.unwrap_or_else(|_| self.any_shape());
            self.add_waiting(tables, *run, shape, blocked);
        }
    }

    fn add_running(&mut self, tables: &Tables, job: &Job, shape: usize) {
        let account = self.account_of(tables, job);
        self.usages.add(&account, usage_of(job, self.now).device_millis as f64);

        let suspended = duration_millis(job.suspended_time(self.now));
        let on = self.placements(tables, job, shape);
        self.running.push(RunningJob {
            id: JobLabel::of(job),
            account,
            priority: job.spec.priority,
            started: job.status.started.map_or(0, millis),
            limit: time_limit(job).map(|limit| limit.saturating_add(suspended)),
            shape,
            on,
            leaving: job.status.leaving.is_some(),
            preemptible: !job.status.standing.is_regular(),
            array: array_limit(job),
        });
    }

    fn add_waiting(&mut self, tables: &Tables, run: JobRun<'_>, shape: usize, blocked: Option<String>) {
        let job = run.first;
        let account = self.account_of(tables, job);
        let waits_since = job.spec.begin.filter(|_| job.spec.session.is_some() || job.spec.replica.is_some());
        let home = job.status.checkpoint_node.as_ref().or(job.status.files.as_ref().map(|files| &files.node));

        self.first_jobs.push(job.clone());
        self.waiting.push(WaitingJob {
            id: JobLabel::of(job),
            count: run.count(),
            account,
            priority: job.spec.priority,
            submitted: millis(waits_since.unwrap_or(job.meta.created)),
            shape,
            limit: time_limit(job),
            blocked,
            array: array_limit(job),
            home: home.and_then(|node| self.place_of(node)),
            is_given_way: is_given_way(job),
            preemptible: quotas::is_preemptible(&self.specs[self.shapes[shape].partition], &job.spec),
        });
    }

    fn account_of(&mut self, tables: &Tables, job: &Job) -> Account {
        let account = Account { user: job.user.clone(), project: job.spec.project.clone() };
        self.add_account(tables, &account);
        account
    }

    fn any_shape(&mut self) -> usize {
        let shape = JobShape {
            tasks: 1,
            each: ResourceAmount::default(),
            wants: Vec::new(),
            spread: TaskSpread::Packed,
            all_memory: false,
            partition: 0,
            eligible: None,
            ignores_later_bookings: false,
        };
        *self.known.entry(shape.clone()).or_insert_with(|| {
            self.shapes.push(shape);
            self.shapes.len() - 1
        })
    }

    fn blocked(&self, job: &Job, others: &JobStateIndex<'_>) -> Option<String> {
        if job.status.held {
            return Some("held".into());
        }
        if let Some(begin) = job.spec.begin.filter(|begin| *begin > self.now) {
            return Some(format!("not before {}", begin.strftime("%Y-%m-%d %H:%M:%S UTC")));
        }
        if let Some(failed) = start_pause::current(job, self.now) {
            return Some(format!("pausing after {} failed starts: {}", failed.count, job.status.before));
        }
        match others.check_dependencies(job, self.now) {
            DependencyStatus::Met => None,
            DependencyStatus::Waits(why, _) => Some(why),
            // `settle` cancels such a job.
            DependencyStatus::Never(other) => Some(format!("the dependency on job {other} can never be satisfied")),
        }
    }
}

fn is_given_way(job: &Job) -> bool {
    job.status.reason == GIVEN_WAY_REASON
}

fn time_limit(job: &Job) -> Option<Millis> {
    job.spec.time_limit.filter(|_| !job.is_suspended()).map(duration_millis)
}

fn array_limit(job: &Job) -> Option<ArrayLimit<JobLabel>> {
    let array = job.array.filter(|array| array.at_once > 0)?;
    Some(ArrayLimit { of: JobLabel { number: job.number, index: None }, at_once: array.at_once })
}

fn wait_for_attempt(tables: &Tables, node: &NodeId) -> String {
    match tables.nodes().get(node).is_some_and(|node| node.status.state == NodeState::Down) {
        true => format!("its previous attempt may still be running on {}", unreachable_hint(tables, node)),
        false => "its previous attempt is being stopped".to_owned(),
    }
}

/// Returns the only nodes that a job can use, if it is bound to some, and why it cannot start on any of them now.
fn bound_nodes(tables: &Tables, job: &Job, now: Timestamp) -> (Option<DataNodes>, Option<String>) {
    if let Some(replica) = &job.spec.replica {
        let waiting = replicas::waiting_task(tables, replica).filter(|_| job.status.state == JobState::Pending);
        return match waiting.map(|task| replicas::bound_nodes(tables, task, now)) {
            Some(Ok(nodes)) => (Some(nodes), None),
            Some(Err(why)) => (None, Some(why)),
            None => (None, None),
        };
    }
    let data = data_nodes(tables, &job.spec);
    let why_not = data.as_ref().and_then(|data| wait_for_data(tables, data));
    (data, why_not.or_else(|| sessions::why_files_are_unavailable(tables, job)))
}

/// Returns why a job is pending if none of the nodes that have its data accepts jobs.
fn wait_for_data(tables: &Tables, data: &DataNodes) -> Option<String> {
    let mut nodes = data.nodes.iter().filter_map(|id| tables.nodes().get(id));
    let is_usable =
        nodes.any(|node| node.status.state == NodeState::Ready && node.spec.availability == Availability::Active);
    (!is_usable).then(|| format!("{}, which is not available", describe_data(tables, data)))
}
