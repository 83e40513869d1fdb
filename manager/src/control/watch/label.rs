//! A task's state in the terms that Compose's users know.

use hoist_proto::spec::{HealthState, Task, TaskState};

/// Returns the status word that Compose shows for the task's container.
pub(crate) fn label(task: &Task) -> &'static str {
    let state = task.status.state;
    match task.desired {
        TaskState::Remove => match state {
            TaskState::Remove => "Removed",
            state if state.is_final() => "Removing",
            _ => "Stopping",
        },
        desired if desired > TaskState::Running => match state {
            state if state.is_final() => "Stopped",
            _ => "Stopping",
        },
        desired => match state {
            TaskState::New | TaskState::Pending | TaskState::Assigned | TaskState::Accepted | TaskState::Preparing => {
                "Creating"
            }
            TaskState::Ready if desired == TaskState::Running => "Starting",
            TaskState::Ready => "Created",
            TaskState::Starting => "Starting",
            TaskState::Running if task.status.exit_code.is_some() => "Restarting",
            TaskState::Running => match task.status.health {
                HealthState::None => "Started",
                HealthState::Starting => "Waiting",
                HealthState::Healthy => "Healthy",
                HealthState::Unhealthy => "Error",
            },
            TaskState::Complete | TaskState::Shutdown => "Exited",
            TaskState::Failed if task.status.exit_code.is_some() && task.status.health != HealthState::Unhealthy => {
                "Exited"
            }
            TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => "Error",
            TaskState::Remove => "Removed",
        },
    }
}

const START_STEPS: [&str; 4] = ["Creating", "Created", "Starting", "Started"];
const STOP_STEPS: [&str; 4] = ["Stopping", "Stopped", "Removing", "Removed"];

/// Returns the steps that a container has taken since it was last seen, as `before`. Checks do not see every state, but
/// tools conclude from these words what a command has changed.
pub(super) fn steps_since(before: Option<&Task>, now: &Task) -> &'static [&'static str] {
    let steps = if now.desired > TaskState::Running {
        STOP_STEPS.get(stop_steps(before.unwrap_or(now))..stop_steps(now))
    } else {
        START_STEPS.get(before.map_or(0, start_steps)..start_steps(now))
    };
    steps.unwrap_or_default()
}

/// Returns how many of [`START_STEPS`] the task has taken.
fn start_steps(task: &Task) -> usize {
    match task.status.state {
        TaskState::Running | TaskState::Complete => 4,
        TaskState::Failed if task.status.running_since.is_some() => 4,
        TaskState::Ready if task.desired < TaskState::Running => 2,
        TaskState::Ready | TaskState::Starting => 3,
        _ => 1,
    }
}

/// Returns how many of [`STOP_STEPS`] the task has taken.
fn stop_steps(task: &Task) -> usize {
    match task.status.state {
        TaskState::Remove => 4,
        state if state.is_final() && task.desired == TaskState::Remove => 3,
        state if state.is_final() => 2,
        _ => usize::from(task.desired > TaskState::Running),
    }
}
