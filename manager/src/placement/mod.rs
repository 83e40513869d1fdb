//! Decides which nodes a task belongs to, before the scheduler looks at their resources.
//!
//! - `affinity` keeps a task beside the container whose namespaces or mounts it shares, and near its last container.
//! - `bridges` keeps it with the services that it can only reach on one node.
//! - `data` keeps it with all that its slot has written; `volumes` is the part about named volumes, which tasks share.
//! - `inventory` knows which nodes have which volumes, and which volumes and images are needed.
//! - `generations` decides which copy of a volume counts, where the nodes know more than the records.
//! - `moves` knows which volumes are being moved, and which leave a node that is drained.
//! - `prerequisites` lists what a node must have before a service's data is taken there.
//! - `checkpoints` holds tasks back while their volumes are copied or restored for an update with `undo_data`.
//! - `awaited` keeps a service's resources for it between two of its tasks.
//! - `succession` refuses a change after which a task could not start where its data is.
//! - `overlap` finds out whether a task can start beside the one that it replaces.
//! - `stranded` keeps a task on a node without a daemon, if a successor could not reach what it needs there.
//! - `rebalance` chooses the tasks that should move to nodes that have fewer.

mod affinity;
pub(crate) mod awaited;
pub(crate) mod bridges;
pub(crate) mod checkpoints;
pub(crate) mod data;
pub(crate) mod generations;
pub(crate) mod inventory;
pub(crate) mod moves;
mod overlap;
pub(crate) mod partitions;
pub(crate) mod prerequisites;
mod rebalance;
mod returning;
mod stranded;
mod succession;
pub(crate) mod volumes;

pub(crate) use affinity::{
    AffinityResolver, NodeAffinity, is_bound_to_nodes, is_out_of_reach, is_separated_from_companion, why_bound,
};
pub(crate) use overlap::is_blocked_by;
pub(crate) use rebalance::rebalance;
pub(crate) use returning::place_with_data;
pub(crate) use stranded::why_predecessor_stays;
pub(crate) use succession::{check_change, why_device_is_withheld};
