//! Waits while the log cannot be written, for example because the disk is full: that is no reason for the loops to end.

use std::time::Duration;

use hoist_store::{ProposeError, StoreError};

const LOG_WRITE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns the outcome of a pass. If the log could not be written, waits briefly and returns `None`: nothing was
/// changed, and the pass has to be repeated.
pub(crate) async fn wait_for_log<T>(outcome: Result<T, StoreError>, who: &str) -> Result<Option<T>, StoreError> {
    match outcome {
        Ok(value) => Ok(Some(value)),
        Err(StoreError::Propose(error @ ProposeError::Storage(_))) => {
            tracing::error!(%error, "the {who} cannot write to the log yet");
            tokio::time::sleep(LOG_WRITE_RETRY_DELAY).await;
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
