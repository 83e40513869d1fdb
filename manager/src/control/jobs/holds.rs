//! Holds that a job's owner can release, whoever has set them.

use hoist_proto::spec::{JobState, QueueCaller};

use super::ControlApi;
use crate::{
    control::ControlError,
    jobs::{
        end,
        holds::{self, HoldChange},
        requeue_ended,
    },
};

impl ControlApi {
    /// Holds waiting jobs as if their owners had.
    #[hoist_toolbox::boxed]
    pub async fn hold_jobs_for_owner(&self, caller: QueueCaller, name: &str) -> Result<Vec<String>, ControlError> {
        self.change_jobs(caller.clone(), name, |tx, job| Ok(holds::change(tx, &caller, job, HoldChange::UserHold)?))
            .await
    }

    /// Requeues jobs and holds them in one step, so that they cannot start in between.
    ///
    /// # Errors
    /// Fails if the jobs are all waiting, or must not run twice.
    #[hoist_toolbox::boxed]
    pub async fn requeue_and_hold_jobs(&self, caller: QueueCaller, name: &str) -> Result<Vec<String>, ControlError> {
        let refusal = |why: &str| ControlError::Conflict(format!("cannot requeue job {name}: {why}"));

        let changed = self.change_jobs(caller.clone(), name, |tx, job| {
            match job.status.state {
                JobState::Pending => return Ok(false),
                JobState::Running if job.spec.batch.as_ref().is_some_and(|batch| batch.once) => {
                    return Err(refusal("it was submitted with --no-requeue"));
                }
                JobState::Running => end(tx, job, JobState::Pending, "sent back".into())?,
                _ => requeue_ended(tx, job)?,
            }

            if let Some(requeued) = tx.jobs().get(&job.id).filter(|job| !job.status.held).cloned() {
                holds::change(tx, &caller, &requeued, HoldChange::UserHold)?;
            }
            Ok(true)
        });

        let changed = changed.await?;
        if changed.is_empty() { Err(refusal("it is pending execution; use hoist job hold")) } else { Ok(changed) }
    }
}
