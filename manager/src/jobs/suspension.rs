//! Suspends running jobs and resumes them. A suspended job stays `Running`, so it holds its resources and is charged.

use hoist_proto::spec::{Job, JobSuspension, Task, TaskFreeze};
use hoist_store::{StoreError, Tx};

/// Has a running job's processes frozen, and stops the clock of its time limit.
pub(crate) fn suspend(tx: &mut Tx<'_>, job: &Job) -> Result<(), StoreError> {
    let now = tx.now();
    tracing::info!(job = job.label(), "suspending a job");

    set_freeze(tx, job, TaskFreeze::Frozen)?;
    tx.modify::<Job>(&job.id, |job| {
        job.status.suspension.get_or_insert_default().since.get_or_insert(now);

        // The idle rules begin anew once it can work again.
        job.status.idle_since = None;
        if job.status.idle_warned.take().is_some() {
            job.status.reason.clear();
        }
    })
}

/// Lets a job continue, if it is suspended.
pub(crate) fn resume(tx: &mut Tx<'_>, job: &Job) -> Result<(), StoreError> {
    if !job.is_suspended() {
        return Ok(());
    }

    let ended = JobSuspension { since: None, earlier: job.suspended_time(tx.now()) };
    tracing::info!(job = job.label(), "resuming a job");

    set_freeze(tx, job, TaskFreeze::Thawed)?;
    tx.modify::<Job>(&job.id, |job| job.status.suspension = Some(ended))
}

fn set_freeze(tx: &mut Tx<'_>, job: &Job, freeze: TaskFreeze) -> Result<(), StoreError> {
    let tasks = job.status.service.iter().flat_map(|service| tx.tasks_of(service));
    let ids: Vec<_> = tasks.map(|task| task.id.clone()).collect();

    ids.iter().try_for_each(|id| tx.modify::<Task>(id, |task| task.freeze = Some(freeze)))
}
