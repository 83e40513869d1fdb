//! The control plane: requests become services, services become tasks, and tasks are assigned to nodes.
//!
//! [`Manager`] starts all components and gives access to them. From top to bottom:
//!
//! - [`control`] is the API for clients: it validates a request, plans the change, writes it, and reports progress.
//! - [`dispatcher`] talks to the agents: sessions, assignments, statuses, progress.
//! - `orchestrator`, `queue`, `allocator` and `scheduler` are loops that share only the store: each reads it, decides,
//!   and writes in one transaction. None of them calls another, and [`control`] calls none of them. They follow the
//!   store's changes; `sweep` makes them look at everything from time to time. `decisions` logs the results.
//! - `backup_reports`, `claims`, `tasks`, `jobs`, `networks`, `placement` and `revisions` contain the queries on the
//!   tables that several of these share. `rollback` writes what belongs to an automatic rollback.
//! - `peers`, `leader` and `members` make several managers act as one: they handle raft's messages, leadership and
//!   voting membership. `protocol_version` is the version that the managers use while some of them run an older binary.
//! - [`ca`] admits nodes and issues their certificates.
//!
//! This crate runs no containers and pulls no images: the agents do. `tests/repository/modules/manager.rs` lists the
//! dependencies between its modules.
#![forbid(unsafe_code)]

mod allocator;
mod backup;
mod backup_reports;
pub mod ca;
mod caller;
pub mod chronicle;
mod claims;
pub mod control;
mod decisions;
mod deletion_orders;
mod device_use;
pub mod dispatcher;
mod error;
mod hash;
mod image_copies;
mod images;
mod jobs;
mod leader;
mod manager;
mod marks;
mod members;
mod networks;
mod orchestrator;
mod peers;
mod placement;
mod progress;
mod protocol_version;
mod queue;
mod retry;
mod revisions;
mod rollback;
mod routes;
mod scheduler;
mod sweep;
mod tasks;
#[cfg(test)]
mod testing;
mod users;

pub use backup::ClusterBackup;
pub use error::ManagerError;
pub use hoist_raft::RaftLeaderStatus as RaftStatus;
pub use jobs::replicas::why_queue_refuses;
pub use leader::{LEADER_ADDRESS_KEY, LEADER_NODE_KEY, Leadership};
pub use manager::{ClusterMembership, Manager, ManagerConfig};
pub use members::register_raft_member;
pub use placement::bridges::unreachable_neighbour;
pub use progress::{ProgressBroadcaster, ProgressEvent};
