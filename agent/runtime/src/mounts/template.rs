//! A small mount namespace from which containers get theirs.
//!
//! A new mount namespace is a copy of an existing one. The host's has a mount for the network namespace of every
//! container, so copying it, and dropping the copy at `pivot_root`, makes each start slower than the one before. Most
//! containers do not need it: their sources are opened beforehand, and the rest is in `/proc`, `/dev` and `/sys`.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags};
use rustix::mount::MountAttrFlags;

use super::filesystem;
use super::inroot::{self, CreateIfMissing};
use super::root::{self, RootSwitchMethod};
use super::source::{MountSources, RootSource, c_path};
use crate::cgroup::CgroupLayout;
use crate::launch::plan::{CLONE_NEWNS, CLONE_NEWUSER, ContainerPlan};
use crate::launch::step::{StepError, StepResultExt};
use crate::sys;

/// The directories of the host that the template has, with all mounts below them.
const HOST_DIRECTORIES: [&str; 3] = ["/proc", "/dev", "/sys"];
/// The file systems that can be created without a path of the host.
const SOURCELESS_FILE_SYSTEMS: [&str; 7] = ["proc", "sysfs", "tmpfs", "devpts", "mqueue", "cgroup", "cgroup2"];

/// A mount namespace with only [`HOST_DIRECTORIES`] and [`Self::MOUNT_POINT`].
#[derive(Debug)]
pub(crate) struct MountTemplate(OwnedFd);

impl MountTemplate {
    /// An empty directory for the container's root.
    pub(crate) const MOUNT_POINT: &str = "/container";

    /// Creates the namespace. The calling thread stays in it, so it should exit afterwards.
    pub(crate) fn create() -> Result<Self, StepError> {
        let what = "create the template of mount namespaces";
        sys::unshare(CLONE_NEWNS).step(what)?;
        root::isolate(None)?;
        let namespace =
            rustix::fs::open("/proc/thread-self/ns/mnt", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).step(what)?;
        let mut trees = Vec::new();
        for directory in HOST_DIRECTORIES.map(Path::new) {
            trees.push((directory, sys::clone_tree(CWD, &c_path(directory)?, true, true).step(what)?));
        }
        let empty = filesystem::tmpfs(&[("mode", "755")], MountAttrFlags::empty(), None).step(what)?;
        // Any directory will do for the new root, as the old one is dropped right afterwards.
        let new_root = root::attach(RootSource::Detached(empty), Path::new("/dev"), None)?;
        let create = |path| inroot::open_or_create(new_root.as_fd(), path, CreateIfMissing::Directory).step(what);
        create(Path::new(Self::MOUNT_POINT))?;
        for (directory, tree) in trees {
            sys::attach(tree.as_fd(), create(directory)?.as_fd()).step(what)?;
        }
        root::enter(&new_root, RootSwitchMethod::Pivot)?;
        Ok(Self(namespace))
    }

    /// Returns whether a container can be assembled without any other path of the host.
    pub(crate) fn suits(plan: &ContainerPlan, sources: &MountSources, cgroups: &CgroupLayout) -> bool {
        let mut mounts = plan.mounts.iter().zip(&sources.binds);
        plan.namespaces.creates(CLONE_NEWNS)
            // A process in a new user namespace may not enter the template.
            && !plan.namespaces.has(CLONE_NEWUSER)
            // Hooks expect the root at its path on the host.
            && plan.hooks == oci_spec::runtime::Hooks::default()
            && matches!(sources.root, RootSource::Detached(_))
            && mounts.all(|(mount, opened)| opened.is_some() || SOURCELESS_FILE_SYSTEMS.contains(&mount.kind.as_str()))
            && cgroups.hierarchies().iter().all(|hierarchy| hierarchy.root().starts_with("/sys"))
    }

    /// Moves the calling process into a copy of the template.
    pub(crate) fn enter_copy(self) -> Result<(), StepError> {
        let entered = sys::setns(self.0.as_fd(), CLONE_NEWNS).and_then(|()| sys::unshare(CLONE_NEWNS));
        entered.step("create the container's mount namespace")
    }
}

impl AsFd for MountTemplate {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl From<OwnedFd> for MountTemplate {
    fn from(namespace: OwnedFd) -> Self {
        Self(namespace)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root; tests/run runs it"]
    fn a_copy_has_only_the_kernels_file_systems() {
        let template = std::thread::spawn(MountTemplate::create).join().unwrap().unwrap();
        let mounts = std::thread::spawn(|| {
            // A thread must have its own root directory before it may change its mount namespace.
            sys::unshare(libc::CLONE_FS as u64).unwrap();
            template.enter_copy().unwrap();
            assert!(Path::new(MountTemplate::MOUNT_POINT).is_dir() && Path::new("/dev/null").exists());
            std::fs::read_to_string("/proc/thread-self/mounts").unwrap()
        });
        let mounts = mounts.join().unwrap();
        let targets = mounts.lines().map(|line| Path::new(line.split(' ').nth(1).unwrap()));
        let others: Vec<_> =
            targets.filter(|path| !HOST_DIRECTORIES.iter().any(|kept| path.starts_with(kept))).collect();
        assert_eq!(others, [Path::new("/")]);
    }
}
