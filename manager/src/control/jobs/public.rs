//! What unprivileged users see of other users' jobs, and of the rules.
//!
//! A job is rebuilt from the fields that are known to be harmless, so that a field added later stays private.

use std::sync::Arc;

use hoist_proto::spec::{Job, JobBatch, JobLabel, JobSpec, JobStatus, QueueCaller, QueueSpec, WaitCause};

use super::{ControlApi, shown_like};
use crate::jobs::{can_see, owners};

impl ControlApi {
    /// Returns the same as [`Self::jobs`], and with `public_queue` the outlines of all other waiting and running jobs.
    pub fn jobs_with_others(&self, caller: &QueueCaller) -> Vec<Job> {
        let mut jobs = self.jobs(caller);

        self.inner.store.view(|tables| {
            if tables.queue().is_some_and(|queue| queue.spec.public_queue) {
                let mut last = None;
                let others = tables.open_jobs().filter(|job| !can_see(tables, caller, &job.user));
                jobs.extend(others.map(|job| outline(shown_like(tables, job, &mut last))));
            }
        });
        jobs.sort_by_key(JobLabel::of);
        jobs
    }

    /// Returns the queue's rules, without the entries for users whom the caller may not see.
    pub fn rules_for(&self, caller: &QueueCaller) -> QueueSpec {
        let mut rules = self.queue_spec();
        if self.can_see_all_users(caller) {
            return rules;
        }

        let names = self.inner.store.view(|tables| owners::names_of(tables, &caller.user));
        rules.users.retain(|user, _| names.contains(user) || user == QueueSpec::EVERYONE);

        // `sshare` finds a user's projects by name.
        for members in rules.projects.values_mut().filter_map(|project| project.members.as_mut()) {
            if !members.contains(&caller.user) && names.iter().any(|name| members.contains(name)) {
                members.push(caller.user.clone());
            }
        }
        rules
    }
}

fn outline(job: Job) -> Job {
    let Job { id, meta, number, array, user, uid, spec, status } = job;
    Job { id, meta, number, array, user, uid, spec: Arc::new(public_spec(&spec)), status: public_status(status) }
}

fn public_spec(spec: &JobSpec) -> JobSpec {
    JobSpec {
        name: spec.name.clone(),
        project: spec.project.clone(),
        partition: spec.partition.clone(),
        priority: spec.priority,
        tasks: spec.tasks,
        each: spec.each.clone(),
        layout: spec.layout,
        separate_nodes: spec.separate_nodes,
        time_limit: spec.time_limit,
        begin: spec.begin,
        preemptible: spec.preemptible,
        batch: spec.batch.as_ref().map(|batch| JobBatch { tasks: batch.tasks, ..JobBatch::default() }),
        ..JobSpec::default()
    }
}

fn public_status(status: JobStatus) -> JobStatus {
    // Other reasons can quote paths, images and the errors of failed starts.
    let reason = match status.wait_cause {
        _ if status.held => "held".to_owned(),
        Some(WaitCause::Priority | WaitCause::ArrayLimit) => status.reason,
        _ => String::new(),
    };

    JobStatus {
        state: status.state,
        reason,
        wait_cause: status.wait_cause,
        held: status.held,
        held_by_admin: status.held_by_admin,
        expected: status.expected,
        started: status.started,
        attempts: status.attempts,
        nodes: status.nodes,
        node_names: status.node_names,
        leaving: status.leaving,
        standing: status.standing,
        suspension: status.suspension,
        charge: status.charge,
        ..JobStatus::default()
    }
}
