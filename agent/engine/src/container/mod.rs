//! The engine's view of one container: its files on the disk, and its current activity.

mod cpu_topology;
mod dirs;
mod execs;
mod handle;
mod job_shares;
mod packed_id;
mod persist;
mod registry;
mod shelf;
mod state_file;

pub(crate) use cpu_topology::{cpus_near, parse_cpu_list};
pub(crate) use dirs::ContainerDirs;
pub(crate) use execs::{Exec, ExecRegistry};
pub(crate) use handle::{ContainerCell, ContainerHandle};
pub(crate) use job_shares::{CpuBinding, JobShare, JobShares, ShareRequest};
pub(crate) use persist::{make_private, read_json, sync_log, write_json};
pub(crate) use registry::ContainerRegistry;
pub use registry::friendly_name;
pub(crate) use shelf::{Shelf, UsedImages};
pub(crate) use state_file::STATE_FILE;
