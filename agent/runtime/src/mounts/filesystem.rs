//! Creates file systems as detached mounts.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use hoist_toolbox::ids::AvailableIds;
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags};

use super::plan::MountPlan;
use crate::launch::step::{StepError, StepResultExt};
use crate::sys;

/// The longest option value that the kernel accepts through `fsconfig`.
const MAX_FSCONFIG_VALUE_LEN: usize = 255;

/// Creates the file system of a mount that is not a bind mount. `label` is the SELinux context, if there is one.
pub(crate) fn create(mount: &MountPlan, label: Option<&str>) -> Result<OwnedFd, StepError> {
    let what = || format!("mount {} ({}) on {}", mount.source.display(), mount.kind, mount.target.display());
    let fs = rustix::mount::fsopen(&mount.kind, FsOpenFlags::FSOPEN_CLOEXEC).step_with(what)?;
    let result = configure(fs.as_fd(), mount, label).and_then(|()| {
        rustix::mount::fsconfig_create(&fs)?;
        let attrs =
            MountAttrFlags::from_bits_retain((mount.options.attr.set | mount.options.recursive_attr.set) as u32);
        Ok(rustix::mount::fsmount(&fs, FsMountFlags::FSMOUNT_CLOEXEC, attrs)?)
    });
    result.map_err(|error| explain(fs.as_fd(), what(), &error))
}

/// Returns the error together with the kernel's own messages about it.
fn explain(fs: BorrowedFd<'_>, what: String, error: &io::Error) -> StepError {
    let mut text = [0; 1024];
    let mut said = Vec::new();
    while let Ok(length @ 1..) = rustix::io::read(fs, &mut text) {
        // Each line begins with the kind of its message: `e ` for an error.
        if let Some(line) = text[..length].strip_prefix(b"e ") {
            said.push(String::from_utf8_lossy(line).trim().to_owned());
        }
    }
    if said.is_empty() {
        StepError::new(what, error)
    } else {
        StepError::new(format!("{what}: {}", said.join(", ")), error)
    }
}

fn configure(fs: BorrowedFd<'_>, mount: &MountPlan, label: Option<&str>) -> io::Result<()> {
    if !mount.source.as_os_str().is_empty() {
        rustix::mount::fsconfig_set_string(fs, "source", &mount.source)?;
    }
    if let Some(label) = label
        && takes_label(&mount.kind)
        && !mount.options.data.iter().any(|(key, _)| key == "context")
    {
        rustix::mount::fsconfig_set_string(fs, "context", label)?;
    }
    for word in &mount.options.superblock {
        rustix::mount::fsconfig_set_flag(fs, *word)?;
    }
    if mount.kind == "overlay" && AvailableIds::are_mapped() {
        rustix::mount::fsconfig_set_flag(fs, "userxattr")?;
    }
    for (key, value) in &mount.options.data {
        match value {
            Some(layers) if mount.kind == "overlay" && key == "lowerdir" => {
                set_layers(fs, &split_layers(layers))?;
            }
            Some(value) => rustix::mount::fsconfig_set_string(fs, key.as_str(), value.as_str())?,
            None => rustix::mount::fsconfig_set_flag(fs, key.as_str())?,
        }
    }
    Ok(())
}

/// Returns whether a file system's files have no labels of their own, or can share a single one.
fn takes_label(kind: &str) -> bool {
    !matches!(kind, "proc" | "sysfs" | "cgroup" | "cgroup2" | "mqueue")
}

/// Splits `a:b\:c` into two paths.
fn split_layers(text: &str) -> Vec<PathBuf> {
    let (mut layers, mut layer, mut escaped) = (Vec::new(), String::new(), false);
    for character in text.chars() {
        match character {
            _ if escaped => {
                layer.push(character);
                escaped = false;
            }
            '\\' => escaped = true,
            ':' => layers.push(PathBuf::from(std::mem::take(&mut layer))),
            other => layer.push(other),
        }
    }
    layers.push(layer.into());
    layers
}

/// The first kernel whose overlayfs accepts layers one by one. Older kernels accept any option name and only reject it
/// once all options are set, so the feature cannot be probed.
const MIN_KERNEL_LOWERDIR_APPEND: (u32, u32) = (6, 8);

/// The first kernel whose overlayfs can skip syncing to the disk.
pub(crate) const MIN_KERNEL_VOLATILE_OVERLAY: (u32, u32) = (5, 10);

/// Sets the layers of an overlay, the topmost first.
fn set_layers(fs: BorrowedFd<'_>, lower: &[PathBuf]) -> io::Result<()> {
    if sys::kernel_version() >= MIN_KERNEL_LOWERDIR_APPEND {
        for layer in lower {
            rustix::mount::fsconfig_set_string(fs, "lowerdir+", layer)?;
        }
        return Ok(());
    }
    let all = joined_layers(lower);
    if all.len() > MAX_FSCONFIG_VALUE_LEN {
        return Err(io::Error::from_raw_os_error(libc::E2BIG));
    }
    Ok(rustix::mount::fsconfig_set_string(fs, "lowerdir", all)?)
}

/// Returns the layers in the syntax of the `lowerdir` option.
pub(crate) fn joined_layers(lower: &[PathBuf]) -> String {
    let escaped = lower.iter().map(|layer| layer.to_string_lossy().replace('\\', "\\\\").replace(':', "\\:"));
    escaped.collect::<Vec<_>>().join(":")
}

/// Returns a detached overlay. `upper` makes it writable: the directory for changes, the scratch directory, and whether
/// it is volatile. Returns `Ok(None)` if this kernel accepts so many layers only through `mount(2)`.
pub(crate) fn overlay(
    lower: &[PathBuf],
    upper: Option<(&Path, &Path, bool)>,
    label: Option<&str>,
) -> Result<Option<OwnedFd>, StepError> {
    let what = || match upper {
        Some((upper, ..)) => format!("mount the overlay with upper directory {}", upper.display()),
        None => format!("mount the overlay of {} layers", lower.len()),
    };
    let fs = rustix::mount::fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC).step_with(what)?;
    let mut too_long = false;
    let result = (|| -> io::Result<OwnedFd> {
        rustix::mount::fsconfig_set_string(&fs, "source", "overlay")?;
        if AvailableIds::are_mapped() {
            rustix::mount::fsconfig_set_flag(&fs, "userxattr")?;
        }
        if let Some(label) = label {
            rustix::mount::fsconfig_set_string(&fs, "context", label)?;
        }
        set_layers(fs.as_fd(), lower).inspect_err(|error| too_long = error.raw_os_error() == Some(libc::E2BIG))?;
        if let Some((upper, work, volatile)) = upper {
            too_long |= upper.as_os_str().len().max(work.as_os_str().len()) > MAX_FSCONFIG_VALUE_LEN;
            rustix::mount::fsconfig_set_string(&fs, "upperdir", upper)?;
            rustix::mount::fsconfig_set_string(&fs, "workdir", work)?;
            for (key, value) in super::overlay_options::for_upper(upper) {
                rustix::mount::fsconfig_set_string(&fs, *key, *value)?;
            }
            if volatile {
                rustix::mount::fsconfig_set_flag(&fs, "volatile")?;
            }
        }
        rustix::mount::fsconfig_create(&fs)?;
        Ok(rustix::mount::fsmount(&fs, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty())?)
    })();
    match result {
        Ok(mount) => Ok(Some(mount)),
        Err(_) if too_long => Ok(None),
        Err(error) => Err(explain(fs.as_fd(), what(), &error)),
    }
}

/// Returns a detached tmpfs.
pub(crate) fn tmpfs(options: &[(&str, &str)], attrs: MountAttrFlags, label: Option<&str>) -> io::Result<OwnedFd> {
    let fs = rustix::mount::fsopen("tmpfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
    rustix::mount::fsconfig_set_string(&fs, "source", "tmpfs")?;
    for (key, value) in options.iter().copied().chain(label.map(|label| ("context", label))) {
        rustix::mount::fsconfig_set_string(&fs, key, value)?;
    }
    rustix::mount::fsconfig_create(&fs)?;
    Ok(rustix::mount::fsmount(&fs, FsMountFlags::FSMOUNT_CLOEXEC, attrs)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowerdir_escaping_round_trips() {
        let layers = vec![PathBuf::from("/a"), PathBuf::from("/b:c\\d")];
        assert_eq!(split_layers(&joined_layers(&layers)), layers);
    }
}
