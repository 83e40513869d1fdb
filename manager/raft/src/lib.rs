//! Runs the `raft` crate with a log on disk, a thread that handles each `Ready`, and a store that receives the
//! committed changes.
//!
//! - [`Raft::start`] opens the log, replays it into a [`hoist_store::Store`] and becomes the store's
//!   proposer. Proposals that arrive together share one durable write.
//! - [`RaftDiskLog`] keeps entries, hard state, membership and the last snapshot in one `redb` file. Every record is encrypted
//!   with the key beside it, because records may hold secrets.
//! - [`Raft::start_manual`] does the same without a thread, a clock or a file, for simulations: a [`ManualRaftDriver`] drives it on a
//!   [`SimulatedDisk`].
//! - [`RaftTransport`] carries messages to other managers; a single manager only needs [`NoPeersTransport`].
//!
//! This crate does not interpret the records. Read `node` for the order in which a `Ready` is handled, and `log` for
//! the on-disk format.
#![forbid(unsafe_code)]

mod config;
mod disk;
mod error;
mod log;
#[cfg(test)]
mod membership_tests;
mod node;
mod pace;
mod proposals;
mod raft_handle;
mod reads;
mod replay;
mod seal;
mod slog_to_tracing;
mod status;
mod storage;
mod transport;
mod waiter;

pub use config::{LogBootstrap, RaftNodeConfig, SimulatedEnvironment};
pub use disk::SimulatedDisk;
pub use error::{LogError, LogKeyError, RaftFailure, RaftStartError};
pub use log::RaftDiskLog;
pub use node::{ENTRIES_FOR_SLOW_FOLLOWERS, SNAPSHOT_INTERVAL};
pub use raft::eraftpb as messages;
pub use raft_handle::{ManualRaftDriver, Raft, TICK_INTERVAL};
pub use replay::read_log;
pub use status::{LogEnd, RaftLeaderStatus, RaftMemberStatus};
pub use transport::{NoPeersTransport, RaftTransport};
