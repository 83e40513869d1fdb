//! The loop that cancels the jobs of an `srun` or `salloc` that was killed, or whose machine is lost.

use std::time::Duration;

use hoist_proto::{
    id::JobId,
    spec::{Job, JobState},
};
use hoist_store::{Store, StoreError, Tx, WatchWakeup};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::jobs::{
    attendance::{Attendance, needs_attendant},
    end,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const REASON: &str = "the srun or salloc that submitted it is gone";

/// Runs until cancelled; fails only if the store does.
pub(crate) async fn run(store: Store, attendance: Attendance, cancel: CancellationToken) -> Result<(), StoreError> {
    let ((), mut watch) = store.watch(|tables| attendance.track_all(tables));
    let mut next_check = Instant::now();
    loop {
        let has_jobs = !attendance.is_empty();
        tokio::select! {
            biased;
            () = cancel.cancelled() => return Ok(()),
            () = tokio::time::sleep_until(next_check), if has_jobs => {
                let abandoned = store.view(|tables| attendance.abandoned(tables));
                if !abandoned.is_empty() {
                    let written = store.update(|tx| cancel_jobs(tx, &abandoned)).await;
                    crate::retry::wait_for_log(written, "attendance").await?;
                }
                next_check = Instant::now() + CHECK_INTERVAL;
            }
            wake = watch.next() => match wake {
                WatchWakeup::Commits(commits) => {
                    let events = commits.iter().flat_map(|commit| commit.events.iter());
                    events.filter_map(|event| event.of::<Job>()?.1).for_each(|job| attendance.track(job));
                }
                WatchWakeup::Resync => store.view(|tables| attendance.track_all(tables)),
                WatchWakeup::Closed => return Ok(()),
            },
        }
    }
}

fn cancel_jobs(tx: &mut Tx<'_>, ids: &[JobId]) -> Result<(), StoreError> {
    for id in ids {
        let Some(job) = tx.jobs().get(id).filter(|job| needs_attendant(job)).cloned() else { continue };
        tracing::info!("cancelling job {}: {REASON}", job.label());
        end(tx, &job, JobState::Cancelled, REASON.into())?;
    }
    Ok(())
}
