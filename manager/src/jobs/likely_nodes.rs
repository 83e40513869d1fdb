//! Guesses where a waiting job will start, so that its image can be there before it.

use std::{collections::BTreeMap, sync::Arc};

use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    spec::{Availability, Job, Node, NodeState},
};
use hoist_store::Tables;

use crate::placement::partitions::members;

/// Returns the nodes that meet a job's constraints, those whose jobs end soonest first.
pub(crate) fn likely_nodes(tables: &Tables, job: &Job) -> Vec<Node> {
    let partition = tables.queue().and_then(|queue| queue.spec.partition(job.spec.partition.as_deref()));
    let constraints = [partition.map_or(&[][..], |partition| &partition.constraints), &job.spec.constraints].concat();
    let needs_devices = !job.spec.each.all_requests().is_empty();
    let is_usable = |node: &&Arc<Node>| {
        node.status.state == NodeState::Ready
            && node.spec.availability == Availability::Active
            && node.status.fault.is_none()
            && (!needs_devices || !node.description.devices.is_empty())
    };
    let usable: Vec<Arc<Node>> = tables.nodes().iter().filter(is_usable).cloned().collect();
    let mut next_end: BTreeMap<&NodeId, Timestamp> = BTreeMap::new();
    for running in tables.job_index().running() {
        let end = running.ends_by().unwrap_or(Timestamp::MAX);
        for node in &running.status.nodes {
            next_end.entry(node).and_modify(|next| *next = end.min(*next)).or_insert(end);
        }
    }
    let meeting = usable.iter().zip(members(&usable, &constraints)).filter(|(_, meets)| *meets);
    let mut nodes: Vec<Node> = meeting.map(|(node, _)| Node::clone(node)).collect();
    nodes.sort_by_key(|node| next_end.get(&node.id).copied());
    nodes
}
