//! Keeps background loops running, each apart from the others.

use std::{
    any::Any,
    collections::BTreeMap,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Mutex, PoisonError},
    task::Poll,
    time::Duration,
};

use tracing::Instrument;

/// The pause before a restart grows by this much with each failure.
const RESTART_DELAY: Duration = Duration::from_secs(1);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(60);

static FAILURES: Mutex<BTreeMap<&str, LoopFailure>> = Mutex::new(BTreeMap::new());

/// The panics of one loop.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoopFailure {
    /// How many there were.
    pub count: u32,
    /// The message of the last one.
    pub message: String,
}

/// Runs a loop until it returns, and starts it again whenever it panics.
pub async fn supervise<F: Future<Output = ()>>(name: &'static str, mut start: impl FnMut() -> F) {
    loop {
        let mut running = Box::pin(start().instrument(tracing::info_span!("loop", name)));
        let outcome = poll_fn(move |context| {
            // A loop that has panicked is never polled again.
            match catch_unwind(AssertUnwindSafe(|| running.as_mut().poll(context))) {
                Ok(polled) => polled.map(Ok),
                Err(panic) => Poll::Ready(Err(message_of(&*panic))),
            }
        });
        let Err(message) = outcome.await else { return };

        tracing::error!(name, message, "a background loop has failed, and is started again");
        let count = record(name, message);
        tokio::time::sleep(RESTART_DELAY.saturating_mul(count).min(MAX_RESTART_DELAY)).await;
    }
}

fn record(name: &'static str, message: String) -> u32 {
    let mut failures = FAILURES.lock().unwrap_or_else(PoisonError::into_inner);
    let failure = failures.entry(name).or_default();
    *failure = LoopFailure { count: failure.count.saturating_add(1), message };
    failure.count
}

/// Returns the loops that have failed in this process, by name.
pub fn loop_failures() -> BTreeMap<&'static str, LoopFailure> {
    FAILURES.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

fn message_of(panic: &(dyn Any + Send)) -> String {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_loop_that_panics_is_restarted_and_reported() {
        let mut starts = 0;
        let start = || {
            starts += 1;
            async move { assert!(starts > 2, "start {starts}") }
        };

        supervise("backups", start).await;

        assert_eq!(loop_failures()["backups"], LoopFailure { count: 2, message: "start 2".into() });
    }
}
