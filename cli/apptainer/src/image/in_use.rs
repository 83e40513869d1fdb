//! Finds out whether a container runs from an unpacked image.
//!
//! No process of Hoist stays with a container, so the only trace is in the mount tables of its processes.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use hoist_toolbox::mount_table::{self, MountEntry};

/// Returns the name by which [`is_used`] recognises an overlay on top of `image`.
pub(crate) fn overlay_source(image: &Path) -> io::Result<String> {
    let found = fs_err::metadata(image)?;
    Ok(format!("image-{}-{}", found.dev(), found.ino()))
}

/// Returns whether a process has mounted the image, a part of it, or an overlay on top of it. The same image in
/// another cache does not count.
pub(super) fn is_used(image: &Path) -> io::Result<bool> {
    let overlay = overlay_source(image)?;
    let location = locate(&fs_err::canonicalize(image)?, &mount_table::current()?);
    let is_of_image = |mount: MountEntry| {
        mount.source == *overlay
            || location.as_ref().is_some_and(|(device, path)| mount.device == *device && mount.root.starts_with(path))
    };
    let processes = fs_err::read_dir("/proc")?.flatten();
    let tables = processes.filter_map(|process| mount_table::read(&process.path().join("mountinfo")).ok());
    Ok(tables.flatten().any(is_of_image))
}

/// Returns the device that contains a path, and the path from the root of that file system.
fn locate(path: &Path, mounts: &[MountEntry]) -> Option<(String, PathBuf)> {
    let above = mounts.iter().filter_map(|mount| Some((mount, path.strip_prefix(&mount.mount_point).ok()?)));
    // Of several mounts in one place, this returns the last, which is the visible one.
    let (mount, rest) = above.max_by_key(|(mount, _)| mount.mount_point.components().count())?;
    Some((mount.device.clone(), mount.root.join(rest)))
}
