//! Copies and restores the volumes of services that are updated with `undo_data`.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::{
    id::{NodeId, ServiceId, TaskId},
    spec::{
        Automation, CheckpointPhase, ClaimScope, DataCheckpoint, DataKind, Mount, NodeState, Service, Task, TaskState,
        VolumeStep, VolumeStepError,
    },
};
use hoist_store::{StoreError, Tables, Tx};

use super::{ControlApi, ControlError, VolumeNodes, VolumeWorkError, notifications::change_automation};
use crate::{
    claims, hash,
    placement::{
        checkpoints::{self, CheckpointStep},
        inventory, moves,
        volumes::names_of,
    },
    rollback, tasks,
};

fn volumes_of(tables: &Tables, service: &Service) -> BTreeSet<String> {
    let named = service.spec.task.container.mounts.iter().filter_map(Mount::local_volume).map(str::to_owned);

    // What only some older release has mounted is not at stake, and its loss must not hold up a rollback.
    let previous_hash = service.previous.as_deref().map(hash::spec_hash);
    let counts = |task: &Task| {
        let hash = &*task.spec_hash;
        !task.status.state.is_final() || hash == service.spec_hash || Some(hash) == previous_hash.as_deref()
    };
    let tasks = tables.tasks_of(&service.id).filter(|task| counts(task));
    named.chain(tasks.flat_map(|task| names_of(tables, task))).collect()
}

/// Returns the service to its earlier definition, unless it has changed meanwhile.
fn roll_back(tx: &mut Tx<'_>, id: &ServiceId, spec_hash: &str, why: String) -> Result<(), StoreError> {
    let service = tx.services().get(id).filter(|service| service.spec_hash == spec_hash);
    let Some((service, previous)) = service.and_then(|service| Some((service, service.previous.clone()?))) else {
        return Ok(());
    };
    let changed = tasks::rolled_back(service, *previous, tx.now(), why);
    rollback::store(tx, changed)
}

fn give_up(tx: &mut Tx<'_>, id: &ServiceId, spec_hash: &str, why: &str) -> Result<(), ControlError> {
    Ok(roll_back(tx, id, spec_hash, format!("cannot copy its volumes for undo_data: {why}"))?)
}

/// Gives up the copies of a volume on lost nodes, because a backup has taken its place. An update that was undecided is
/// rolled back: the new release must not get the restored data without a copy.
pub(super) fn forget_lost_copies(tx: &mut Tx<'_>, volume: &str) -> Result<(), StoreError> {
    let Some(automation) = tx.automation().cloned() else { return Ok(()) };
    for (id, before) in &automation.checkpoints {
        let mut checkpoint = before.clone();
        for (node, volumes) in &mut checkpoint.volumes {
            if tx.nodes().get(node).is_none_or(|node| node.status.state == NodeState::Down) {
                volumes.retain(|name| name != volume);
            }
        }
        if checkpoint == *before {
            continue;
        }

        if matches!(checkpoint.phase, CheckpointPhase::Saving | CheckpointPhase::Saved) {
            let why = format!("its node was lost, and volume {volume} was restored from a backup");
            roll_back(tx, id, &checkpoint.spec_hash, why)?;
        }

        checkpoint.volumes.retain(|_, volumes| !volumes.is_empty());
        checkpoint.failure = None;
        tx.modify::<Automation>(&automation.id, |automation| {
            automation.checkpoints.insert(id.clone(), checkpoint);
        })?;
    }
    Ok(())
}

/// Returns a checkpoint's volumes by the nodes that have them now. A machine that was removed, and has joined again, is
/// another node with the same copies. So a restore waits for it, as long as a service expects its data.
fn present_places(
    tables: &Tables,
    checkpoint: &DataCheckpoint,
    restores: bool,
) -> Result<BTreeMap<NodeId, Vec<String>>, ControlError> {
    let mut places: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    for (recorded, volumes) in &checkpoint.volumes {
        for volume in volumes {
            let claims = claims::on_source(tables, volume);
            let mut nodes = std::iter::once(recorded).chain(claims.iter().map(|record| &record.node));

            match nodes.find(|node| tables.nodes().get(node).is_some()) {
                Some(node) => places.entry(node.clone()).or_default().push(volume.clone()),
                None if restores && !claims.is_empty() => {
                    return Err(ControlError::Precondition(format!(
                        "volume {volume} was on a node that was removed (join it again; or restore it: hoist backup \
                         restore {volume}; or start without it: hoist volume forget {volume})"
                    )));
                }
                None => {}
            }
        }
    }
    Ok(places)
}

/// Stops the service, and records the phase in which its tasks wait.
fn stop(tx: &mut Tx<'_>, id: &ServiceId, checkpoint: DataCheckpoint) -> Result<(), ControlError> {
    checkpoint.volumes.iter().try_for_each(|(node, volumes)| moves::stop_users(tx, node, volumes))?;
    change_automation(tx, |automation| drop(automation.checkpoints.insert(id.clone(), checkpoint)))
}

fn begin(tx: &mut Tx<'_>, service: &Service) -> Result<(), ControlError> {
    let mut volumes: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    for name in volumes_of(tx, service) {
        if moves::move_of(tx, &name).is_some() {
            return Err(ControlError::Precondition(format!("volume {name} is being moved")));
        }
        let other = moves::users(tx, &name).find(|user| user.id != service.id).map(|user| user.spec.name.clone());
        if let Some(other) = other {
            return give_up(tx, &service.id, &service.spec_hash, &format!("service {other} mounts volume {name} too"));
        }
        inventory::holders(tx, &name).for_each(|node| volumes.entry(node.clone()).or_default().push(name.clone()));
    }

    let scope = ClaimScope::of_service(&service.spec);
    for record in claims::of_service(tx, &service.spec.name) {
        let anonymous =
            record.claim.data.iter().filter(|data| data.kind == DataKind::AnonymousVolume && scope.covers(data));
        anonymous.for_each(|data| volumes.entry(record.node.clone()).or_default().push(data.source.clone()));
    }

    let is_placed = |task: &Task| task.status.state >= TaskState::Assigned;
    let checkpoint = DataCheckpoint {
        id: TaskId::random().to_string(),
        spec_hash: service.spec_hash.clone(),
        volumes,
        earlier_tasks: tx.tasks_of(&service.id).filter(|task| is_placed(task)).map(|task| task.id.clone()).collect(),
        phase: CheckpointPhase::Saving,
        failure: None,
    };
    stop(tx, &service.id, checkpoint)
}

/// The first step stops the service, so it waits until the new release could start.
fn has_due_step(tables: &Tables, id: &ServiceId) -> bool {
    let is_early = || {
        tables.services().get(id).is_some_and(|service| {
            tasks::release::awaits_dependencies(tables, service)
                || checkpoints::trial_without_replicas(tables, service).is_some()
        })
    };
    checkpoints::next_step(tables, id).is_some_and(|step| step != CheckpointStep::Begin || !is_early())
}

impl ControlApi {
    /// Returns the services for which [`Self::advance_checkpoint`] has something to do.
    pub fn services_with_checkpoint_work(&self) -> BTreeSet<ServiceId> {
        self.inner.store.view(|tables| {
            let saved = tables.automation().into_iter().flat_map(|automation| automation.checkpoints.keys());
            let all = tables
                .services()
                .iter()
                .filter(|service| service.spec.follow.is_some())
                .map(|service| &service.id)
                .chain(saved);
            all.filter(|id| has_due_step(tables, id)).cloned().collect()
        })
    }

    /// Returns whether [`Self::advance_checkpoint`] has something to do for this service.
    pub fn has_checkpoint_work(&self, id: &ServiceId) -> bool {
        self.inner.store.view(|tables| has_due_step(tables, id))
    }

    /// Records why a service's step keeps failing, for the commands and the tasks that wait for it.
    pub async fn note_checkpoint_failure(&self, id: &ServiceId, why: &str) -> Result<(), ControlError> {
        let update = self.inner.store.update(|tx| {
            let Some(checkpoint) = checkpoints::of(tx, id).filter(|known| known.failure.as_deref() != Some(why)) else {
                return Ok(());
            };

            let failing = DataCheckpoint { failure: Some(why.to_owned()), ..checkpoint.clone() };
            change_automation(tx, |automation| drop(automation.checkpoints.insert(id.clone(), failing)))
        });
        update.await
    }

    /// Takes the next step for a service. It can be repeated after an error.
    pub async fn advance_checkpoint(&self, id: &ServiceId, nodes: &impl VolumeNodes) -> Result<(), VolumeWorkError> {
        let Some(step) = self.inner.store.view(|tables| checkpoints::next_step(tables, id)) else { return Ok(()) };
        let mut refusal = None;
        if let CheckpointStep::Save(checkpoint)
        | CheckpointStep::Restore(checkpoint)
        | CheckpointStep::Discard(checkpoint) = &step
        {
            let restores = matches!(step, CheckpointStep::Restore(_));
            for (node, volumes) in &self.inner.store.view(|tables| present_places(tables, checkpoint, restores))? {
                self.wait_for_stopping_users(node, volumes).await?;
                // The last report of a task may show that it has been ready after all.
                if self.inner.store.view(|tables| checkpoints::next_step(tables, id)).as_ref() != Some(&step) {
                    return Ok(());
                }
                let (id, volumes) = (checkpoint.id.clone(), volumes.clone());
                if matches!(step, CheckpointStep::Save(_)) {
                    match nodes.step(node, VolumeStep::SaveCheckpoint { id, volumes }).await {
                        Err(error @ VolumeStepError::Refused { .. }) => refusal = Some(error.to_string()),
                        saved => saved?,
                    }
                } else {
                    nodes.step(node, VolumeStep::EndCheckpoint { id, volumes, restores }).await?;
                }
            }
        }
        let update = self.inner.store.update(|tx| match checkpoints::next_step(tx, id).filter(|now| *now == step) {
            None => Ok(()),
            Some(CheckpointStep::Begin) => tx.services().get(id).cloned().map_or(Ok(()), |service| begin(tx, &service)),
            Some(CheckpointStep::Save(checkpoint)) => match &refusal {
                Some(why) => give_up(tx, id, &checkpoint.spec_hash, why),
                None => change_automation(tx, |automation| {
                    automation.checkpoints.insert(id.clone(), checkpoint.in_phase(CheckpointPhase::Saved));
                }),
            },
            Some(CheckpointStep::BeginRestore) => match checkpoints::of(tx, id).cloned() {
                Some(saved) => stop(tx, id, saved.in_phase(CheckpointPhase::Restoring)),
                None => Ok(()),
            },
            Some(CheckpointStep::Restore(_) | CheckpointStep::Discard(_)) => {
                change_automation(tx, |automation| drop(automation.checkpoints.remove(id)))
            }
        });
        Ok(update.await?)
    }
}
