//! Creates missing mount points in a read-only image.
//!
//! If a directory is missing, its parent is replaced by a copy that has it: a small directory in memory, in which the
//! image's files are mounted one by one, or an overlay if there are many. Everything else is unchanged and as fast as
//! before.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use fs_err as fs;
use rustix::mount::{MountFlags, mount};

use super::root::{NEW_ROOT, bind, make_read_only};
use crate::failure::{ApptainerError, ErrorContext, Result};
use crate::image::in_use::overlay_source;

/// For directories with more files, an overlay is cheaper than mounting each file.
const OVERLAY_THRESHOLD_FILES: usize = 100;
/// The maximum number of links to follow in a path.
const MAX_LINKS: usize = 40;

/// The target of a path inside a root.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PartiallyResolvedPath {
    /// The part that exists, relative to the root and without links.
    pub existing: PathBuf,
    /// The part that does not exist.
    pub missing: PathBuf,
}

impl PartiallyResolvedPath {
    /// Returns the whole path, which may not exist.
    pub fn below(&self, root: &Path) -> PathBuf {
        // An empty part would add a trailing slash, which is invalid for files.
        root.components().chain(self.existing.components()).chain(self.missing.components()).collect()
    }
}

/// Follows a path inside `root`. Links cannot lead outside.
pub(crate) fn find(root: &Path, path: &Path) -> Result<PartiallyResolvedPath> {
    let parts = |path: &Path| -> Vec<OsString> {
        let names = path.components().rev().filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir));
        names.map(|part| part.as_os_str().to_owned()).collect()
    };
    let (mut existing, mut links, mut left) = (PathBuf::new(), 0, parts(path));
    while let Some(part) = left.pop() {
        if part == OsStr::new("..") {
            existing.pop();
            continue;
        }
        let next = existing.join(&part);
        let kind = match std::fs::symlink_metadata(root.join(&next)) {
            Ok(found) => found.file_type(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                left.push(part);
                break;
            }
            Err(error) => return Err(error).doing(|| format!("cannot access /{} in the container", next.display())),
        };
        if kind.is_symlink() {
            links += 1;
            if links > MAX_LINKS {
                return Err(ApptainerError::new(format!("too many symbolic links in {}", path.display())));
            }
            let target = std::fs::read_link(root.join(&next))?;
            if target.is_absolute() {
                existing = PathBuf::new();
            }
            left.extend(parts(&target));
        } else {
            existing = next;
        }
    }
    left.reverse();
    Ok(PartiallyResolvedPath { existing, missing: left.iter().collect() })
}

/// The missing mount points of each directory, each with whether it must be a directory.
pub(super) type MissingMountPoints = BTreeMap<PathBuf, Vec<(PathBuf, bool)>>;

/// Creates mount points in a writable directory.
pub(super) fn create(at: &Path, places: &[(PathBuf, bool)]) -> Result<()> {
    for (place, is_directory) in places {
        let place = at.join(place);
        let parent = place.parent().expect("a mount point has a parent");
        fs::create_dir_all(if *is_directory { &place } else { parent })?;
        if !is_directory && !place.exists() {
            fs::File::create(&place)?;
        }
    }
    Ok(())
}

/// Adds mount points to read-only directories. The map lists parents before children, which may then be in a copy.
pub(super) fn add(missing: &MissingMountPoints) -> Result<()> {
    for (number, (directory, places)) in missing.iter().enumerate() {
        let at = Path::new(NEW_ROOT).join(directory);
        let copy = PathBuf::from(format!("/points/{number}"));
        fs::create_dir_all(&copy)?;
        let mode = fs::metadata(&at)?.permissions().mode() | 0o700;
        fs::set_permissions(&copy, PermissionsExt::from_mode(mode))?;
        let names: Vec<_> = fs::read_dir(&at)?.collect::<io::Result<_>>()?;
        if names.len() > OVERLAY_THRESHOLD_FILES && overlay(&at, number).is_ok() {
            create(&at, places)?;
        } else {
            for entry in names {
                let (from, to) = (entry.path(), copy.join(entry.file_name()));
                let kind = entry.file_type()?;
                if kind.is_symlink() {
                    fs::os::unix::fs::symlink(fs::read_link(&from)?, &to)?;
                    continue;
                } else if kind.is_dir() {
                    fs::create_dir(&to)?;
                } else {
                    fs::File::create(&to)?;
                }
                bind(&from, &to)?;
            }
            create(&copy, places)?;
            bind(&copy, &at)?;
        }
        make_read_only(&at)?;
    }
    Ok(())
}

/// Mounts an overlay over a directory, with its own files below.
fn overlay(at: &Path, number: usize) -> Result<()> {
    // These names need no quoting in mount options.
    let [lower, upper, work] = ["lower", "upper", "work"].map(|name| format!("/points/{name}{number}"));
    for directory in [&lower, &upper, &work] {
        fs::create_dir(directory)?;
    }
    let mode = fs::metadata(at)?.permissions();
    fs::set_permissions(&upper, mode)?;
    bind(at, Path::new(&lower))?;
    mount_overlay(&[lower], &upper, &work, at)
}

/// Mounts an overlay with attributes that an ordinary user may set. The last of the lower directories is the image.
pub(super) fn mount_overlay(lower: &[String], upper: &str, work: &str, at: &Path) -> Result<()> {
    let source = overlay_source(Path::new(lower.last().expect("an overlay has a lower directory")))?;
    let lower = lower.join(":");
    let options = std::ffi::CString::new(format!("userxattr,lowerdir={lower},upperdir={upper},workdir={work}"))?;
    Ok(mount(source, at, "overlay", MountFlags::empty(), options.as_c_str())?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn paths_are_followed_inside_the_root() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        std::fs::create_dir_all(root.join("usr/lib")).unwrap();
        std::fs::create_dir(root.join("run")).unwrap();
        symlink("usr/lib", root.join("lib")).unwrap();
        symlink("/run/resolv", root.join("usr/conf")).unwrap();
        symlink("../../../..", root.join("usr/up")).unwrap();
        symlink("loop", root.join("loop")).unwrap();
        for (path, existing, missing) in [
            ("/", "", ""),
            ("/lib", "usr/lib", ""),
            ("/lib/a/b", "usr/lib", "a/b"),
            ("/usr/conf", "run", "resolv"),
            ("/usr/up/run/x", "run", "x"),
            ("/home/me", "", "home/me"),
        ] {
            let wanted = PartiallyResolvedPath { existing: existing.into(), missing: missing.into() };
            assert_eq!(find(root, Path::new(path)).unwrap(), wanted, "{path}");
        }
        assert!(find(root, Path::new("/loop")).unwrap_err().message.contains("too many symbolic links"));
    }
}
