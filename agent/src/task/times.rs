//! The times in a task's status. Managers judge a release by them, so they cover only time in which the container ran.

use hoist_proto::{clock::Timestamp, spec::TaskStatus};

/// Sets the times of the status that follows `before`. If the container has exited in between, that was at `exited`.
pub(super) fn stamp(status: &mut TaskStatus, before: &TaskStatus, exited: Timestamp, now: Timestamp) {
    if status.state != before.state {
        status.at = match (before.state.is_final(), status.state.is_final()) {
            (_, false) => now,
            (false, true) => exited,
            (true, true) => before.at,
        };
    }

    // After a reboot, the container may exit again before it is seen running.
    let has_resumed = before.interrupted && !status.interrupted;
    if has_resumed && status.running_since.is_some() {
        status.running_since = Some(now);
    }

    let was_restarted = status.restart_count > before.restart_count;
    if was_restarted && status.served_before_restart.is_none() {
        let served = status.running_since.and_then(|since| exited.duration_since(since).try_into().ok());
        status.served_before_restart = Some(served.unwrap_or_default());
    }

    if status.is_serving() && (was_restarted || !before.is_serving()) {
        status.running_since = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hoist_proto::spec::TaskState;

    use super::*;

    const STARTED: Timestamp = Timestamp::constant(100, 0);
    const EXITED: Timestamp = Timestamp::constant(103, 0);
    const NOW: Timestamp = Timestamp::constant(1_000, 0);

    fn serving() -> TaskStatus {
        TaskStatus { state: TaskState::Running, at: STARTED, running_since: Some(STARTED), ..TaskStatus::default() }
    }

    fn stamped(before: &TaskStatus, mut next: TaskStatus, exited: Timestamp) -> TaskStatus {
        stamp(&mut next, before, exited, NOW);
        next
    }

    #[test]
    fn a_container_that_exits_right_after_a_reboot_has_not_served() {
        let resuming = TaskStatus { interrupted: true, exit_code: Some(255), ..serving() };

        let failed = stamped(&resuming, TaskStatus { state: TaskState::Failed, ..serving() }, NOW);
        assert_eq!((failed.running_since, failed.at), (Some(NOW), NOW));

        let restarting = stamped(&resuming, TaskStatus { restart_count: 1, exit_code: Some(3), ..serving() }, NOW);
        assert_eq!(restarting.served_before_restart, Some(Duration::ZERO));
    }

    #[test]
    fn a_task_ends_when_its_container_exits_and_not_when_that_is_noticed_or_removed() {
        let failed = stamped(&serving(), TaskStatus { state: TaskState::Failed, ..serving() }, EXITED);
        assert_eq!((failed.running_since, failed.at), (Some(STARTED), EXITED));

        let removed = stamped(&failed, TaskStatus { state: TaskState::Remove, ..failed.clone() }, NOW);
        assert_eq!(removed.at, EXITED);
    }

    #[test]
    fn a_restart_that_was_not_seen_begins_a_new_run() {
        let restarted = stamped(&serving(), TaskStatus { restart_count: 1, ..serving() }, EXITED);

        assert_eq!(restarted.served_before_restart, Some(Duration::from_secs(3)));
        assert_eq!(restarted.running_since, Some(NOW));
    }

    #[test]
    fn a_container_that_keeps_running_keeps_its_times() {
        assert_eq!(stamped(&serving(), serving(), NOW), serving());
    }
}
