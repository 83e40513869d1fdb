//! The list of a context's files, small enough to be sent for every build.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::ContextError;

/// All entries of a context, each directory before its contents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContextManifest {
    pub entries: Vec<ContextEntry>,
}

/// A file, directory or link. It is sent as a short list instead of a map, because there are many.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "ContextEntryTuple", from = "ContextEntryTuple")]
pub struct ContextEntry {
    /// The relative path, with `/` as the separator.
    pub path: String,
    pub kind: EntryKind,
    /// Permission bits.
    pub mode: u32,
    /// The modification time in nanoseconds since 1970.
    pub modified: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryKind {
    Directory,
    File {
        size: u64,
        /// A fingerprint derived from the inode, size and timestamps, which changes whenever the content may have
        /// changed. A stamp of 0 never matches.
        stamp: u64,
    },
    Link {
        target: String,
    },
    /// A named pipe.
    Pipe,
}

/// The stamp of a named pipe, which has neither a size nor a target.
const PIPE_STAMP: u64 = 1;

/// Path, mode, modification time, size, stamp, link target. The last three determine the kind of entry.
type ContextEntryTuple = (String, u32, i64, Option<u64>, u64, Option<String>);

impl From<ContextEntry> for ContextEntryTuple {
    fn from(entry: ContextEntry) -> Self {
        let (size, stamp, link) = match entry.kind {
            EntryKind::Directory => (None, 0, None),
            EntryKind::File { size, stamp } => (Some(size), stamp, None),
            EntryKind::Link { target } => (None, 0, Some(target)),
            EntryKind::Pipe => (None, PIPE_STAMP, None),
        };
        (entry.path, entry.mode, entry.modified, size, stamp, link)
    }
}

impl From<ContextEntryTuple> for ContextEntry {
    fn from((path, mode, modified, size, stamp, link): ContextEntryTuple) -> Self {
        let kind = match (size, link) {
            (Some(size), _) => EntryKind::File { size, stamp },
            (None, Some(target)) => EntryKind::Link { target },
            (None, None) if stamp == PIPE_STAMP => EntryKind::Pipe,
            (None, None) => EntryKind::Directory,
        };
        Self { path, kind, mode: mode & 0o7777, modified }
    }
}

/// The changes that turn one tree into another. Indices refer to the new manifest.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ContextDiff {
    /// Paths to remove, the contents of a directory before the directory itself.
    pub remove: Vec<String>,
    /// Directories and links to create, in this order.
    pub make: Vec<usize>,
    /// Files whose content must be sent.
    pub files: Vec<usize>,
    /// Entries of which only the mode or time differs.
    pub touch: Vec<usize>,
}

impl ContextDiff {
    pub fn is_nothing(&self) -> bool {
        self.remove.is_empty() && self.make.is_empty() && self.files.is_empty() && self.touch.is_empty()
    }
}

impl ContextManifest {
    /// Returns the total size of all files in bytes.
    pub fn size(&self) -> u64 {
        self.entries.iter().map(|entry| if let EntryKind::File { size, .. } = entry.kind { size } else { 0 }).sum()
    }

    /// Returns the largest top-level entries with their size in bytes, the largest first.
    pub fn largest(&self, count: usize) -> Vec<(String, u64)> {
        let mut tops: BTreeMap<&str, u64> = BTreeMap::new();
        for entry in &self.entries {
            if let EntryKind::File { size, .. } = entry.kind {
                *tops.entry(entry.path.split('/').next().unwrap_or_default()).or_default() += size;
            }
        }
        let mut tops: Vec<(String, u64)> = tops.into_iter().map(|(name, size)| (name.to_owned(), size)).collect();
        tops.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
        tops.truncate(count);
        tops
    }

    /// Refuses paths that lead out of the tree, lead through a link, or occur twice.
    pub fn validate(&self) -> Result<(), ContextError> {
        let mut known: BTreeMap<&str, bool> = BTreeMap::new();
        for entry in &self.entries {
            let wrong = |what: &str| Err(ContextError::Manifest(format!("{:?} {what}", entry.path)));
            let parts_are_names = entry.path.split('/').all(|part| !matches!(part, "" | "." | ".."));
            if !parts_are_names || entry.path.contains('\0') {
                return wrong("is not a relative path");
            }
            if let Some((parent, _)) = entry.path.rsplit_once('/')
                && known.get(parent) != Some(&true)
            {
                return wrong("comes before its directory");
            }
            if known.insert(&entry.path, entry.kind == EntryKind::Directory).is_some() {
                return wrong("comes twice");
            }
        }
        Ok(())
    }

    /// Returns the changes needed in a tree that contains `old`.
    pub fn change_from(&self, old: &ContextManifest) -> ContextDiff {
        let before: BTreeMap<&str, &ContextEntry> =
            old.entries.iter().map(|entry| (entry.path.as_str(), entry)).collect();
        let mut kept: BTreeMap<&str, ()> = BTreeMap::new();
        let mut change = ContextDiff::default();
        for (index, entry) in self.entries.iter().enumerate() {
            let same = before.get(entry.path.as_str()).filter(|old| match (&old.kind, &entry.kind) {
                (EntryKind::File { size: a, stamp: x }, EntryKind::File { size: b, stamp: y }) => {
                    a == b && x == y && *x != 0
                }
                (old, new) => old == new,
            });
            match (same, &entry.kind) {
                (Some(old), _) => {
                    kept.insert(&entry.path, ());
                    let is_link = matches!(entry.kind, EntryKind::Link { .. });
                    if !is_link && (old.mode != entry.mode || old.modified != entry.modified) {
                        change.touch.push(index);
                    }
                }
                (None, EntryKind::File { .. }) => change.files.push(index),
                (None, _) => change.make.push(index),
            }
        }
        let gone = |entry: &&ContextEntry| !kept.contains_key(entry.path.as_str());
        change.remove = old.entries.iter().rev().filter(gone).map(|entry| entry.path.clone()).collect();
        change
    }
}
