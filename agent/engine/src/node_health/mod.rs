//! Finds out whether this machine is fit for jobs. The leader decides what follows from that.

mod directories;
mod script;

use std::path::Path;

use hoist_proto::spec::{NodeFault, NodeFaultSource};

pub use directories::examine_directory;
pub use script::run_script;

/// With less room than this, a container cannot be created, or soon loses its log.
const MIN_FREE_BYTES: u64 = 4 << 20;
const MIN_FREE_INODES: u64 = 64;
/// A disk that was full needs this many times as much, so that its node does not come and go.
const RECOVERY_FACTOR: u64 = 4;

/// Checks that the daemon can write to its data root.
///
/// # Errors
/// Fails if the disk is full or read-only.
pub fn check_disk(data_root: &Path, was_full: bool) -> Result<(), NodeFault> {
    let Ok(disk) = rustix::fs::statvfs(data_root) else { return Ok(()) };
    let factor = if was_full { RECOVERY_FACTOR } else { 1 };
    let blocks = if rustix::process::geteuid().is_root() { disk.f_bfree } else { disk.f_bavail };

    // A file system without a limit reports a total of zero.
    let problem = if disk.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY) {
        "is read-only"
    } else if disk.f_blocks > 0 && blocks.saturating_mul(disk.f_frsize) < MIN_FREE_BYTES * factor {
        "is full"
    } else if disk.f_files > 0 && disk.f_ffree < MIN_FREE_INODES * factor {
        "has no free inodes"
    } else {
        return Ok(());
    };

    Err(NodeFault { source: NodeFaultSource::Disk, reason: format!("the disk with {} {problem}", data_root.display()) })
}
