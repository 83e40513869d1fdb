//! Assigns tasks to nodes. A pure function from nodes and tasks to placements and explanations.
//!
//! - [`SchedulerSnapshot`] contains the cluster's resources and their current use. It is read from the store once, and then
//!   updated with each change.
//! - [`SchedulerSnapshot::place`] assigns a node to a task and reserves its resources, or explains why no node is suitable.
//!   Tasks with the same requirements share a [`group`], so that each takes only logarithmic time in the number of
//!   nodes.
//! - [`filter`] contains the conditions; each has an explanation for users. [`SchedulerSnapshot::explain`] returns the
//!   assessment of every node for a task.
//!
//! Nothing here blocks, writes, or reads the clock. The same input always gives the same output, so the scheduler can
//! be simulated, fuzzed and measured separately.
#![forbid(unsafe_code)]

mod device;
mod explain;
mod filter;
mod group;
mod needs;
mod snapshot;

pub use device::{faulty_device, holds_devices, set_aside_device, why_devices_unsatisfiable};

pub use filter::NoSuitableNode;
pub use needs::{ReturnTo, TaskRequirements};
pub use snapshot::{NodeState, SchedulerSnapshot, TaskPlacement, fits};

#[cfg(test)]
mod tests;
