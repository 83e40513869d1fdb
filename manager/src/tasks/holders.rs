//! Tells the containers that fill a service's slots from those of replaced tasks, which stay only to be looked at.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use hoist_proto::{
    id::{NodeId, ServiceId},
    spec::{Task, TaskState},
};
use hoist_store::Tables;

use super::release::{is_abandoned, is_rolled_back};

/// A container that was created for a slot.
#[derive(Debug, Clone, Copy)]
pub struct SlotContainer<'a> {
    pub id: &'a str,
    pub name: &'a str,
    pub node: &'a NodeId,
    pub slot: u32,
}

/// A slot's number, and its node if the service is global.
type SlotKey = (u32, Option<NodeId>);

fn slot_key(slot: u32, node: Option<&NodeId>) -> SlotKey {
    (slot, node.filter(|_| slot == 0).cloned())
}

/// The tasks that fill the slots of one service.
#[derive(Debug)]
pub struct SlotHolders {
    /// The tasks that should run; if there is none, the last one that had a container.
    slots: BTreeMap<SlotKey, Vec<Arc<Task>>>,
    /// The containers of all tasks. Others may only have copied a task's labels.
    container_ids: BTreeSet<String>,
    /// Those of a release that was rolled back. If the service is stopped, no task has taken their place yet.
    rolled_back_ids: BTreeSet<String>,
}

impl SlotHolders {
    pub fn of(tables: &Tables, service: &ServiceId) -> Self {
        let is_wanted = |task: &Arc<Task>| task.desired <= TaskState::Running;

        let mut slots: BTreeMap<SlotKey, Vec<Arc<Task>>> = BTreeMap::new();
        for task in tables.tasks_of(service).filter(|task| is_wanted(task) || task.status.container_id.is_some()) {
            slots.entry(slot_key(task.slot, task.node.as_ref())).or_default().push(task.clone());
        }

        for tasks in slots.values_mut() {
            if tasks.iter().any(is_wanted) {
                tasks.retain(is_wanted);
            } else {
                let last =
                    tasks.drain(..).max_by_key(|task| (!is_abandoned(task), task.meta.created, task.meta.version));
                tasks.extend(last);
            }
        }

        let container_ids = tables.tasks_of(service).filter_map(|task| task.status.container_id.clone()).collect();

        let restored = tables.services().get(service).filter(|service| is_rolled_back(service));
        let is_withdrawn =
            |task: &&Arc<Task>| !is_wanted(task) && restored.is_some_and(|service| task.spec_hash != service.spec_hash);
        let withdrawn = slots.values().flatten().filter(is_withdrawn);
        let rolled_back_ids = withdrawn.filter_map(|task| task.status.container_id.clone()).collect();

        Self { slots, container_ids, rolled_back_ids }
    }

    /// Returns whether a container has a release that was rolled back, although it is still the last of its slot.
    pub fn is_rolled_back(&self, container_id: &str) -> bool {
        self.rolled_back_ids.contains(container_id)
    }

    /// Returns the task that has taken a container's place, or is waiting for a node to do so.
    pub fn successor_of(&self, container: SlotContainer<'_>) -> Option<&Arc<Task>> {
        if !self.container_ids.contains(container.id) {
            return None;
        }

        // A project's next task on the same node takes over the container with its name.
        let has_container = |task: &Arc<Task>| {
            task.status.container_id.as_deref() == Some(container.id)
                || task.name == container.name && task.node.as_ref() == Some(container.node)
        };

        let holders = self.slots.get(&slot_key(container.slot, Some(container.node)))?;
        holders.first().filter(|_| !holders.iter().any(has_container))
    }
}
