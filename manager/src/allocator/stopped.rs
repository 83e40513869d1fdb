//! Finds the addresses of stopped compose containers. A container can only be started again with the addresses that it was
//! created with; with others it is replaced, and loses its files.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::Arc,
};

use hoist_proto::{
    id::{NetworkId, NodeId, ServiceId},
    spec::{Availability, NetworkAttachment, Task, TaskState},
};
use hoist_store::Tables;

use crate::tasks::is_lost;

/// A replica's number, or the node of a global service's task.
type SlotKey = (u32, Option<NodeId>);

/// The last task with a container in each slot; computed once for each service in a pass.
#[derive(Default)]
pub(super) struct StoppedTaskCache(HashMap<ServiceId, BTreeMap<SlotKey, Arc<Task>>>);

impl StoppedTaskCache {
    /// Returns the stopped task whose container this one can take over.
    pub(super) fn predecessor(&mut self, tables: &Tables, task: &Task) -> Option<Arc<Task>> {
        task.project.as_ref()?;
        let slots = self.0.entry(task.service.clone()).or_insert_with(|| {
            let has_run = |task: &&Arc<Task>| task.node.is_some() && !task.addresses.is_empty();
            let mut ran: Vec<_> = tables.tasks_of(&task.service).filter(has_run).collect();
            ran.sort_by_key(|task| task.meta.created);
            ran.into_iter().map(|task| (slot_of(task), task.clone())).collect()
        });
        let last = slots.get(&slot_of(task))?;
        let node = tables.nodes().get(last.node.as_ref()?)?;
        let is_stopped = last.status.state.is_final() && last.desired == TaskState::Shutdown && task.restarts == 0;
        let may_stay = !is_lost(tables, last) && node.spec.availability != Availability::Drain;
        (is_stopped && may_stay && last.spec_hash == task.spec_hash).then(|| last.clone())
    }
}

fn slot_of(task: &Task) -> SlotKey {
    (task.slot, task.node.clone().filter(|_| task.slot == 0))
}

/// Returns a request for the addresses that a task had on a network.
pub(super) fn addresses_of(task: &Task, network: &NetworkId) -> Option<NetworkAttachment> {
    let mut wanted = NetworkAttachment::default();
    for address in &task.addresses.iter().find(|given| given.network == *network)?.addresses {
        match address {
            IpAddr::V4(v4) => wanted.ipv4 = Some(*v4),
            IpAddr::V6(v6) => wanted.ipv6 = Some(*v6),
        }
    }
    Some(wanted)
}
