//! Finds the directory to mount for a path such as `~/scratch/run`, whose link leads out of the mounted directories.

use std::path::{Component, Path, PathBuf};

/// The kernel's limit.
const MAX_LINKS: usize = 40;

/// Returns `path` without the links to directories inside of `mounted`, which would dangle in a container. Other links
/// stay, because each node may resolve them differently.
pub fn resolve(path: &Path, mounted: &[PathBuf]) -> PathBuf {
    let steps = std::iter::successors(Some(path.to_owned()), |path| follow_first_link(path, mounted));
    steps.take(MAX_LINKS).last().unwrap_or_default()
}

fn follow_first_link(path: &Path, mounted: &[PathBuf]) -> Option<PathBuf> {
    let is_inside = |dir: &Path| mounted.iter().any(|mount| dir != mount && dir.starts_with(mount));
    let link = path.ancestors().filter(|dir| is_inside(dir) && dir.is_symlink() && dir.is_dir()).last()?;

    let mut target = link.parent()?.join(link.read_link().ok()?);
    if target.components().any(|part| part == Component::ParentDir) {
        target = target.canonicalize().ok()?;
    }

    Some(target.components().chain(path.strip_prefix(link).ok()?.components()).collect())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_links_inside_mounted_directories_are_followed() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().canonicalize().unwrap().join(path);
        std::fs::create_dir(at("home")).unwrap();
        std::fs::create_dir(at("disk")).unwrap();
        symlink("disk", at("scratch")).unwrap();
        symlink(at("scratch"), at("home/absolute")).unwrap();
        symlink("../disk", at("home/relative")).unwrap();

        for (path, expected) in
            [("home/absolute/%j.out", "scratch/%j.out"), ("home/relative", "disk"), ("scratch/run", "scratch/run")]
        {
            assert_eq!(resolve(&at(path), &[at("home")]), at(expected));
        }
    }
}
