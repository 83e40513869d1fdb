//! What the queue and a node tell each other about the task of a job, before and after its container runs.

use serde::{Deserialize, Serialize};

use super::{JobDirectory, NodeFault, NodeScript};

/// What a node does around a job's container. Tasks on older nodes have none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobTaskSpec {
    /// Runs first, unless it has passed since the daemon started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<NodeScript>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prolog: Option<NodeScript>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epilog: Option<NodeScript>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub directories: Vec<JobDirectory>,
    /// The task waits for its [`Admission`], so that no task runs unless all nodes of the job are fit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub waits_for_others: bool,
    /// The first process understands [`StopCause::signal`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_script: bool,
    /// The job is warned before it gives way, so only the queue may take it from a drained node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub gets_notice: bool,
}

/// The leader's decisions about a task that has a [`JobTaskSpec`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobOrders {
    pub admission: Option<Admission>,
    pub stop_cause: Option<StopCause>,
    /// Changes whenever the task's signal is to be sent again.
    pub signal_round: u8,
}

impl JobOrders {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The answer to [`JobPhase::Waiting`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Admission {
    Granted,
    Refused,
}

/// Why a job's task is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopCause {
    Preemption,
    Requeue,
    TimeLimit,
    NodeFailure,
    #[serde(other)]
    Other,
}

impl StopCause {
    /// Returns the signal that makes the helper binary name this cause in a script's output.
    pub fn signal(self) -> Option<&'static str> {
        match self {
            Self::Preemption => Some("50"),
            Self::Requeue => Some("51"),
            Self::TimeLimit => Some("52"),
            Self::NodeFailure => Some("53"),
            Self::Other => None,
        }
    }
}

/// What a job's task does while it has no running container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobPhase {
    Prolog,
    /// It waits for its [`Admission`]; the node lacks these directories.
    Waiting(Vec<JobDirectory>),
    /// It has not started, through no fault of the job.
    Refused,
    Epilog,
}

/// A node's report about a task that has a [`JobTaskSpec`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobTaskStatus {
    pub phase: Option<JobPhase>,
    pub fault: Option<NodeFault>,
}

impl super::TaskStatus {
    pub fn job_phase(&self) -> Option<&JobPhase> {
        self.job.as_ref()?.phase.as_ref()
    }

    pub fn node_fault(&self) -> Option<&NodeFault> {
        self.job.as_ref()?.fault.as_ref()
    }
}
