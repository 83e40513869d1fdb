//! Updates with `undo_data`: what is to be done next with the copy of a service's volumes. It follows from the store
//! alone, so tasks wait from the very transaction that begins an update or a rollback.

use std::time::Duration;

use hoist_proto::{
    clock::Timestamp,
    id::{NodeId, ServiceId, TaskId},
    spec::{
        Automation, Availability, CheckpointPhase, DataCheckpoint, HealthState, Node, NodeState, Service,
        ServiceLifecycle, Task, TaskState, UpdateState,
    },
};
use hoist_store::{StoreError, Tables, Tx};

use super::volumes;
use crate::tasks::{Uptime, has_outlasted, is_changing_image, update_config, uptime, with_rollback};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckpointStep {
    /// The service is to be stopped, because it has a new image.
    Begin,
    Save(DataCheckpoint),
    /// The service is to be stopped, because it has another definition than the one that never became ready.
    BeginRestore,
    Restore(DataCheckpoint),
    Discard(DataCheckpoint),
}

pub(crate) fn of<'a>(tables: &'a Tables, service: &ServiceId) -> Option<&'a DataCheckpoint> {
    tables.automation()?.checkpoints.get(service)
}

pub(crate) fn next_step(tables: &Tables, id: &ServiceId) -> Option<CheckpointStep> {
    let service = tables.services().get(id).filter(|service| service.spec.lifecycle != ServiceLifecycle::Removed);
    let is_changing = service.is_some_and(|service| is_changing_image(service));
    let Some(checkpoint) = of(tables, id).cloned() else { return is_changing.then_some(CheckpointStep::Begin) };
    let is_tried = service.is_some_and(|service| service.spec_hash == checkpoint.spec_hash);
    match (checkpoint.phase, is_tried) {
        (CheckpointPhase::Saving, true) => Some(CheckpointStep::Save(checkpoint)),
        (CheckpointPhase::Saved, true) => None,
        (CheckpointPhase::Saved, false) => Some(CheckpointStep::BeginRestore),
        (CheckpointPhase::Restoring, _) => Some(CheckpointStep::Restore(checkpoint)),
        (CheckpointPhase::Obsolete, true) if is_changing => None,
        (CheckpointPhase::Saving | CheckpointPhase::Obsolete, _) => Some(CheckpointStep::Discard(checkpoint)),
    }
}

fn is_restore_due(tables: &Tables, id: &ServiceId) -> bool {
    matches!(next_step(tables, id), Some(CheckpointStep::BeginRestore | CheckpointStep::Restore(_)))
}

/// Returns another service whose copy is about to replace the files of one of this service's volumes. A restore outlives
/// its service, so after `down` and `up` it would undo what the successor has written.
fn other_with_due_restore<'a>(tables: &'a Tables, id: &ServiceId) -> Option<&'a ServiceId> {
    let is_mounted = |name: &String| {
        tables.tasks_of(id).flat_map(|task| volumes::all_names_of(tables, task)).any(|mounted| mounted == *name)
    };

    let others = tables.automation()?.checkpoints.iter().filter(|(other, _)| *other != id);
    let mut due = others.filter(|(other, _)| is_restore_due(tables, other));
    due.find(|(_, checkpoint)| checkpoint.volumes.values().flatten().any(is_mounted)).map(|(other, _)| other)
}

/// Returns why the tasks of a service may not start.
pub(crate) fn why_held(tables: &Tables, id: &ServiceId) -> Option<&'static str> {
    const SAVING: &str = "waiting until its volumes have been copied";
    const RESTORING: &str = "waiting until its volumes have been restored";
    if other_with_due_restore(tables, id).is_some() {
        return Some(RESTORING);
    }

    match next_step(tables, id)? {
        CheckpointStep::Begin | CheckpointStep::Save(_) => Some(SAVING),
        CheckpointStep::BeginRestore | CheckpointStep::Restore(_) => Some(RESTORING),
        CheckpointStep::Discard(_) => {
            tables.services().get(id).filter(|service| is_changing_image(service)).map(|_| SAVING)
        }
    }
}

/// Returns why a service's tasks are held for longer than it takes to copy or restore its volumes.
pub(crate) fn why_stuck(tables: &Tables, id: &ServiceId) -> Option<String> {
    let owner = other_with_due_restore(tables, id).unwrap_or(id);
    let failure = of(tables, owner)?.failure.as_ref()?;
    Some(format!("{}, which keeps failing: {failure}", why_held(tables, id)?))
}

/// Returns whether what a task writes may yet be undone.
pub(crate) fn is_on_trial(tables: &Tables, task: &Task) -> bool {
    of(tables, &task.service).is_some_and(|checkpoint| {
        checkpoint.phase == CheckpointPhase::Saved
            && *checkpoint.spec_hash == *task.spec_hash
            && !checkpoint.volumes.is_empty()
    })
}

/// An update whose only tasks cannot start beside their data, as on a drained node. Its volumes cannot move until it has
/// ended, so it must not wait.
pub(crate) struct StrandedUpdate<'a> {
    pub(crate) task: &'a Task,
    pub(crate) node: &'a Node,
    pub(crate) has_been_ready: bool,
}

pub(crate) fn stranded<'a>(tables: &'a Tables, service: &'a Service) -> Option<StrandedUpdate<'a>> {
    let checkpoint = of(tables, &service.id).filter(|checkpoint| checkpoint.spec_hash == service.spec_hash)?;
    let wanted = || tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running);
    if wanted().any(|task| task.status.state >= TaskState::Assigned && !task.status.state.is_final()) {
        return None;
    }

    let task = wanted().find(|task| task.spec_hash == service.spec_hash && task.status.state < TaskState::Assigned)?;
    let is_closed = |node: &Node| {
        let takes_task = node.spec.availability == Availability::Active && task.spec.placement.is_met_by(node);
        node.status.state == NodeState::Ready && !takes_task
    };
    let node = checkpoint.volumes.keys().filter_map(|id| tables.nodes().get(id)).find(|node| is_closed(node))?;

    Some(StrandedUpdate { task, node, has_been_ready: checkpoint.phase == CheckpointPhase::Obsolete })
}

/// Returns whether a service's new release has been let at its data, and has not been ready yet.
pub(crate) fn has_begun_trial(tables: &Tables, service: &Service) -> bool {
    let mut tasks = tables.tasks_of(&service.id).filter(|task| task.spec_hash == service.spec_hash);
    service.spec.lifecycle == ServiceLifecycle::Running
        && tasks.any(|task| task.desired >= TaskState::Running && is_on_trial(tables, task))
}

/// Returns whether an update must not complete, because that would give up the copy before the new release has been ready.
pub(crate) fn awaits_readiness(tables: &Tables, service: &Service) -> bool {
    let is_saved = of(tables, &service.id).is_some_and(|checkpoint| {
        checkpoint.phase == CheckpointPhase::Saved
            && checkpoint.spec_hash == service.spec_hash
            && !checkpoint.volumes.is_empty()
    });
    let has_done_its_work = |task: &Task| task.spec_hash == service.spec_hash && has_completed_unchecked(task);

    is_saved && !tables.tasks_of(&service.id).any(|task| has_done_its_work(task))
        || trial_without_replicas(tables, service).is_some()
}

/// Returns whether a task on trial has ended without a failure, as after `kill` or `hoist stop`, and cannot get ready any more.
pub(crate) fn has_ended_unready(tables: &Tables, task: &Task) -> bool {
    let has_ended = matches!(task.status.state, TaskState::Complete | TaskState::Shutdown);
    has_ended && task.desired == TaskState::Running && !has_completed_unchecked(task) && is_on_trial(tables, task)
}

/// For a program without a check, exiting with 0 is all the proof that there can be.
fn has_completed_unchecked(task: &Task) -> bool {
    task.status.state == TaskState::Complete && task.status.health == HealthState::None
}

/// Where the update of a service stands that a user has scaled to zero. Having no replica that fails proves nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TrialWithoutReplicas {
    /// The new release has not had the data. Its trial begins with the next replica.
    Postponed,
    /// The new release may have written, and will not get ready any more.
    Abandoned,
}

pub(crate) fn trial_without_replicas(tables: &Tables, service: &Service) -> Option<TrialWithoutReplicas> {
    if !service.spec.is_scaled_to_zero() || !is_changing_image(service) {
        return None;
    }

    let own = of(tables, &service.id).filter(|checkpoint| checkpoint.spec_hash == service.spec_hash);
    match own.map(|checkpoint| checkpoint.phase) {
        None | Some(CheckpointPhase::Saving | CheckpointPhase::Restoring) => Some(TrialWithoutReplicas::Postponed),
        Some(CheckpointPhase::Saved) => Some(TrialWithoutReplicas::Abandoned),
        Some(CheckpointPhase::Obsolete) => None,
    }
}

/// Returns the nodes on which a service's volumes are about to be restored.
pub(crate) fn nodes_to_restore<'a>(tables: &'a Tables, id: &ServiceId) -> impl Iterator<Item = &'a NodeId> + use<'a> {
    let is_due = is_restore_due(tables, id);
    of(tables, id).filter(|_| is_due).into_iter().flat_map(|checkpoint| checkpoint.volumes.keys())
}

/// Opens the ports of a service's tasks.
fn end_trial(tx: &mut Tx<'_>, id: &ServiceId) -> Result<(), StoreError> {
    let on_trial: Vec<TaskId> = tx.tasks_of(id).filter(|task| task.is_on_trial).map(|task| task.id.clone()).collect();
    on_trial.iter().try_for_each(|task| tx.modify::<Task>(task, |task| task.is_on_trial = false))
}

/// Returns the nodes on which a volume has a copy that may yet be restored.
pub(crate) fn nodes_with_copy<'a>(tables: &'a Tables, name: &'a str) -> impl Iterator<Item = &'a NodeId> {
    let checkpoints = tables.automation().into_iter().flat_map(|automation| automation.checkpoints.values());
    let copies = checkpoints.flat_map(|checkpoint| &checkpoint.volumes);
    copies.filter(move |(_, volumes)| volumes.iter().any(|volume| volume == name)).map(|(node, _)| node)
}

/// Returns whether a volume has a copy that may yet be restored.
pub(crate) fn covers(tables: &Tables, name: &str) -> bool {
    nodes_with_copy(tables, name).next().is_some()
}

/// Returns whether what is in a volume now may yet be undone.
pub(crate) fn is_provisional(tables: &Tables, name: &str) -> bool {
    let checkpoints = tables.automation().into_iter().flat_map(|automation| automation.checkpoints.values());
    let undecided = checkpoints
        .filter(|checkpoint| matches!(checkpoint.phase, CheckpointPhase::Saved | CheckpointPhase::Restoring));

    undecided.flat_map(|checkpoint| checkpoint.volumes.values().flatten()).any(|volume| volume == name)
}

/// Whether a task has passed its check, or has run for `monitor` without one. Its update may never complete, as when
/// another replica finds no node, and a later change must not undo what it has written meanwhile.
fn has_been_ready(tables: &Tables, task: &Task, monitor: Duration, now: Timestamp) -> bool {
    let status = &task.status;
    let Some(since) = status.running_since else { return false };

    if status.health != HealthState::None {
        true
    } else if status.state.is_final() {
        has_outlasted(status, monitor)
    } else {
        !status.is_restarting() && uptime(tables, task, since, monitor, now) == Uptime::Reached
    }
}

/// Makes the copies obsolete whose services have been ready, or else have completed their update. This belongs in
/// the transaction that records either, because the next one may remove the task.
pub(crate) fn note_readiness(tx: &mut Tx<'_>) -> Result<(), StoreError> {
    let Some(automation) = tx.automation().cloned() else { return Ok(()) };
    for (id, checkpoint) in automation
        .checkpoints
        .iter()
        .filter(|(_, saved)| matches!(saved.phase, CheckpointPhase::Saved | CheckpointPhase::Restoring))
    {
        let is_complete = tx.services().get(id).is_some_and(|service| {
            service.spec_hash == checkpoint.spec_hash
                && service.update.as_ref().is_some_and(|update| update.state == UpdateState::Completed)
        });
        let config = tx.services().get(id).map(|service| update_config(service)).unwrap_or_default();
        let (monitor, now) = (with_rollback(config).monitor, tx.now());
        let has_passed = tx.tasks_of(id).any(|task| {
            *task.spec_hash == *checkpoint.spec_hash
                && !checkpoint.earlier_tasks.contains(&task.id)
                && has_been_ready(tx, task, monitor, now)
        });
        if is_complete || has_passed {
            tx.modify::<Automation>(&automation.id, |automation| {
                automation.checkpoints.insert(id.clone(), checkpoint.clone().in_phase(CheckpointPhase::Obsolete));
            })?;
            end_trial(tx, id)?;
        }
    }
    Ok(())
}
