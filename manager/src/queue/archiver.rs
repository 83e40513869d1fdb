//! The loop that archives the attempts of finished jobs.

use std::{sync::Arc, time::Duration};

use hoist_proto::spec::Job;
use hoist_store::{Store, StoreError};
use tokio_util::sync::CancellationToken;

use crate::jobs::archive;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Other writes wait for a transaction, and a week's jobs are due at once after an upgrade.
const MAX_JOBS_PER_WRITE: usize = 100;

/// Runs until cancelled; fails only if the store does.
pub(crate) async fn run(store: Store, cancel: CancellationToken) -> Result<(), StoreError> {
    while !cancel.is_cancelled() {
        let archived = crate::retry::wait_for_log(pass(&store).await, "archiver").await?;

        if archived != Some(MAX_JOBS_PER_WRITE) {
            cancel.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await;
        }
    }
    Ok(())
}

/// Archives one batch, and returns its size.
pub(super) async fn pass(store: &Store) -> Result<usize, StoreError> {
    let now = store.clock().now();
    if store.view(|tables| archive::due(tables, now).next().is_none()) {
        return Ok(0);
    }

    let write = store.update(|tx| {
        let jobs: Vec<Arc<Job>> = archive::due(tx, now).take(MAX_JOBS_PER_WRITE).cloned().collect();
        for job in &jobs {
            tracing::debug!(job = job.label(), "archiving a finished job");
            archive::archive(tx, job)?;
        }
        Ok(jobs.len())
    });
    write.await
}
