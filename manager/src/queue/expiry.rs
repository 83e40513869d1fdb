//! Removes jobs that ended long ago, with their containers. Sessions stay until their owners remove them.

use std::{sync::Arc, time::Duration};

use hoist_proto::{clock::Timestamp, spec::Job};
use hoist_store::{StoreError, Tx};

use crate::jobs;

/// A search looks at all jobs, so it does not follow each one that ends.
const SEARCH_INTERVAL: Duration = Duration::from_secs(30);
/// The records of a job come back into memory until its containers are removed.
const MAX_JOBS_PER_PASS: usize = 500;

#[derive(Debug, Default)]
pub(crate) struct JobExpiry {
    last_search: Option<Timestamp>,
}

impl JobExpiry {
    pub(super) fn remove_expired(&mut self, tx: &mut Tx<'_>, now: Timestamp) -> Result<(), StoreError> {
        let Some(hours) = tx.queue().map(|queue| queue.spec.keep_hours) else { return Ok(()) };
        let span = hours.duration();
        if self.last_search.is_some_and(|last| now.duration_since(last).unsigned_abs() < SEARCH_INTERVAL.min(span)) {
            return Ok(());
        }
        self.last_search = Some(now);
        let is_expired = |job: &Job| {
            let until = job.status.ended.and_then(|ended| ended.checked_add(span).ok());
            job.status.state.is_final() && job.spec.session.is_none() && until.is_some_and(|until| until <= now)
        };
        let expired: Vec<Arc<Job>> =
            tx.jobs().iter().filter(|job| is_expired(job)).take(MAX_JOBS_PER_PASS).cloned().collect();
        if expired.len() == MAX_JOBS_PER_PASS {
            // These removals cause another pass.
            self.last_search = None;
        }
        expired.iter().try_for_each(|job| jobs::remove(tx, job))
    }
}
