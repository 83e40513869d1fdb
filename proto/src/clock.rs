//! The wall clock, behind a trait, so that a whole cluster can run in simulated time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

pub use jiff::Timestamp;

/// A schedule waits for a clock that was set back by up to this much, so that nothing runs twice. Beyond it, the times that
/// it has stored were wrong, and it begins again.
pub const MAX_CLOCK_CORRECTION: Duration = Duration::from_hours(3);

/// Returns whether a stored pause, which takes at most `longest`, is still going on. An end that is further away was
/// written by a clock that was ahead, and counts as long past.
pub fn is_pausing(end: Timestamp, longest: Duration, now: Timestamp) -> bool {
    now < end && end.duration_since(now).unsigned_abs() <= longest
}

/// Like [`is_pausing`], for a pause of which the beginning is stored.
pub fn is_within(since: Timestamp, time: Duration, now: Timestamp) -> bool {
    since <= now && now.duration_since(since).unsigned_abs() < time
}

/// A source of the current time. Everything that records a time takes a clock.
pub trait Clock: Send + Sync + 'static {
    /// Returns the current time in UTC, with nanosecond precision.
    fn now(&self) -> Timestamp;
}

/// A clock that can be shared.
pub type SharedClock = Arc<dyn Clock>;

/// The machine's own clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}

/// Returns the machine's clock, ready to be shared.
pub fn system() -> SharedClock {
    Arc::new(SystemClock)
}

/// A clock that moves only when a test or simulation advances it.
#[derive(Debug, Default)]
pub struct ManualClock {
    millis: AtomicI64,
}

impl ManualClock {
    /// Returns a clock that starts at `millis` milliseconds after the Unix epoch.
    pub fn at_millis(millis: i64) -> Self {
        Self { millis: AtomicI64::new(millis) }
    }

    /// Moves time forward.
    pub fn advance(&self, by: Duration) {
        let millis = i64::try_from(by.as_millis()).unwrap_or(i64::MAX);
        self.millis.fetch_add(millis, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        Timestamp::from_millisecond(self.millis.load(Ordering::SeqCst)).unwrap_or(Timestamp::MAX)
    }
}
