//! Writes the layers of an image on top of each other into one directory.
//!
//! All files belong to the caller, regardless of their owners in the layers, and stay readable and removable.
//! Devices are left out, as only root can create them.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, sync_channel};

use hoist_image::decompress;
use hoist_image::tarball::{TarEntry, TarEntryKind, TarReader, TarTimestamp};
use hoist_image::unpack::{SafeRoot, remove_tree};
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Timespec, Timestamps};
use rustix::io::Errno;

use crate::failure::{ApptainerError, ErrorContext, Result};

/// Names with this prefix remove files of lower layers.
const WHITEOUT_PREFIX: &[u8] = b".wh.";
const OPAQUE_WHITEOUT: &[u8] = b".wh..wh..opq";
const READ_CHUNK_BYTES: usize = 1 << 20;

/// Unpacks all layers into an empty directory, the oldest first.
pub(crate) fn flatten(layers: &[PathBuf], to: &Path) -> Result<()> {
    let root = fs_err::File::open(to)?;
    let mut tree =
        FlattenedTree { root: SafeRoot::new(root.file().as_fd()), fresh: HashSet::new(), directories: HashMap::new() };
    for path in layers {
        let file = File::open(path).doing(|| format!("cannot open {}", path.display()))?;
        tree.layer(file).doing(|| format!("layer {}", path.file_name().unwrap_or_default().to_string_lossy()))?;
    }
    tree.finish()
}

/// Decompressed data that another thread produces.
struct ReadAheadReader {
    parts: Receiver<std::io::Result<Vec<u8>>>,
    part: Vec<u8>,
    at: usize,
}

impl BufRead for ReadAheadReader {
    fn fill_buf(&mut self) -> std::io::Result<&[u8]> {
        if self.at == self.part.len() {
            // A closed channel means end of file.
            self.part = self.parts.recv().unwrap_or_else(|_| Ok(Vec::new()))?;
            self.at = 0;
        }
        Ok(&self.part[self.at..])
    }

    fn consume(&mut self, count: usize) {
        self.at += count;
    }
}

impl Read for ReadAheadReader {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        let count = self.fill_buf()?.read(out)?;
        self.consume(count);
        Ok(count)
    }
}

struct FlattenedTree<'r> {
    root: SafeRoot<'r>,
    /// The paths that the current layer has written, with their parent directories.
    fresh: HashSet<Vec<u8>>,
    /// The modes and times that directories get at the end.
    directories: HashMap<Vec<u8>, (u32, TarTimestamp)>,
}

/// Returns a path without empty parts, `.` and `..`; `None` if it leads out of the root.
fn clean(path: &[u8]) -> Option<Vec<u8>> {
    let mut parts: Vec<&[u8]> = Vec::new();
    for part in path.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." => drop(parts.pop()?),
            name => parts.push(name),
        }
    }
    Some(parts.join(&b'/'))
}

fn split(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|byte| *byte == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (b"", path),
    }
}

fn join(directory: &[u8], name: &[u8]) -> Vec<u8> {
    if directory.is_empty() { name.to_vec() } else { [directory, b"/", name].concat() }
}

fn times(time: TarTimestamp) -> Timestamps {
    let time = Timespec { tv_sec: time.secs, tv_nsec: i64::from(time.nanos) };
    Timestamps { last_access: time, last_modification: time }
}

impl FlattenedTree<'_> {
    fn layer(&mut self, file: File) -> Result<()> {
        self.fresh.clear();
        std::thread::scope(|scope| {
            let (full, parts) = sync_channel(8);
            let inflate = scope.spawn(move || {
                let mut reader = match decompress(BufReader::with_capacity(READ_CHUNK_BYTES, file)) {
                    Ok(reader) => reader,
                    Err(error) => return drop(full.send(Err(error))),
                };
                loop {
                    let mut part = Vec::with_capacity(READ_CHUNK_BYTES);
                    let result = reader.by_ref().take(READ_CHUNK_BYTES as u64).read_to_end(&mut part).map(|_| part);
                    let is_end = result.as_ref().map_or(true, Vec::is_empty);
                    if full.send(result).is_err() || is_end {
                        return;
                    }
                }
            });
            let mut tar = TarReader::new(ReadAheadReader { parts, part: Vec::new(), at: 0 });
            let result = self.entries(&mut tar);
            drop(tar);
            inflate.join().expect("decompressing does not panic");
            result
        })
    }

    fn entries(&mut self, tar: &mut TarReader<ReadAheadReader>) -> Result<()> {
        while let Some(entry) = tar.next_entry()? {
            let shown = || String::from_utf8_lossy(&entry.path).into_owned();
            let path = clean(&entry.path)
                .ok_or_else(|| ApptainerError::new(format!("{:?} leads outside the image", shown())))?;
            self.entry(&entry, &path, tar).doing(shown)?;
        }
        Ok(())
    }

    fn entry(&mut self, entry: &TarEntry, path: &[u8], tar: &mut TarReader<ReadAheadReader>) -> Result<()> {
        if path.is_empty() {
            return Ok(());
        }
        let (above, name) = split(path);
        let parent = self.root.ensure_dir(above, &mut |_| {})?;
        let parent = parent.as_fd();
        if name == OPAQUE_WHITEOUT {
            return self.clear(above);
        }
        if let Some(hidden) = name.strip_prefix(WHITEOUT_PREFIX) {
            let hidden_path = join(above, hidden);
            if hidden.is_empty() || matches!(hidden, b"." | b"..") || hidden.starts_with(WHITEOUT_PREFIX) {
                return Ok(());
            }
            // Keep files that this layer itself has written.
            if self.fresh.contains(&hidden_path) {
                return self.clear(&hidden_path);
            }
            remove_tree(parent, hidden)?;
            self.root.clear_dir_cache();
            return Ok(());
        }
        let mut way = path;
        while !way.is_empty() && self.fresh.insert(way.to_vec()) {
            way = split(way).0;
        }
        let existing = match rustix::fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(found) => Some(FileType::from_raw_mode(found.st_mode)),
            Err(Errno::NOENT) => None,
            Err(error) => return Err(error.into()),
        };
        if entry.kind == TarEntryKind::Directory {
            if existing != Some(FileType::Directory) {
                if existing.is_some() {
                    remove_tree(parent, name)?;
                }
                rustix::fs::mkdirat(parent, name, Mode::from_raw_mode(0o700))?;
            }
            self.directories.insert(path.to_vec(), (entry.mode, entry.mtime));
            return Ok(());
        }
        if existing.is_some() {
            remove_tree(parent, name)?;
            if existing == Some(FileType::Directory) {
                self.root.clear_dir_cache();
            }
        }
        match entry.kind {
            TarEntryKind::File => {
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let file = rustix::fs::openat(parent, name, flags, Mode::from_raw_mode(0o600))?;
                write(&file, entry, tar)?;
                rustix::fs::fchmod(&file, Mode::from_raw_mode(entry.mode & 0o7777 | 0o400))?;
                rustix::fs::futimens(&file, &times(entry.mtime))?;
            }
            TarEntryKind::HardLink => {
                let target =
                    clean(&entry.link).ok_or_else(|| ApptainerError::new("the link's target is outside the image"))?;
                let (directory, target) = split(&target);
                let directory = self.root.dir(directory)?;
                rustix::fs::linkat(directory.as_fd(), target, parent, name, AtFlags::empty())?;
            }
            TarEntryKind::Symlink => {
                rustix::fs::symlinkat(entry.link.as_slice(), parent, name)?;
                // Not every file system supports times for links.
                let _ = rustix::fs::utimensat(parent, name, &times(entry.mtime), AtFlags::SYMLINK_NOFOLLOW);
            }
            TarEntryKind::Fifo => {
                rustix::fs::mknodat(parent, name, FileType::Fifo, Mode::from_raw_mode(entry.mode & 0o777), 0)?;
            }
            TarEntryKind::CharDevice | TarEntryKind::BlockDevice | TarEntryKind::Directory => {}
        }
        Ok(())
    }

    /// Removes what lower layers have written below a directory.
    fn clear(&mut self, directory: &[u8]) -> Result<()> {
        let mut left = vec![directory.to_vec()];
        while let Some(path) = left.pop() {
            let Ok(directory) = self.root.dir(&path) else { continue };
            for name in names(directory.as_fd())? {
                let child = join(&path, &name);
                if self.fresh.contains(&child) {
                    left.push(child);
                } else {
                    remove_tree(directory.as_fd(), &name)?;
                }
            }
        }
        self.root.clear_dir_cache();
        Ok(())
    }

    fn finish(mut self) -> Result<()> {
        self.root.clear_dir_cache();
        let mut directories: Vec<_> = self.directories.into_iter().collect();
        // Process the deepest directories first, because changing a directory's contents also changes its modification
        // time.
        directories.sort_by(|one, other| other.0.cmp(&one.0));
        for (path, (mode, time)) in directories {
            // A later layer may have removed the directory.
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW;
            let Ok(directory) = self.root.open(&path, flags) else { continue };
            rustix::fs::fchmod(&directory, Mode::from_raw_mode(mode & 0o7777 | 0o700))?;
            rustix::fs::futimens(&directory, &times(time))?;
        }
        Ok(())
    }
}

fn names(directory: BorrowedFd<'_>) -> Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let name = entry?.file_name().to_bytes().to_vec();
        if !matches!(&name[..], b"." | b"..") {
            names.push(name);
        }
    }
    Ok(names)
}

/// Writes the stored extents of a file at their offsets.
fn write(file: &OwnedFd, entry: &TarEntry, tar: &mut TarReader<ReadAheadReader>) -> Result<()> {
    let file = File::from(file.try_clone()?);
    let whole = [(0, entry.size)];
    for (mut at, mut left) in entry.sparse.as_deref().unwrap_or(&whole).iter().copied() {
        while left > 0 {
            let part = tar.fill()?;
            let count = part.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            if count == 0 {
                return Err(ApptainerError::new("the archive is truncated"));
            }
            file.write_all_at(&part[..count], at)?;
            tar.consume(count);
            at += count as u64;
            left -= count as u64;
        }
    }
    if entry.sparse.is_some() {
        file.set_len(entry.size)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// Builds a layer of `path=content`, `path/` and `path->target`.
    fn layer(place: &Path, name: &str, entries: &[&str]) -> PathBuf {
        let path = place.join(name);
        let mut archive = hoist_image::tarball::TarWriter::new(File::create(&path).unwrap());
        for text in entries {
            let (entry, content) = if let Some((path, target)) = text.split_once("->") {
                (TarEntry { link: target.into(), ..TarEntry::new(path, TarEntryKind::Symlink, 0o777) }, "")
            } else if let Some((path, content)) = text.split_once('=') {
                (
                    TarEntry { size: content.len() as u64, uid: 33, ..TarEntry::new(path, TarEntryKind::File, 0o4750) },
                    content,
                )
            } else {
                (TarEntry::new(*text, TarEntryKind::Directory, 0o555), "")
            };
            archive.append(&entry, &mut content.as_bytes()).unwrap();
        }
        archive.finish().unwrap().flush().unwrap();
        path
    }

    fn flattened(layers: &[&[&str]]) -> Result<String> {
        let place = tempfile::tempdir().unwrap();
        let layers: Vec<_> = layers
            .iter()
            .enumerate()
            .map(|(number, entries)| layer(place.path(), &number.to_string(), entries))
            .collect();
        let root = place.path().join("root");
        std::fs::create_dir(&root).unwrap();
        flatten(&layers, &root)?;
        let output =
            std::process::Command::new("find").current_dir(&root).args([".", "-type", "f", "-printf", "%P "]).output();
        let text = String::from_utf8(output.unwrap().stdout).unwrap();
        let mut names: Vec<&str> = text.split_whitespace().collect();
        names.sort_unstable();
        Ok(names.join(" "))
    }

    #[test]
    fn upper_layers_replace_and_remove_lower_files() {
        let base: &[&str] = &["a/", "a/one=1", "a/two=2", "a/b/", "a/b/old=3", "c=4", "usr/lib/x=5", "lib->usr/lib"];
        for (upper, wanted) in [
            (&["c=new"][..], "a/b/old a/one a/two c usr/lib/x"),
            (&["a/.wh.one", ".wh.c"], "a/b/old a/two usr/lib/x"),
            (&["a/", "a/b/", "a/b/new=1", "a/.wh..wh..opq"], "a/b/new c usr/lib/x"),
            (&["a/.wh..wh..opq", "a/three=3"], "a/three c usr/lib/x"),
            (&["a=file"], "a c usr/lib/x"),
            (&["lib/y=6"], "a/b/old a/one a/two c usr/lib/x usr/lib/y"),
            (&[".wh.a", "a/", "a/fresh=1"], "a/fresh c usr/lib/x"),
        ] {
            assert_eq!(flattened(&[base, upper]).unwrap(), wanted, "{upper:?}");
        }
    }

    #[test]
    fn layer_paths_cannot_escape_the_image_root() {
        assert!(flattened(&[&["../x=1"]]).unwrap_err().message.contains("leads out"));
        // The link is followed inside of the image.
        assert_eq!(flattened(&[&["up->/../../tmp/", "tmp/", "up/x=1"]]).unwrap(), "tmp/x");
    }
}
