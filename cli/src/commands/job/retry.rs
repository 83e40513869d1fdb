//! Repeats the requests of a command that waits for a job. The job goes on when one fails, and so must the command.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::failure::Failure;

pub const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long to try to open a log. This is short, because its node may be lost.
pub const LOG_OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether the same request would fail again. A worker that reaches no manager answers with 400.
pub fn is_permanent(failure: &Failure) -> bool {
    matches!(failure.status, Some(401..=404 | 501))
}

/// The time in which a failed request is sent again.
pub struct RetryPeriod {
    end: Instant,
}

impl RetryPeriod {
    pub fn begin(length: Duration) -> Self {
        Self { end: Instant::now() + length }
    }

    /// Pauses before the next try. Returns the failure instead if it is permanent, or if the time is over.
    pub async fn pause_after(&self, failure: Failure) -> Result<(), Failure> {
        if is_permanent(&failure) || Instant::now() >= self.end {
            return Err(failure);
        }

        sleep(RETRY_INTERVAL).await;
        Ok(())
    }

    /// Sends a request until it succeeds, or returns its last failure.
    pub async fn repeat<T, Answer>(self, request: impl Fn() -> Answer) -> Result<T, Failure>
    where
        Answer: Future<Output = Result<T, Failure>>,
    {
        loop {
            match request().await {
                Ok(answer) => return Ok(answer),
                Err(failure) => self.pause_after(failure).await?,
            }
        }
    }
}
