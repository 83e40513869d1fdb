//! The node's worker: receives tasks from a dispatcher and runs them with the local engine.
//!
//! - [`Agent`] keeps a session with a dispatcher, over any transport, and reconnects when it breaks.
//! - Its assignments are saved on disk, so that the tasks continue while no manager answers.
//! - Each task has a loop that drives it one step at a time: prepare, start, watch, shut down, remove. An engine event
//!   only triggers the next check: the actual state is read from the engine.
//! - [`Machine`] and [`task::Containers`] are these parts' only interface to the machine. `engine` implements them with
//!   the local engine; the simulation in `manager/simulation` implements them without processes.
//!
//! The agent makes no decisions: the manager decides what should run. See [`task`] for the life cycle of a task.
#![forbid(unsafe_code)]

mod agent;
mod claims;
mod config;
mod dispatchers;
mod engine;
mod held_names;
mod identity;
mod kept;
mod leaving;
mod machine;
mod overlay;
mod progress;
mod records;
mod repeats;
mod report;
mod routes;
mod saved;
mod session;
pub mod task;
#[cfg(test)]
mod testing;
mod withdrawal;
mod worker;

pub use agent::Agent;
pub use config::NodeConfig;
pub use dispatchers::{Dispatchers, ManagerConnection, NoDispatcher, SingleDispatcher, connection};
pub use engine::{AgentConfig, ImageNodes, NoImageNodes, standalone_network_spec, status_of_container};
pub use identity::{IdentityError, forget_cluster, forget_former_ids, node_id, set_node_id};
pub use machine::Machine;
pub use overlay::NetworkChanges;
