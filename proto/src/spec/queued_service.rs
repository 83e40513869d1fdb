//! Services whose replicas get their resources from the job queue.
//!
//! Each replica has a job, which waits for a node and devices and then holds them. It runs no container of its own.

use serde::{Deserialize, Serialize};

use super::AssignedDevice;
use crate::id::{ServiceId, TaskId};

/// The settings of `x-hoist-queue`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceQueueSettings {
    /// The user who is charged; `None` means root.
    pub user: Option<String>,
    pub project: Option<String>,
    pub partition: Option<String>,
    pub priority: i32,
}

/// The replica that a job stands for. Its tasks follow each other in one slot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReplicaSlot {
    pub service: ServiceId,
    pub slot: u32,
}

/// What the job of a replica holds, also between two of its tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaAllocation {
    pub devices: Vec<AssignedDevice>,
    /// The last task that was given the devices.
    pub task: TaskId,
}
