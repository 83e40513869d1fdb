//! Checkpoints of jobs: their processes are saved when they are requeued, and restored when they resume.
//!
//! The agent saves the processes when it stops the task, and reports the result in the task's status. A checkpoint is
//! only used by the next attempt. Later ones would find files that have changed since.

use std::sync::Arc;

use hoist_proto::{
    id::NodeId,
    spec::{CheckpointOutcome, Job, Task},
};
use hoist_store::{StoreError, Tables, Tx};

/// The checkpoint of an attempt that has ended.
#[derive(Debug, Default)]
pub(crate) struct AttemptCheckpoint {
    /// The checkpoint's name, if there is one.
    pub(crate) name: Option<String>,
    /// The only node that has the checkpoint, unless it is in a directory that all nodes share.
    pub(crate) node: Option<NodeId>,
    /// The result for users; empty for a job without checkpoints.
    pub(crate) words: String,
}

fn tasks(tables: &Tables, job: &Job) -> Vec<Arc<Task>> {
    job.status.service.iter().flat_map(|service| tables.tasks_of(service)).cloned().collect()
}

/// Requests a checkpoint from the tasks when they are stopped.
pub(crate) fn request_checkpoint(tx: &mut Tx<'_>, job: &Job) -> Result<(), StoreError> {
    for task in tasks(tx, job).iter().filter(|task| !task.status.state.is_final()) {
        tx.modify::<Task>(&task.id, |task| task.checkpoint_on_stop = true)?;
    }
    Ok(())
}

/// Returns the result of the checkpoint.
pub(crate) fn checkpoint_result(tables: &Tables, job: &Job) -> AttemptCheckpoint {
    let Some(checkpoint) = &job.spec.checkpoint else { return AttemptCheckpoint::default() };
    let task = tasks(tables, job).into_iter().next();
    match task.as_ref().and_then(|task| task.status.checkpoint.clone()) {
        Some(CheckpointOutcome::Made) => AttemptCheckpoint {
            name: Some(checkpoint_name(job, job.status.attempts)),
            node: task.and_then(|task| task.node.clone()).filter(|_| checkpoint.dir.is_none()),
            words: format!("created when attempt {} ended", job.status.attempts),
        },
        Some(CheckpointOutcome::NotMade(why)) => AttemptCheckpoint {
            words: format!("not created, so the job starts from the beginning: {why}"),
            ..AttemptCheckpoint::default()
        },
        _ => AttemptCheckpoint {
            words: "not created, so the job starts from the beginning".into(),
            ..AttemptCheckpoint::default()
        },
    }
}

/// Records whether a running job was restored or has started from the beginning.
pub(crate) fn record_restore_outcome(tx: &mut Tx<'_>, job: &Job) -> Result<(), StoreError> {
    if job.spec.checkpoint.is_none() {
        return Ok(());
    }
    let words = match tasks(tx, job).first().and_then(|task| task.status.checkpoint.clone()) {
        Some(CheckpointOutcome::Restored) => "the job resumed from the checkpoint".to_owned(),
        Some(CheckpointOutcome::NotRestored(why)) => {
            format!("not usable, so the job started from the beginning: {why}")
        }
        _ => return Ok(()),
    };
    if job.status.checkpoint_said == words {
        return Ok(());
    }
    tx.modify::<Job>(&job.id, |job| job.status.checkpoint_said = words)
}

/// Returns the name of the checkpoint that an attempt creates.
pub(crate) fn checkpoint_name(job: &Job, attempt: u32) -> String {
    format!("job-{}-{}-{attempt}", job.label().replace('_', "-"), job.id)
}
