//! The cluster's nodes as users and admins of the job queue know them.

use std::collections::BTreeMap;

use hoist_proto::spec::{Availability, DeviceCounts, Node, NodeState, QueueCaller, QueueNode, QueueNodeChange};
use hoist_scheduler::holds_devices;
use hoist_store::Tables;

use super::ControlApi;
use crate::{
    control::ControlError,
    jobs::{QueuePassView, health, is_admin},
};

/// The node label with the reason for which an admin has paused it.
const PAUSE_REASON_LABEL: &str = "hoist.pause-reason";

impl ControlApi {
    /// Returns all nodes, with the resources that jobs use on them.
    pub fn queue_nodes(&self) -> Vec<QueueNode> {
        let now = self.inner.store.clock().now();
        self.inner.store.view(|tables| {
            let view = QueuePassView::with_waiting(tables, now, &[]);
            let bookings = view.input().bookings;
            let mut nodes: Vec<QueueNode> = Vec::new();
            for ((place, node), load) in view.nodes.iter().enumerate().zip(view.loads(tables)) {
                let description = &node.description;
                let is_there = node.status.state == NodeState::Ready;
                let takes = node.spec.availability == Availability::Active && node.status.fault.is_none();
                let members = view.partitions.iter().filter(|(_, members)| members.get(place) == Some(&true));
                let mut shown = QueueNode {
                    name: node.display_name().to_owned(),
                    ready: is_there && takes,
                    drained: is_there && !takes,
                    nano_cpus: description.nano_cpus,
                    memory: description.memory,
                    partitions: members.map(|(partition, _)| partition.name.clone()).collect(),
                    reservations: bookings
                        .iter()
                        .filter(|one| one.nodes.contains(&place))
                        .map(|one| one.name.clone())
                        .collect(),
                    features: node
                        .spec
                        .labels
                        .iter()
                        .filter(|(_, value)| *value == "true")
                        .map(|(name, _)| name.clone())
                        .collect(),
                    gres: gres(tables, node, &load.blocked_gpus),
                    blocked_gpus: load.blocked_gpus,
                    jobs: load.jobs,
                    taken_nano_cpus: load.amount.nano_cpus,
                    taken_memory: load.amount.memory,
                    reason: reason(node),
                    ..QueueNode::default()
                };
                for kind in &description.devices {
                    let count = u32::try_from(kind.devices.len()).unwrap_or(u32::MAX);
                    shown.devices.insert(kind.name.clone(), count);
                }
                nodes.push(shown);
            }
            nodes.sort_by(|one, other| one.name.cmp(&other.name));
            nodes
        })
    }

    /// Makes a node accept no new jobs, or accept them again. Jobs that run there continue.
    ///
    /// # Errors
    /// Fails for callers who are not admins, and unless exactly one node has this name.
    #[hoist_toolbox::boxed]
    pub async fn pause_queue_node(
        &self,
        caller: QueueCaller,
        name: &str,
        change: QueueNodeChange,
    ) -> Result<(), ControlError> {
        self.inner
            .store
            .update(|tx| {
                if !is_admin(tx, &caller) {
                    return Err(ControlError::Forbidden("only an admin can drain or resume a node".into()));
                }
                let named = tx.nodes().iter().filter(|node| node.display_name() == name || node.id.as_str() == name);
                let named: Vec<_> = named.map(|node| node.id.clone()).collect();
                let [id] = named.as_slice() else {
                    return Err(ControlError::invalid(format!(
                        "{} nodes are named {name:?}; see sinfo -N",
                        named.len()
                    )));
                };
                if !change.paused {
                    health::set_fault(tx, id, None)?;
                }
                tx.modify::<Node>(id, |node| {
                    node.spec.labels.remove(PAUSE_REASON_LABEL);
                    node.spec.availability = if change.paused { Availability::Pause } else { Availability::Active };
                    if change.paused && !change.reason.is_empty() {
                        node.spec.labels.insert(PAUSE_REASON_LABEL.into(), change.reason.clone());
                    }
                })?;
                Ok(())
            })
            .await
    }
}

/// Returns why a node takes no jobs: an admin's reason, its fault, or both.
fn reason(node: &Node) -> String {
    let of_admin = node.spec.labels.get(PAUSE_REASON_LABEL).filter(|_| node.spec.availability != Availability::Active);
    let of_fault = node.status.fault.as_ref().map(|fault| &fault.reason);
    of_admin.into_iter().chain(of_fault).cloned().collect::<Vec<_>>().join("; ")
}

/// Counts a node's devices by the names with which `--gres` requests them.
fn gres(tables: &Tables, node: &Node, blocked: &[String]) -> BTreeMap<String, DeviceCounts> {
    let assigned: Vec<_> =
        tables.active_tasks_on(&node.id).filter(|task| holds_devices(task)).flat_map(|task| &task.devices).collect();
    let mut counts: BTreeMap<String, DeviceCounts> = BTreeMap::new();
    for kind in &node.description.devices {
        let class = kind.name.rsplit('/').next().unwrap_or(&kind.name);
        for device in &kind.devices {
            let name = short_model(&device.facts.model).map_or(class.to_owned(), |model| format!("{class}:{model}"));
            let is_assigned = assigned.iter().any(|one| one.kind == kind.name && one.name == device.name);
            let is_blocked = blocked.contains(&format!("{}={}", kind.name, device.name));
            let counts = counts.entry(name).or_default();
            counts.total += 1;
            counts.used += u32::from(is_assigned || is_blocked || !device.held.is_empty());
        }
    }
    counts
}

/// Returns the word that identifies a model: its first one with a digit, joined to the one before if it is a number.
fn short_model(model: &str) -> Option<String> {
    let words: Vec<&str> = model.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let at = words.iter().position(|word| word.contains(|c: char| c.is_ascii_digit()))?;
    let from = if words[at].parse::<u32>().is_ok() { at.checked_sub(1)? } else { at };
    Some(words[from..=at].concat().to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn models_are_shortened_to_a_word_that_requests_them() {
        let short = ["NVIDIA A100-SXM4-80GB", "NVIDIA GeForce RTX 4090", "Radeon Pro"].map(short_model);
        assert_eq!(short, [Some("a100".into()), Some("rtx4090".into()), None]);
    }
}
