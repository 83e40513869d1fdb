//! Keeps a job in the queue for each replica of a service with `x-hoist-queue`.
//!
//! The orchestrator creates and replaces the tasks as for any service, but the scheduler leaves them alone until they
//! have a node, which they get from their job. The job belongs to the slot: a replica that is restarted or updated keeps
//! its devices, and does not lose them to a job that is waiting.

use std::{collections::BTreeMap, sync::Arc};

use hoist_proto::{
    id::NodeId,
    spec::{
        AssignedDevice, Job, JobState, NodeState, ReplicaAllocation, ReplicaSlot, ServiceLifecycle, ServiceMode, Task,
        TaskState, WaitCause,
    },
};
use hoist_scheduler::faulty_device;
use hoist_store::{StoreError, Tables, Tx};

use crate::{
    device_use::DeviceUsageTracker,
    jobs::{
        AttemptOutcome, MAX_RESTRICTED_GRACE, close, close_with_usage, count, owners::StartPermit, replicas,
        start_pause,
    },
    tasks::{RestartVerdict, is_lost, release::awaits_rollback, verdict},
};

/// Brings the jobs of all replicas in line with their tasks.
pub(super) fn settle(tx: &mut Tx<'_>, uses: &DeviceUsageTracker) -> Result<(), StoreError> {
    let mut slots: BTreeMap<ReplicaSlot, Option<Arc<Job>>> = BTreeMap::new();
    for service in tx.queued_services() {
        let tasks = tx.tasks_of(&service.id).filter(|task| task.spec.queue.is_some());
        slots.extend(tasks.map(|task| (ReplicaSlot { service: service.id.clone(), slot: task.slot }, None)));
    }

    // Before 0.21, `job requeue` could give a slot a second job. A running one stays, and otherwise the later one.
    let mut open: Vec<Arc<Job>> = tx.open_replica_jobs().cloned().collect();
    open.sort_by_key(|job| (job.status.state == JobState::Running, job.number));
    for job in open {
        let Some(replica) = job.spec.replica.clone() else { continue };
        match slots.insert(replica, Some(job)).flatten() {
            Some(surplus) if surplus.status.state == JobState::Running => release(tx, &surplus, uses)?,
            Some(surplus) => {
                close(tx, &surplus, JobState::Cancelled, "the replica has another job".into(), None, tx.now())?
            }
            None => {}
        }
    }

    for (replica, job) in slots {
        match job {
            Some(job) if job.status.state == JobState::Running => {
                if !settle_running(tx, &job, &replica, uses)? {
                    release(tx, &job, uses)?;
                    settle_waiting(tx, None, &replica)?;
                }
            }
            job => settle_waiting(tx, job, &replica)?,
        }
    }
    Ok(())
}

/// Whether a task uses the node that it was given, or is about to.
fn holds_node(tables: &Tables, task: &Task) -> bool {
    let is_withdrawn = task.desired > TaskState::Running && task.status.state <= TaskState::Pending;
    task.node.is_some() && !task.status.state.is_final() && !is_withdrawn && !is_lost(tables, task)
}

/// Gives a replica without an allocation a job if it needs one, and ends one that it no longer needs.
fn settle_waiting(tx: &mut Tx<'_>, job: Option<Arc<Job>>, replica: &ReplicaSlot) -> Result<(), StoreError> {
    // A task runs without an allocation if its node has come back, or if its container was started by hand.
    let running =
        replicas::tasks_of(tx, replica).find(|task| task.desired <= TaskState::Running && holds_node(tx, task));
    let task = running.or_else(|| replicas::waiting_task(tx, replica)).cloned();
    let job = match job {
        Some(job) if task.as_ref().is_none_or(|task| !replicas::is_for(tx, &job, task)) => {
            close(tx, &job, JobState::Cancelled, "the replica no longer needs it".into(), None, tx.now())?;
            None
        }
        job => job,
    };
    let Some(task) = task else { return Ok(()) };
    let job = job.map_or_else(|| replicas::submit(tx, &task), Ok)?;
    task.node.as_ref().map_or(Ok(()), |node| allocate(tx, &job, &task, node, task.devices.clone()))
}

/// Passes an allocation on to the replica's next task, or stops its task. Returns whether it is still needed.
fn settle_running(
    tx: &mut Tx<'_>,
    job: &Arc<Job>,
    replica: &ReplicaSlot,
    uses: &DeviceUsageTracker,
) -> Result<bool, StoreError> {
    let Some((allocation, node)) = job.status.allocation.as_ref().zip(job.status.nodes.first()) else {
        return Ok(false);
    };
    let is_leaving = job.status.leaving.is_some();
    if let Some(task) = tx.tasks().get(&allocation.task).filter(|task| holds_node(tx, task)).cloned() {
        if is_leaving && task.desired <= TaskState::Running {
            // The orchestrator then creates a successor, which waits in the queue.
            tx.modify::<Task>(&task.id, give_way)?;
        } else if let Some(why) = task.status.error.clone().filter(|_| task.status.state == TaskState::Pending) {
            withdraw(tx, job, &task, why)?;
        } else if task.devices != allocation.devices {
            // The scheduler has replaced a device that was no longer free.
            let allocation = ReplicaAllocation { devices: task.devices.clone(), task: task.id.clone() };
            tx.modify::<Job>(&job.id, |job| job.status.allocation = Some(Box::new(allocation)))?;
        }
        return Ok(tx.tasks().get(&task.id).is_some_and(|task| task.node.is_none() || holds_node(tx, task)));
    }
    let Some(task) = replicas::waiting_task(tx, replica).cloned() else {
        return Ok(!is_leaving && expects_task(tx, replica));
    };
    if is_leaving || !replicas::is_for(tx, job, &task) {
        return Ok(false);
    }
    // A backup, a restore, a move or `undo_data` has stopped the replica, and is going to let it start again.
    if replicas::is_held_back(tx, &task) {
        return Ok(tx.nodes().get(node).is_some_and(|node| node.status.state != NodeState::Down));
    }

    let in_place = Task { node: Some(node.clone()), devices: allocation.devices.clone(), ..Task::clone(&task) };
    let is_usable = replicas::candidate_nodes(tx, &task).is_ok_and(|nodes| nodes.contains(node))
        && tx.nodes().get(node).is_some_and(|node| faulty_device(&in_place, node).is_none());
    let placed = if is_usable {
        replicas::beside_neighbours(tx, &in_place, tx.now())
            .or_else(|| replicas::away_from_set_aside_devices(tx, &in_place, tx.now()))
            .or(Some(in_place))
    } else {
        replicas::beside_moved_data(tx, &task, node, tx.now())
    };
    let Some(placed) = placed else { return Ok(false) };

    let used = uses.total_usage(&allocation.task);
    tx.modify::<Job>(&job.id, |job| {
        job.status.used.add(&used);
        job.status.nodes = placed.node.iter().cloned().collect();
        job.status.allocation =
            Some(Box::new(ReplicaAllocation { devices: placed.devices.clone(), task: placed.id.clone() }));
    })?;
    tx.put(placed)?;
    Ok(true)
}

/// Stops a replica that is cut off from the services on its bridge, if its successor gets devices beside them. This comes
/// after a pass has started its jobs, which would otherwise take those devices while the replica stops.
pub(super) fn follow_neighbours(tx: &mut Tx<'_>) -> Result<(), StoreError> {
    let allocated = tx.open_replica_jobs().filter_map(|job| tx.tasks().get(&job.status.allocation.as_ref()?.task));
    let tasks: Vec<&Arc<Task>> = allocated.collect();
    let runs = |task: &Task| task.desired == TaskState::Running && task.status.state >= TaskState::Assigned;

    // One at a time, since two could count on the same devices.
    let is_changing = |task: &Task| !runs(task) && replicas::has_neighbours(tx, task);
    let is_cut_off = |task: &Task| {
        task.status.state == TaskState::Running && replicas::beside_neighbours(tx, task, tx.now()).is_some()
    };
    let Some(task) = tasks.iter().find(|task| runs(task) && is_cut_off(task)) else { return Ok(()) };
    if tasks.iter().any(|task| is_changing(task)) || tx.job_index().waiting().any(|run| awaits_devices(run.first)) {
        return Ok(());
    }

    let id = task.id.clone();
    tracing::info!(task = %task.name, "moving a replica to the services on its bridge network");
    tx.modify::<Task>(&id, give_way)
}

/// Returns whether the queue may be keeping free devices for a waiting job.
fn awaits_devices(job: &Job) -> bool {
    let resources = &job.spec.each;
    let needs_devices = !resources.devices.is_empty() || !resources.requests.is_empty();

    needs_devices && !job.status.held && matches!(job.status.wait_cause, None | Some(WaitCause::Priority))
}

/// Stops the task of a replica whose turn has ended. One that a user has deployed cannot delay that without limit.
fn give_way(task: &mut Task) {
    task.desired = TaskState::Shutdown;

    let has_user = task.spec.queue.as_ref().is_some_and(|settings| settings.user.is_some());
    let grace = task.spec.stop_timeout.or(task.spec.container.stop_grace_period);
    if has_user && grace.is_some_and(|grace| grace > MAX_RESTRICTED_GRACE) {
        Arc::make_mut(&mut task.spec).stop_timeout = Some(MAX_RESTRICTED_GRACE);
    }
}

/// Whether the orchestrator is about to give the replica another task.
fn expects_task(tables: &Tables, replica: &ReplicaSlot) -> bool {
    let Some(service) = tables.services().get(&replica.service) else { return false };
    let is_replaced = |task: &Task| match task.status.state {
        TaskState::New => true,
        state if state.is_final() && awaits_rollback(service, task) => true,
        // Its successor should try another node.
        TaskState::Rejected => false,
        state => state.is_final() && verdict(service, task) != RestartVerdict::Leave,
    };
    service.spec.lifecycle == ServiceLifecycle::Running
        && service.spec.task.queue.is_some()
        && matches!(service.spec.mode, ServiceMode::Replicated { replicas } if replica.slot <= replicas)
        && replicas::tasks_of(tables, replica).all(|task| task.desired > TaskState::Running || is_replaced(task))
}

/// Starts the job of a replica, and gives its task the node and the devices that the queue has chosen.
pub(super) fn start(
    tx: &mut Tx<'_>,
    permit: &StartPermit,
    node: &NodeId,
    devices: Vec<AssignedDevice>,
) -> Result<(), StoreError> {
    let job = permit.job();
    let task = job.spec.replica.as_ref().and_then(|replica| replicas::waiting_task(tx, replica)).cloned();
    let Some(task) = task else { return Ok(()) };
    tx.modify::<Task>(&task.id, |task| (task.node, task.devices) = (Some(node.clone()), devices.clone()))?;
    allocate(tx, job, &task, node, devices)
}

fn allocate(
    tx: &mut Tx<'_>,
    job: &Job,
    task: &Task,
    node: &NodeId,
    devices: Vec<AssignedDevice>,
) -> Result<(), StoreError> {
    let now = tx.now();
    tx.modify::<Job>(&job.id, |job| {
        let status = &mut job.status;
        (status.state, status.started, status.attempts) = (JobState::Running, Some(now), status.attempts + 1);
        (status.reason, status.wait_cause, status.expected) = (String::new(), None, None);
        status.end_cause = None;
        status.nodes = vec![node.clone()];
        status.allocation = Some(Box::new(ReplicaAllocation { devices, task: task.id.clone() }));
    })
}

/// Takes a task off a node on which the scheduler has refused it, and lets its job wait again.
fn withdraw(tx: &mut Tx<'_>, job: &Job, task: &Task, why: String) -> Result<(), StoreError> {
    let now = tx.now();
    tx.modify::<Task>(&task.id, |task| (task.node, task.devices, task.status.error) = (None, Vec::new(), None))?;
    count(tx, job, now, job.status.used, false)?;
    tx.modify::<Job>(&job.id, |job| {
        job.status.failed_starts = Some(start_pause::after_failure(job, now));
        let status = &mut job.status;
        (status.state, status.started, status.allocation, status.before) = (JobState::Pending, None, None, why);
        status.used = Default::default();
        status.nodes.clear();
    })
}

/// Ends the job of a replica, and charges its account.
fn release(tx: &mut Tx<'_>, job: &Arc<Job>, uses: &DeviceUsageTracker) -> Result<(), StoreError> {
    let mut used = job.status.used;
    job.status.allocation.iter().for_each(|allocation| used.add(&uses.total_usage(&allocation.task)));
    tx.modify::<Job>(&job.id, |job| job.status.used = used)?;
    let outcome = AttemptOutcome { into: JobState::Completed, code: None, reason: job.status.reason.clone(), used };
    close_with_usage(tx, job, outcome, tx.now())
}

/// Shows in the status of each waiting task why its job waits.
pub(super) fn explain(tx: &mut Tx<'_>) -> Result<(), StoreError> {
    let message = |job: &Arc<Job>| {
        let task = replicas::waiting_task(tx, job.spec.replica.as_ref()?)?;
        let mut message = format!("waiting in the queue as job {}", job.number);
        if !job.status.reason.is_empty() {
            message += &format!(": {}", job.status.reason);
        }

        let is_shown = task.status.waited_in_queue && *task.status.message == *message;
        (job.status.state == JobState::Pending && !is_shown).then(|| (task.id.clone(), message))
    };
    let messages: Vec<_> = tx.open_replica_jobs().filter_map(message).collect();

    for (id, message) in messages {
        tx.modify::<Task>(&id, |task| {
            task.status.waited_in_queue = true;
            task.status.message = message.into();
        })?;
    }
    Ok(())
}
