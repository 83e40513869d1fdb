//! Errors of transactions, proposals and decoding.

use hoist_proto::protocol::Protocol;

use crate::RecordKind;

/// Why a transaction changed nothing.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another transaction has changed or removed the record in the meantime.
    #[error("{kind} {id} has changed in the meantime: read version {read}, found {found}")]
    Conflict { kind: RecordKind, id: String, read: u64, found: u64 },
    /// Two records of a kind cannot share a name.
    #[error("{kind} {name:?} already exists")]
    NameTaken { kind: RecordKind, name: String },
    /// The record does not exist.
    #[error("no such {kind}: {id}")]
    NotFound { kind: RecordKind, id: String },
    /// A [shelved](crate::Shelved) value cannot be read.
    #[error("cannot read a finished job from the disk; a restart of the daemon takes it from the cluster's log again")]
    Shelf(#[from] std::io::Error),
    /// The change was not committed.
    #[error("cannot commit the change")]
    Propose(#[from] ProposeError),
}

/// Why a proposal was not committed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// There is no proposer yet, or it has stopped.
    #[error("the store is not serving")]
    Stopped,
    /// This node is not the leader; another node may be.
    #[error("this manager is not the leader{}", .leader.as_ref().map(|id| format!(" (manager {id} is)")).unwrap_or_default())]
    NotLeader { leader: Option<u64> },
    /// Leadership was lost while the proposal was under way: it may or may not have been committed.
    #[error("leadership was lost before the change was committed")]
    Dropped,
    /// The log could not be written. Other managers may already have received the proposal: it may still be committed.
    #[error("cannot write the cluster's log: {0}")]
    Storage(String),
    /// The proposal is larger than the log accepts.
    #[error("the change has {size} bytes, but at most {limit} can be written at once")]
    TooLarge { size: usize, limit: usize },
}

/// Why bytes are not a list of changes or a snapshot that this binary can read.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// There are no bytes at all, not even a format version.
    #[error("the {what} is empty")]
    Empty { what: &'static str },
    /// The data was written by a newer version.
    #[error("the {what} has format version {found}, but this binary supports versions up to {known}")]
    Version { what: &'static str, found: u8, known: u8 },
    /// The cluster uses a protocol version that this binary does not support.
    #[error(
        "the {what} uses version {needed} of the cluster's protocol, but this binary supports versions up to {spoken}: install a newer hoist here"
    )]
    Protocol { what: &'static str, needed: Protocol, spoken: Protocol },
    /// The compressed data was cut off or changed.
    #[error("the {what} cannot be decompressed")]
    Damaged {
        what: &'static str,
        #[source]
        source: std::io::Error,
    },
    /// The contents do not match the format version.
    #[error("the {what} is malformed")]
    Malformed {
        what: &'static str,
        #[source]
        source: serde_json::Error,
    },
}
