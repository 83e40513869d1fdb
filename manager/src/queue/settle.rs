//! Detects how running jobs have ended, and enforces their time limits.

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    clock::Timestamp,
    protocol::Protocol,
    spec::{DeviceUsageTotals, EndCause, FailedStarts, Job, JobBatch, JobPhase, JobState, Task, TaskState},
};
use hoist_scheduler::faulty_device;
use hoist_store::{StoreError, Tables, Tx};

use super::{
    absence::{self, NodeOutage},
    idle, notice, report,
};
use crate::{
    device_use::DeviceUsageTracker,
    jobs::{
        self, AttemptOutcome, DependencyStatus, JobStateIndex, close, close_with_usage, count, drop_service, end,
        give_way, start_pause,
    },
    tasks::{self, is_unreachable, may_be_running, missing_image, node_name},
};

/// A job fails once its nodes could not start it this many times in a row.
const MAX_FAILED_STARTS: u32 = 12;
/// How often to look at a job whose time is up before its nodes have been checked.
const CHECK_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Checks every job that has not ended; returns the next time at which something is due.
pub(crate) fn settle(
    tx: &mut Tx<'_>,
    now: Timestamp,
    uses: &DeviceUsageTracker,
) -> Result<Option<Timestamp>, StoreError> {
    let mut wake: Option<Timestamp> = None;
    let mut alarm = |at: Timestamp| wake = Some(wake.map_or(at, |known: Timestamp| known.min(at)));

    // Check dependencies against the state before this pass: jobs that end below wake the queue again.
    for (job, into, reason) in hopeless_jobs(tx, now, &mut alarm) {
        close(tx, &job, into, reason, None, now)?;
    }

    let jobs: Vec<Arc<Job>> = tx.job_index().running().cloned().collect();
    for job in jobs {
        preemptible_from(tx, &job).filter(|at| *at > now).into_iter().for_each(&mut alarm);
        if job.spec.replica.is_none() {
            running(tx, &job, now, uses, &mut alarm)?;
        }
    }
    Ok(wake)
}

/// Returns the waiting jobs that can no longer start, each with its final state and the reason.
fn hopeless_jobs(
    tables: &Tables,
    now: Timestamp,
    alarm: &mut impl FnMut(Timestamp),
) -> Vec<(Arc<Job>, JobState, String)> {
    let index = tables.job_index();
    let others = JobStateIndex::of(tables);
    let mut hopeless = Vec::new();

    for run in index.waiting().flat_map(|run| index.split(run, |job| others.last_index_alike(job))) {
        let job = run.first;
        let depends = others.check_dependencies(job, now);

        let (into, reason) = if let Some(deadline) = job.spec.deadline.filter(|deadline| *deadline <= now) {
            (JobState::TimedOut, format!("its deadline passed at {deadline} before it could start"))
        } else if let DependencyStatus::Never(other) = depends {
            (JobState::Cancelled, format!("the dependency on job {other} can never be satisfied"))
        } else {
            let begin = job.spec.begin.filter(|begin| *begin > now);
            let met = if let DependencyStatus::Waits(_, until) = depends { until } else { None };
            let retry = start_pause::current(job, now).map(|failed| failed.retry_at);
            [job.spec.deadline, begin, met, retry].into_iter().flatten().for_each(&mut *alarm);
            continue;
        };
        hopeless.extend(index.jobs_in(run).map(|job| (job.clone(), into, reason.clone())));
    }
    hopeless
}

/// Returns when a running job's `min_run_minutes` end, if its partition has them.
pub(super) fn preemptible_from(tables: &Tables, job: &Job) -> Option<Timestamp> {
    let minutes = tables.queue()?.spec.partition(job.spec.partition.as_deref())?.min_run_minutes?;
    job.status.started?.checked_add(minutes.duration()).ok()
}

fn running(
    tx: &mut Tx<'_>,
    job: &Arc<Job>,
    now: Timestamp,
    uses: &DeviceUsageTracker,
    alarm: &mut impl FnMut(Timestamp),
) -> Result<(), StoreError> {
    notice::stop_when_due(tx, job, now)?.into_iter().for_each(&mut *alarm);

    let absence = NodeOutage::of(tx, job, now);
    match outcome(tx, job, absence.as_ref().is_some_and(|absence| absence.is_too_long)) {
        AttemptState::Runs => {}
        // If one task of a group fails, stop the others before the job is reported as ended.
        AttemptState::Broken(into, reason) if job.status.leaving.is_none() => {
            let cause = node_failure(tx, job, into);
            jobs::mark_leaving(tx, job, into, cause, reason)?;
            return jobs::stop_containers(tx, job, into);
        }
        AttemptState::Broken(..) => return Ok(()),
        AttemptState::Over { into, code, reason } => {
            let used = used_by(tx, job, uses);
            return over(tx, job, AttemptOutcome { into, code, reason, used }, now);
        }
    }
    jobs::record_restore_outcome(tx, job)?;
    absence::explain(tx, job, absence.as_ref())?;
    if give_way::is_in_epilog(tx, job) || notice::leave_drained_node(tx, job)? {
        return Ok(());
    }

    match absence {
        // The job may have ended in time, and its result counts when the node returns.
        Some(NodeOutage { is_too_long: false, deadline, .. }) => {
            alarm(deadline);
            return Ok(());
        }
        Some(_) => {}
        None if job.is_suspended() => {}
        None => idle::check_idle_job(tx, job, uses, now)?.into_iter().for_each(&mut *alarm),
    }
    match job.ends_by() {
        Some(limit) if limit > now => {
            alarm(limit);
            warn(tx, job, limit, now, alarm)?;
        }
        // A prolog or a directory that hangs must reach its own time limit, or its node would time out job after job.
        Some(_) if any_task(tx, job, |task| is_being_checked(tx, task)) => {
            alarm(tasks::saturating_add_time(now, CHECK_POLL_INTERVAL));
        }
        Some(_) if job.status.leaving.is_none() => {
            let limit = job.spec.time_limit.unwrap_or_default();
            end(tx, job, JobState::TimedOut, format!("its time limit of {} is up", words(limit)))?;
        }
        _ => {}
    }
    Ok(())
}

/// Returns how much an attempt used its devices.
fn used_by(tables: &Tables, job: &Job, uses: &DeviceUsageTracker) -> DeviceUsageTotals {
    let mut used = DeviceUsageTotals::default();
    for task in job.status.service.iter().flat_map(|service| tables.tasks_of(service)) {
        used.add(&uses.total_usage(&task.id));
    }
    used
}

/// Sends the tasks the signal that precedes the time limit, once it is due.
fn warn(
    tx: &mut Tx<'_>,
    job: &Arc<Job>,
    limit: Timestamp,
    now: Timestamp,
    alarm: &mut impl FnMut(Timestamp),
) -> Result<(), StoreError> {
    let Some(warning) = job.spec.warning.as_ref().filter(|_| !job.status.warned && job.status.leaving.is_none()) else {
        return Ok(());
    };
    let at = limit.checked_sub(warning.before).unwrap_or(now);
    if at > now {
        alarm(at);
        return Ok(());
    }
    give_way::send_signal(tx, job)?;
    tx.modify::<Job>(&job.id, |job| job.status.warned = true)
}

fn words(span: Duration) -> String {
    let seconds = span.as_secs();
    let parts = [(seconds / 3600, "h"), (seconds / 60 % 60, "m"), (seconds % 60, "s")];
    let text: String = parts.iter().filter(|(n, _)| *n > 0).map(|(n, unit)| format!("{n}{unit}")).collect();
    if text.is_empty() { "0s".to_owned() } else { text }
}

enum AttemptState {
    Runs,
    /// One task is lost or has failed, and others still run.
    Broken(JobState, String),
    /// No task runs any longer.
    Over {
        into: JobState,
        code: Option<i32>,
        reason: String,
    },
}

/// A task's failure: the state that the job changes to, the exit code, and the reason.
type TaskFailure = (JobState, Option<i32>, String);

/// Returns the state of a job's current attempt. `is_overdue` means that one of the job's nodes has been down for
/// longer than the grace period.
fn outcome(tables: &Tables, job: &Job, is_overdue: bool) -> AttemptState {
    let tasks = job.status.service.iter().flat_map(|service| tables.tasks_of(service));
    let tasks: Vec<&Arc<Task>> = tasks.filter(|task| !may_be_needless(tables, task)).collect();
    if tasks.is_empty() {
        return AttemptState::Over { into: JobState::Failed, code: None, reason: "its tasks are gone".into() };
    }
    // The job cannot restart before its tasks on the lost node have stopped, so the attempt is abandoned only to free
    // other nodes.
    let holds_other_nodes = tasks.iter().any(|task| may_be_running(tables, task) && !tasks::is_lost(tables, task));
    let is_given_up = job.status.leaving.is_some() || is_overdue && holds_other_nodes;
    let is_awaited = |task: &Task| is_unreachable(tables, task) && !is_given_up;
    let trouble =
        tasks.iter().filter(|task| !is_awaited(task)).find_map(|task| trouble(tables, job, task, tasks.len() > 1));
    let live = tasks.iter().any(|task| is_awaited(task) || !is_over(tables, task));
    match (live, trouble) {
        (true, Some((into, _, why))) => AttemptState::Broken(into, why),
        // The script has ended: the other containers only ran its steps.
        (true, None) if steps_are_over(job, &tasks) => AttemptState::Broken(JobState::Completed, String::new()),
        (true, None) => AttemptState::Runs,
        (false, Some((into, code, reason))) => AttemptState::Over { into, code, reason },
        (false, None) => {
            let code = tasks.iter().filter_map(|task| task.status.exit_code).max().unwrap_or(0);
            AttemptState::Over { into: JobState::Completed, code: Some(code), reason: String::new() }
        }
    }
}

/// Whether a task replaces a task on a drained node that has completed, or may have: that node may not have reported
/// yet.
fn may_be_needless(tables: &Tables, task: &Task) -> bool {
    let replaced = task.replaces.as_ref().and_then(|id| tables.tasks().get(id));
    replaced.is_some_and(|replaced| replaced.status.state == TaskState::Complete || may_be_running(tables, replaced))
}

fn steps_are_over(job: &Job, tasks: &[&Arc<Task>]) -> bool {
    let is_script = |task: &&&Arc<Task>| task.slot == 1 && task.status.state == TaskState::Complete;
    job.spec.batch.as_ref().is_some_and(|batch| batch.tasks > 0) && tasks.iter().any(|task| is_script(&task))
}

/// Whether a task's node is gone. A job's tasks have their nodes from the start, so one without was taken off its node.
fn is_lost(tables: &Tables, task: &Task) -> bool {
    task.node.is_none() || tasks::is_lost(tables, task)
}

fn faulty(tables: &Tables, task: &Task) -> Option<String> {
    faulty_device(task, tables.nodes().get(task.node.as_ref()?)?)
}

/// Returns whether the task has ended for good. A task that no agent has seen yet ends as soon as it is no longer
/// wanted.
fn is_over(tables: &Tables, task: &Task) -> bool {
    let state = task.status.state;
    state.is_final() || is_lost(tables, task) || (task.desired > TaskState::Running && state <= TaskState::Pending)
}

fn trouble(tables: &Tables, job: &Job, task: &Task, several: bool) -> Option<TaskFailure> {
    let rank = task.slot.saturating_sub(1);
    let of_task = |why: String| if several { format!("task {rank}: {why}") } else { why };
    let state = task.status.state;
    match state {
        // A lost node is not the job's fault, so the job is requeued.
        _ if !state.is_final() && is_lost(tables, task) => {
            let why = match &task.node {
                Some(node) => format!("node {} is down", node_name(tables, node)),
                // The scheduler has removed the task from a node that could not run it.
                None => "the job was removed from its node".to_owned(),
            };
            Some((JobState::Pending, None, of_task(why)))
        }
        // A faulty device is not the job's fault either.
        _ if !state.is_final() && faulty(tables, task).is_some() => {
            Some((JobState::Pending, None, of_task(faulty(tables, task)?)))
        }
        TaskState::Pending if task.desired <= TaskState::Running => {
            let why = task.status.error.clone()?;
            Some((JobState::Pending, None, of_task(why)))
        }
        TaskState::Complete | TaskState::Shutdown | TaskState::Remove => None,
        // A node that was removed or rebooted is not the job's fault either.
        TaskState::Orphaned => Some((JobState::Pending, None, of_task(task.status.message.to_string()))),
        TaskState::Failed if task.status.interrupted => {
            Some((JobState::Pending, None, of_task("its machine went down".into())))
        }
        TaskState::Rejected if is_refused_by_node(task) => {
            let error = task.status.error.as_deref().unwrap_or_default();
            Some((
                JobState::Pending,
                None,
                of_task(format!("node {}: {error}", node_name(tables, task.node.as_ref()?))),
            ))
        }
        // The node has set these devices aside; other devices may work.
        TaskState::Rejected if task.status.lacks_devices => {
            Some((JobState::Pending, None, of_task(task.status.error.clone().unwrap_or_else(|| state.to_string()))))
        }
        TaskState::Rejected if lacks_image_of_peer(task) => {
            let into = if may_yet_get_image(tables, job, task) { JobState::Pending } else { JobState::Failed };
            let error = task.status.error.as_deref().unwrap_or_default();
            Some((into, None, of_task(format!("no other node could send its image; {error}"))))
        }
        _ if state.is_final() => {
            let why = task.status.error.clone().unwrap_or_else(|| state.to_string());
            Some((JobState::Failed, task.status.exit_code, of_task(why)))
        }
        _ => None,
    }
}

fn is_being_checked(tables: &Tables, task: &Task) -> bool {
    task.spec.job.is_some() && task.status.state == TaskState::Accepted && !is_lost(tables, task)
}

fn is_refused_by_node(task: &Task) -> bool {
    task.status.job_phase() == Some(&JobPhase::Refused)
}

fn any_task(tables: &Tables, job: &Job, condition: impl Fn(&Task) -> bool) -> bool {
    job.status.service.iter().flat_map(|service| tables.tasks_of(service)).any(|task| condition(task))
}

/// Returns the cause if an attempt ends in this state because one of its nodes has failed.
fn node_failure(tables: &Tables, job: &Job, into: JobState) -> Option<EndCause> {
    let is_hit = |task: &Task| match task.status.state {
        TaskState::Orphaned => true,
        TaskState::Failed => task.status.interrupted,
        TaskState::Rejected => task.status.lacks_devices || is_refused_by_node(task),
        _ => task.node.is_some() && tasks::is_lost(tables, task) || faulty(tables, task).is_some(),
    };

    let is_failure = into == JobState::Pending && any_task(tables, job, is_hit);
    (is_failure && tables.protocol() >= Protocol::SHARED_LAB).then_some(EndCause::NodeFailure)
}

/// Returns whether any of an attempt's programs may have started.
fn may_have_run(tables: &Tables, job: &Job) -> bool {
    any_task(tables, job, |task| {
        let is_held =
            task.spec.job.as_ref().is_some_and(|job| job.waits_for_others) && task.job_orders.admission.is_none();
        !is_held && !matches!(task.status.state, TaskState::Pending | TaskState::Rejected)
    })
}

/// Returns whether a task could not get an image that another node had when the job was submitted.
fn lacks_image_of_peer(task: &Task) -> bool {
    let mut images = task.spec.image.iter().chain(task.spec.mount_images.values());
    task.status.lacks_image && images.any(|image| task.node.as_ref() != Some(&image.node))
}

fn may_yet_get_image(tables: &Tables, job: &Job, task: &Task) -> bool {
    let is_early = job.status.failed_starts.is_none_or(|failed| failed.count < missing_image::MIN_RETRIES);
    is_early || missing_image::may_be_on_absent_node(tables, task)
}

/// Returns whether the job's script called `scontrol requeue`.
fn asks_again(job: &Job, code: Option<i32>) -> bool {
    job.spec.batch.is_some() && code == Some(JobBatch::REQUEUE_EXIT_CODE)
}

/// Counts an attempt that a node has rejected or could not take; `None` for one that ran.
fn failed_starts(tables: &Tables, job: &Job, now: Timestamp) -> Option<FailedStarts> {
    let is_refused = |task: &Task| match task.status.state {
        TaskState::Rejected => task.status.lacks_devices || lacks_image_of_peer(task) || is_refused_by_node(task),
        state => state == TaskState::Pending && task.status.error.is_some(),
    };
    if !tables.tasks_of(job.status.service.as_ref()?).any(|task| is_refused(task)) {
        return None;
    }
    Some(start_pause::after_failure(job, now))
}

/// Ends a job that no longer runs, or puts it back into the queue.
fn over(tx: &mut Tx<'_>, job: &Arc<Job>, ended: AttemptOutcome, now: Timestamp) -> Result<(), StoreError> {
    let AttemptOutcome { into, code, reason, used } = ended;
    let cause = if job.status.leaving.is_some() { job.status.end_cause } else { node_failure(tx, job, into) };
    let (into, reason) = match job.status.leaving {
        // A cancelled job does not run again, even if it asks to, and a preempted one keeps its reason.
        Some(leaving @ (JobState::Cancelled | JobState::Pending)) => (leaving, job.status.reason.clone()),
        _ if asks_again(job, code) => (JobState::Pending, "it requested a requeue".to_owned()),
        Some(leaving) => (leaving, job.status.reason.clone()),
        None => (into, reason),
    };
    let once = job.spec.batch.as_ref().is_some_and(|batch| batch.once);
    let (failed_starts, report) = (failed_starts(tx, job, now), report::of_attempt(tx, job));
    let is_unstarted = failed_starts.is_some() && !may_have_run(tx, job);
    let refused = job.status.refused_attempts.unwrap_or(0) + u32::from(is_unstarted);
    let refused_attempts = (refused > 0 && tx.protocol() >= Protocol::SHARED_LAB).then_some(refused);

    // A job outlasts any number of sick nodes.
    let is_hopeless =
        !any_task(tx, job, is_refused_by_node) && failed_starts.is_some_and(|failed| failed.count >= MAX_FAILED_STARTS);
    let (into, reason) = match into {
        JobState::Pending if once && !is_unstarted => (JobState::Failed, format!("{reason}; it must not run twice")),
        JobState::Pending if is_hopeless => {
            (JobState::Failed, format!("it could not be started in {MAX_FAILED_STARTS} attempts: {reason}"))
        }
        JobState::Completed if report.as_ref().is_some_and(|report| report.out_of_memory) => {
            (into, "one of its processes was killed because it ran out of memory".to_owned())
        }
        _ => (into, reason),
    };
    tx.modify::<Job>(&job.id, |job| {
        job.status.used.add(&used);
        job.status.end_cause = cause;
        job.status.stops_at = None;
        job.status.refused_attempts = refused_attempts;
        (job.status.failed_starts, job.status.report) = (failed_starts, report);
    })?;
    let again = match into {
        JobState::Pending => true,
        JobState::Failed if is_unstarted => job.status.attempts <= job.spec.retries && !once,
        JobState::Failed => job.status.attempts.saturating_sub(refused) <= job.spec.retries && !once,
        _ => false,
    };
    if !again {
        return close_with_usage(tx, job, AttemptOutcome { into, code, reason, used }, now);
    }
    count(tx, job, now, used, false)?;
    jobs::history::record(tx, &job.id, into, code)?;
    let kept = jobs::checkpoint_result(tx, job);
    drop_service(tx, job)?;
    tx.modify::<Job>(&job.id, |job| {
        let status = &mut job.status;
        status.state = JobState::Pending;
        status.checkpoint = kept.name;
        status.checkpoint_node = kept.node;
        status.checkpoint_said = kept.words;
        status.reason = if reason.is_empty() { "requeued".into() } else { format!("requeued: {reason}") };
        status.wait_cause = None;
        status.before = reason;
        status.leaving = None;
        status.service = None;
        status.nodes.clear();
        status.started = None;
    })
}
