//! Explains why a task is on its node, or why it waits.

use hoist_proto::spec::Task;
use serde::Serialize;

use crate::{
    SchedulerSnapshot, TaskRequirements,
    filter::{NODE_FILTERS, NoSuitableNode, NodeFilterKind, first_failed},
};

/// The scheduler's assessment of every node for one task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PlacementExplanation {
    /// The suitable nodes, best first; only the first ones are listed.
    pub suitable: Vec<CandidateNode>,
    pub suitable_count: usize,
    /// The conditions that excluded nodes.
    pub refused: Vec<FilterRejection>,
}

/// A suitable node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CandidateNode {
    pub node: String,
    pub hostname: String,
    /// The number of tasks of the same service on it.
    pub tasks_of_service: u32,
    pub tasks: u32,
    pub free_memory: u64,
}

/// A condition, and the nodes that do not meet it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FilterRejection {
    pub reason: String,
    pub nodes: Vec<String>,
}

/// Maximum number of nodes that are listed by name.
const MAX_LISTED_NODES: usize = 10;

impl SchedulerSnapshot {
    /// Assesses every node as if the task were to be placed now. The resources that the task already uses count as
    /// free.
    pub fn explain(&self, task: &Task) -> PlacementExplanation {
        let mut without = self.clone();
        without.apply_task_change(&task.id, None);
        let needs = TaskRequirements::of(task);
        let all = [NodeFilterKind::Presence, NodeFilterKind::Fitness, NodeFilterKind::Room];
        let mut refused: Vec<Vec<String>> = vec![Vec::new(); NODE_FILTERS.len()];
        let mut suitable = Vec::new();
        for (index, state) in (0_u32..).zip(&without.nodes) {
            let mine = without.mine(&task.service, index);
            let hostname = state.node.description.hostname.clone();
            match first_failed(&all, &needs, state, mine) {
                Some(first) => refused[first].push(hostname),
                None => suitable.push(CandidateNode {
                    node: state.node.id.to_string(),
                    hostname,
                    tasks_of_service: mine,
                    tasks: state.tasks,
                    free_memory: state.node.description.memory.saturating_sub(state.memory),
                }),
            }
        }
        suitable.sort_by_key(|one| (one.tasks_of_service, one.tasks, std::cmp::Reverse(one.free_memory)));
        let suitable_count = suitable.len();
        suitable.truncate(MAX_LISTED_NODES);
        let refused = refused.into_iter().enumerate().filter(|(_, nodes)| !nodes.is_empty()).map(|(at, mut nodes)| {
            let mut counts = vec![0; NODE_FILTERS.len()];
            counts[at] = u32::try_from(nodes.len()).unwrap_or(u32::MAX);
            let reason = NoSuitableNode::new(&needs, &counts).reasons().concat();
            nodes.truncate(MAX_LISTED_NODES);
            FilterRejection { reason, nodes }
        });
        PlacementExplanation { refused: refused.collect(), suitable, suitable_count }
    }
}
