//! Combines overlay layers to one tree, and finds files in the same way as the kernel's overlayfs.

use std::collections::{BTreeSet, VecDeque};
use std::ffi::{OsStr, OsString};
use std::fs::Metadata;
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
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
        for source in self.sources(path) {
            let there = std::fs::read_dir(source).into_iter().flatten().flatten();
            names.extend(there.map(|entry| entry.file_name()));
        }
        names.retain(|name| self.lookup(&dir.join(name)).is_some());
        names.into_iter().map(|name| name.to_string_lossy().into_owned()).collect()
    }

    /// Returns where `path` is stored: one regular file, or the directories that are merged, the topmost first.
    pub(crate) fn sources(&self, path: &str) -> Vec<PathBuf> {
        match self.resolve(Path::new(path)) {
            Some((path, UnionEntry::File(layer))) => vec![self.layers[layer].join(path)],
            Some((path, UnionEntry::Directory)) if path.as_os_str().is_empty() => self.layers.clone(),
            Some((path, UnionEntry::Directory)) => {
                let dirs = self.versions(&path).filter(|(_, meta)| meta.is_dir());
                dirs.map(|(layer, _)| self.layers[layer].join(&path)).collect()
            }
            _ => Vec::new(),
        }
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
        let (layer, meta) = self.versions(path).next()?;
        match meta.file_type() {
            kind if kind.is_dir() => Some(UnionEntry::Directory),
            kind if kind.is_symlink() => std::fs::read_link(self.layers[layer].join(path)).ok().map(UnionEntry::Link),
            kind if kind.is_file() => Some(UnionEntry::File(layer)),
            // A whiteout.
            kind if kind.is_char_device() && meta.rdev() == 0 => None,
            _ => Some(UnionEntry::Other),
        }
    }

    /// Returns the layers that have `path` and are not hidden by a higher one, the topmost first.
    fn versions(&self, path: &Path) -> impl Iterator<Item = (usize, Metadata)> {
        let mut is_hidden = false;
        self.layers.iter().enumerate().filter_map(move |(index, layer)| {
            if is_hidden {
                return None;
            }
            let (mut walked, mut found) = (layer.clone(), None::<Metadata>);
            // One name at a time: a directory of a higher layer may be a link in this one, which would lead to the host.
            for name in path {
                if found.is_some_and(|parent| !parent.is_dir()) {
                    return None;
                }
                walked.push(name);
                let meta = std::fs::symlink_metadata(&walked).ok()?;
                is_hidden |= !meta.is_dir() || is_opaque(&walked);
                found = Some(meta);
            }
            Some((index, found?))
        })
    }
}

fn is_opaque(dir: &Path) -> bool {
    ["trusted.overlay.opaque", "user.overlay.opaque"].into_iter().any(|name| {
        let mut value = [0_u8; 1];
        rustix::fs::lgetxattr(dir, name, &mut value) == Ok(1) && value == *b"y"
    })
}

impl hoist_device::cdi::ImageFileLookup for LayerUnion {
    fn is_dir(&self, path: &str) -> bool {
        Self::is_dir(self, path)
    }

    fn names(&self, dir: &str) -> Vec<String> {
        Self::names(self, dir)
    }

    fn read_start(&self, path: &str, max: u64) -> Option<Vec<u8>> {
        Self::read_start(self, path, max).ok()?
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
    fn a_link_below_a_directory_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let [top, low, outside] = ["top", "low", "outside"].map(|name| dir.path().join(name));
        for path in [&top.join("a"), &low, &outside.join("b")] {
            fs::create_dir_all(path).unwrap();
        }
        symlink(outside, low.join("a")).unwrap();
        let union = LayerUnion::new(vec![top.clone(), low]);
        assert_eq!(union.sources("a"), [top.join("a")]);
        assert!(!union.is_dir("a/b") && union.names("a").is_empty());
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
