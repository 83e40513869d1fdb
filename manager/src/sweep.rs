//! Makes each loop run a full pass periodically.
//!
//! The loops follow the store's changes, so that the cost of a pass depends on what has changed. If a loop misses a
//! change, or wrongly ignores it, nothing would ever correct this. So a slow timer runs the same pass over everything.
//! If it finds work, that is logged, because it shows a fault in how the loop follows the store.

use std::time::Duration;

use hoist_store::{CommitWatch, Store, Tx};
use tokio::time::{Instant, sleep_until};

/// The minimum time between two full passes.
pub(crate) const MIN_SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// A full pass takes longer in a large cluster, so the delay before the next one is this multiple of its duration.
const SWEEP_BACKOFF_FACTOR: u32 = 1000;

/// The slow timer of one loop.
#[derive(Debug)]
pub(crate) struct SweepTimer {
    /// The loop's name, for the log.
    who: &'static str,
    next: Instant,
    /// The full pass that is in progress.
    pass: Option<ActiveSweep>,
}

#[derive(Debug)]
struct ActiveSweep {
    began: Instant,
    /// The store's index at the start of the pass, if the loop had processed all changes up to then.
    heard: Option<u64>,
}

impl SweepTimer {
    pub(crate) fn new(who: &'static str) -> Self {
        Self { who, next: Instant::now() + MIN_SWEEP_INTERVAL, pass: None }
    }

    /// Waits until the next pass over everything is due. Cancel-safe.
    pub(crate) async fn due(&self) {
        sleep_until(self.next).await;
    }

    /// Begins a pass over everything.
    pub(crate) fn begin(&mut self, store: &Store, watch: &CommitWatch) {
        let index = store.index();
        let heard = watch.is_up_to_date().then_some(index);
        self.next = Instant::now() + MIN_SWEEP_INTERVAL;
        self.pass = Some(ActiveSweep { began: Instant::now(), heard });
    }

    /// Returns whether a pass over everything has begun.
    pub(crate) fn is_active(&self) -> bool {
        self.pass.is_some()
    }

    /// Logs a warning if the pass has found work although the loop had processed every change. Must be called at the
    /// end of each transaction of the loop.
    pub(crate) fn end(&mut self, tx: &Tx<'_>) {
        self.end_with(tx.committed(), !tx.is_clean());
    }

    /// Like `end`, for a loop that determines itself whether it has `found` work, in the tables as of this index.
    pub(crate) fn end_with(&mut self, index: Option<u64>, found: bool) {
        let Some(ActiveSweep { began, heard }) = self.pass.take() else { return };
        self.next = Instant::now() + MIN_SWEEP_INTERVAL.max(began.elapsed() * SWEEP_BACKOFF_FACTOR);
        if found && heard.is_some() && heard == index {
            tracing::warn!("the {} found work that no change had announced", self.who);
        }
    }
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::TaskState;
    use tokio::{task::JoinSet, time::sleep};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::{allocator, orchestrator, scheduler, testing::TestControlPlane};

    #[tokio::test(start_paused = true)]
    async fn each_loops_sweep_finds_changes_with_lost_notifications() {
        let world = TestControlPlane::new(1).await;
        let (cancel, mut loops) = (CancellationToken::new(), JoinSet::new());
        loops.spawn(orchestrator::run(world.store.clone(), cancel.clone()));
        loops.spawn(allocator::run(world.store.clone(), cancel.clone()));
        loops.spawn(scheduler::run(world.store.clone(), cancel.clone()));
        sleep(Duration::from_secs(1)).await;
        let states = || -> Vec<TaskState> {
            world.store.view(|tables| tables.tasks().iter().map(|task| task.status.state).collect())
        };

        world.store.drop_notifications(1);
        world.up("services: {web: {image: web}}").await;
        sleep(MIN_SWEEP_INTERVAL / 2).await;
        assert_eq!(states(), [], "nobody has heard of the service");

        // The orchestrator finds the service, but the other loops are not notified of its task.
        world.store.drop_notifications(1);
        sleep(MIN_SWEEP_INTERVAL).await;
        assert_eq!(states().len(), 1);
        sleep(MIN_SWEEP_INTERVAL).await;
        assert_eq!(states(), [TaskState::Assigned]);

        cancel.cancel();
        while let Some(ended) = loops.join_next().await {
            ended.unwrap().unwrap();
        }
    }
}
