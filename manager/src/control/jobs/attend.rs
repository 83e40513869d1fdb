//! Lets `srun` and `salloc` show that they still wait for their job.

use hoist_proto::{id::NodeId, spec::QueueCaller};

use super::{ControlApi, find_own};
use crate::{control::ControlError, jobs::attendance::AttendanceGuard};

impl ControlApi {
    /// Keeps a job from being cancelled as abandoned, until the result is dropped. `node` is where the command runs.
    ///
    /// # Errors
    /// Fails if the caller has no such job.
    pub fn attend_job(&self, caller: &QueueCaller, name: &str, node: NodeId) -> Result<AttendanceGuard, ControlError> {
        let jobs = self.inner.store.view(|tables| find_own(tables, caller, name))?;
        let job = jobs.first().ok_or_else(|| ControlError::NoSuchJob(name.to_owned()))?;
        Ok(self.inner.attendance.attend(job, node))
    }
}
