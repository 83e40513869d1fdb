//! Why a request is refused.

use hoist_store::StoreError;

/// A request that was not carried out. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    #[error("no such project: {0}")]
    NoSuchProject(String),
    #[error("service {0} not found")]
    NoSuchService(String),
    #[error("no such task: {0}")]
    NoSuchTask(String),
    #[error("no such job: {0}")]
    NoSuchJob(String),
    #[error("no such cron: {0}")]
    NoSuchCron(String),
    #[error("no such session: {0}")]
    NoSuchSession(String),
    #[error("{0} has no such backup; hoist backup ls lists them")]
    NoSuchBackup(String),
    /// Each line names a backup target, and why it could not be read.
    #[error("{}", .0.join("\n"))]
    UnreadableTargets(Vec<String>),
    /// The caller is not authorized for this request.
    #[error("{0}")]
    Forbidden(String),
    /// The project cannot be run; lists everything that is wrong with it, one line each.
    #[error("{}", .0.join("\n"))]
    Invalid(Vec<String>),
    /// The request's JSON is not a valid project.
    #[error("malformed project")]
    Malformed(#[source] serde_json::Error),
    #[error("{0}")]
    Conflict(String),
    /// The request is invalid, regardless of the cluster's state.
    #[error("{0}")]
    Refused(String),
    /// The network does not exist, or tasks cannot be attached to it.
    #[error("network {0} not found")]
    NoSuchNetwork(String),
    #[error("node {0} not found")]
    NoSuchNode(String),
    #[error("{kind} {name} not found")]
    NoSuchFile { kind: &'static str, name: String },
    #[error("{kind} {name} is ambiguous: several ids begin with it")]
    Ambiguous { kind: &'static str, name: String },
    /// Another client has changed the object since the caller read it.
    #[error("update out of sequence: {name} has changed in the meantime; read it again")]
    OutOfSequence { name: String },
    /// The object's present state does not allow the request.
    #[error("{0}")]
    Precondition(String),
    #[error(transparent)]
    Pki(#[from] crate::ca::PkiError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ControlError {
    pub(crate) fn invalid(what: impl Into<String>) -> Self {
        Self::Invalid(vec![what.into()])
    }
}
