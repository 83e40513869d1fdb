//! The retry policy for registry requests, shared by pulls, pushes, caches and builds.
//!
//! - An attempt is repeated if its error may be temporary ([`is_transient`]), after a pause that doubles each time. With
//!   the usual five attempts this takes half a minute. `Retry-After` is respected up to [`RetryPolicy::longest_pause`].
//! - A transfer may take any amount of time, but must not stall.
//! - A mirror that fails is skipped for a while; the next one is asked instead, and finally the registry itself.
//! - Every pause is reported as [`crate::LayerPhase::Retrying`].

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use http::{HeaderMap, header};

use crate::error::Error;
use crate::options::RetryPolicy;

/// The pause after an interrupted transfer that had made progress: most interruptions are over immediately.
const RESUME_DELAY: Duration = Duration::from_millis(200);
/// Maximum number of requests without a response, as each one takes the whole time limit.
const MAX_TIMEOUTS: u32 = 2;
/// A registry that responded this recently exists: if a connection to it fails now, it is probably being restarted.
const RECENT_RESPONSE_WINDOW: Duration = Duration::from_secs(60);

/// Returns whether another attempt may succeed.
fn is_transient(error: &Error) -> bool {
    match error {
        Error::Interrupted { .. } | Error::Truncated { .. } => true,
        Error::Registry { status, .. } => matches!(status, 408 | 425 | 429 | 500 | 502..=599),
        // A registry that cannot be reached at the beginning is mistyped or down, and the user should know that
        // immediately.
        _ => false,
    }
}

/// Counts the attempts at one operation.
pub struct RetryCounter {
    policy: RetryPolicy,
    most: u32,
    failed: u32,
    silent: u32,
    pause: Duration,
    moved: bool,
}

impl RetryCounter {
    pub(crate) fn new(policy: &RetryPolicy, most: u32) -> RetryCounter {
        RetryCounter { policy: *policy, most, failed: 0, silent: 0, pause: policy.first_pause, moved: false }
    }

    /// Restarts the count after progress that is not lost, so that earlier failures no longer matter.
    pub(crate) fn record_progress(&mut self) {
        *self = RetryCounter { moved: true, ..RetryCounter::new(&self.policy, self.most) };
    }

    /// Returns the delay before the next attempt; `None` if the error is permanent.
    pub(crate) fn pause_after(&mut self, error: &Error) -> Option<Duration> {
        self.failed += 1;
        self.silent += u32::from(matches!(error, Error::Interrupted { silent: true, .. }));
        if !is_transient(error) || self.failed >= self.most || self.silent >= MAX_TIMEOUTS {
            return None;
        }
        let own = if std::mem::take(&mut self.moved) {
            RESUME_DELAY.min(self.pause)
        } else {
            let pause = self.pause.min(self.policy.longest_pause);
            self.pause = pause * 2;
            pause
        };
        let wanted = match error {
            Error::Registry { retry_after, .. } => retry_after.unwrap_or_default(),
            _ => Duration::ZERO,
        };
        (wanted <= self.policy.longest_pause).then(|| own.max(wanted))
    }
}

/// Reports a pause in whole seconds, and waits.
pub(crate) async fn wait(pause: Duration, report: &(dyn Fn(u64) + Send + Sync)) {
    report(pause.as_secs() + u64::from(pause.subsec_nanos() > 0));
    tokio::time::sleep(pause).await;
}

/// Repeats an attempt until it succeeds or its error is final. `report` is called with each pause in seconds.
pub async fn with_retries<T, F: Future<Output = Result<T, Error>>>(
    mut attempts: RetryCounter,
    report: &(dyn Fn(u64) + Send + Sync),
    mut attempt: impl FnMut() -> F,
) -> Result<T, Error> {
    loop {
        let error = match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        let Some(pause) = attempts.pause_after(&error) else { return Err(error) };
        tracing::info!(%error, ?pause, "trying again");
        wait(pause, report).await;
    }
}

/// Parses `Retry-After` (RFC 9110, 10.2.3): seconds, or a date.
pub(crate) fn retry_after(headers: &HeaderMap, now: jiff::Timestamp) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = jiff::fmt::rfc2822::parse(text).ok()?.timestamp();
    Some(Duration::try_from(date.duration_since(now)).unwrap_or_default())
}

/// The condition of a registry or mirror, according to recent requests.
#[derive(Debug, Default)]
pub struct EndpointHealth(Mutex<EndpointHealthState>);

#[derive(Debug, Default)]
struct EndpointHealthState {
    answered: Option<Instant>,
    rests_until: Option<Instant>,
}

impl EndpointHealth {
    fn with<T>(&self, work: impl FnOnce(&mut EndpointHealthState) -> T) -> T {
        work(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Records a response of any kind.
    pub fn record_response(&self) {
        self.with(|state| state.answered = Some(Instant::now()));
    }

    pub(crate) fn answered_recently(&self) -> bool {
        self.with(|state| state.answered.is_some_and(|at| at.elapsed() < RECENT_RESPONSE_WINDOW))
    }

    /// Skips the mirror from now on. Returns false if it was already skipped.
    pub(crate) fn start_cooldown(&self, policy: &RetryPolicy) -> bool {
        let rested = self.is_cooling_down();
        self.with(|state| state.rests_until = Some(Instant::now() + policy.mirror_rest));
        !rested
    }

    pub(crate) fn is_cooling_down(&self) -> bool {
        self.with(|state| state.rests_until.is_some_and(|until| until > Instant::now()))
    }

    /// Returns whether an error means that a mirror does not work, and not only that it lacks something.
    pub(crate) fn is_mirror_failure(error: &Error) -> bool {
        is_transient(error)
            || matches!(error, Error::Unreachable { .. } | Error::Protocol { .. } | Error::Corrupt { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn busy(retry_after: Option<u64>) -> Error {
        Error::Registry {
            registry: "r".into(),
            status: 429,
            what: "x".into(),
            message: "m".into(),
            retry_after: retry_after.map(Duration::from_secs),
        }
    }

    fn pauses(most: u32, errors: impl IntoIterator<Item = Error>) -> Vec<u64> {
        let mut attempts = RetryCounter::new(&RetryPolicy::default(), most);
        errors.into_iter().map_while(|error| attempts.pause_after(&error)).map(|pause| pause.as_secs()).collect()
    }

    #[test]
    fn backoff_doubles_and_respects_retry_after() {
        assert_eq!(pauses(5, (0..9).map(|_| busy(None))), [2, 4, 8, 16]);
        assert_eq!(pauses(5, (0..9).map(|_| busy(Some(5)))), [5, 5, 8, 16]);
        assert_eq!(pauses(5, [busy(Some(3600))]), [0; 0]);
        assert_eq!(pauses(1, [busy(None)]), [0; 0]);
    }

    #[test]
    fn timeout_is_retried_once_and_unreachable_registry_never() {
        let silent = || Error::Interrupted { registry: "r".into(), reason: "x".into(), silent: true };
        assert_eq!(pauses(5, [silent(), silent(), silent()]), [2]);
        assert_eq!(pauses(5, [Error::Unreachable { registry: "r".into(), reason: "x".into() }]), [0; 0]);
    }

    #[test]
    fn progress_resets_the_attempt_count() {
        let mut attempts = RetryCounter::new(&RetryPolicy::default(), 3);
        for _ in 0..10 {
            attempts.record_progress();
            assert_eq!(attempts.pause_after(&busy(None)), Some(RESUME_DELAY));
        }
        assert_eq!(attempts.pause_after(&busy(None)), Some(Duration::from_secs(2)));
        assert_eq!(attempts.pause_after(&busy(None)), None);
    }

    #[test]
    fn retry_after_is_parsed_as_seconds_or_date() {
        let now = "2015-10-21T07:27:00Z".parse().unwrap();
        for (text, seconds) in [
            ("120", Some(120)),
            ("Wed, 21 Oct 2015 07:28:00 GMT", Some(60)),
            ("Wed, 21 Oct 2015 07:26:00 GMT", Some(0)),
            ("soon", None),
            ("-1", None),
        ] {
            let headers = HeaderMap::from_iter([(header::RETRY_AFTER, text.parse().unwrap())]);
            assert_eq!(retry_after(&headers, now), seconds.map(Duration::from_secs), "{text}");
        }
    }
}
