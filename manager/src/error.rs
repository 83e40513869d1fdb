//! Why a manager fails.

use hoist_raft::{LogError, RaftFailure, RaftStartError};
use hoist_store::StoreError;

/// Why the control plane did not start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum ManagerError {
    #[error(transparent)]
    Start(#[from] RaftStartError),
    /// The log cannot be used any longer.
    #[error("cannot apply the cluster's log: {0}")]
    Log(RaftFailure),
    #[error("cannot write the cluster's initial records")]
    Bootstrap(#[source] StoreError),
    #[error("the {0} ended")]
    Loop(&'static str, #[source] StoreError),
    #[error("the {0} panicked")]
    Panicked(&'static str),
}

impl ManagerError {
    /// Returns whether this manager's own copy of the log is at fault, so that another manager's copy would help.
    pub fn is_log_unusable(&self) -> bool {
        matches!(self, Self::Log(RaftFailure::Outdated) | Self::Start(RaftStartError::Log(LogError::Damaged { .. })))
    }
}
