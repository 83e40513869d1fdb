//! Access to a container's files from outside: copying, examining and exporting them.
//!
//! [`root`] opens the container's file tree; the kernel then resolves every path below that descriptor, so that no link
//! in the container leads out of it.

mod changes;
mod copy;
mod root;

pub(crate) use changes::without_mount_points;
pub(crate) use copy::{check_writable, copy_from, copy_to, export, stat_path};
pub(crate) use root::ContainerRoot;
