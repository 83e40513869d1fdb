//! The queue's loop, which runs whenever jobs, their tasks or nodes change, and when a job reaches its time limit.

use std::{sync::Arc, time::Duration};

use hoist_proto::{
    clock::Timestamp,
    spec::{Automation, BackupJob, ClusterVolume, Job, JobLabel, JobState, Node, Queue, Service, Task},
};
use hoist_queue::QueuePlan;
use hoist_store::{Commit, RecordEvent, Store, StoreError, Tables, Tx, WatchWakeup};
use tokio_util::sync::CancellationToken;

use super::{begin, begin::JobTaskPlacement, expiry::JobExpiry, reasons, recur, replicas, settle};
use crate::{
    device_use::DeviceUsageTracker,
    images::ImageSource,
    jobs::{JOB, QueuePassView, budget, give_way, owners::OwnerGate, quotas, waits_for_others},
    sweep::SweepTimer,
};

/// The maximum time between two passes, because priorities increase and past usage counts less over time.
const MAX_PASS_INTERVAL: Duration = Duration::from_secs(60);

/// Runs until cancelled; fails only if the store does.
pub(crate) async fn run(
    store: Store,
    uses: DeviceUsageTracker,
    images: Arc<dyn ImageSource>,
    cancel: CancellationToken,
) -> Result<(), StoreError> {
    let ((), mut watch) = store.watch(|_| ());
    let (mut sweep, mut expiry) = (SweepTimer::new("queue"), JobExpiry::default());
    let mut gate = OwnerGate::new(images.users());
    loop {
        let passed = match recur::renew_images(&store, &*images).await {
            Ok(()) => gated_pass(&store, &uses, &mut sweep, &mut expiry, &mut gate).await,
            Err(error) => Err(error),
        };
        let Some(wake) = crate::retry::wait_for_log(passed, "queue").await? else { continue };
        let now = store.clock().now();
        let wait = wake.map_or(MAX_PASS_INTERVAL, |at| {
            Duration::try_from(at.duration_since(now)).unwrap_or_default().min(MAX_PASS_INTERVAL)
        });
        let timer = tokio::time::sleep(wait);
        tokio::pin!(timer);
        loop {
            tokio::select! {
                biased;
                () = cancel.cancelled() => return Ok(()),
                () = &mut timer => {
                    // Work that was due at this time is expected, so it is not logged.
                    if wake.is_none_or(|at| at > store.clock().now()) {
                        sweep.begin(&store, &watch);
                    }
                    break;
                }
                () = gate.changed(&store) => break,
                wake = watch.next() => match wake {
                    WatchWakeup::Commits(commits) => if commits.iter().any(|commit| concerns(&store, commit)) { break },
                    WatchWakeup::Resync => break,
                    WatchWakeup::Closed => return Ok(()),
                },
            }
        }
    }
}

/// Whether there are no waiting, running or recurring jobs.
fn is_idle(tables: &Tables) -> bool {
    tables.jobs().is_empty() && tables.queue().is_none_or(|queue| queue.crons.is_empty())
}

/// Returns whether a commit can change what the queue decides. A pass looks at every running job, so it must
/// not follow each of the writes that make a job run: most of them are the queue's own.
pub(super) fn concerns(store: &Store, commit: &Commit) -> bool {
    let is_about_replica = |event: &RecordEvent| {
        event.of::<Task>().and_then(|(before, after)| after.or(before)).is_some_and(|task| task.spec.queue.is_some())
            || event.of::<Service>().and_then(|(before, after)| after.or(before)).is_some_and(|one| one.is_in_queue())
    };
    commit.events.iter().any(is_about_replica)
        || store.view(|tables| {
            !is_idle(tables)
                && commit.events.iter().any(|event| {
                    if let Some((before, after)) = event.of::<Job>() {
                        return job_matters(tables, before.map(|job| &**job), after.map(|job| &**job));
                    }
                    event.of::<Queue>().is_some_and(|(before, after)| match (before, after) {
                        // Ignore changes of the usage, which the queue's own passes write.
                        (Some(before), Some(after)) => {
                            before.spec != after.spec || before.crons != after.crons || before.owners != after.owners
                        }
                        _ => true,
                    }) || event.of::<Node>().is_some()
                        || event.of::<ClusterVolume>().is_some()
                        || event.of::<hoist_proto::spec::Access>().is_some()
                        || may_release_data(event)
                        || event.of::<Service>().is_some_and(|(before, after)| match (before, after) {
                            // It may no longer keep resources for its next tasks, or for a rollback.
                            (Some(before), Some(after)) => {
                                let state = |service: &Service| service.update.as_ref().map(|update| update.state);
                                !after.spec.labels.contains_key(JOB)
                                    && (before.spec != after.spec || state(before) != state(after))
                            }
                            _ => false,
                        })
                        || event.of::<Task>().is_some_and(|(before, after)| {
                            task_matters(before.map(|task| &**task), after.map(|task| &**task))
                        })
                })
        })
}

/// Whether a backup, a restore, a move or `undo_data` has taken a step, after which a replica may start again.
fn may_release_data(event: &RecordEvent) -> bool {
    if let Some((before, after)) = event.of::<BackupJob>() {
        return before.map(|job| job.phase) != after.map(|job| job.phase);
    }

    let Some((Some(before), Some(after))) = event.of::<Automation>() else { return false };
    (&before.moves, &before.checkpoints) != (&after.moves, &after.checkpoints)
}

fn job_matters(tables: &Tables, before: Option<&Job>, after: Option<&Job>) -> bool {
    let (Some(before), Some(after)) = (before, after) else { return true };
    let (was, is) = (&before.status, &after.status);
    if was.state.is_final() && was.state == is.state {
        return false;
    }

    let same_spec = Arc::ptr_eq(&before.spec, &after.spec) || before.spec == after.spec;
    if !same_spec
        || before.user != after.user
        || before.array != after.array
        || was.suspension != is.suspension
        || was.held != is.held
        || was.leaving != is.leaving
    {
        return true;
    }
    match (was.state, is.state) {
        // Only the pending reason has changed, which the last pass wrote itself.
        (was, is) if was == is => false,
        // The last pass started the job, but has not determined what must happen while it runs.
        (JobState::Pending, JobState::Running) => {
            let spec = &after.spec;
            settle::preemptible_from(tables, after).is_some()
                || spec.time_limit.is_some()
                || spec.checkpoint.is_some()
                || !spec.each.all_requests().is_empty()
        }
        // The pass that ended the job has already given its resources to other jobs, but has not updated the jobs that
        // depend on it.
        (JobState::Running, is) if is.is_final() => tables.job_index().waiting().any(|run| waits_for_others(run.first)),
        _ => true,
    }
}

fn task_matters(before: Option<&Task>, after: Option<&Task>) -> bool {
    let of_job = before.or(after).is_some_and(|task| task.spec.container.labels.contains_key(JOB));
    let state = |task: &Task| {
        let (status, is_over) = (&task.status, task.status.state.is_final());
        // The desired state of a job's task is irrelevant once the task has exited.
        let desired = (!of_job || !is_over).then_some(task.desired);
        (is_over, desired, status.error.is_some(), status.checkpoint.clone())
    };
    match (before, after) {
        (Some(before), Some(after)) => state(before) != state(after),
        // The queue itself creates the tasks of jobs, and nobody removes them before they have ended.
        (None, Some(_)) => !of_job,
        (Some(before), None) => !of_job || !before.status.state.is_final(),
        (None, None) => false,
    }
}

/// Runs one pass over the whole queue; returns the next time at which a job's time limit expires.
pub(super) async fn gated_pass(
    store: &Store,
    uses: &DeviceUsageTracker,
    sweep: &mut SweepTimer,
    expiry: &mut JobExpiry,
    gate: &mut OwnerGate,
) -> Result<Option<Timestamp>, StoreError> {
    if store.view(|tables| is_idle(tables) && tables.queued_services().next().is_none()) {
        gate.end_pass(store);
        return Ok(None);
    }
    let now = store.clock().now();
    let passed = store
        .update(|tx| {
            let before = sweep.is_active().then(|| tx.job_index().counts().clone());
            gate.begin_pass(tx)?;
            let due = recur::create_due_jobs(tx, now)?;
            replicas::settle(tx, uses)?;
            let wake = settle::settle(tx, now, uses)?.into_iter().chain(due).min();
            expiry.remove_expired(tx, now)?;
            let mut view = QueuePassView::of(tx, now);
            gate.block_refused(tx, &mut view);
            let plan = view.plan(tx);
            carry_out(tx, &view, plan, gate)?;
            let wake = wake.into_iter().chain(budget::enforce(tx, now)?).min();
            replicas::follow_neighbours(tx)?;
            replicas::explain(tx)?;
            // Reasons and expected times change as time passes.
            sweep.end_with(tx.committed(), before.is_some_and(|before| *tx.job_index().counts() != before));
            Ok::<_, StoreError>(wake)
        })
        .await;

    gate.end_pass(store);
    passed
}

/// Runs one pass without a user database.
#[cfg(test)]
pub(crate) async fn pass(
    store: &Store,
    uses: &DeviceUsageTracker,
    sweep: &mut SweepTimer,
    expiry: &mut JobExpiry,
) -> Result<Option<Timestamp>, StoreError> {
    gated_pass(store, uses, sweep, expiry, &mut OwnerGate::new(None)).await
}

/// Returns the job that a plan names.
fn planned_job(tables: &Tables, label: JobLabel, state: JobState) -> Option<Arc<Job>> {
    tables.job_index().with_label(label).find(|job| job.status.state == state).cloned()
}

fn carry_out(
    tx: &mut Tx<'_>,
    view: &QueuePassView,
    plan: QueuePlan<JobLabel>,
    gate: &mut OwnerGate,
) -> Result<(), StoreError> {
    for start in &plan.starts {
        let Some(job) = &planned_job(tx, start.id, JobState::Pending) else { continue };
        let Some(permit) = gate.permit(tx, job)? else { continue };
        let of = |placement| {
            let devices = view.assigned(placement).into_iter();
            devices.map(|devices| JobTaskPlacement { node: view.nodes[placement.node].id.clone(), devices })
        };
        let mut places: Vec<_> = start.on.iter().flat_map(of).collect();
        tracing::debug!(job = %start.id, backfilled = start.backfilled, "a job starts");
        match places.pop_if(|_| job.spec.replica.is_some()) {
            Some(place) => replicas::start(tx, &permit, &place.node, place.devices)?,
            None => begin::start(tx, &permit, places)?,
        }
        quotas::record_start(tx, job, start, &view.nodes)?;
    }
    for (label, standing) in &plan.standings {
        let Some(job) = &planned_job(tx, *label, JobState::Running) else { continue };
        quotas::record_standing(tx, job, *standing)?;
    }
    for (gone, comes) in &plan.preempt {
        let Some(job) = &planned_job(tx, *gone, JobState::Running) else { continue };
        // Nobody makes way for a job that could not start.
        if planned_job(tx, *comes, JobState::Pending).is_some_and(|comes| !gate.confirms(tx, &comes)) {
            continue;
        }
        give_way::preempt(tx, job, format!("preempted by job {comes}"))?;
    }

    reasons::record(tx, plan.stays, gate, view.now)
}
