//! Combines overlay layers to one tree, and finds files in the same way as the kernel's overlayfs.

use std::collections::{BTreeSet, VecDeque};
use std::ffi::{OsStr, OsString};
use std::io::{self, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags};

/// The layers' directories, the topmost first.
pub(crate) struct LayerUnion {
    layers: Vec<PathBuf>,
}

/// The maximum number of symbolic links to follow, the same as the kernel's.
const MAX_SYMLINKS: usize = 40;
/// The size limit for files such as `/etc/passwd`. They are small, so a larger one is treated as malicious.
const MAX_FILE_BYTES: u64 = 8 << 20;

enum UnionEntry {
    Directory,
    Link(PathBuf),
    /// A regular file in the layer with this index.
    File(usize),
    Other,
}

impl LayerUnion {
    pub(crate) fn new(layers: Vec<PathBuf>) -> Self {
        Self { layers }
    }

    /// Returns the contents of the file at `path`, or `None` if there is no such file.
    pub(crate) fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        self.read_start(path, MAX_FILE_BYTES)
    }

    /// Returns at most `max` bytes of the file at `path`, or `None` if there is no such file.
    pub(crate) fn read_start(&self, path: &str, max: u64) -> io::Result<Option<Vec<u8>>> {
        let Some((path, UnionEntry::File(layer))) = self.resolve(Path::new(path)) else { return Ok(None) };
        // All links are already resolved; one that appears now is an attempt to exploit a race.
        let root =
            rustix::fs::open(&self.layers[layer], OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        let file = rustix::fs::openat2(
            &root,
            &path,
            OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK,
            Mode::empty(),
            ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS,
        )?;
        let mut bytes = Vec::new();
        std::fs::File::from(file).take(max).read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }

    /// Returns whether `path` exists and is not a directory.
    pub(crate) fn is_file(&self, path: &str) -> bool {
        matches!(self.resolve(Path::new(path)), Some((_, UnionEntry::File(_) | UnionEntry::Other)))
    }

    /// Returns whether `path` is a directory.
    pub(crate) fn is_dir(&self, path: &str) -> bool {
        matches!(self.resolve(Path::new(path)), Some((_, UnionEntry::Directory)))
    }

    /// Returns whether `path`, or a directory on the way to it, is a symbolic link.
    pub(crate) fn has_link(&self, path: &str) -> bool {
        let mut walked = PathBuf::new();
        parts(Path::new(path)).into_iter().any(|name| {
            walked.push(name);
            matches!(self.lookup(&walked), Some(UnionEntry::Link(_)))
        })
    }

    /// Returns the absolute path of an existing file without symbolic links.
    pub(crate) fn canonicalize(&self, path: &str) -> Option<String> {
        let (real, _) = self.resolve(Path::new(path))?;
        Some(Path::new("/").join(real).to_string_lossy().into_owned())
    }

    /// Returns the names in the directory at `path`; none if there is no such directory.
    pub(crate) fn names(&self, path: &str) -> Vec<String> {
        let Some((dir, UnionEntry::Directory)) = self.resolve(Path::new(path)) else { return Vec::new() };
        let mut names = BTreeSet::new();
        for layer in &self.layers {
            let there = std::fs::read_dir(layer.join(&dir)).into_iter().flatten().flatten();
            names.extend(there.map(|entry| entry.file_name()));
        }
        names.retain(|name| self.lookup(&dir.join(name)).is_some());
        names.into_iter().map(|name| name.to_string_lossy().into_owned()).collect()
    }

    /// Returns the path without symbolic links, relative to the root, and the kind of file there.
    fn resolve(&self, path: &Path) -> Option<(PathBuf, UnionEntry)> {
        let mut todo: VecDeque<OsString> = parts(path);
        let mut done = PathBuf::new();
        let mut entry = UnionEntry::Directory;
        let mut links = 0;
        while let Some(name) = todo.pop_front() {
            if name == ".." {
                done.pop();
                entry = UnionEntry::Directory;
                continue;
            }
            let UnionEntry::Directory = entry else { return None };
            let next = done.join(&name);
            entry = self.lookup(&next)?;
            if let UnionEntry::Link(target) = &entry {
                links += 1;
                if links > MAX_SYMLINKS {
                    return None;
                }
                if target.is_absolute() {
                    done = PathBuf::new();
                }
                for part in parts(target).into_iter().rev() {
                    todo.push_front(part);
                }
                entry = UnionEntry::Directory;
            } else {
                done = next;
            }
        }
        Some((done, entry))
    }

    /// Returns the kind of file at `path`, whose parents are directories.
    fn lookup(&self, path: &Path) -> Option<UnionEntry> {
        for (index, layer) in self.layers.iter().enumerate() {
            let full = layer.join(path);
            match std::fs::symlink_metadata(&full) {
                Ok(meta) => {
                    let kind = meta.file_type();
                    if kind.is_dir() {
                        return Some(UnionEntry::Directory);
                    }
                    if kind.is_symlink() {
                        return std::fs::read_link(&full).ok().map(UnionEntry::Link);
                    }
                    if kind.is_file() {
                        return Some(UnionEntry::File(index));
                    }
                    use std::os::unix::fs::MetadataExt;
                    let whiteout = kind.is_char_device() && meta.rdev() == 0;
                    return if whiteout { None } else { Some(UnionEntry::Other) };
                }
                Err(_) if self.hides_lower(layer, path) => return None,
                Err(_) => {}
            }
        }
        None
    }

    /// Returns whether one of the parents of `path` in this layer is opaque or not a directory.
    fn hides_lower(&self, layer: &Path, path: &Path) -> bool {
        let mut parent = path.parent();
        while let Some(dir) = parent {
            if dir.as_os_str().is_empty() {
                break;
            }
            let full = layer.join(dir);
            match std::fs::symlink_metadata(&full) {
                Ok(meta) if !meta.is_dir() => return true,
                Ok(_) => {
                    for name in ["trusted.overlay.opaque", "user.overlay.opaque"] {
                        let mut value = [0_u8; 1];
                        if rustix::fs::lgetxattr(&full, name, &mut value) == Ok(1) && value == *b"y" {
                            return true;
                        }
                    }
                }
                Err(_) => {}
            }
            parent = dir.parent();
        }
        false
    }
}

impl hoist_device::cdi::ImageFileLookup for LayerUnion {
    fn is_dir(&self, path: &str) -> bool {
        Self::is_dir(self, path)
    }

    fn names(&self, dir: &str) -> Vec<String> {
        Self::names(self, dir)
    }
}

fn parts(path: &Path) -> VecDeque<OsString> {
    path.components()
        .filter_map(|part| match part {
            Component::Normal(name) => Some(name.to_owned()),
            Component::ParentDir => Some(OsStr::new("..").to_owned()),
            _ => None,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    fn text(union: &LayerUnion, path: &str) -> Option<String> {
        union.read(path).unwrap().map(|bytes| String::from_utf8(bytes).unwrap())
    }

    #[test]
    #[ignore = "needs root; tests/run runs it"]
    fn upper_layers_hide_lower_ones() {
        let dir = tempfile::tempdir().unwrap();
        let (top, low) = (dir.path().join("top"), dir.path().join("low"));
        fs::create_dir_all(low.join("etc/opaque")).unwrap();
        fs::create_dir_all(top.join("etc/opaque")).unwrap();
        fs::create_dir_all(low.join("real")).unwrap();
        for (path, content) in [("etc/a", "low a"), ("etc/b", "low b"), ("etc/opaque/c", "hidden"), ("real/d", "d")] {
            fs::write(low.join(path), content).unwrap();
        }
        fs::write(top.join("etc/a"), "top a").unwrap();
        rustix::fs::setxattr(top.join("etc/opaque"), "trusted.overlay.opaque", b"y", rustix::fs::XattrFlags::empty())
            .unwrap();
        let mode = rustix::fs::Mode::from_raw_mode(0o600);
        let kind = rustix::fs::FileType::CharacterDevice;
        rustix::fs::mknodat(rustix::fs::CWD, top.join("etc/b"), kind, mode, 0).unwrap();
        symlink("/real", top.join("link")).unwrap();
        symlink("../../../../link/d", low.join("etc/far")).unwrap();
        symlink("/etc/loop", low.join("etc/loop")).unwrap();
        let union = LayerUnion::new(vec![top, low]);
        assert_eq!(text(&union, "/etc/a").as_deref(), Some("top a"));
        assert_eq!(text(&union, "/etc/b"), None);
        assert_eq!(text(&union, "/etc/opaque/c"), None);
        assert_eq!(text(&union, "/link/d").as_deref(), Some("d"));
        assert_eq!(text(&union, "/etc/far").as_deref(), Some("d"));
        assert_eq!(text(&union, "/etc/loop"), None);
        assert_eq!(text(&union, "/etc/a/x"), None);
        assert_eq!(union.names("/etc"), ["a", "far", "loop", "opaque"]);
        assert_eq!((union.names("/link"), union.names("/none")), (vec!["d".to_owned()], Vec::new()));
        assert_eq!(union.names("/etc/opaque"), Vec::<String>::new());
        assert!(union.is_dir("/link") && union.is_dir("/") && !union.is_dir("/etc/a"));
        assert!(union.has_link("/link/new") && !union.has_link("/etc/opaque/new"));
        assert_eq!(
            (union.canonicalize("/link/d").as_deref(), union.canonicalize("/link/new")),
            (Some("/real/d"), None)
        );
    }
}
