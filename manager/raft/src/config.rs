//! The settings with which a Raft node starts.

use std::path::PathBuf;

use crate::SimulatedDisk;

/// The settings of a raft node.
#[derive(Debug, Clone, Default)]
pub struct RaftNodeConfig {
    /// The directory of the log and its key.
    pub dir: PathBuf,
    /// How the log is initialized if it does not exist yet.
    pub begin: LogBootstrap,
    /// The log's key; when it is `None`, the key is read from its file in `dir`, or created there.
    pub key: Option<[u8; 32]>,
    /// A snapshot of tables from which a new log is initialized, as a single-manager cluster with this manager's id.
    pub restore: Option<Vec<u8>>,
    /// Set for nodes that a simulation drives manually.
    pub simulated: Option<SimulatedEnvironment>,
}

/// The simulated disk and randomness that replace the real ones in a simulation.
#[derive(Debug, Clone)]
pub struct SimulatedEnvironment {
    /// The disk that holds the log, instead of a directory.
    pub disk: SimulatedDisk,
    /// The seed of all randomness.
    pub seed: u64,
    /// How many entries are written before a snapshot is made.
    pub snapshot_interval: u64,
}

/// How a new log is initialized.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogBootstrap {
    /// The log starts as that of a single-manager cluster.
    #[default]
    Alone,
    /// The log starts empty, with this raft id; the cluster's leader sends the contents.
    Joining(u64),
    /// An existing log keeps its contents and becomes that of a single-manager cluster, because the other managers are
    /// lost.
    Forced,
}
