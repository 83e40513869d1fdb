//! Steps that were run although their results may have been cached, as `--no-cache` requests. Concurrent builds that
//! request it share them.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// How long results are shared; no build that is still running needs older ones.
const RERUN_SHARING_WINDOW: Duration = Duration::from_hours(1);

/// The last start time of each step by key; only for steps that succeeded.
#[derive(Debug, Default)]
pub(super) struct NoCacheReruns {
    begun: Mutex<HashMap<String, Instant>>,
}

impl NoCacheReruns {
    /// Records that a step was run again, and when it was started.
    pub(super) fn record(&self, key: &str, begun: Instant) {
        let mut all = self.begun.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, at| at.elapsed() < RERUN_SHARING_WINDOW);
        all.insert(key.to_owned(), begun);
    }

    /// Returns whether a step was rerun successfully after `since`, so that its result can be used.
    pub(super) fn succeeded_since(&self, key: &str, since: Instant) -> bool {
        self.begun.lock().unwrap_or_else(PoisonError::into_inner).get(key).is_some_and(|at| *at >= since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rerun_is_reused_only_if_it_started_after_the_build() {
        let reruns = NoCacheReruns::default();
        let build = Instant::now();
        assert!(!reruns.succeeded_since("step", build));
        let begun = build + Duration::from_millis(1);
        reruns.record("step", begun);
        assert!(reruns.succeeded_since("step", build) && reruns.succeeded_since("step", begun));
        assert!(
            !reruns.succeeded_since("step", begun + Duration::from_millis(1))
                && !reruns.succeeded_since("other", build)
        );
    }
}
