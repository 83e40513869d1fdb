//! The sources of the container's mounts, opened in the caller's own mount namespace.
//!
//! The sources are opened before the container exists, so that a missing one is detected before anything must be
//! undone, and the container's own mounts cannot hide any. They stay detached.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::CWD;

use super::filesystem;
use super::plan::MountPlan;
use crate::launch::Rootfs;
use crate::launch::step::{StepError, StepResultExt};
use crate::sys;

/// The root file system.
#[derive(Debug)]
pub(crate) enum RootSource {
    /// A detached mount.
    Detached(OwnedFd),
    /// Options for `mount(2)` in the container's mount namespace: an older kernel accepts an overlay with many layers
    /// in no other way. As the options must fit into a page, the layers are relative to a directory.
    LegacyOverlay { base: PathBuf, options: CString },
    /// A plain directory, if the container does not have its own mount namespace.
    Plain(PathBuf),
}

/// All sources of a container.
#[derive(Debug)]
pub(crate) struct MountSources {
    pub root: RootSource,
    /// One for each mount of the plan; `None` if it is not a bind mount, or if its source lies in the container's root.
    pub binds: Vec<Option<OwnedFd>>,
}

/// Converts a path to a C string.
pub(crate) fn c_path(path: &Path) -> Result<CString, StepError> {
    CString::new(path.as_os_str().as_bytes())
        .map_err(|_| StepError::invalid(format!("the path {path:?} contains a NUL byte")))
}

/// Opens the root file system. All files of an overlay get the SELinux label `label`.
pub(crate) fn open_root(rootfs: &Rootfs, own_mounts: bool, label: Option<&str>) -> Result<RootSource, StepError> {
    match rootfs {
        Rootfs::Path(path) => {
            let what = || format!("open the root file system {}", path.display());
            let stat = rustix::fs::stat(path).step_with(what)?;
            if stat.st_mode & libc::S_IFMT != libc::S_IFDIR {
                return Err(io::Error::from_raw_os_error(libc::ENOTDIR)).step_with(what);
            }
            if !own_mounts {
                return Ok(RootSource::Plain(path.clone()));
            }
            Ok(RootSource::Detached(sys::clone_tree(CWD, &c_path(path)?, true, true).step_with(what)?))
        }
        _ if !own_mounts => Err(StepError::invalid("an overlay needs a separate mount namespace".into())),
        Rootfs::Overlay { lower, upper, work, volatile } => {
            let volatile = *volatile && sys::kernel_version() >= filesystem::MIN_KERNEL_VOLATILE_OVERLAY;
            if let Some(mount) = filesystem::overlay(lower, Some((upper, work, volatile)), label)? {
                return Ok(RootSource::Detached(mount));
            }
            let volatile = if volatile { ",volatile" } else { "" };
            let options = super::overlay_options::for_upper(upper).iter().map(|(key, value)| format!("{key}={value}"));
            let options = options.collect::<Vec<_>>().join(",");
            let (upper, work) = (upper.display(), work.display());
            legacy_overlay(lower, &format!(",upperdir={upper},workdir={work},{options}{volatile}"), label)
        }
        Rootfs::ReadOnlyOverlay { lower } => {
            if let [only] = lower.as_slice() {
                // overlayfs needs two layers, and a single layer needs no overlay.
                let what = || format!("open the root file system {}", only.display());
                let mount = sys::clone_tree(CWD, &c_path(only)?, false, true).step_with(what)?;
                let attr = sys::MountAttr { set: sys::MOUNT_ATTR_RDONLY, ..Default::default() };
                sys::mount_setattr(mount.as_fd(), false, attr).step_with(what)?;
                return Ok(RootSource::Detached(mount));
            }
            if let Some(mount) = filesystem::overlay(lower, None, label)? {
                return Ok(RootSource::Detached(mount));
            }
            legacy_overlay(lower, "", label)
        }
    }
}

/// Returns an overlay for `mount(2)`, with layers relative to their common directory.
fn legacy_overlay(lower: &[PathBuf], more: &str, label: Option<&str>) -> Result<RootSource, StepError> {
    let base = common_directory(lower);
    let relative: Vec<PathBuf> =
        lower.iter().map(|layer| layer.strip_prefix(&base).map_or_else(|_| layer.clone(), Path::to_owned)).collect();
    let user = if hoist_toolbox::ids::AvailableIds::are_mapped() { ",userxattr" } else { "" };
    // The quotes keep the comma between categories from ending the option.
    let context = label.map(|label| format!(",context=\"{label}\"")).unwrap_or_default();
    let options = format!("lowerdir={}{more}{user}{context}", filesystem::joined_layers(&relative));
    Ok(RootSource::LegacyOverlay { base, options: c_path(Path::new(&options))? })
}

/// Returns the deepest directory that contains all paths and is not itself one of them.
fn common_directory(paths: &[PathBuf]) -> PathBuf {
    let Some(first) = paths.first() else { return PathBuf::from("/") };
    let inside = |dir: &&Path| paths.iter().all(|path| path != dir && path.starts_with(dir));
    first.ancestors().find(inside).unwrap_or(Path::new("/")).to_owned()
}

/// Opens the sources of all bind mounts, except those in the directory `root` that becomes the container's root: a
/// source there may be a mount of the plan itself.
pub(crate) fn open_binds(mounts: &[MountPlan], root: Option<&Path>) -> Result<Vec<Option<OwnedFd>>, StepError> {
    mounts
        .iter()
        .map(|mount| {
            let later = root.is_some_and(|root| mount.source_below(root).is_some());
            if !mount.options.bind || mount.options.remount || later {
                return Ok(None);
            }
            let what = || format!("mount {} on {}", mount.source.display(), mount.target.display());
            let source = c_path(&mount.source)?;
            sys::clone_tree(CWD, &source, mount.options.recursive, true).step_with(what).map(Some)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layers_are_relative_to_their_common_directory() {
        let common = |paths: &[&str]| common_directory(&paths.iter().map(PathBuf::from).collect::<Vec<_>>());
        assert_eq!(common(&["/a/b/1", "/a/b/2"]), Path::new("/a/b"));
        assert_eq!(common(&["/a/b", "/a/b/2"]), Path::new("/a"));
        assert_eq!(common(&["/a", "/b"]), Path::new("/"));
    }
}
