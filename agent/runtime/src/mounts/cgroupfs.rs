//! Mounts `/sys/fs/cgroup` as the container sees it: its own cgroups and nothing above.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::CWD;
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags};

use super::attach::MountTreeBuilder;
use super::filesystem;
use super::inroot::{self, CreateIfMissing};
use super::plan::MountPlan;
use super::source::c_path;
use crate::cgroup::{CgroupHierarchy, CgroupLayout, CgroupPath};
use crate::launch::step::{StepError, StepResultExt};
use crate::sys::{self, MOUNT_ATTR_RDONLY, MountAttr};

/// The part of the cgroup tree that a `cgroup` mount shows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CgroupMountView<'a> {
    /// The host's hierarchies.
    pub layout: &'a CgroupLayout,
    /// The container's cgroup.
    pub path: &'a CgroupPath,
    /// Whether the process has its own cgroup namespace, whose root is that cgroup.
    pub namespace: bool,
}

/// Mounts cgroup file systems of the same kind as the host's on `target`.
pub(crate) fn mount(
    tree: &mut MountTreeBuilder<'_>,
    mount: &MountPlan,
    target: BorrowedFd<'_>,
) -> Result<(), StepError> {
    let what = || format!("mount cgroup on {}", mount.target.display());
    let attrs = mount.options.attr.set | mount.options.recursive_attr.set;
    if let Some(unified) = tree.cgroup.layout.pure_v2() {
        let new = detached_hierarchy(unified, tree.cgroup, attrs).step_with(what)?;
        return sys::attach(new.as_fd(), target).step_with(what);
    }
    // Several hierarchies get one directory each, in a tmpfs that becomes read-only once they are in place.
    let writable = MountAttrFlags::from_bits_retain((attrs & !MOUNT_ATTR_RDONLY) as u32);
    let holder = filesystem::tmpfs(&[("mode", "755"), ("size", "64k")], writable, tree.label).step_with(what)?;
    sys::attach(holder.as_fd(), target).step_with(what)?;
    for hierarchy in tree.cgroup.layout.hierarchies() {
        let place = inroot::open_or_create(holder.as_fd(), Path::new(hierarchy.name()), CreateIfMissing::Directory)
            .step_with(what)?;
        match detached_hierarchy(hierarchy, tree.cgroup, attrs) {
            Ok(new) => sys::attach(new.as_fd(), place.as_fd()).step_with(what)?,
            // The container is not in every hierarchy: other programs' named ones are left out.
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => continue,
            Err(error) => return Err(error).step_with(what),
        }
        for controller in hierarchy.aliases() {
            rustix::fs::symlinkat(hierarchy.name(), &holder, controller).step_with(what)?;
        }
    }
    if attrs & MOUNT_ATTR_RDONLY != 0 {
        let attr = MountAttr { set: MOUNT_ATTR_RDONLY, ..MountAttr::default() };
        sys::mount_setattr(holder.as_fd(), false, attr).step_with(what)?;
    }
    Ok(())
}

/// Returns a detached mount of one hierarchy: from the cgroup namespace, or else the container's directory of the
/// host's mount.
fn detached_hierarchy(hierarchy: &CgroupHierarchy, view: CgroupMountView<'_>, attrs: u64) -> io::Result<OwnedFd> {
    if view.namespace {
        match fresh(hierarchy, attrs) {
            Err(error) if matches!(error.raw_os_error(), Some(libc::EPERM | libc::EBUSY)) => {}
            other => return other,
        }
    }
    let dir = c_path(&hierarchy.directory(view.path)).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
    let mount = sys::clone_tree(CWD, &dir, false, false)?;
    sys::mount_setattr(mount.as_fd(), false, MountAttr { set: attrs, ..MountAttr::default() })?;
    Ok(mount)
}

fn fresh(hierarchy: &CgroupHierarchy, attrs: u64) -> io::Result<OwnedFd> {
    let kind = if hierarchy.is_v2() { "cgroup2" } else { "cgroup" };
    let fs = rustix::mount::fsopen(kind, FsOpenFlags::FSOPEN_CLOEXEC)?;
    rustix::mount::fsconfig_set_string(&fs, "source", "cgroup")?;
    for option in hierarchy.mount_options() {
        match option.split_once('=') {
            Some((key, value)) => rustix::mount::fsconfig_set_string(&fs, key, value)?,
            None => rustix::mount::fsconfig_set_flag(&fs, option.as_str())?,
        }
    }
    rustix::mount::fsconfig_create(&fs)?;
    let attrs = MountAttrFlags::from_bits_retain(attrs as u32);
    Ok(rustix::mount::fsmount(&fs, FsMountFlags::FSMOUNT_CLOEXEC, attrs)?)
}
