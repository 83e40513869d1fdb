//! Waiting for a state. A wait that times out reports what its last attempt saw.

use std::{
    cell::RefCell,
    fmt::{self, Debug},
    panic::Location,
    thread,
    time::{Duration, Instant},
};

/// The maximum time that a test waits for anything.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Most probes start a process, so a long wait polls less often and leaves the CPUs to the work that it waits for.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

thread_local! {
    /// What the attempt that runs on this thread has seen; `None` outside a wait.
    static OBSERVATIONS: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// A wait that has timed out, with the observations of its last attempt.
#[derive(Debug)]
pub struct TimedOut {
    observations: Vec<String>,
}

impl fmt::Display for TimedOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "its last attempt saw:\n{}", self.observations.join("\n"))
    }
}

/// Repeats a probe until it succeeds. On timeout, prints what the last attempt saw and returns `false`.
///
/// Every command that goes through [`super::run`] is reported with its output. Wrap other values in [`observed`].
#[track_caller]
pub fn wait_until(probe: impl FnMut() -> bool) -> bool {
    let Err(timed_out) = poll(WAIT_TIMEOUT, probe) else { return true };
    eprintln!("--- the wait at {} timed out after {WAIT_TIMEOUT:?}; {timed_out}", Location::caller());
    false
}

/// Repeats a probe, at least once, until it succeeds or the time is over.
pub fn poll(timeout: Duration, mut probe: impl FnMut() -> bool) -> Result<(), TimedOut> {
    let start = Instant::now();
    loop {
        let of_outer_wait = OBSERVATIONS.replace(Some(Vec::new()));
        let succeeded = probe();
        let observations = OBSERVATIONS.replace(of_outer_wait).unwrap_or_default();

        if succeeded {
            return Ok(());
        }
        if start.elapsed() >= timeout {
            return Err(TimedOut { observations });
        }

        thread::sleep((start.elapsed() / 5).clamp(SHORTEST_PAUSE, LONGEST_PAUSE));
    }
}

/// Returns a value, and adds it to the report of the current wait.
pub fn observed<T: Debug>(value: T) -> T {
    record(format_args!("{value:?}"));
    value
}

/// Adds a text to the report of the current wait, if there is one.
pub(super) fn record(observation: fmt::Arguments<'_>) {
    OBSERVATIONS.with_borrow_mut(|observations| {
        if let Some(observations) = observations {
            observations.push(observation.to_string());
        }
    });
}
