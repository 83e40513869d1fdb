//! Holds jobs and releases them. What an admin has held, only an admin can release.

use hoist_proto::{
    protocol::Protocol,
    spec::{Job, JobState, QueueCaller, WaitCause},
};
use hoist_store::{Tables, Tx};

use super::{JobRequestError, is_admin, owners::registry};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HoldChange {
    Hold,
    /// A hold that the owner can release, even if an admin asks for it.
    UserHold,
    Release,
}

/// Returns whether the caller's hold or pause of what belongs to `owner` is one that the owner cannot undo.
pub(crate) fn binds_owner(tables: &Tables, caller: &QueueCaller, owner: &str) -> bool {
    caller.user != owner && is_admin(tables, caller) && tables.protocol() >= Protocol::SHARED_LAB
}

/// Changes the hold of a job that waits or is about to, and returns whether anything has changed.
pub(crate) fn change(
    tx: &mut Tx<'_>,
    caller: &QueueCaller,
    job: &Job,
    change: HoldChange,
) -> Result<bool, JobRequestError> {
    // An earlier job of the same request may have changed its user.
    let Some(job) = tx.jobs().get(&job.id).cloned() else { return Ok(false) };
    let status = &job.status;
    let held = change != HoldChange::Release;

    // An admin's hold outlasts the job's end, because its owner could requeue it.
    let waits = status.state == JobState::Pending || status.leaving == Some(JobState::Pending);
    if !waits && (held || !status.held_by_admin) {
        return Ok(false);
    }

    if status.held_by_admin && !is_admin(tx, caller) {
        if held || !waits {
            return Ok(false);
        }
        let why = format!("cannot release job {}: an admin has held it, and only an admin can release it", job.label());
        return Err(JobRequestError::Forbidden(why));
    }

    let wait_cause = tx.job_index().explaining(&job).status.wait_cause;
    if !held && !status.held && wait_cause == Some(WaitCause::Owner) && is_admin(tx, caller) {
        return Ok(registry::hand_over(tx, &job)?);
    }

    let held_by_admin = change == HoldChange::Hold && (status.held_by_admin || binds_owner(tx, caller, &job.user));
    if (status.held, status.held_by_admin) == (held, held_by_admin) {
        return Ok(false);
    }

    tx.modify::<Job>(&job.id, |job| {
        job.status.held = held;
        job.status.held_by_admin = held_by_admin;
    })?;
    Ok(true)
}
