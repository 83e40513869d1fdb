//! Errors of the log, of its key, and at start.

use std::path::PathBuf;

use hoist_store::DecodeError;

/// Why the log cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("{} is in use by another daemon", .path.display())]
    InUse { path: PathBuf },
    /// The data on disk differs from what was written: the disk is faulty, or the file was modified.
    #[error("the cluster's log {} is damaged: {what}", .path.display())]
    Damaged { path: PathBuf, what: String },
    #[error("the cluster's log {} cannot be {doing}", .path.display())]
    Io {
        path: PathBuf,
        doing: &'static str,
        #[source]
        source: Box<redb::Error>,
    },
    #[error(transparent)]
    Key(#[from] LogKeyError),
    #[error(transparent)]
    File(#[from] std::io::Error),
}

/// Why the key that encrypts the log cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LogKeyError {
    #[error("the log {} has records, but its key {} is missing", .log.display(), .key.display())]
    Missing { key: PathBuf, log: PathBuf },
    #[error("other users can read the key {} (mode {mode:o}): its mode must be 600", .path.display())]
    Exposed { path: PathBuf, mode: u32 },
    #[error("the key {} is {found} bytes long, not {wanted}", .path.display())]
    Length { path: PathBuf, found: usize, wanted: usize },
    #[error(transparent)]
    File(#[from] std::io::Error),
}

/// Why a running node has stopped permanently.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RaftFailure {
    /// Skipping such a record would make this manager's tables differ from the others'.
    #[error("{0}")]
    Unreadable(String),
    #[error(
        "it lacks entries that this manager has acknowledged, as if the disk had been restored to an earlier state"
    )]
    Outdated,
    #[error("the thread that runs raft panicked")]
    Panicked,
}

/// Why raft failed to start, or stopped.
#[derive(Debug, thiserror::Error)]
pub enum RaftStartError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("the raft state machine rejects the log's contents")]
    Raft(#[source] raft::Error),
    #[error("the cluster's log contains records that this binary cannot read")]
    Decode(#[from] DecodeError),
    #[error("cannot start the thread that runs raft")]
    Thread(#[source] std::io::Error),
    #[error("this manager's log is empty: a cluster cannot be recovered from it")]
    Empty,
    #[error("raft stopped before it was ready")]
    Ended,
}
