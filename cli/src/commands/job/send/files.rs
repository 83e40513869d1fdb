//! Lists the files that `--send` takes from a directory.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use hoist_code::Stamp;
use hoist_toolbox::text_file;
use ignore::{
    WalkBuilder,
    gitignore::{Gitignore, GitignoreBuilder},
};

use super::git;

const IGNORE_FILE: &str = ".hoistignore";
const GIT_DIR: &str = ".git";

#[derive(Debug, thiserror::Error)]
pub enum ListError {
    #[error(transparent)]
    Walk(#[from] ignore::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A regular file or a symbolic link.
#[derive(Debug)]
pub struct LocalFile {
    /// Relative to the directory.
    pub path: PathBuf,
    pub size: u64,
    pub stamp: Stamp,
}

/// Returns the files below an absolute path that neither git nor `.hoistignore` excludes. Blocks.
pub fn list(root: &Path) -> Result<Vec<LocalFile>, ListError> {
    let mut files = Vec::new();
    let mut filter = PathFilter::new(root)?;

    // A submodule, like any other repository inside, has rules of its own.
    let mut repositories = vec![PathBuf::new()];
    while let Some(repository) = repositories.pop() {
        for name in candidates(&root.join(&repository))? {
            let path = repository.join(name);
            let full = root.join(&path);
            if !filter.enter_parent_of(&full)? {
                continue;
            }

            let meta = match fs_err::symlink_metadata(&full) {
                // Git also lists tracked files that have been deleted.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                _ if filter.excludes(&full, false) => continue,
                meta => meta?,
            };
            if meta.is_file() || meta.is_symlink() {
                files.push(LocalFile { size: meta.len(), stamp: Stamp::of(&path, &meta), path });
            } else if meta.is_dir() && full.join(GIT_DIR).exists() && !filter.excludes(&full, true) {
                repositories.push(path);
            }
        }
    }

    // Git lists a file once for each side of a conflict.
    files.sort_by(|one, other| one.path.as_os_str().cmp(other.path.as_os_str()));
    files.dedup_by_key(|file| file.stamp);
    Ok(files)
}

/// Returns the largest entries at the top of the directory with their sizes, the largest first.
pub fn largest(files: &[LocalFile], count: usize) -> Vec<(String, u64)> {
    let mut sizes: BTreeMap<String, u64> = BTreeMap::new();
    for file in files {
        let path = file.path.to_string_lossy();
        let top = path.split_inclusive('/').next().unwrap_or_default();
        *sizes.entry(top.to_owned()).or_default() += file.size;
    }

    let mut sizes: Vec<_> = sizes.into_iter().collect();
    sizes.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
    sizes.truncate(count);
    sizes
}

/// Returns the relative paths that git's rules do not exclude.
fn candidates(directory: &Path) -> Result<Vec<PathBuf>, ListError> {
    match git::list_files(directory) {
        // The user has named the directory, so only the rules inside it count.
        Some(names) if names.is_empty() && git::is_ignored(directory) => walk(directory, false),
        Some(names) => Ok(names),
        None => walk(directory, directory.ancestors().any(|above| above.join(GIT_DIR).exists())),
    }
}

/// Applies git's rules without git.
fn walk(directory: &Path, is_in_repository: bool) -> Result<Vec<PathBuf>, ListError> {
    let mut walker = WalkBuilder::new(directory);
    walker.hidden(false).ignore(false).parents(is_in_repository).require_git(is_in_repository);
    walker.add_custom_ignore_filename(IGNORE_FILE).filter_entry(|entry| entry.file_name() != GIT_DIR);

    let mut names = Vec::new();
    for entry in walker.build() {
        let entry = entry?;
        if entry.file_type().is_some_and(|kind| !kind.is_dir()) {
            names.extend(entry.path().strip_prefix(directory).map(Path::to_owned));
        }
    }
    Ok(names)
}

/// The rules of `.hoistignore` for the directories from the root down to the last file's.
struct PathFilter {
    levels: Vec<FilterLevel>,
}

struct FilterLevel {
    directory: PathBuf,
    rules: Option<Gitignore>,
    is_included: bool,
}

impl PathFilter {
    fn new(root: &Path) -> Result<Self, ListError> {
        let top = FilterLevel { directory: root.to_owned(), rules: read_rules(root)?, is_included: true };
        Ok(Self { levels: vec![top] })
    }

    /// Moves to the directory of a path below the root. Returns whether anything in it is sent.
    fn enter_parent_of(&mut self, path: &Path) -> Result<bool, ListError> {
        let parent = path.parent().unwrap_or(path);
        while let Some(level) = self.levels.last() {
            let rest = match parent.strip_prefix(&level.directory) {
                Ok(rest) => rest,
                Err(_) if self.levels.len() == 1 => return Ok(false),
                Err(_) => {
                    self.levels.pop();
                    continue;
                }
            };
            let Some(name) = rest.iter().next().filter(|_| level.is_included) else { return Ok(level.is_included) };

            // A tracked directory may have been replaced by a link.
            let directory = level.directory.join(name);
            let is_replaced = directory.symlink_metadata().is_ok_and(|meta| !meta.is_dir());
            let is_included = !is_replaced && !self.excludes(&directory, true);
            let rules = if is_included { read_rules(&directory)? } else { None };
            self.levels.push(FilterLevel { directory, rules, is_included });
        }
        Ok(false)
    }

    /// Returns whether the rules exclude an entry of the current directory. The nearest rule counts.
    fn excludes(&self, path: &Path, is_dir: bool) -> bool {
        let rules = self.levels.iter().rev().filter_map(|level| level.rules.as_ref());
        rules
            .map(|rules| rules.matched(path, is_dir))
            .find(|found| !found.is_none())
            .is_some_and(|rule| rule.is_ignore())
    }
}

fn read_rules(directory: &Path) -> Result<Option<Gitignore>, ListError> {
    let path = directory.join(IGNORE_FILE);
    if !path.is_file() {
        return Ok(None);
    }

    // The library would take a file that it cannot open for an empty one, and knows only git's encoding and line ends.
    let text = text_file::read_at(&path)?;
    let mut rules = GitignoreBuilder::new(directory);
    for line in text.split(['\n', '\r']) {
        rules.add_line(Some(path.clone()), line)?;
    }
    Ok(Some(rules.build()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignore_files_apply_outside_a_repository() {
        let root = tempfile::tempdir().unwrap();
        let files = [
            (".gitignore", "*.log\n"),
            (".hoistignore", "data/\n*.bin\n"),
            (".env", ""),
            ("run.log", ""),
            ("data/set", ""),
            ("big.bin", ""),
            ("src/.git/config", ""),
            ("src/.hoistignore", "!small.bin\n/local\n"),
            ("src/small.bin", "12345678901234567890"),
            ("src/local", ""),
        ];
        for (name, content) in files {
            let path = root.path().join(name);
            fs_err::create_dir_all(path.parent().unwrap()).unwrap();
            fs_err::write(path, content).unwrap();
        }

        let listed = list(root.path()).unwrap();
        let names: Vec<_> = listed.iter().map(|file| file.path.to_str().unwrap()).collect();
        assert_eq!(names, [".env", ".gitignore", ".hoistignore", "src/.hoistignore", "src/small.bin"]);
        assert_eq!(largest(&listed, 2), [("src/".to_owned(), 38), (".hoistignore".to_owned(), 12)]);
    }

    #[test]
    fn rules_apply_however_their_file_was_saved() {
        let utf16 = "\u{feff}*.key\r\ndata/\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for rules in [b"*.key\rdata/\r".to_vec(), "\u{feff}*.key \r\ndata/".into(), utf16] {
            let root = tempfile::tempdir().unwrap();
            fs_err::create_dir(root.path().join("data")).unwrap();
            for name in ["data/set", "main.py", "private.key"] {
                fs_err::write(root.path().join(name), "").unwrap();
            }
            fs_err::write(root.path().join(IGNORE_FILE), &rules).unwrap();

            let listed = list(root.path()).unwrap();
            let names: Vec<_> = listed.iter().map(|file| file.path.to_str().unwrap()).collect();
            assert_eq!(names, [IGNORE_FILE, "main.py"], "{rules:?}");
        }
    }
}
