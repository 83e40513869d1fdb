//! Why a request about jobs is refused.

use hoist_store::StoreError;

/// A request about jobs that was not carried out. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JobRequestError {
    #[error("no such job: {0}")]
    NoSuchJob(String),
    /// The caller is not authorized for this request.
    #[error("{0}")]
    Forbidden(String),
    #[error("{0}")]
    Invalid(String),
    /// The cluster's present state does not allow the request.
    #[error("{0}")]
    Precondition(String),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl JobRequestError {
    pub(crate) fn invalid(what: impl Into<String>) -> Self {
        Self::Invalid(what.into())
    }
}
