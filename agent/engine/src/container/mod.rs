//! The engine's view of one container: its files on the disk, and its current activity.

mod execs;
mod handle;
mod persist;
mod registry;
mod state_file;

pub(crate) use execs::{Exec, ExecRegistry};
pub(crate) use handle::{ContainerCell, ContainerHandle};
pub(crate) use persist::{make_private, read_json, write_json};
pub(crate) use registry::ContainerRegistry;
pub use registry::friendly_name;
pub(crate) use state_file::STATE_FILE;
