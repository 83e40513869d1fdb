//! Writes only the differences between a `COPY` and the layer of an earlier one, its base.
//!
//! The changed files are copied as usual, onto the same layers that the base was copied onto, so they get the same
//! attributes and cause the same errors. Mounted above its base, the patch then shows what a whole copy would.
//!
//! Hard links to the unchanged files would be simpler, but commands can see the number of links, and `gzip`, `xz` and
//! `cron` refuse files that have several.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};

use hoist_toolbox::ids::opaque_attribute;
use rustix::fs::{FileType, Mode, OFlags, Stat, Timespec, Timestamps, UTIME_NOW};
use rustix::io::Errno;

use super::listing::CopyListing;
use super::root::ConfinedRoot;
use super::select::{FileSelection, SelectedFileKind, SelectedItem};
use crate::BuildError;

/// The number of bytes that take about as long to copy as a file takes to create.
const BYTES_PER_FILE: u64 = 64 << 10;
/// Selections that cost less than creating this many files are always copied, as a patch is one more directory to mount.
const MIN_PATCHED_COST: u64 = 256;
/// A patch may cost this fraction of a whole copy. Beyond it, a new base keeps the next patches small.
const MAX_PATCH_SHARE: u64 = 4;
/// The maximum depth of a path in a patch. Archiving a patch needs two descriptors and a stack frame for each level.
const MAX_PATCH_DEPTH: usize = 64;

const DIRECTORY_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW);

/// The differences between a selection and a base.
pub(crate) struct CopyPatch {
    /// The changed items, and the directories that lead to any change.
    pub selection: FileSelection,
    /// The destination relative to the root, without links.
    destination: PathBuf,
    /// The paths to hide, relative to the destination. None of them is below another one.
    removed: Vec<PathBuf>,
    /// Whether a whole copy would create an entry directly in the destination, which updates its modification time.
    modifies_destination: bool,
}

/// Returns whether a selection is large and simple enough for patches: one directory, without pipes and devices.
pub(crate) fn can_be_patched(selection: &FileSelection) -> bool {
    let is_one_directory = selection.sources == 1 && !selection.single_file;
    let has_nodes = selection.items.iter().any(|item| item.kind == SelectedFileKind::Node);

    is_one_directory && !has_nodes && cost(&selection.items) >= MIN_PATCHED_COST
}

/// Estimates the time to copy items, in units of one empty file.
fn cost(items: &[SelectedItem]) -> u64 {
    items.iter().map(|item| 1 + u64::try_from(item.stat.st_size).unwrap_or(0) / BYTES_PER_FILE).sum()
}

impl CopyPatch {
    /// Compares a selection and its listing with the listing of a base. `below` is the tree that both are copied onto.
    /// Returns `None` if a whole copy is needed, or not much slower.
    pub(crate) fn plan(
        whole: &FileSelection,
        listing: &CopyListing,
        base: &CopyListing,
        below: &ConfinedRoot,
        destination: &Path,
    ) -> Option<Self> {
        let directories = whole.items.iter().filter(|item| item.kind == SelectedFileKind::Directory);
        let directories: HashSet<&OsStr> = directories.map(|item| item.target.as_os_str()).collect();
        let has_parent = |path: &&Path| path.parent().is_some_and(|parent| directories.contains(parent.as_os_str()));
        let removed: Vec<&Path> = listing.removed_since(base).filter(has_parent).collect();

        let changes = listing.changed_since(base).chain(removed.iter().copied());
        let needed: HashSet<&OsStr> = changes.flat_map(Path::ancestors).map(Path::as_os_str).collect();
        let items = whole.items.iter().filter(|item| needed.contains(item.target.as_os_str()));
        let items: Vec<SelectedItem> = items.cloned().collect();

        // Without any change the patch could be empty, which would count as a step without a layer.
        let has_changes = needed.iter().any(|path| !path.is_empty());
        let is_small = (cost(&items) + removed.len() as u64) * MAX_PATCH_SHARE <= cost(&whole.items);
        if !has_changes || !is_small {
            return None;
        }

        let destination = below.resolve_allowing_missing(destination).ok()?;
        let is_too_deep = items.iter().any(|item| destination.join(&item.target).iter().count() > MAX_PATCH_DEPTH);
        // A whiteout would also hide the file of the layers below, which a whole copy leaves visible.
        let hides_too_much = removed.iter().any(|path| !is_missing(below, &destination.join(path)));
        if is_too_deep || hides_too_much {
            return None;
        }

        let mut top_level = whole.items.iter().filter(|item| item.target.parent() == Some(Path::new("")));
        let modifies_destination = top_level
            .any(|item| item.kind != SelectedFileKind::Directory || is_missing(below, &destination.join(&item.target)));

        Some(Self {
            selection: FileSelection { items, sources: 1, starts: vec![0], single_file: false },
            destination,
            removed: removed.into_iter().map(Path::to_owned).collect(),
            modifies_destination,
        })
    }

    /// Gives an existing destination the time that a whole copy would. This also adds it to the patch, which may have
    /// nothing else than whiteouts to put there.
    ///
    /// # Errors
    /// If the directory cannot be written.
    pub(crate) fn prepare_destination(&self, tree: &ConfinedRoot) -> Result<(), BuildError> {
        let fail = |error: io::Error| BuildError::io("write", Path::new("/").join(&self.destination), error);
        if is_missing(tree, &self.destination) {
            return Ok(());
        }

        let dir = tree.open(&self.destination, DIRECTORY_FLAGS).map_err(fail)?;
        let mut times = times_of(&rustix::fs::fstat(&dir).map_err(|error| fail(error.into()))?);
        if self.modifies_destination {
            times.last_modification.tv_nsec = UTIME_NOW;
        }
        rustix::fs::futimens(&dir, &times).map_err(|error| fail(error.into()))
    }

    /// Makes the copied files a patch on `base`. `layer` is their directory, which is no longer part of a mount.
    ///
    /// # Errors
    /// If the layer cannot be written.
    pub(crate) fn finish(&self, layer: &Path, base: &Path) -> Result<(), BuildError> {
        let layer = ConfinedRoot::at(layer).map_err(|error| BuildError::io("open", layer, error))?;
        let base = ConfinedRoot::at(base).map_err(|error| BuildError::io("open", base, error))?;

        for path in &self.removed {
            let path = self.destination.join(path);
            add_whiteout(&layer, &path).map_err(|error| BuildError::io("remove", &path, error))?;
        }

        let copied = self.selection.items.iter().filter(|item| item.kind == SelectedFileKind::Directory);
        let copied = copied.map(|item| self.destination.join(&item.target));
        for path in self.destination.ancestors().map(Path::to_owned).chain(copied) {
            merge_with_base(&layer, &base, &path).map_err(|error| BuildError::io("write", &path, error))?;
        }
        Ok(())
    }
}

fn is_missing(tree: &ConfinedRoot, path: &Path) -> bool {
    tree.lstat(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

fn times_of(stat: &Stat) -> Timestamps {
    Timestamps {
        last_access: Timespec { tv_sec: stat.st_atime as _, tv_nsec: stat.st_atime_nsec as _ },
        last_modification: Timespec { tv_sec: stat.st_mtime as _, tv_nsec: stat.st_mtime_nsec as _ },
    }
}

/// Hides a path of the base, and keeps the times of its directory.
fn add_whiteout(layer: &ConfinedRoot, path: &Path) -> io::Result<()> {
    let parent = layer.open(path.parent().unwrap_or(Path::new("")), DIRECTORY_FLAGS)?;
    let before = rustix::fs::fstat(&parent)?;

    let name = path.file_name().unwrap_or_default();
    rustix::fs::mknodat(&parent, name, FileType::CharacterDevice, Mode::empty(), 0)?;

    Ok(rustix::fs::futimens(&parent, &times_of(&before))?)
}

/// Lets the base's files show in a directory. Some kernels mark every new directory as opaque, which would hide them.
fn merge_with_base(layer: &ConfinedRoot, base: &ConfinedRoot, path: &Path) -> io::Result<()> {
    if base.open(path, DIRECTORY_FLAGS).is_err() {
        return Ok(());
    }

    let dir = layer.open(path, DIRECTORY_FLAGS)?;
    match rustix::fs::fremovexattr(&dir, opaque_attribute()) {
        Ok(()) | Err(Errno::NODATA | Errno::NOTSUP) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
