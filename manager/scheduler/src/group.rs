//! The suitable nodes for tasks with the same requirements, in the order in which they are chosen.
//!
//! Conditions that only depend on a node are checked once, when the group is created. After that, placing a task takes
//! logarithmic time in the number of nodes: the best node is taken from a heap, checked again, and returned to its new
//! position.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, HashMap},
    sync::Arc,
};

use hoist_proto::spec::{Node, NodeAttribute, PlacementStrategy};

use crate::{
    NodeState, TaskRequirements,
    filter::{NODE_FILTERS, NodeFilterKind, first_failed},
};

/// How suitable a node is for the group's next task; the lowest value is the best.
type NodeScore = (u64, u64, u64, u32);

/// The nodes for tasks with the same requirements.
#[derive(Debug, Clone)]
pub(crate) struct PlacementGroup {
    needs: Arc<TaskRequirements>,
    root: PreferenceTree,
    /// How many nodes each condition has excluded.
    pub(crate) rejected: Vec<u32>,
    /// The number of the service's tasks on each node.
    mine: HashMap<u32, u32>,
    /// The snapshot's number of placements when the heaps were last updated.
    pub(crate) as_of: u64,
}

#[derive(Debug, Clone)]
enum PreferenceTree {
    /// For each value of a preference's attribute, the number of the service's tasks there, and the nodes below.
    Fork(BTreeMap<String, (u64, PreferenceTree)>),
    Leaf(BinaryHeap<Reverse<NodeScore>>),
}

/// The nodes that meet all conditions that depend only on the node. Services with the same node requirements share this
/// list.
#[derive(Debug, Clone)]
pub(crate) struct EligibleNodes {
    needs: Arc<TaskRequirements>,
    nodes: Vec<u32>,
    rejected: Vec<u32>,
}

/// Maximum number of cached lists of eligible nodes.
const MAX_CACHED_NODE_LISTS: usize = 32;

impl EligibleNodes {
    /// Returns the list of eligible nodes from the cache `known`, or computes it by checking every node.
    pub(crate) fn find<'a>(known: &'a mut Vec<Self>, needs: &Arc<TaskRequirements>, nodes: &[NodeState]) -> &'a Self {
        let at = known.iter().position(|fitting| fitting.needs.same_node_requirements(needs));
        let at = at.unwrap_or_else(|| {
            if known.len() == MAX_CACHED_NODE_LISTS {
                known.remove(0);
            }
            known.push(Self::new(needs.clone(), nodes));
            known.len() - 1
        });
        &known[at]
    }

    fn new(needs: Arc<TaskRequirements>, nodes: &[NodeState]) -> Self {
        let mut fitting = Self { needs, nodes: Vec::new(), rejected: vec![0; NODE_FILTERS.len()] };
        for (index, state) in (0_u32..).zip(nodes) {
            match first_failed(&[NodeFilterKind::Presence, NodeFilterKind::Fitness], &fitting.needs, state, 0) {
                Some(first) => fitting.rejected[first] += 1,
                None => fitting.nodes.push(index),
            }
        }
        fitting
    }
}

impl PlacementGroup {
    pub(crate) fn new(
        needs: Arc<TaskRequirements>,
        fitting: &EligibleNodes,
        nodes: &[NodeState],
        mine: HashMap<u32, u32>,
    ) -> Self {
        let (root, rejected) = (PreferenceTree::Leaf(BinaryHeap::new()), fitting.rejected.clone());
        let mut group = Self { needs, root, rejected, mine, as_of: 0 };
        group.root = group.grow(nodes, &fitting.nodes, 0);
        group
    }

    /// Creates the branch for these nodes, divided by the preferences from `level` on.
    fn grow(&self, nodes: &[NodeState], fit: &[u32], level: usize) -> PreferenceTree {
        let Some(key) = self.needs.spread.get(level) else {
            return PreferenceTree::Leaf(fit.iter().map(|index| Reverse(self.score(nodes, *index))).collect());
        };
        let key = NodeAttribute::parse(key);
        let mut by_value: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
        for index in fit {
            let value = key.as_ref().map_or("", |key| key.of(&nodes[*index as usize].node));
            by_value.entry(value).or_default().push(*index);
        }
        let fork = by_value.into_iter().map(|(value, fit)| {
            let sum = fit.iter().map(|index| u64::from(self.mine_on(*index))).sum();
            (value.to_owned(), (sum, self.grow(nodes, &fit, level + 1)))
        });
        PreferenceTree::Fork(fork.collect())
    }

    fn mine_on(&self, index: u32) -> u32 {
        self.mine.get(&index).copied().unwrap_or(0)
    }

    fn score(&self, nodes: &[NodeState], index: u32) -> NodeScore {
        let state = &nodes[index as usize];
        let free = state.node.description.memory.saturating_sub(state.memory);
        match self.needs.strategy {
            PlacementStrategy::Spread => (self.mine_on(index).into(), state.tasks.into(), u64::MAX - free, index),
            // The fullest node with enough free resources.
            PlacementStrategy::Binpack => {
                let cpus = state.node.description.nano_cpus.saturating_sub(state.nano_cpus);
                (free, cpus, u64::MAX - u64::from(state.tasks), index)
            }
        }
    }

    /// Returns the best node with enough free resources. The caller must confirm the choice with [`PlacementGroup::confirm_choice`].
    pub(crate) fn choose(&mut self, nodes: &[NodeState]) -> Option<u32> {
        let mut root = std::mem::replace(&mut self.root, PreferenceTree::Leaf(BinaryHeap::new()));
        let chosen = self.choose_in(&mut root, nodes);
        self.root = root;
        chosen
    }

    fn choose_in(&mut self, branch: &mut PreferenceTree, nodes: &[NodeState]) -> Option<u32> {
        match branch {
            PreferenceTree::Leaf(heap) => loop {
                let Reverse(known) = heap.pop()?;
                let index = known.3;
                let now = self.score(nodes, index);
                if now > known {
                    heap.push(Reverse(now));
                    continue;
                }
                let state = &nodes[index as usize];
                match first_failed(&[NodeFilterKind::Room], &self.needs, state, self.mine_on(index)) {
                    // Free resources only decrease while the group is valid.
                    Some(first) => self.rejected[first] += 1,
                    None => return Some(index),
                }
            },
            PreferenceTree::Fork(values) => loop {
                let best = values.iter().min_by_key(|(_, (sum, _))| *sum).map(|(value, _)| value.clone())?;
                let (sum, below) = values.get_mut(&best)?;
                if let Some(index) = self.choose_in(below, nodes) {
                    *sum += 1;
                    return Some(index);
                }
                values.remove(&best);
            },
        }
    }

    /// Returns the chosen node to the heap, with its new values.
    pub(crate) fn confirm_choice(&mut self, nodes: &[NodeState], index: u32) {
        *self.mine.entry(index).or_default() += 1;
        let score = self.score(nodes, index);
        let mut branch = &mut self.root;
        for key in &self.needs.spread {
            let value = attribute(key, &nodes[index as usize].node).unwrap_or_default();
            match branch {
                PreferenceTree::Fork(values) => match values.get_mut(&value) {
                    Some((_, below)) => branch = below,
                    None => return,
                },
                PreferenceTree::Leaf(_) => break,
            }
        }
        if let PreferenceTree::Leaf(heap) = branch {
            heap.push(Reverse(score));
        }
    }
}

/// Returns the value of a node's attribute, for spreading tasks; `None` if the key is unknown.
fn attribute(key: &str, node: &Node) -> Option<String> {
    NodeAttribute::parse(key).map(|key| key.of(node).to_owned())
}
