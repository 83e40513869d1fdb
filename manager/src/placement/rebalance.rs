//! Chooses the tasks that should move to nodes that have fewer.

use std::collections::BTreeMap;

use hoist_proto::{
    id::{NodeId, TaskId},
    spec::{NodeState, Service, Task, TaskState, UpdateState, UpdateStatus},
};
use hoist_scheduler::{SchedulerSnapshot, TaskRequirements, fits};
use hoist_store::{StoreError, Tables, Tx};

use super::{affinity::is_bound_to_nodes, bridges};
use crate::marks::MOVED_SPEC_HASH;

/// Marks tasks of a service for replacement, as in an update; the scheduler then places the new tasks on nodes that
/// have fewer. Returns the number of marked tasks.
pub(crate) fn rebalance(tx: &mut Tx<'_>, service: &Service) -> Result<usize, StoreError> {
    let moves = surplus(tx, service);
    if moves.is_empty() {
        return Ok(0);
    }
    for id in &moves {
        // With this digest, the task no longer matches the service's definition.
        tx.modify::<Task>(id, |task| task.spec_hash = MOVED_SPEC_HASH.into())?;
    }
    let started = tx.now();
    tx.modify::<Service>(&service.id, |service| {
        let message = format!("{} tasks are moving to other nodes", moves.len());
        service.update = Some(UpdateStatus { state: UpdateState::Updating, started, completed: None, message });
    })?;
    Ok(moves.len())
}

/// Returns tasks on nodes that have more than their share, as many as other nodes lack and have room for.
fn surplus(tables: &Tables, service: &Service) -> Vec<TaskId> {
    let probe = tables.tasks_of(&service.id).find(|task| task.desired == TaskState::Running).cloned();
    // A task that is bound to its data or to another container would return to where it is.
    let is_free = |task: &Task| !is_bound_to_nodes(tables, task) && bridges::neighbours(tables, task).is_empty();
    let Some(probe) = probe.filter(|task| is_free(task)) else { return Vec::new() };
    let needs = TaskRequirements::of(&probe);
    let mut counts: BTreeMap<NodeId, Vec<TaskId>> = tables
        .nodes()
        .iter()
        .filter(|node| node.status.state == NodeState::Ready && fits(&needs, node))
        .map(|node| (node.id.clone(), Vec::new()))
        .collect();
    for task in tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running) {
        if let Some(tasks) = task.node.as_ref().and_then(|node| counts.get_mut(node)) {
            tasks.push(task.id.clone());
        }
    }
    let mut snapshot = SchedulerSnapshot::of(tables);
    let mut moves = Vec::new();
    loop {
        let fewest = counts.values().map(Vec::len).min();
        let most = counts.iter().max_by_key(|(_, tasks)| tasks.len()).map(|(id, tasks)| (id.clone(), tasks.len()));
        let (Some(few), Some((from, many))) = (fewest, most) else { return moves };
        if many <= few + 1 {
            return moves;
        }
        let Some(task) = counts.get_mut(&from).and_then(Vec::pop) else { return moves };
        // Check the placement as the scheduler would: moving a task is pointless if the target node has no room.
        snapshot.apply_task_change(&task, None);
        let anew = Task { id: TaskId::random(), node: None, devices: Vec::new(), ..Task::clone(&probe) };
        let to = match snapshot.place(&anew) {
            Ok(placed) if placed.node != from => placed.node,
            _ => return moves,
        };
        // If the target node also has to give up tasks, this task is moved last.
        counts.entry(to).or_default().insert(0, task.clone());
        moves.push(task);
    }
}
