//! Attaches the root file system in the mount namespace and enters it.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags};
use rustix::mount::UnmountFlags;

use super::source::{RootSource, c_path};
use crate::launch::step::{StepError, StepResultExt};
use crate::sys;

/// Separates the new mount namespace from the one that it was copied from.
pub(crate) fn isolate(propagation: Option<(u64, bool)>) -> Result<(), StepError> {
    sys::set_propagation(c"/", towards_host(propagation) | libc::MS_REC)
        .step("isolate the mount namespace from the host's")
}

/// Returns the propagation for mounts that come from the host. At most, new mounts of the host may appear in the
/// container (slave), but never the other way round. A shared root only becomes shared once everything is in place, in
/// a peer group of its own.
pub(crate) fn towards_host(propagation: Option<(u64, bool)>) -> u64 {
    match propagation {
        None | Some((libc::MS_SLAVE | libc::MS_SHARED, _)) => libc::MS_SLAVE,
        Some(_) => libc::MS_PRIVATE,
    }
}

/// Attaches the root at `place`, an existing directory. Returns its descriptor.
pub(crate) fn attach(source: RootSource, place: &Path, propagation: Option<(u64, bool)>) -> Result<OwnedFd, StepError> {
    let what = || format!("mount the root file system on {}", place.display());
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    match source {
        RootSource::Plain(path) => rustix::fs::openat(CWD, &path, flags, Mode::empty()).step_with(what),
        RootSource::Detached(mount) => {
            let target = rustix::fs::openat(CWD, place, flags, Mode::empty()).step_with(what)?;
            let attr = sys::MountAttr { propagation: towards_host(propagation), ..Default::default() };
            sys::mount_setattr(mount.as_fd(), true, attr).step_with(what)?;
            sys::attach(mount.as_fd(), target.as_fd()).step_with(what)?;
            Ok(mount)
        }
        RootSource::LegacyOverlay { base, options } => {
            let target = c_path(place)?;
            rustix::process::chdir(&base).step_with(what)?;
            // SAFETY: all pointers refer to C strings that live through the call.
            let result = unsafe {
                libc::mount(c"overlay".as_ptr(), target.as_ptr(), c"overlay".as_ptr(), 0, options.as_ptr().cast())
            };
            if result != 0 {
                return Err(io::Error::last_os_error()).step_with(what);
            }
            rustix::fs::openat(CWD, place, flags, Mode::empty()).step_with(what)
        }
    }
}

/// How the new root becomes the root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RootSwitchMethod {
    /// `pivot_root`, which removes the old root.
    Pivot,
    /// Moves the new root over the old one; for an initramfs, whose root cannot be pivoted away.
    Move,
    /// `chroot`, if the container does not have its own mount namespace.
    Chroot,
}

/// Makes `root` the root and the working directory.
pub(crate) fn enter(root: &OwnedFd, how: RootSwitchMethod) -> Result<(), StepError> {
    rustix::process::fchdir(root).step("enter the root file system")?;
    match how {
        RootSwitchMethod::Pivot => {
            // As both arguments are the same directory, the old root is stacked on the new one and can be detached from
            // there. It is already separated from the host.
            rustix::process::pivot_root(".", ".").step("make the container's root file system the root")?;
            rustix::mount::unmount(".", UnmountFlags::DETACH).step("detach the host's root file system")?;
        }
        RootSwitchMethod::Move => {
            rustix::mount::mount_move(".", "/").step("move the container's root file system over the root")?;
            rustix::process::chroot(".").step("enter the root file system")?;
        }
        RootSwitchMethod::Chroot => rustix::process::chroot(".").step("enter the root file system")?,
    }
    rustix::process::chdir("/").step("enter the root file system")
}
