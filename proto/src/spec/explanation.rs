//! Why a task is on its node, or why it waits.

use serde::{Deserialize, Serialize};

use super::Task;

/// The response to `GET /hoist/v1/tasks/{id}/explain`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TaskExplanation {
    pub task: Task,
    pub placement: PlacementExplanation,
    /// Describes the volume that ties the task to a node, if there is one.
    pub home: Option<String>,
}

/// The scheduler's assessment of every node for one task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementExplanation {
    /// The suitable nodes, best first; only the first ones are listed.
    pub suitable: Vec<CandidateNode>,
    pub suitable_count: usize,
    /// The conditions that excluded nodes.
    pub refused: Vec<FilterRejection>,
}

/// A suitable node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CandidateNode {
    pub node: String,
    pub hostname: String,
    /// The number of tasks of the same service on the node.
    pub tasks_of_service: u32,
    pub tasks: u32,
    pub free_memory: u64,
}

/// A condition, and the nodes that do not meet it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterRejection {
    pub reason: String,
    pub nodes: Vec<String>,
}
