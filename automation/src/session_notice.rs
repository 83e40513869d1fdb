//! What the terminals of a session are told before the queue stops it.

use std::time::Duration;

use hoist_proto::{clock::Timestamp, spec::Job, unit::format_duration};

/// How long before the time limit the warnings come, the last one first. None comes in the first half of the time.
const TIME_LIMIT_WARNINGS: [Duration; 2] = [Duration::from_secs(60), Duration::from_mins(10)];

/// A warning. Equal ones are only shown once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StopNotice {
    stops_at: Timestamp,
    cause: StopCause,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum StopCause {
    GivesWay { reason: String },
    TimeLimit { limit: Duration, warned_before: Duration },
}

impl StopNotice {
    /// Returns the latest warning that is due.
    pub(crate) fn due(job: &Job, now: Timestamp) -> Option<Self> {
        if let Some(stops_at) = job.status.stops_at {
            return Some(Self { stops_at, cause: StopCause::GivesWay { reason: job.status.reason.clone() } });
        }

        let limit = job.spec.time_limit?;
        let stops_at = job.ends_by()?;
        let mut times = TIME_LIMIT_WARNINGS.into_iter().map(|before| before.min(limit / 2));
        let warned_before = times.find(|before| time_left(now, stops_at) <= *before)?;
        Some(Self { stops_at, cause: StopCause::TimeLimit { limit, warned_before } })
    }

    pub(crate) fn text(&self, now: Timestamp) -> String {
        let cause = match &self.cause {
            StopCause::GivesWay { reason } => reason.clone(),
            StopCause::TimeLimit { limit, .. } => format!("time limit of {}", format_duration(*limit)),
        };
        let left = format_duration(time_left(now, self.stops_at));
        format!("{cause}: it stops in {left} and keeps its files; save your work")
    }
}

fn time_left(now: Timestamp, end: Timestamp) -> Duration {
    Duration::from_secs(u64::try_from(end.duration_since(now).as_secs()).unwrap_or(0))
}
