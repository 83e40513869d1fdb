//! Runs the `raft` crate: with a log on disk, a thread that handles what is ready, and a store that receives the
//! committed changes.
//!
//! - [`Raft::start`] opens the log, replays it into a [`hoist_store::Store`] and becomes the store's
//!   proposer. Proposals that arrive together share one durable write.
//! - [`Log`] keeps entries, hard state, membership and the last snapshot in one `redb` file. Every record is encrypted
//!   with the key beside it, because records may hold secrets.
//! - [`Raft::by_hand`] does the same without a thread, a clock or a file, for simulations: a [`Hand`] drives it on a
//!   [`Disk`].
//! - [`Transport`] carries messages to other managers; a single manager only needs [`Alone`].
//!
//! It decides nothing about the records themselves. Read `node` for the order in which a `Ready` is handled, and `log`
//! for what is on disk.
#![forbid(unsafe_code)]

mod disk;
mod error;
mod log;
mod node;
mod pace;
mod raft_handle;
mod reads;
mod seal;
mod slog_to_tracing;
mod status;
mod storage;
mod transport;

pub use disk::Disk;
pub use error::{Failure, KeyError, LogError, StartError};
pub use log::Log;
pub use node::{ENTRIES_FOR_SLOW_FOLLOWERS, SNAPSHOT_INTERVAL};
pub use raft::eraftpb as messages;
pub use raft_handle::{Begin, Config, Hand, Raft, Simulated, TICK};
pub use status::{LogEnd, Member, Status};
pub use transport::{Alone, Transport};
