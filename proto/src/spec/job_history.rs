//! What has interrupted a job: suspensions of its current attempt, and its earlier attempts.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{EndCause, Job, JobState};

/// The times in which an admin has suspended an attempt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobSuspension {
    /// The start of the current suspension.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The total length of those that have ended.
    pub earlier: Duration,
}

/// What the managers want for the processes of a task whose job is or was suspended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskFreeze {
    Frozen,
    Thawed,
}

/// An attempt after which its job went back into the queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EarlierAttempt {
    /// Counted from 1.
    pub number: u32,
    /// How it ended; `Pending` if it was stopped in order to run again.
    pub state: JobState,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_cause: Option<EndCause>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub out_of_memory: bool,
    pub started: Timestamp,
    pub ended: Timestamp,
    #[serde(skip_serializing_if = "Duration::is_zero")]
    pub suspended: Duration,
    /// The names of its nodes, which may have left the cluster since.
    pub nodes: Vec<String>,
}

impl Job {
    /// Returns since when the job's processes are frozen, if they are.
    pub fn suspended_since(&self) -> Option<Timestamp> {
        let is_running = self.status.state == JobState::Running && self.status.leaving.is_none();
        self.status.suspension?.since.filter(|_| is_running)
    }

    pub fn is_suspended(&self) -> bool {
        self.suspended_since().is_some()
    }

    /// Returns how long the latest attempt has been suspended.
    pub fn suspended_time(&self, now: Timestamp) -> Duration {
        let suspension = self.status.started.and(self.status.suspension).unwrap_or_default();
        suspension.earlier.saturating_add(self.time_since(suspension.since, now))
    }

    /// Returns how much of its time limit the latest attempt has used.
    pub fn run_time(&self, now: Timestamp) -> Duration {
        self.time_since(self.status.started, now).saturating_sub(self.suspended_time(now))
    }

    /// Returns the time up to `now` or the job's end; zero if the clock was set back.
    fn time_since(&self, from: Option<Timestamp>, now: Timestamp) -> Duration {
        let until = self.status.ended.unwrap_or(now);
        from.and_then(|from| until.duration_since(from).try_into().ok()).unwrap_or_default()
    }

    /// Returns whether the job gives way to those within their quotas, by its own request or by its partition's rule.
    pub fn is_preemptible(&self) -> bool {
        self.spec.preemptible || !self.status.standing.is_regular()
    }

    /// Describes who or what decides about the job beyond its state, for lists and pages.
    pub fn remarks(&self) -> Vec<&'static str> {
        let status = &self.status;
        let cause = status.end_cause.filter(|_| status.state != JobState::Running || status.leaving.is_some());
        let remarks = [
            (status.held && status.held_by_admin && !status.state.is_final(), "held by an admin"),
            (self.is_preemptible(), "preemptible"),
            (cause == Some(EndCause::Preempted), "was preempted"),
            (cause == Some(EndCause::NodeFailure), "its node failed"),
        ];

        remarks.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
    }
}

impl std::fmt::Display for EarlierAttempt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "attempt {} on {}: ", self.number, self.nodes.join(" "))?;

        match (self.end_cause, self.state, self.exit_code) {
            (Some(EndCause::Preempted), ..) => f.write_str("preempted"),
            (Some(EndCause::NodeFailure), ..) => f.write_str("node failure"),
            (_, JobState::Pending, _) => f.write_str("requeued"),
            _ if self.out_of_memory => f.write_str("out of memory"),
            (_, JobState::Failed, Some(code)) => write!(f, "exited with code {code}"),
            (_, state, _) => write!(f, "{state}"),
        }
    }
}
