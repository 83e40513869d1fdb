//! Decides whether a task that ended gets a successor.

use std::time::Duration;

use hoist_proto::{
    clock::Timestamp,
    spec::{HealthState, RestartCondition, RestartPolicy, Service, Task, TaskState},
};

/// The decision about a slot whose task has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RestartVerdict {
    /// The task is not replaced.
    Leave,
    Restart {
        after: Duration,
        cause: String,
    },
}

/// Decides whether to replace a task that has exited by itself.
///
/// The engine handles `restart:` of a compose file: a container that it restarts in place has not ended. This function
/// handles `deploy.restart_policy`, and the replacement of unhealthy tasks.
pub(crate) fn verdict(service: &Service, task: &Task) -> RestartVerdict {
    let status = &task.status;
    // The managers that were lost have ended it, so its policy has no say. A job must not run twice.
    let was_ended =
        status.state == TaskState::Shutdown || status.state == TaskState::Failed && status.exit_code.is_none();
    if task.is_recovered
        && was_ended
        && !service.spec.mode.is_job()
        && !service.spec.labels.contains_key(hoist_proto::label::JOB)
    {
        return RestartVerdict::Restart { after: Duration::ZERO, cause: "it was replaced before the recovery".into() };
    }

    let unhealthy = status.state == TaskState::Failed && status.health == HealthState::Unhealthy;
    let Some(policy) = &service.spec.task.restart else {
        // With an exit code, the agent has not removed it: it has exited while it was unhealthy.
        return if unhealthy && status.exit_code.is_none() {
            RestartVerdict::Restart { after: Duration::ZERO, cause: "unhealthy".into() }
        } else {
            RestartVerdict::Leave
        };
    };
    let is_up_to_engine = task.spec.container.restart != RestartPolicy::No && status.state != TaskState::Rejected;
    if policy.follows_compose && !unhealthy && (was_ended || is_up_to_engine) {
        return RestartVerdict::Leave;
    }

    let failed = matches!(status.state, TaskState::Failed | TaskState::Rejected | TaskState::Orphaned);
    let wanted = match policy.condition {
        RestartCondition::None => false,
        RestartCondition::OnFailure => failed,
        RestartCondition::Any => true,
    };
    if !wanted || policy.max_attempts.is_some_and(|most| restarts(policy.window, task) >= most) {
        return RestartVerdict::Leave;
    }
    let cause = if unhealthy {
        "unhealthy".to_owned()
    } else {
        match status.exit_code {
            Some(code) => format!("exited ({code})"),
            None => status.error.clone().unwrap_or_else(|| status.state.to_string()),
        }
    };
    RestartVerdict::Restart { after: policy.delay, cause }
}

/// Whether a task takes the place of one that has run and exited.
pub(crate) fn is_restart(task: &Task) -> bool {
    task.restarts > 0 && task.rejected_on.is_empty()
}

/// Returns how long a rejected task waits for its successor: a second, and twice as long after each further rejection.
pub(crate) fn rejection_pause(task: &Task) -> Duration {
    const MAX_REJECTION_DELAY: Duration = Duration::from_secs(30);
    Duration::from_secs(1 << task.rejected_on.len().min(5)).min(MAX_REJECTION_DELAY)
}

/// Returns how many restarts count against the slot: a run that lasted longer than the window clears them.
pub(crate) fn restarts(window: Duration, task: &Task) -> u32 {
    let lasted = task.status.at.duration_since(task.meta.created);
    let settled = !window.is_zero() && lasted.try_into().is_ok_and(|lasted: Duration| lasted > window);
    if settled { 0 } else { task.restarts }
}

/// Adds a duration to a time; the latest possible time if the sum would be later.
pub(crate) fn saturating_add_time(at: Timestamp, by: Duration) -> Timestamp {
    at.checked_add(by).unwrap_or(Timestamp::MAX)
}
