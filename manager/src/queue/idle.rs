//! Warns jobs that leave their devices idle, then ends or requeues them according to their partition's rules.

use std::sync::Arc;

use hoist_proto::{
    clock::Timestamp,
    spec::{IdleAction, Job, JobState, Minutes, PartitionSpec, Task},
};
use hoist_store::{StoreError, Tables, Tx};

use crate::{
    device_use::DeviceUsageTracker,
    jobs::{end, give_way},
};

/// The default number of minutes that a job may stay idle after the warning.
const DEFAULT_IDLE_GRACE_MINUTES: Minutes = Minutes::new(5);

/// The next step for a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IdleJobStep {
    Nothing,
    /// The job uses its devices, or their use is unknown.
    Busy,
    Begins,
    Warn,
    Act,
}

/// Checks a running job; returns the next time at which something is due.
pub(super) fn check_idle_job(
    tx: &mut Tx<'_>,
    job: &Arc<Job>,
    uses: &DeviceUsageTracker,
    now: Timestamp,
) -> Result<Option<Timestamp>, StoreError> {
    let Some(partition) = partition_of(tx, job) else { return Ok(None) };
    let (Some(percent), Some(minutes)) = (partition.idle_percent, partition.idle_minutes) else { return Ok(None) };
    if job.status.leaving.is_some() {
        return Ok(None);
    }
    let tasks: Vec<Arc<Task>> = job.status.service.iter().flat_map(|service| tx.tasks_of(service)).cloned().collect();
    let rates: Vec<f64> = tasks.iter().filter_map(|task| uses.rate(&task.id)).collect();
    let rate = (!rates.is_empty()).then(|| rates.iter().sum::<f64>() / rates.len() as f64);
    let grace = partition.idle_grace_minutes.unwrap_or(DEFAULT_IDLE_GRACE_MINUTES);
    let rule = format!("its devices were busy less than {percent} % of the time for {minutes} minutes");
    match step(job, rate.is_some_and(|rate| rate < f64::from(percent)), now, minutes, grace) {
        IdleJobStep::Nothing => {}
        IdleJobStep::Busy => tx.modify::<Job>(&job.id, |job| {
            job.status.idle_since = None;
            if job.status.idle_warned.take().is_some() {
                job.status.reason = String::new();
            }
        })?,
        IdleJobStep::Begins => tx.modify::<Job>(&job.id, |job| job.status.idle_since = Some(now))?,
        IdleJobStep::Warn => {
            let then = match partition.idle_action {
                IdleAction::Warn => String::new(),
                IdleAction::End => format!(": it will be ended in {grace} minutes unless it uses them"),
                IdleAction::Requeue => format!(": it will be requeued in {grace} minutes unless it uses them"),
            };
            give_way::send_signal(tx, job)?;
            tx.modify::<Job>(&job.id, |job| {
                job.status.idle_warned = Some(now);
                job.status.reason = format!("{rule}{then}");
                job.status.wait_cause = None;
            })?;
        }
        IdleJobStep::Act => match partition.idle_action {
            IdleAction::Warn => {}
            IdleAction::End => end(tx, job, JobState::Cancelled, rule)?,
            IdleAction::Requeue => give_way::with_notice(tx, job, give_way::waiting_state(job), None, rule)?,
        },
    }
    let status = tx.jobs().get(&job.id).map(|job| (job.status.idle_warned, job.status.idle_since));
    let next = match status {
        Some((Some(warned), _)) => after(warned, grace),
        Some((None, Some(since))) => after(since, minutes),
        _ => None,
    };
    Ok(next.filter(|next| *next > now))
}

fn partition_of(tables: &Tables, job: &Job) -> Option<PartitionSpec> {
    let partitions = &tables.queue()?.spec.partitions;
    let named = |name: &String| partitions.iter().find(|partition| partition.name == *name);
    job.spec.partition.as_ref().map_or(partitions.first(), named).cloned()
}

fn after(from: Timestamp, minutes: Minutes) -> Option<Timestamp> {
    from.checked_add(minutes.duration()).ok()
}

fn step(job: &Job, idle: bool, now: Timestamp, minutes: Minutes, grace: Minutes) -> IdleJobStep {
    let due = |from: Timestamp, minutes| after(from, minutes).is_some_and(|at| at <= now);
    match (idle, job.status.idle_since, job.status.idle_warned) {
        (false, None, None) => IdleJobStep::Nothing,
        (false, ..) => IdleJobStep::Busy,
        (true, None, _) => IdleJobStep::Begins,
        (true, Some(_), Some(warned)) if due(warned, grace) => IdleJobStep::Act,
        (true, Some(since), None) if due(since, minutes) => IdleJobStep::Warn,
        (true, ..) => IdleJobStep::Nothing,
    }
}
