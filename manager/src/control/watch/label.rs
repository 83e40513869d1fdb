//! A task's state in the terms that Compose's users know.

use hoist_proto::spec::{HealthState, Task, TaskState};

/// Returns the word for what is happening to the container.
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
