//! The cluster's desired and actual state as replicated tables in memory.
//!
//! - [`Store::view`] reads, [`Store::update`] writes in one transaction, [`Store::watch`] returns a snapshot and then
//!   every change after it, with no gap between.
//! - A transaction yields a list of [`RecordChange`]s. They go to a [`Proposer`] (Raft, or [`InMemoryProposer`] in
//!   tests) and enter the tables only when they come back committed, through [`Store::apply`].
//! - Every record carries the index of the write that last changed it; a write that is based on an
//!   older one is refused with [`StoreError::Conflict`].
//! - [`encode_snapshot`] and [`Store::restore`] turn the tables into bytes and back.
//! - The bulk of a finished job is [`Shelved`]: the tables only hold its place in a file.
//!
//! The store is independent of the network, the log's files and any policy. Read [`store`](Store) first, then `table`.
#![forbid(unsafe_code)]

mod archive;
mod batch;
mod change;
mod error;
#[cfg(test)]
mod frozen_tests;
mod id_set;
mod job_index;
mod legacy;
mod optional;
mod packed;
mod propose;
mod record;
mod shelf;
mod snapshot;
mod store;
mod table;
mod texts;
mod tx;
mod watch;

pub use archive::{ArchivedAttempt, ArchivedTask, AttemptRecords, JobInput};
pub use change::{RecordChange, decode_changes, encode_changes};
pub use error::{DecodeError, ProposeError, StoreError};
pub use job_index::{JobIndex, JobRun};
pub use propose::{InMemoryProposer, Proposal, Proposer};
pub use record::{AnyRecord, DerivedIndex, Record, RecordIndex, RecordKind};
pub use shelf::Shelved;
pub use snapshot::encode_snapshot;
pub use store::{CommitStats, Store};
pub use table::{Table, Tables};
pub use tx::Tx;
pub use watch::{Commit, CommitWatch, RecordEvent, WatchWakeup};
