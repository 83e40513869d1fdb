//! Connects the managers: carries raft's messages over gRPC, and keeps the managers' addresses.

mod addresses;
mod client;
mod server;

pub use addresses::host;
pub(crate) use addresses::managers;
pub(crate) use client::RaftPeers;
pub(crate) use server::RaftService;

/// The maximum number of messages queued for a peer; raft resends lost messages.
const PEER_QUEUE_CAPACITY: usize = 4096;
/// The size of one batch, or of one part of a snapshot, in bytes.
const RAFT_CHUNK_BYTES: usize = 1 << 20;
/// The longest message except for snapshots, in bytes.
const MAX_MESSAGE_BYTES: usize = 64 << 20;
/// The largest snapshot, in bytes.
const MAX_SNAPSHOT_BYTES: usize = 4 << 30;
