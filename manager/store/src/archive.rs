//! The record that takes the place of a finished job's service and tasks.

use std::sync::Arc;

use hoist_proto::{
    id::{JobId, NodeId, ServiceId, TaskId},
    spec::{FileMount, RecordMeta, Service, Task, TaskState},
};
use serde::{Deserialize, Serialize};

use crate::{Shelved, shelf::Shelf};

/// The last attempt of a job that has ended. Only what is needed to find it stays in memory, and no loop sees it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ArchivedAttempt {
    /// The id of the attempt's service.
    pub id: ServiceId,
    pub meta: RecordMeta,
    pub job: JobId,
    pub service_name: String,
    pub tasks: Box<[ArchivedTask]>,
    pub records: Shelved<AttemptRecords>,
    /// What was taken out of the job's definition. The jobs of an array share theirs, which stays whole.
    pub input: Option<Shelved<JobInput>>,
}

/// The keys by which an archived task is found.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ArchivedTask {
    pub id: TaskId,
    pub name: String,
    pub node: Option<NodeId>,
    pub state: TaskState,
    pub container_id: Option<String>,
}

/// The records as they were when they left their tables.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AttemptRecords {
    pub service: Arc<Service>,
    pub tasks: Vec<Arc<Task>>,
}

/// The parts of a job's definition that can be large, and in which the jobs of a series differ.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct JobInput {
    pub command: Option<Vec<String>>,
    pub env: Vec<String>,
    pub files: Vec<FileMount>,
}

impl ArchivedAttempt {
    pub(crate) fn move_to(&mut self, shelf: &Shelf) {
        self.records.move_to(shelf);
        if let Some(input) = &mut self.input {
            input.move_to(shelf);
        }
    }
}
