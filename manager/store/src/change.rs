//! The changes that a transaction proposes, and their form in the log.

use std::sync::Arc;

use hoist_proto::{
    clock::Timestamp,
    id::TaskId,
    protocol::Protocol,
    spec::{Job, Task, TaskStatus},
};
use hoist_toolbox::json;
use serde::{Deserialize, Serialize};

use crate::{AnyRecord, DecodeError, RecordKind, legacy, legacy::newer_version_error, optional, packed};

/// One record written or removed.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RecordChange {
    /// A record that is new or replaces the one with its id.
    Put { object: AnyRecord },
    /// A task whose definition has not changed and is left out: most changes concern a task's state, and most of a task
    /// is its definition.
    Move { task: Arc<Task> },
    /// A task of which only the status has changed, as reported by its agent.
    Status { task: TaskId, updated: Timestamp, status: Box<TaskStatus> },
    /// A job whose definition has not changed and is left out: arrays have many jobs, and these change often while they
    /// wait.
    Job { job: Arc<Job> },
    Remove {
        #[serde(rename = "of")]
        kind: RecordKind,
        id: String,
    },
}

impl RecordChange {
    /// Returns the smallest change that writes a record over `before`.
    pub(crate) fn put(object: AnyRecord, before: Option<&AnyRecord>, protocol: Protocol) -> Self {
        match (&object, before) {
            (AnyRecord::Task(task), Some(AnyRecord::Task(before)))
                if protocol >= Protocol::STATUS_ONLY_UPDATES && is_status_alone(task, before) =>
            {
                let status = Box::new(task.status.clone());
                Self::Status { task: task.id.clone(), updated: task.meta.updated, status }
            }
            (AnyRecord::Task(task), Some(AnyRecord::Task(before))) if Arc::ptr_eq(&task.spec, &before.spec) => {
                Self::Move { task: Arc::new(Task { spec: Arc::default(), ..Task::clone(task) }) }
            }
            (AnyRecord::Job(job), Some(AnyRecord::Job(before)))
                if protocol >= Protocol::QUEUE_SIZE_LIMITS && Arc::ptr_eq(&job.spec, &before.spec) =>
            {
                Self::Job { job: Arc::new(Job { spec: Arc::default(), ..Job::clone(job) }) }
            }
            _ => Self::Put { object },
        }
    }

    /// Returns the protocol version that a reader of this change needs.
    fn required_protocol(&self) -> Protocol {
        match self {
            Self::Put { object: AnyRecord::Cluster(cluster) } => cluster.protocol,
            Self::Put { object: AnyRecord::Claim(_) } => Protocol::CLAIMS,
            Self::Put { object: AnyRecord::Access(_) | AnyRecord::Token(_) | AnyRecord::Manifest(_) } => {
                Protocol::ACCESS
            }
            Self::Put { object: AnyRecord::ArchivedAttempt(_) } => Protocol::ARCHIVED_JOBS,
            Self::Status { .. } => Protocol::STATUS_ONLY_UPDATES,
            Self::Job { .. } => Protocol::QUEUE_SIZE_LIMITS,
            Self::Put { .. } | Self::Move { .. } | Self::Remove { .. } => Protocol::FIRST,
        }
    }

    /// Returns the kind and id of the changed record.
    pub fn key(&self) -> (RecordKind, &str) {
        match self {
            Self::Put { object } => (object.kind(), object.id()),
            Self::Move { task } => (RecordKind::Task, task.id.as_str()),
            Self::Status { task, .. } => (RecordKind::Task, task.as_str()),
            Self::Job { job } => (RecordKind::Job, job.id.as_str()),
            Self::Remove { kind, id } => (*kind, id),
        }
    }
}

/// Whether two records of a task differ only in what its agent reports, and when.
fn is_status_alone(task: &Task, before: &Task) -> bool {
    // All fields are named, so that one that is added later cannot be forgotten here.
    let Task {
        id: _,
        meta: _,
        service,
        service_name,
        project,
        slot,
        node,
        name,
        spec,
        spec_hash,
        desired,
        status: _,
        start_after,
        restarts,
        started_with,
        addresses,
        devices,
        signal,
        checkpoint_on_stop,
        job_orders,
        freeze,
        replaces,
        rejected_on,
        is_on_trial,
        is_recovered,
        has_interim_name,
        adopted,
        deployed_image,
        revision,
    } = task;
    Arc::ptr_eq(spec, &before.spec)
        && *desired == before.desired
        && *node == before.node
        && *slot == before.slot
        && *start_after == before.start_after
        && *restarts == before.restarts
        && *signal == before.signal
        && *job_orders == before.job_orders
        && *checkpoint_on_stop == before.checkpoint_on_stop
        && *freeze == before.freeze
        && *addresses == before.addresses
        && *devices == before.devices
        && *spec_hash == before.spec_hash
        && *name == before.name
        && *service == before.service
        && *service_name == before.service_name
        && *project == before.project
        && *started_with == before.started_with
        && *replaces == before.replaces
        && *rejected_on == before.rejected_on
        && *is_on_trial == before.is_on_trial
        && *is_recovered == before.is_recovered
        && *has_interim_name == before.has_interim_name
        && *adopted == before.adopted
        && *deployed_image == before.deployed_image
        && *revision == before.revision
}

const LOG_ENTRY_NOUN: &str = "log entry";
/// Anything smaller than this is not worth compressing.
const MIN_COMPRESSED_BYTES: usize = 4 << 10;

/// Encodes a list of changes: a format version, then JSON, compressed where it is large.
pub fn encode_changes(changes: &[RecordChange]) -> Vec<u8> {
    let wrapped: Result<Vec<_>, _> = changes.iter().map(optional::wrap).collect();
    let json = wrapped
        .and_then(|changes| serde_json::to_vec(&changes))
        .expect("records have string keys and writing to memory cannot fail");
    if json.len() < MIN_COMPRESSED_BYTES {
        return packed::plain(&json);
    }
    packed::pack(|out| out.write_all(&json)).expect("writing to memory cannot fail")
}

/// Decodes the output of [`encode_changes`], for a binary that supports protocol versions up to `spoken`.
///
/// # Errors
/// Fails if the bytes cannot be read, or were written by a newer version: a manager that skipped them would have
/// different tables from the others.
pub fn decode_changes(bytes: &[u8], spoken: Protocol) -> Result<Vec<RecordChange>, DecodeError> {
    let malformed = |source| DecodeError::Malformed { what: LOG_ENTRY_NOUN, source };
    let changes = if let Some(json) = packed::legacy_json(bytes) {
        legacy::changes(json).map_err(malformed)?
    } else {
        let json = packed::unpack(bytes, LOG_ENTRY_NOUN)?;
        json::from_slice(&json)
            .map_err(|source| newer_version_error(LOG_ENTRY_NOUN, &json, spoken).unwrap_or(malformed(source)))?
    };
    let changes = changes.into_iter().map(optional::unwrap).collect::<Result<Vec<_>, _>>().map_err(malformed)?;

    let needed = changes.iter().map(RecordChange::required_protocol).max().unwrap_or_default();
    if needed > spoken { Err(DecodeError::Protocol { what: LOG_ENTRY_NOUN, needed, spoken }) } else { Ok(changes) }
}
