//! Runs a container's process as the daemon's user, under an id other than root's.
//!
//! A nested user namespace can map the user's id to another number. Programs that refuse to run as root, or images with
//! their own user, then see the id that they expect, and their files belong to it.

use super::{CLONE_NEWUSER, sys};
use crate::launch::step::{StepError, StepResultExt};
use crate::process::ProcessPlan;
use crate::procfs::Procfs;

/// Moves this process into a user namespace in which its only id is the requested one. Does nothing for root, or for
/// a subordinate id.
pub(crate) fn remap_user(process: &ProcessPlan, proc: &mut Procfs) -> Result<(), StepError> {
    if !process.renames_user {
        return Ok(());
    }
    let what = || format!("become user {} and group {} in place of root", process.uid, process.gid);
    sys::unshare(CLONE_NEWUSER).step_with(what)?;
    proc.write("self/setgroups", b"deny").step_with(what)?;
    proc.write("self/gid_map", format!("{} 0 1\n", process.gid).as_bytes()).step_with(what)?;
    proc.write("self/uid_map", format!("{} 0 1\n", process.uid).as_bytes()).step_with(what)
}
