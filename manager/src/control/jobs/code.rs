//! What the API needs to know before it stores a snapshot for a job.

use hoist_proto::spec::QueueCaller;

use super::{ControlApi, ControlError};
use crate::jobs::code;

/// Whose snapshots a caller stores, and how large they may be.
#[derive(Debug, Clone, Copy)]
pub struct SendAllowance {
    pub uid: u32,
    pub max_bytes: u64,
}

impl ControlApi {
    /// Returns what the caller may send with a job.
    ///
    /// # Errors
    /// Fails if some managers are too old for snapshots.
    pub fn send_allowance(&self, caller: &QueueCaller) -> Result<SendAllowance, ControlError> {
        let uid = code::snapshot_owner(caller).ok_or_else(|| ControlError::invalid("the caller has no user id"))?;
        let max_bytes = self.inner.store.view(|tables| code::max_bytes(tables, &caller.user))?;
        Ok(SendAllowance { uid, max_bytes })
    }
}
