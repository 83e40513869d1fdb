//! Selects the files of a tree that a `COPY` refers to, and determines their names at the destination.

use std::collections::HashSet;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use hoist_toolbox::path_match;
use hoist_toolbox::rooted_path;
use hoist_toolbox::suggest::edit_distance;
use rustix::fs::{AtFlags, FileType, OFlags, Stat, statat};
use rustix::io::Errno;

use super::descent::DirWalker;
use super::pattern::{has_wildcard, is_pattern};
use super::root::{ConfinedRoot, as_in_image, names};
use crate::BuildError;
use crate::dockerfile::IgnoreFile;

/// Maximum depth of nested directories. Only a path with unusually short names can be deeper than this without
/// exceeding the kernel's maximum length.
const MAX_DIRECTORY_DEPTH: usize = 1500;

/// The decision of a filter about a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FilterVerdict {
    Keep,
    /// Excluded, but something below it may not be.
    Hidden,
    /// Excluded, with everything below it.
    Gone,
}

/// The sources and filters of a selection.
pub(crate) struct SelectOptions<'a> {
    /// Paths and patterns.
    pub sources: &'a [String],
    /// Whether sources keep their path, with the directories above them (`--parents`).
    pub parents: bool,
    /// `.dockerignore`: paths relative to the root.
    pub ignore: Option<&'a IgnoreFile>,
    /// `--exclude`: paths relative to the root, or to a source that is a directory.
    pub exclude: Option<&'a IgnoreFile>,
}

/// The type of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SelectedFileKind {
    File,
    Directory,
    Symlink,
    /// Devices and pipes.
    Node,
}

/// A file to be copied.
#[derive(Debug, Clone)]
pub(crate) struct SelectedItem {
    /// The source path relative to the root, without symbolic links.
    pub source: PathBuf,
    /// The path relative to the destination; empty for a directory whose contents are copied there.
    pub target: PathBuf,
    pub kind: SelectedFileKind,
    pub stat: Stat,
    /// Whether this is a directory above a source, which is created only for `--parents`.
    pub above: bool,
}

/// All selected files, in the order in which they must be written.
#[derive(Debug, Clone, Default)]
pub(crate) struct FileSelection {
    pub items: Vec<SelectedItem>,
    /// The number of sources after patterns were matched.
    pub sources: usize,
    /// Where each source begins in `items`.
    pub starts: Vec<usize>,
    /// Whether the only source is a file, so that the destination may be its new name.
    pub single_file: bool,
}

impl FileSelection {
    /// Returns the total size of the regular files in bytes.
    pub(crate) fn size(&self) -> u64 {
        let files = self.items.iter().filter(|item| item.kind == SelectedFileKind::File);
        files.map(|item| u64::try_from(item.stat.st_size).unwrap_or(0)).sum()
    }

    /// Splits the selection into its sources, as if each had been requested alone.
    pub(crate) fn split(&self) -> Vec<Self> {
        let ends = self.starts.iter().skip(1).copied().chain([self.items.len()]);
        let one = |(start, end): (&usize, usize)| {
            let items = self.items[*start..end].to_vec();
            Self { single_file: is_file(&items), items, sources: 1, starts: vec![0] }
        };
        self.starts.iter().zip(ends).map(one).collect()
    }
}

fn is_file(items: &[SelectedItem]) -> bool {
    matches!(items, [item] if item.kind != SelectedFileKind::Directory)
}

fn kind(stat: &Stat) -> Option<SelectedFileKind> {
    Some(match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => SelectedFileKind::File,
        FileType::Directory => SelectedFileKind::Directory,
        FileType::Symlink => SelectedFileKind::Symlink,
        FileType::CharacterDevice | FileType::BlockDevice | FileType::Fifo => SelectedFileKind::Node,
        // Sockets are useless without the process that created them.
        _ => return None,
    })
}

/// Selects the files that match the sources and filters.
///
/// # Errors
/// `NotFound` for a source that does not exist, with similar names. A pattern may match nothing.
pub(crate) fn select(root: &ConfinedRoot, wish: &SelectOptions<'_>) -> Result<FileSelection, BuildError> {
    let mut found = FileSelection::default();
    for source in wish.sources {
        let before = found.sources;
        let (pivot, pattern) = split_pivot(source, wish.parents);
        for path in expand(root, &pattern, wish)? {
            let so_far = found.items.len();
            // The part before the pivot may be a pattern too.
            let pivot: PathBuf = path.iter().take(pivot.iter().count()).collect();
            pick(root, &path, &pivot, wish, &mut found)?;
            if found.items.len() > so_far {
                found.sources += 1;
                found.starts.push(so_far);
            }
        }
        if found.sources == before && !has_wildcard(&pattern) {
            let hint = near(root, Path::new(source));
            let hint = hint.map(|name| format!("; did you mean {name:?}?")).unwrap_or_default();
            let ignored =
                (wish.ignore.is_some() || wish.exclude.is_some()) && root.lstat(&rooted_path::relative(source)).is_ok();
            return Err(BuildError::NotFound(if ignored {
                format!("{source:?} is excluded by .dockerignore or --exclude")
            } else {
                format!("{source:?} was not found{}{hint}", dangling(root, Path::new(source)))
            }));
        }
    }
    found.single_file = is_file(&found.items);
    Ok(found)
}

/// Describes the first link in a missing path that leads out of the tree or to a missing file; empty if there is none.
fn dangling(root: &ConfinedRoot, path: &Path) -> String {
    let path = rooted_path::relative(path);
    let mut at = PathBuf::new();
    for part in path.iter() {
        at.push(part);
        let link = root.lstat(&at).is_ok_and(|stat| kind(&stat) == Some(SelectedFileKind::Symlink));
        if link
            && root.stat(&at).is_err()
            && let Ok(target) = root.read_link(&at)
        {
            let why = "which does not exist: links are resolved inside the copy source and cannot point outside it";
            return format!(": {:?} is a link to {:?}, {why}", at.display().to_string(), target.to_string_lossy());
        }
    }
    String::new()
}

/// Returns everything below a directory, starting with the directory itself, whose target is empty.
///
/// # Errors
/// If a directory cannot be read.
pub(crate) fn subtree(
    root: &ConfinedRoot,
    path: &Path,
    ignore: Option<&IgnoreFile>,
) -> Result<Vec<SelectedItem>, BuildError> {
    let wish = SelectOptions { sources: &[], parents: false, ignore, exclude: None };
    let mut found = FileSelection::default();
    pick(root, &rooted_path::relative(path), Path::new(""), &wish, &mut found)?;
    Ok(found.items)
}

/// Splits a source at `/./`: with `--parents`, the part before it is not kept.
fn split_pivot(source: &str, parents: bool) -> (PathBuf, String) {
    match source.split_once("/./").filter(|_| parents) {
        Some((before, after)) => (rooted_path::relative(before), format!("{before}/{after}")),
        None => (PathBuf::new(), source.to_owned()),
    }
}

/// Returns the paths that a source refers to.
fn expand(root: &ConfinedRoot, source: &str, wish: &SelectOptions<'_>) -> Result<Vec<PathBuf>, BuildError> {
    if !is_pattern(source) {
        let path = rooted_path::relative(source);
        return Ok(if root.stat(&path).is_ok() { vec![path] } else { Vec::new() });
    }
    let parts: Vec<String> =
        rooted_path::relative(source).iter().map(|part| part.to_string_lossy().into_owned()).collect();
    matching(root, &parts, wish).map_err(|error| BuildError::io("look for", source, error))
}

fn matching(root: &ConfinedRoot, parts: &[String], wish: &SelectOptions<'_>) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    // With several `**`, the same path can be reached in several ways.
    let mut seen = HashSet::new();
    // Paths that match the first parts of the pattern, with the number of these parts; the last entry is the next one
    // to check.
    let mut left = vec![(PathBuf::new(), 0)];
    while let Some((at, matched)) = left.pop() {
        if at.components().count() > MAX_DIRECTORY_DEPTH || !seen.insert((at.clone(), matched)) {
            continue;
        }
        let Some(part) = parts.get(matched) else {
            if verdict(wish, &at, Path::new(""), root.is_dir(&at)) != FilterVerdict::Gone {
                found.push(at);
            }
            continue;
        };
        if !is_pattern(part) {
            let next = at.join(part);
            if root.stat(&next).is_ok() {
                left.push((next, matched + 1));
            }
            continue;
        }
        let mut here = Vec::new();
        let deep = part == "**" && wish.parents;
        if deep {
            here.push((at.clone(), matched + 1));
        }
        let listed = root.open(&at, OFlags::RDONLY | OFlags::DIRECTORY).map(|dir| names(&dir));
        for name in listed.unwrap_or_else(|_| Ok(Vec::new()))? {
            let next = at.join(&name);
            if deep {
                if root.lstat(&next).is_ok_and(|stat| kind(&stat) == Some(SelectedFileKind::Directory)) {
                    here.push((next, matched));
                }
                continue;
            }
            let hit = path_match(part, &name.to_string_lossy()).ok_or_else(|| {
                io::Error::new(io::ErrorKind::InvalidInput, format!("{part:?} is not a valid pattern"))
            })?;
            if hit {
                here.push((next, matched + 1));
            }
        }
        left.extend(here.into_iter().rev());
    }
    Ok(found)
}

/// Decides whether to keep a path; `below` is the same path relative to its source.
fn verdict(wish: &SelectOptions<'_>, path: &Path, below: &Path, directory: bool) -> FilterVerdict {
    let of =
        |rules: Option<&IgnoreFile>, path: &Path| {
            let text = path.to_string_lossy();
            match rules {
                Some(rules) if !text.is_empty() && rules.is_ignored(&text) => {
                    if directory && rules.may_keep_below(&text) { FilterVerdict::Hidden } else { FilterVerdict::Gone }
                }
                _ => FilterVerdict::Keep,
            }
        };
    let all = [of(wish.ignore, path), of(wish.exclude, path), of(wish.exclude, below)];
    if all.contains(&FilterVerdict::Gone) {
        FilterVerdict::Gone
    } else if all.contains(&FilterVerdict::Hidden) {
        FilterVerdict::Hidden
    } else {
        FilterVerdict::Keep
    }
}

/// Adds one source: a file by its name, or the contents of a directory.
fn pick(
    root: &ConfinedRoot,
    path: &Path,
    pivot: &Path,
    wish: &SelectOptions<'_>,
    found: &mut FileSelection,
) -> Result<(), BuildError> {
    let fail = |error: io::Error| BuildError::io("read", path, error);
    // A source that is a link stands for its target.
    let real = root.resolve(path).map(|real| rooted_path::relative(&real)).map_err(fail)?;
    let stat = root.lstat(&real).map_err(fail)?;
    let Some(kind) = kind(&stat) else { return Ok(()) };
    let below = if kind == SelectedFileKind::Directory {
        Path::new("")
    } else {
        Path::new(path.file_name().unwrap_or_default())
    };
    match verdict(wish, path, below, kind == SelectedFileKind::Directory) {
        FilterVerdict::Gone => return Ok(()),
        FilterVerdict::Hidden if kind != SelectedFileKind::Directory => return Ok(()),
        _ => {}
    }
    let mut target = PathBuf::new();
    if wish.parents {
        let kept = path.strip_prefix(pivot).unwrap_or(path);
        let mut at = pivot.to_owned();
        for part in kept.parent().into_iter().flat_map(Path::iter) {
            at.push(part);
            target.push(part);
            if found.items.iter().any(|item| item.target == target && item.kind == SelectedFileKind::Directory) {
                continue;
            }
            let real = root.resolve(&at).map(|real| rooted_path::relative(&real)).map_err(fail)?;
            let stat = root.lstat(&real).map_err(fail)?;
            found.items.push(SelectedItem {
                source: real,
                target: target.clone(),
                kind: SelectedFileKind::Directory,
                stat,
                above: true,
            });
        }
        target.extend(kept.file_name());
    } else if kind != SelectedFileKind::Directory {
        target.extend(path.file_name());
    }
    found.items.push(SelectedItem { source: real.clone(), target: target.clone(), kind, stat, above: false });
    if kind == SelectedFileKind::Directory {
        let dir = root.open(&real, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW).map_err(fail)?;
        // Filters are applied to the path as requested, not to the resolved one.
        let top = WalkedDirectory { real, shown: path.to_owned(), below: PathBuf::new(), target, hidden: None };
        walk(dir, top, wish, found)?;
    }
    Ok(())
}

/// A directory that is being walked, with its paths.
struct WalkedDirectory {
    /// The path without links.
    real: PathBuf,
    /// The path as requested.
    shown: PathBuf,
    /// The path relative to the source.
    below: PathBuf,
    target: PathBuf,
    /// The directory's index among the items, if it is excluded and only listed in case something below it is kept.
    hidden: Option<usize>,
}

fn walk(
    dir: OwnedFd,
    top: WalkedDirectory,
    wish: &SelectOptions<'_>,
    found: &mut FileSelection,
) -> Result<(), BuildError> {
    let path = top.real.clone();
    let list = |error: io::Error| BuildError::io("list", &path, error);
    let mut descent = DirWalker::new(dir, top).map_err(list)?;
    loop {
        let Some((dir, place, name)) = descent.next() else {
            match descent.leave().map_err(list)? {
                None => return Ok(()),
                Some(place) if place.hidden.is_some_and(|at| found.items.len() == at + 1) => drop(found.items.pop()),
                Some(_) => continue,
            }
            continue;
        };
        let real = place.real.join(&name);
        let fail = |error: io::Error| BuildError::io("read", &real, error);
        let stat = match statat(dir, &name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => as_in_image(dir, Some(&name), stat),
            Err(Errno::NOENT) => continue,
            Err(error) => return Err(fail(error.into())),
        };
        let Some(kind) = kind(&stat) else { continue };
        let (shown, below) = (place.shown.join(&name), place.below.join(&name));
        let verdict = verdict(wish, &shown, &below, kind == SelectedFileKind::Directory);
        if verdict == FilterVerdict::Gone || (verdict == FilterVerdict::Hidden && kind != SelectedFileKind::Directory) {
            continue;
        }
        let target = place.target.join(&name);
        let at = found.items.len();
        found.items.push(SelectedItem { source: real.clone(), target: target.clone(), kind, stat, above: false });
        if kind == SelectedFileKind::Directory {
            if descent.depth() == MAX_DIRECTORY_DEPTH {
                let message = format!("{} is nested more than {MAX_DIRECTORY_DEPTH} directories deep", path.display());
                return Err(BuildError::Request(message));
            }
            let hidden = (verdict == FilterVerdict::Hidden).then_some(at);
            let next = WalkedDirectory { real: real.clone(), shown, below, target, hidden };
            descent.enter(&name, next).map_err(fail)?;
        }
    }
}

/// Returns the name in the same directory that is most similar to a missing one.
pub(crate) fn near(root: &ConfinedRoot, path: &Path) -> Option<String> {
    let path = rooted_path::relative(path);
    let (parent, name) = (path.parent()?, path.file_name()?.to_string_lossy().to_lowercase());
    let dir = root.open(parent, OFlags::RDONLY | OFlags::DIRECTORY).ok()?;
    let limit = (name.chars().count() / 3).max(1);
    names(&dir)
        .ok()?
        .into_iter()
        .map(|other| other.to_string_lossy().into_owned())
        .map(|other| (edit_distance(&name, &other.to_lowercase()), other))
        .filter(|(distance, _)| *distance <= limit)
        .min()
        .map(|(_, other)| parent.join(other).display().to_string())
}
