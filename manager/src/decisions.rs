//! Logs what has become of tasks and jobs, and why.
//!
//! It follows the store's commits, so it misses no loop and no command, and tells nothing of a dry run or a failed write.

use hoist_proto::{
    id::NodeId,
    spec::{Job, JobState, Task, TaskState},
};
use hoist_store::{RecordEvent, Store, StoreError, WatchWakeup};
use tokio_util::sync::CancellationToken;

/// Logs the commits from this call on, until cancelled.
pub(crate) fn run(store: Store, cancel: CancellationToken) -> impl Future<Output = Result<(), StoreError>> {
    let ((), mut watch) = store.watch(|_| ());

    async move {
        while let Some(wakeup) = cancel.run_until_cancelled(watch.next()).await {
            match wakeup {
                WatchWakeup::Commits(commits) => {
                    commits.iter().flat_map(|commit| &commit.events).for_each(|event| log(&store, event));
                }
                WatchWakeup::Resync => tracing::info!("some changes of tasks and jobs came too fast to be logged"),
                WatchWakeup::Closed => break,
            }
        }
        Ok(())
    }
}

fn log(store: &Store, event: &RecordEvent) {
    if let Some((before, Some(task))) = event.of::<Task>() {
        log_task(store, before.map(AsRef::as_ref), task);
    }
    if let Some((before, Some(job))) = event.of::<Job>() {
        log_job(store, before.map(AsRef::as_ref), job);
    }
}

fn log_task(store: &Store, before: Option<&Task>, task: &Task) {
    let Task { id, name, status, .. } = task;
    // An archived task comes back to be removed, long after its end was logged.
    if before.is_none() && status.state.is_final() {
        return;
    }

    let was = before.map_or(TaskState::New, |before| before.status.state);
    let is_new_reason = before.and_then(|before| before.status.error.as_ref()) != status.error.as_ref();
    let node = || names_of(store, task.node.as_slice());

    match status.state {
        TaskState::New | TaskState::Pending if status.error.is_some() && is_new_reason => {
            tracing::info!(task = name, %id, reason = status.error, "a task cannot be placed");
        }
        TaskState::Assigned if was < TaskState::Assigned => {
            tracing::info!(task = name, %id, node = node(), devices = task.devices.len(), "a task was placed");
        }
        state @ (TaskState::Failed | TaskState::Rejected | TaskState::Orphaned) if was != state => {
            tracing::info!(task = name, %id, node = node(), %state, reason = status.error, "a task has ended badly");
        }
        _ => {}
    }
}

fn log_job(store: &Store, before: Option<&Job>, job: &Job) {
    let Job { user, status, .. } = job;
    let reason = &status.reason;
    let was = before.map_or(JobState::Pending, |before| before.status.state);

    match status.state {
        JobState::Pending if was != JobState::Pending => {
            tracing::info!(job = job.label(), user, reason = status.before, "a job is back in the queue");
        }
        JobState::Pending if has_new_wait(before, job) => {
            tracing::info!(job = job.label(), user, reason, "a job waits")
        }
        JobState::Running if before.is_none_or(|before| before.status.attempts != status.attempts) => {
            let nodes = names_of(store, &status.nodes);
            let after = Some(&status.before).filter(|why| !why.is_empty());
            tracing::info!(job = job.label(), user, nodes, attempt = status.attempts, after, "a job has started");
        }
        // One command can end thousands of these.
        state if state.is_final() && was == JobState::Pending && job.array.is_some() => {
            tracing::debug!(job = job.label(), user, %state, reason, "a job of an array has ended without running");
        }
        state if was != state => {
            tracing::info!(job = job.label(), user, %state, exit_code = status.exit_code, reason, "a job has ended");
        }
        _ => {}
    }
}

/// Reasons contain numbers that change with each pass, and the jobs of an array wait by the thousand. Neither is news.
fn has_new_wait(before: Option<&Job>, job: &Job) -> bool {
    let is_known = |before: &Job| !before.status.reason.is_empty() && before.status.wait_cause == job.status.wait_cause;
    job.array.is_none() && !job.status.reason.is_empty() && !before.is_some_and(is_known)
}

fn names_of(store: &Store, nodes: &[NodeId]) -> String {
    store.view(|tables| {
        let mut names: Vec<_> =
            nodes.iter().map(|id| tables.nodes().get(id).map_or(id.as_str(), |node| node.display_name())).collect();
        names.dedup();
        names.join(",")
    })
}
