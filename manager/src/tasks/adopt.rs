//! Gives a slot a task for a container that exists already, without touching that container.

use std::collections::{BTreeMap, BTreeSet};

use hoist_proto::{
    id::{ServiceId, TaskId},
    spec::{RecordMeta, Task, TaskState},
};
use hoist_store::{StoreError, Tables, Tx};

use super::release::is_abandoned;

/// Returns the newest task of each slot, without those that are being removed.
pub(crate) fn newest_by_slot<'a>(tables: &'a Tables, service: &ServiceId) -> BTreeMap<u32, &'a Task> {
    let rank =
        |task: &Task| (task.desired <= TaskState::Running, !is_abandoned(task), task.meta.created, task.meta.version);

    let mut newest: BTreeMap<u32, &Task> = BTreeMap::new();
    for task in tables.tasks_of(service).filter(|task| task.desired != TaskState::Remove) {
        let slot = newest.entry(task.slot.max(1)).or_insert(task);
        if rank(task) > rank(slot) {
            *slot = task;
        }
    }
    newest
}

/// Returns the numbers that a service with these slots skips.
pub(crate) fn vacant_slots(filled: &BTreeSet<u32>) -> Vec<u32> {
    (1..filled.last().copied().unwrap_or(0)).filter(|slot| !filled.contains(slot)).collect()
}

/// Ends the tasks of a slot, and adds a copy of `task` that has adopted the container in its status.
pub(crate) fn adopt(tx: &mut Tx<'_>, task: Task) -> Result<(), StoreError> {
    let in_slot = tx.tasks_of(&task.service).filter(|other| other.slot == task.slot);
    let wanted: Vec<TaskId> =
        in_slot.filter(|other| other.desired <= TaskState::Running).map(|other| other.id.clone()).collect();
    for id in &wanted {
        tx.modify::<Task>(id, |other| other.desired = TaskState::Shutdown)?;
    }

    let adopted = task.status.container_id.clone();
    tx.put(Task { id: TaskId::random(), meta: RecordMeta::default(), adopted, ..task })
}

/// Lets a task's container stay although its service has changed. The next `up` compares it with the file again.
pub(crate) fn keep_container(tx: &mut Tx<'_>, id: &TaskId) -> Result<(), StoreError> {
    let Some(task) = tx.get::<Task>(id).cloned() else { return Ok(()) };
    let Some(service) = tx.services().get(&task.service).cloned() else { return Ok(()) };
    adopt(tx, Task { spec_hash: (&service.spec_hash).into(), ..(*task).clone() })?;

    // Nothing has happened for which a dependent would have to restart.
    let name = &service.spec.name;
    let dependents = tx.dependents_of(name).flat_map(|dependent| tx.tasks_of(&dependent.id));
    let restarting: Vec<TaskId> =
        dependents.filter(|other| other.started_with.contains_key(name)).map(|other| other.id.clone()).collect();
    for id in &restarting {
        tx.modify::<Task>(id, |other| drop(other.started_with.insert(name.clone(), service.spec_hash.clone())))?;
    }
    Ok(())
}

/// Lets a task's container keep running although a dependency with `restart: true` has changed.
pub(crate) fn skip_restart(tx: &mut Tx<'_>, id: &TaskId) -> Result<(), StoreError> {
    let service = tx.get::<Task>(id).and_then(|task| tx.services().get(&task.service));
    let with = service.map(|service| super::started_with(tx, service)).unwrap_or_default();
    tx.modify::<Task>(id, |task| task.started_with = with)
}
