//! A service's slots, and the tasks in them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use hoist_proto::{
    id::NodeId,
    spec::{Availability, NodeState, Service, Task, TaskState},
};
use hoist_scheduler::{TaskRequirements, fits};
use hoist_store::Tables;

use super::{
    decide::{ReconcileContext, is_done},
    run::MAX_STEPS_PER_TRANSACTION,
};
use crate::tasks::{is_lost, is_unreachable, new_task, release::is_abandoned};

/// A position in a service that one task fills at a time.
#[derive(Debug, Clone)]
pub(crate) struct ServiceSlot {
    pub(crate) number: u32,
    /// The node, for a global service.
    pub(crate) node: Option<NodeId>,
    /// Whether the service needs a task in this slot.
    pub(crate) wanted: bool,
    /// All tasks of the slot, oldest first. Abandoned ones come before the others, as no successor builds on them.
    pub(crate) tasks: Vec<Arc<Task>>,
}

impl ServiceSlot {
    /// Returns the tasks that should run or have run to their end, newest last.
    pub(crate) fn live<'a>(
        &'a self,
        tables: &Tables,
        service: &Service,
    ) -> impl DoubleEndedIterator<Item = &'a Arc<Task>> {
        let is_there = |task: &&Arc<Task>| !is_lost(tables, task) || is_done(service, task);
        self.tasks.iter().filter(|task| task.desired <= TaskState::Running).filter(is_there)
    }

    /// Whether this is a global service's slot on a node that is down. It stays as it is until the node comes back.
    pub(crate) fn is_on_lost_node(&self, tables: &Tables) -> bool {
        self.node
            .as_ref()
            .and_then(|id| tables.nodes().get(id))
            .is_some_and(|node| node.status.state == NodeState::Down)
    }

    /// Returns a task that is being stopped or removed: until it is gone, it holds the slot's name, ports and volumes.
    pub(crate) fn leaving<'a>(&'a self, tables: &Tables) -> Option<&'a Arc<Task>> {
        self.tasks.iter().find(|task| {
            task.node.is_some()
                && !is_lost(tables, task)
                && match task.desired {
                    TaskState::Remove => task.status.state != TaskState::Remove,
                    desired => desired > TaskState::Running && !task.status.state.is_final(),
                }
        })
    }
}

fn oldest_first(slot: &mut ServiceSlot) {
    slot.tasks.sort_by_key(|task| (!is_abandoned(task), task.meta.created, task.meta.version, task.id.clone()));
}

/// Returns the slots of a replicated service: those that have tasks, and as many of the empty ones as one pass fills.
/// Later passes fill the others.
pub(crate) fn replicated(tables: &Tables, service: &Service, replicas: u32) -> Vec<ServiceSlot> {
    let empty =
        |number| ServiceSlot { number, node: None, wanted: service.spec.has_slot(number, replicas), tasks: Vec::new() };
    let mut slots: BTreeMap<u32, ServiceSlot> = BTreeMap::new();
    for task in tables.tasks_of(&service.id) {
        slots.entry(task.slot).or_insert_with(|| empty(task.slot)).tasks.push(task.clone());
    }
    let free =
        service.spec.slots(replicas).filter(|number| !slots.contains_key(number)).take(MAX_STEPS_PER_TRANSACTION + 1);
    let free: Vec<ServiceSlot> = free.map(empty).collect();
    slots.extend(free.into_iter().map(|slot| (slot.number, slot)));
    let mut slots: Vec<ServiceSlot> = slots.into_values().collect();
    slots.iter_mut().for_each(oldest_first);
    slots
}

/// Returns the slots of a global service: one on each suitable node.
pub(crate) fn global(context: &mut ReconcileContext<'_>, service: &Service) -> Vec<ServiceSlot> {
    let tables = context.tables;
    let mut slots: BTreeMap<NodeId, ServiceSlot> = BTreeMap::new();
    let needs = TaskRequirements::of(&new_task(service, 0, None, (context.new_id)()));
    // A task keeps its device, even if the device is set aside or its driver does not respond.
    let with_devices = needs.without_devices();
    let with_tasks: BTreeSet<&NodeId> = tables.tasks_of(&service.id).filter_map(|task| task.node.as_ref()).collect();
    let done = tables.tasks_of(&service.id).filter(|task| is_done(service, task));
    let done: BTreeSet<&NodeId> = done.filter_map(|task| task.node.as_ref()).collect();
    let away =
        tables.tasks_of(&service.id).filter(|task| task.desired <= TaskState::Running && is_unreachable(tables, task));
    let away: BTreeSet<&NodeId> = away.filter_map(|task| task.node.as_ref()).collect();
    for node in tables.nodes().iter() {
        let keeps = node.spec.availability == Availability::Pause || node.status.state == NodeState::Unknown;
        let has = with_tasks.contains(&node.id);
        let suits = fits(if has { &with_devices } else { &needs }, node);
        let up = node.status.state == NodeState::Ready;
        // A task that has run to its end there does not run again when the node comes back.
        let rests = !up || node.spec.availability == Availability::Drain;
        let wanted = (suits && (up || away.contains(&node.id))) || (keeps && has) || (rests && done.contains(&node.id));
        if wanted || has {
            slots.insert(
                node.id.clone(),
                ServiceSlot { number: 0, node: Some(node.id.clone()), wanted, tasks: Vec::new() },
            );
        }
    }
    for task in tables.tasks_of(&service.id) {
        let Some(node) = &task.node else { continue };
        // The node was removed, so no task is wanted there.
        let gone = || ServiceSlot { number: 0, node: Some(node.clone()), wanted: false, tasks: Vec::new() };
        slots.entry(node.clone()).or_insert_with(gone).tasks.push(task.clone());
    }
    let mut slots: Vec<ServiceSlot> = slots.into_values().collect();
    slots.iter_mut().for_each(oldest_first);
    slots
}
