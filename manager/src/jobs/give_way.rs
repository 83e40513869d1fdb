//! Takes a running job's resources back. The job first gets its signal, and its grace period to save its work.

use std::{sync::Arc, time::Duration};

use hoist_proto::spec::{EndCause, Job, JobBatch, JobPhase, JobState, Task, TaskState};
use hoist_store::{StoreError, Tables, Tx};

use super::end::{self, live_tasks};
use crate::tasks::{is_unreachable, saturating_add_time};

/// The notice for a job without `--grace`; containers have as long to stop.
const DEFAULT_NOTICE: Duration = Duration::from_secs(10);

/// Makes a job give way to another one.
pub(crate) fn preempt(tx: &mut Tx<'_>, job: &Arc<Job>, reason: String) -> Result<(), StoreError> {
    with_notice(tx, job, waiting_state(job), Some(EndCause::Preempted), reason)
}

/// Returns the state in which a job waits for its next turn. A session that started by itself would hold a GPU for nobody.
pub(crate) fn waiting_state(job: &Job) -> JobState {
    if job.spec.session.is_some() { JobState::Completed } else { JobState::Pending }
}

/// Ends a job's attempt, after a notice if the job can make use of one.
pub(crate) fn with_notice(
    tx: &mut Tx<'_>,
    job: &Arc<Job>,
    into: JobState,
    cause: Option<EndCause>,
    reason: String,
) -> Result<(), StoreError> {
    if job.status.leaving.is_some() || is_in_epilog(tx, job) {
        return Ok(());
    }

    tracing::info!(job = job.label(), reason, "a job has to give way");
    end::mark_leaving(tx, job, into, cause, reason)?;
    if !live_tasks(tx, job).iter().any(|task| gets_notice(tx, task)) {
        return end::stop_containers(tx, job, into);
    }

    let notice_end = saturating_add_time(tx.now(), end::grace(tx, job).unwrap_or(DEFAULT_NOTICE));
    let stops_at = job.ends_by().map_or(notice_end, |limit| limit.min(notice_end));
    send_signal(tx, job)?;
    tx.modify::<Job>(&job.id, |job| job.status.stops_at = Some(stops_at))
}

pub(crate) fn gets_notice(tables: &Tables, task: &Task) -> bool {
    task.spec.job.as_ref().is_some_and(|job| job.gets_notice)
        && task.status.state == TaskState::Running
        && !is_unreachable(tables, task)
}

/// Returns whether a job may have finished, with a result that its node reports after the epilog.
pub(crate) fn is_in_epilog(tables: &Tables, job: &Job) -> bool {
    let mut tasks = job.status.service.iter().flat_map(|service| tables.tasks_of(service));
    tasks.any(|task| task.status.job_phase() == Some(&JobPhase::Epilog) && !is_unreachable(tables, task))
}

/// Sends a job its `--signal`, if it has one. A script's helper gets a fixed signal, and forwards the requested one.
pub(crate) fn send_signal(tx: &mut Tx<'_>, job: &Job) -> Result<(), StoreError> {
    let Some(warning) = &job.spec.warning else { return Ok(()) };
    let signal = if job.spec.batch.is_some() { JobBatch::TIME_WARNING_SIGNAL } else { &warning.signal };

    for task in live_tasks(tx, job) {
        tx.modify::<Task>(&task.id, |task| {
            task.signal = Some(signal.to_owned());
            if task.spec.job.is_some() {
                task.job_orders.signal_round = task.job_orders.signal_round.wrapping_add(1);
            }
        })?;
    }
    Ok(())
}
