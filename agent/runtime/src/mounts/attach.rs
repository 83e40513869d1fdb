//! Attaches the mounts of a plan to the container's tree, one after the other.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use rustix::fs::OFlags;
use rustix::mount::{FsPickFlags, MountAttrFlags};

use super::inroot::{self, CreateIfMissing};
use super::plan::MountPlan;
use super::{cgroupfs, filesystem};
use crate::launch::step::{StepError, StepResultExt};
use crate::sys::{self, MOUNT_ATTR_RDONLY, MountAttr};

/// The container's tree while it is assembled.
#[derive(Debug)]
pub(crate) struct MountTreeBuilder<'a> {
    /// The root, attached in the container's mount namespace.
    pub root: BorrowedFd<'a>,
    /// The SELinux context for new file systems, if the kernel has SELinux.
    pub label: Option<&'a str>,
    /// The path of the root, as it appears in the names of sources.
    pub place: &'a Path,
    /// Mounts that become read-only last, because other mounts need mount points in them.
    pub late_readonly: Vec<OwnedFd>,
    /// The propagation of bind mounts that do not specify any.
    pub default_propagation: u64,
    /// The container's cgroup, for `cgroup` mounts.
    pub cgroup: cgroupfs::CgroupMountView<'a>,
}

impl MountTreeBuilder<'_> {
    /// Attaches one mount. `source` is the opened source of a bind mount, unless it lies in the container's root.
    pub(crate) fn mount(&mut self, mount: &MountPlan, source: Option<OwnedFd>) -> Result<(), StepError> {
        let what = || format!("mount {} on {}", mount.source.display(), mount.target.display());
        if mount.options.remount {
            return self.remount(mount);
        }
        if mount.options.bind {
            let source = match source {
                Some(source) => source,
                None => self.source_inside(mount)?,
            };
            return self.bind(mount, source);
        }
        let mode = (mount.kind == "tmpfs").then(|| self.mode_of(&mount.target)).flatten();
        let target = self.open_target(mount, CreateIfMissing::Directory)?;
        check_target(target.as_fd(), mount)?;
        if mount.kind == "cgroup" || mount.kind == "cgroup2" {
            return cgroupfs::mount(self, mount, target.as_fd());
        }
        let readonly = (mount.options.attr.set | mount.options.recursive_attr.set) & MOUNT_ATTR_RDONLY != 0;
        let late = readonly && mount.kind == "tmpfs";
        let mut changed = mount.clone();
        if late || mount.options.copy_up {
            changed.options.attr.set &= !MOUNT_ATTR_RDONLY;
            changed.options.recursive_attr.set &= !MOUNT_ATTR_RDONLY;
        }
        if let Some(mode) = mode.filter(|_| mount.options.data.iter().all(|(key, _)| key != "mode")) {
            changed.options.data.push(("mode".into(), Some(format!("{mode:o}"))));
        }
        let new = filesystem::create(&changed, self.label)?;
        // A directory that was created for this mount is empty and has no meaningful mode.
        if mount.options.copy_up && mode.is_some() {
            super::copyup::copy(target.as_fd(), new.as_fd())
                .step_with(|| format!("copy {} into its tmpfs", mount.target.display()))?;
        }
        sys::attach(new.as_fd(), target.as_fd()).step_with(what)?;
        propagate(new.as_fd(), mount, None)?;
        if late {
            self.late_readonly.push(new);
        }
        Ok(())
    }

    /// Returns the mode of the directory that a tmpfs covers. The tmpfs gets the same one, unless another is requested.
    fn mode_of(&self, target: &Path) -> Option<u32> {
        let directory = inroot::open(self.root, target, OFlags::PATH | OFlags::DIRECTORY).ok()?;
        Some(rustix::fs::fstat(&directory).ok()?.st_mode & 0o7777)
    }

    /// Opens the target of a mount and creates it if it is missing. If the image had a link in place of `/proc` or
    /// `/sys`, paths that are masked or read-only under one name could be reached under another.
    fn open_target(&self, mount: &MountPlan, missing: CreateIfMissing) -> Result<OwnedFd, StepError> {
        let what = || format!("mount {} on {}", mount.source.display(), mount.target.display());
        let kernels = matches!(mount.kind.as_str(), "proc" | "sysfs")
            || [Path::new("/proc"), Path::new("/sys")].contains(&mount.target.as_path());
        if !kernels {
            return inroot::open_or_create(self.root, &mount.target, missing).step_with(what);
        }
        let place = inroot::open_or_create_nofollow(self.root, &mount.target).step_with(what)?;
        if inroot::is_directory(place.as_fd()).step_with(what)? {
            return Ok(place);
        }
        Err(StepError::invalid(format!(
            "{}: it must be mounted on ordinary directory, and the image has a link or a file there",
            what()
        )))
    }

    /// Returns a source that lies in the container's root, including the mounts that are already attached there.
    fn source_inside(&self, mount: &MountPlan) -> Result<OwnedFd, StepError> {
        let what = || format!("mount {} on {}", mount.source.display(), mount.target.display());
        if mount.options.idmap.is_some() {
            return Err(StepError::invalid(format!(
                "{}: cannot map the ids of a mount whose source is in the container's root",
                what()
            )));
        }
        let inside = mount.source_below(self.place).unwrap_or(&mount.source);
        let source = inroot::open(self.root, inside, OFlags::PATH).step_with(what)?;
        sys::clone_tree(source.as_fd(), c"", mount.options.recursive, false).step_with(what)
    }

    fn bind(&mut self, mount: &MountPlan, source: OwnedFd) -> Result<(), StepError> {
        let what = || format!("mount {} on {}", mount.source.display(), mount.target.display());
        let directory = inroot::is_directory(source.as_fd()).step_with(what)?;
        let target =
            self.open_target(mount, if directory { CreateIfMissing::Directory } else { CreateIfMissing::File })?;
        if inroot::is_directory(target.as_fd()).step_with(what)? != directory {
            return Err(StepError::mismatch(mismatch(mount, directory)));
        }
        check_target(target.as_fd(), mount)?;
        let default = mount.options.propagation.is_empty().then_some((self.default_propagation, true));
        propagate(source.as_fd(), mount, default)?;
        change(source.as_fd(), mount)?;
        sys::attach(source.as_fd(), target.as_fd()).step_with(what)
    }

    /// Changes an existing mount.
    fn remount(&mut self, mount: &MountPlan) -> Result<(), StepError> {
        let what = || format!("remount {}", mount.target.display());
        let target = inroot::open(self.root, &mount.target, OFlags::PATH).step_with(what)?;
        let reconfigured = !mount.options.data.is_empty() || !mount.options.superblock.is_empty();
        if reconfigured && !mount.options.bind {
            let flags = FsPickFlags::FSPICK_CLOEXEC | FsPickFlags::FSPICK_EMPTY_PATH;
            let fs = rustix::mount::fspick(&target, "", flags).step_with(what)?;
            for word in &mount.options.superblock {
                rustix::mount::fsconfig_set_flag(&fs, *word).step_with(what)?;
            }
            for (key, value) in &mount.options.data {
                match value {
                    Some(value) => rustix::mount::fsconfig_set_string(&fs, key.as_str(), value.as_str()),
                    None => rustix::mount::fsconfig_set_flag(&fs, key.as_str()),
                }
                .step_with(|| format!("{}: option {key}", what()))?;
            }
            rustix::mount::fsconfig_reconfigure(&fs).step_with(what)?;
        }
        change(target.as_fd(), mount)?;
        propagate(target.as_fd(), mount, None)
    }

    /// Labels the root of a file system that does not accept the SELinux context as an option.
    pub(crate) fn label_directory(&self, target: &Path) -> Result<(), StepError> {
        let Some(label) = self.label else { return Ok(()) };
        let what = || format!("give {} the SELinux label {label:?}", target.display());
        let directory = inroot::open(self.root, target, OFlags::RDONLY | OFlags::DIRECTORY).step_with(what)?;
        match rustix::fs::fsetxattr(&directory, "security.selinux", label.as_bytes(), rustix::fs::XattrFlags::empty()) {
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::ROFS) => Ok(()),
            other => other.step_with(what),
        }
    }

    /// Attaches a mount that the caller has prepared.
    pub(crate) fn attach_prepared(
        &mut self,
        fd: BorrowedFd<'_>,
        target: &Path,
        directory: bool,
    ) -> Result<(), StepError> {
        let what = || format!("mount on {}", target.display());
        let missing = if directory { CreateIfMissing::Directory } else { CreateIfMissing::File };
        let place = inroot::open_or_create(self.root, target, missing).step_with(what)?;
        sys::attach(fd, place.as_fd()).step_with(what)
    }
}

/// Makes the mounts read-only that had to stay writable until now.
pub(crate) fn make_tmpfs_readonly(mounts: Vec<OwnedFd>) -> Result<(), StepError> {
    let attr = MountAttr { set: MOUNT_ATTR_RDONLY, ..MountAttr::default() };
    for mount in mounts {
        sys::mount_setattr(mount.as_fd(), false, attr).step("make a tmpfs read-only")?;
    }
    Ok(())
}

/// Returns the error message for a mismatch: Docker's own text, by which its clients recognise the error, and which of
/// the two is a directory.
fn mismatch(mount: &MountPlan, source_is_directory: bool) -> String {
    let (source, target) = (mount.source.display(), mount.target.display());
    let (one, other) = if source_is_directory { ("a directory", "a file") } else { ("a file", "a directory") };
    format!(
        "mount {source} on {target}: not a directory: {source} is {one}, and {target} is {other} in the container: only \
         a directory can be mounted onto a directory, and a file onto a file"
    )
}

/// Applies the attributes of a plan to a mount.
fn change(mount: BorrowedFd<'_>, plan: &MountPlan) -> Result<(), StepError> {
    for (attr, recursive) in [(plan.options.recursive_attr, true), (plan.options.attr, false)] {
        if attr.set | attr.clear == 0 {
            continue;
        }
        sys::mount_setattr(mount, recursive, attr)
            .step_with(|| format!("change the options of mount {}", plan.target.display()))?;
    }
    Ok(())
}

fn propagate(mount: BorrowedFd<'_>, plan: &MountPlan, default: Option<(u64, bool)>) -> Result<(), StepError> {
    for (propagation, recursive) in default.iter().chain(&plan.options.propagation) {
        let attr = MountAttr { propagation: *propagation, ..MountAttr::default() };
        sys::mount_setattr(mount, *recursive, attr)
            .step_with(|| format!("change the propagation of mount {}", plan.target.display()))?;
    }
    Ok(())
}

/// Files of proc that are commonly covered by a bind mount. This is harmless, as Hoist reads nothing from them.
const COVERABLE_PROC_FILES: [&str; 12] = [
    "/proc/cpuinfo",
    "/proc/diskstats",
    "/proc/meminfo",
    "/proc/stat",
    "/proc/swaps",
    "/proc/uptime",
    "/proc/loadavg",
    "/proc/slabinfo",
    "/proc/net/dev",
    "/proc/sys/kernel/ns_last_pid",
    "/proc/sys/crypto/fips_enabled",
    "/proc/version",
];

/// Checks that a mount does not cover anything in proc except proc itself and some files, because it could hide masked
/// paths. Checks the resolved path, since the image may redirect it with a symbolic link.
fn check_target(target: BorrowedFd<'_>, mount: &MountPlan) -> Result<(), StepError> {
    let inside_proc = rustix::fs::fstatfs(target)
        .map_err(io::Error::from)
        .step_with(|| format!("examine mount point {}", mount.target.display()))?
        .f_type
        == libc::PROC_SUPER_MAGIC;
    let allowed = mount.kind == "proc"
        || mount.options.bind && COVERABLE_PROC_FILES.iter().any(|file| mount.target == Path::new(file))
        || mount.options.bind && mount.target == Path::new("/proc");
    if inside_proc && !allowed {
        return Err(StepError::invalid(format!(
            "mount {}: the path leads into the proc file system, which must not be covered",
            mount.target.display()
        )));
    }
    Ok(())
}

/// Returns the `fsmount` attributes for all of Hoist's own file systems that contain no programs.
pub(crate) fn plain_attrs() -> MountAttrFlags {
    MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_NODEV | MountAttrFlags::MOUNT_ATTR_NOEXEC
}
