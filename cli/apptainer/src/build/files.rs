//! Copies files into an image.

use std::path::{Component, Path, PathBuf};

use fs_err as fs;
use hoist_toolbox::path_match;

use crate::container::mount_points::find;
use crate::failure::{ApptainerError, ErrorContext, Result};

/// Copies the files of a `%files` line. `from` is the root in which the source is: that of the host or of a stage.
/// Links in the host's files are followed; those of a stage stay links.
pub(crate) fn copy(source: &str, target: &str, from: Option<&Path>, root: &Path) -> Result<()> {
    let found = match from {
        Some(stage) => expand(stage, source.trim_start_matches('/'))?,
        None => expand(Path::new(""), source)?,
    };
    if found.is_empty() {
        return Err(ApptainerError::new(format!("%files: {source} does not exist")));
    }
    for path in found {
        let (source, name) = match from {
            Some(stage) => {
                let name = Path::new("/").join(&path);
                let inside = find(stage, &path)?;
                if !inside.missing.as_os_str().is_empty() {
                    return Err(ApptainerError::new(format!("%files: {} does not exist", name.display())));
                }
                (stage.join(inside.existing), name)
            }
            None => (path.clone(), path),
        };
        let wanted = if target.is_empty() { Path::new("/").join(&name) } else { Path::new("/").join(target) };
        let mut place = find(root, &wanted)?.below(root);
        if target.ends_with('/') {
            fs::create_dir_all(&place)?;
        }
        if place.is_dir() && !target.is_empty() {
            place.push(name.file_name().unwrap_or_default());
        }
        if let Some(parent) = place.parent() {
            fs::create_dir_all(parent)?;
        }
        tree(&source, &place, from.is_none()).doing(|| format!("%files: cannot copy {}", name.display()))?;
    }
    Ok(())
}

/// Finds the files that match a pattern with `*`, `?` and `[…]`, relative to `root`.
fn expand(root: &Path, pattern: &str) -> Result<Vec<PathBuf>> {
    let mut found = vec![PathBuf::new()];
    for part in Path::new(pattern).components() {
        let text = part.as_os_str().to_string_lossy();
        if !matches!(part, Component::Normal(_)) || !text.contains(['*', '?', '[']) {
            found.iter_mut().for_each(|path| path.push(part));
            continue;
        }
        let mut next = Vec::new();
        for path in &found {
            let directory = if root.join(path).as_os_str().is_empty() { ".".into() } else { root.join(path) };
            for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                let name = entry.file_name();
                // As in a shell, patterns do not match hidden files.
                let is_hidden = name.to_string_lossy().starts_with('.') && !text.starts_with('.');
                if !is_hidden && path_match(&text, &name.to_string_lossy()) == Some(true) {
                    next.push(path.join(name));
                }
            }
        }
        next.sort();
        found = next;
    }
    found.retain(|path| std::fs::symlink_metadata(root.join(path)).is_ok());
    Ok(found)
}

/// Copies a file or a tree with its modes and times. Existing files are replaced.
pub(crate) fn tree(source: &Path, target: &Path, follow: bool) -> Result<()> {
    let mut left = vec![(source.to_owned(), target.to_owned())];
    let mut directories = Vec::new();
    while let Some((source, target)) = left.pop() {
        let found = if follow { fs::metadata(&source)? } else { fs::symlink_metadata(&source)? };
        let existing = fs::symlink_metadata(&target).ok();
        if existing.as_ref().is_some_and(|existing| !existing.is_dir()) {
            fs::remove_file(&target)?;
        }
        if found.is_dir() {
            if existing.is_none_or(|existing| !existing.is_dir()) {
                fs::create_dir(&target)?;
            }
            for entry in fs::read_dir(&source)? {
                let entry = entry?;
                left.push((entry.path(), target.join(entry.file_name())));
            }
            directories.push((target, found));
        } else if found.is_symlink() {
            fs::os::unix::fs::symlink(fs::read_link(&source)?, &target)?;
        } else if found.is_file() {
            fs::copy(&source, &target)?;
            set_time(&target, &found)?;
        }
    }
    for (path, found) in directories.iter().rev() {
        fs::set_permissions(path, found.permissions())?;
        set_time(path, found)?;
    }
    Ok(())
}

fn set_time(path: &Path, from: &std::fs::Metadata) -> Result<()> {
    use std::os::unix::fs::MetadataExt;
    let time = rustix::fs::Timespec { tv_sec: from.mtime(), tv_nsec: from.mtime_nsec() };
    let times = rustix::fs::Timestamps { last_access: time, last_modification: time };
    Ok(rustix::fs::utimensat(rustix::fs::CWD, path, &times, rustix::fs::AtFlags::empty())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_destinations_match_cp() {
        let place = tempfile::tempdir().unwrap();
        let host = place.path().join("host");
        std::fs::create_dir_all(host.join("d/inner")).unwrap();
        for name in ["a.txt", "b.txt", "c.md", "d/inner/x"] {
            std::fs::write(host.join(name), name).unwrap();
        }
        std::os::unix::fs::symlink("a.txt", host.join("link")).unwrap();
        let copied = |source: &str, target: &str, from_stage: bool| {
            let root = place.path().join("root");
            std::fs::create_dir_all(root.join("opt")).unwrap();
            let (source, from) = if from_stage {
                (source.to_owned(), Some(host.as_path()))
            } else {
                (host.join(source).display().to_string(), None)
            };
            let result = copy(&source, target, from, &root).map_err(|error| error.message);
            let output = std::process::Command::new("find")
                .current_dir(&root)
                .args([".", "!", "-type", "d", "-printf", "%y%P "])
                .output();
            std::fs::remove_dir_all(&root).unwrap();
            let text = String::from_utf8(output.unwrap().stdout).unwrap();
            let mut names: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
            names.sort();
            result.map(|()| names.join(" "))
        };
        assert_eq!(copied("a.txt", "/opt", false).unwrap(), "fopt/a.txt");
        assert_eq!(copied("a.txt", "/new/name", false).unwrap(), "fnew/name");
        assert_eq!(copied("*.txt", "/new/", false).unwrap(), "fnew/a.txt fnew/b.txt");
        assert_eq!(copied("d", "/opt/e", false).unwrap(), "fopt/e/inner/x");
        assert_eq!(copied("link", "/opt/", false).unwrap(), "fopt/link");
        assert_eq!(copied("/d/inner", "", true).unwrap(), "fd/inner/x");
        assert!(copied("none", "/opt", false).unwrap_err().contains("does not exist"));
    }
}
