//! Changes the requests of jobs that are in the queue.

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    spec::{Job, JobChange, JobSpec, JobState, QueueCaller},
    unit::format_duration,
};
use hoist_store::Tx;

use super::{ControlApi, find_own};
use crate::{
    control::ControlError,
    jobs::{budget, check, check_priority, is_admin},
};

impl ControlApi {
    /// Changes the requests of jobs. For a running job only the time limit can be changed, and only an admin can extend
    /// it, because other jobs are planned around its end time.
    ///
    /// # Errors
    /// A change that could not have been submitted is refused, and then no job changes. Only an admin's time limit may
    /// exceed the partition's.
    #[hoist_toolbox::boxed]
    pub async fn update_jobs(
        &self,
        caller: QueueCaller,
        name: &str,
        mut change: JobChange,
    ) -> Result<Vec<String>, ControlError> {
        let at_once = change.at_once.take();

        let update = |tx: &mut Tx<'_>| {
            let jobs = find_own(tx, &caller, name)?;

            if let Some((job, at_once)) = jobs.first().zip(at_once) {
                throttle_array(tx, job, at_once)?;
                if change == JobChange::default() {
                    return Ok(vec![job.number.to_string()]);
                }
            }

            let jobs = changeable(jobs, &change)?;
            change_specs(tx, &caller, &jobs, &change)?;
            Ok(jobs.iter().map(|job| job.label()).collect())
        };
        self.inner.store.update(update).await
    }
}

/// Sets the limit in all jobs of an array, also in those that have ended, as they can be requeued.
fn throttle_array(tx: &mut Tx<'_>, member: &Job, at_once: u32) -> Result<(), ControlError> {
    if member.array.is_none() {
        let label = member.label();
        return Err(ControlError::invalid(format!("cannot limit the running jobs of {label}: it is not an array")));
    }

    let ids: Vec<_> = tx.job_index().with_number(member.number).map(|job| job.id.clone()).collect();
    for id in ids {
        tx.modify::<Job>(&id, |job| job.array.iter_mut().for_each(|array| array.at_once = at_once))?;
    }
    Ok(())
}

/// Skips the jobs of an array that can no longer be changed; fails if none is left.
fn changeable(mut jobs: Vec<Arc<Job>>, change: &JobChange) -> Result<Vec<Arc<Job>>, ControlError> {
    let time_alone = JobChange { time_limit: None, time_shift: None, ..change.clone() } == JobChange::default();
    let is_move = JobChange { project: None, partition: None, ..change.clone() } == JobChange::default();
    let first = jobs.first().cloned();

    jobs.retain(|job| match job.status.state {
        JobState::Pending => true,
        JobState::Running => time_alone,
        // A stopped session must not be lost with its project or its partition.
        _ => is_move && job.spec.session.is_some(),
    });

    let Some(job) = first.filter(|_| jobs.is_empty()) else { return Ok(jobs) };
    if job.spec.replica.is_some() {
        return Err(ControlError::Conflict(crate::jobs::why_service_decides(&job)));
    }

    let why = match job.status.state {
        JobState::Running => "is running: only its time limit can be changed",
        _ => "has ended: to run it again unchanged, use hoist job requeue",
    };
    Err(ControlError::Conflict(format!("job {} {why}", job.label())))
}

fn change_specs(
    tx: &mut Tx<'_>,
    caller: &QueueCaller,
    jobs: &[Arc<Job>],
    change: &JobChange,
) -> Result<(), ControlError> {
    // The jobs of an array usually have the same spec: check it once.
    for same in jobs.chunk_by(|one, next| Arc::ptr_eq(&one.spec, &next.spec) || one.spec == next.spec) {
        let spec = Arc::new(changed_spec(tx, caller, &same[0], change)?);

        for job in same {
            if job.status.state == JobState::Running && is_longer(spec.time_limit, job.spec.time_limit) {
                if !is_admin(tx, caller) {
                    return Err(ControlError::Forbidden(format!(
                        "job {} is running, and other jobs are planned around its end: only an admin can give it more time",
                        job.label()
                    )));
                }

                // It gets its signal before the new limit, too.
                tx.modify::<Job>(&job.id, |job| job.status.warned = false)?;
            }

            tx.modify::<Job>(&job.id, |job| job.spec = spec.clone())?;
        }
    }

    Ok(budget::check_extension(tx, jobs)?)
}

/// Returns a job's spec with the change, after the checks of a submission.
///
/// The partition's maximum only applies to time that a user adds, or takes to another partition. So what an admin has
/// granted survives later changes.
fn changed_spec(tx: &Tx<'_>, caller: &QueueCaller, job: &Job, change: &JobChange) -> Result<JobSpec, ControlError> {
    let mut spec = JobSpec::clone(&job.spec);
    change.apply(&mut spec);
    spec.project.take_if(|project| project.is_empty());
    if let Some(seconds) = change.time_shift {
        spec.time_limit = Some(shifted(job, spec.time_limit, seconds)?);
    }

    let partition = |spec: &JobSpec| tx.queue()?.spec.partition(spec.partition.as_deref());
    let most = partition(&spec).and_then(|partition| partition.max_time_hours).map(|hours| hours.duration());
    let stays = partition(&spec) == partition(&job.spec);
    let by_admin = (change.time_limit.is_some() || change.time_shift.is_some()) && is_admin(tx, caller);

    let wanted = match spec.time_limit {
        Some(Duration::ZERO) => most,
        limit => limit,
    };
    let is_granted = by_admin || stays && !is_longer(wanted, job.spec.time_limit);

    if is_granted && is_longer(wanted, most) {
        spec.time_limit = most;
    }
    check(tx, &mut spec, &job.user)?;
    check_priority(tx, caller, &spec)?;
    if let Some(login) = spec.login.as_mut().filter(|_| caller.user != job.user) {
        login.granted_priority = change.priority.or(login.granted_priority);
    }

    if is_granted {
        spec.time_limit = wanted;
    }
    Ok(spec)
}

/// Compares time limits, where `None` is no limit.
fn is_longer(limit: Option<Duration>, other: Option<Duration>) -> bool {
    limit.unwrap_or(Duration::MAX) > other.unwrap_or(Duration::MAX)
}

fn shifted(job: &Job, limit: Option<Duration>, seconds: i64) -> Result<Duration, ControlError> {
    let label = job.label();
    let shift = Duration::from_secs(seconds.unsigned_abs());

    match limit {
        None => Err(ControlError::invalid(format!("job {label} has no time limit: set one without + or -"))),
        Some(limit) if seconds >= 0 => Ok(limit.saturating_add(shift)),
        Some(limit) if shift < limit => Ok(limit - shift),
        Some(limit) => Err(ControlError::invalid(format!(
            "cannot take {} from job {label}: its time limit is only {}",
            format_duration(shift),
            format_duration(limit)
        ))),
    }
}
