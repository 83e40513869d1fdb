//! The cluster's nodes as shown to users of the job queue.

use hoist_proto::spec::{Availability, JobState, NodeState, QueueNode};

use super::ControlApi;
use crate::jobs::QueuePassView;

impl ControlApi {
    /// Returns all nodes, with the resources that jobs use on them.
    pub fn queue_nodes(&self) -> Vec<QueueNode> {
        let now = self.inner.store.clock().now();
        self.inner.store.view(|tables| {
            let view = QueuePassView::of(tables, now, None);
            let mut nodes: Vec<QueueNode> = Vec::new();
            for (place, node) in view.nodes.iter().enumerate() {
                let description = &node.description;
                let is_there = node.status.state == NodeState::Ready;
                let takes = node.spec.availability == Availability::Active;
                let members = view.partitions.iter().filter(|(_, members)| members.get(place) == Some(&true));
                let mut shown = QueueNode {
                    name: node.display_name().to_owned(),
                    ready: is_there && takes,
                    drained: is_there && !takes,
                    nano_cpus: description.nano_cpus,
                    memory: description.memory,
                    partitions: members.map(|(partition, _)| partition.name.clone()).collect(),
                    features: node
                        .spec
                        .labels
                        .iter()
                        .filter(|(_, value)| *value == "true")
                        .map(|(name, _)| name.clone())
                        .collect(),
                    ..QueueNode::default()
                };
                for kind in &description.devices {
                    let count = u32::try_from(kind.devices.len()).unwrap_or(u32::MAX);
                    shown.devices.insert(kind.name.clone(), count);
                }
                for job in tables.jobs().iter().filter(|job| job.status.state == JobState::Running) {
                    let tasks = job.status.nodes.iter().filter(|id| **id == node.id).count() as u64;
                    shown.jobs += u32::from(tasks > 0);
                    shown.taken_nano_cpus += job.spec.each.nano_cpus.saturating_mul(tasks);
                    shown.taken_memory += job.spec.each.memory.saturating_mul(tasks);
                }
                nodes.push(shown);
            }
            nodes.sort_by(|one, other| one.name.cmp(&other.name));
            nodes
        })
    }
}
