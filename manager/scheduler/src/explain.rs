//! Explains why a task is on its node, or why it waits.

use hoist_proto::spec::{CandidateNode, FilterRejection, PlacementExplanation, Task};

use crate::{
    SchedulerSnapshot, TaskRequirements,
    filter::{NODE_FILTERS, NoSuitableNode, NodeFilterKind, first_failed},
};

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
