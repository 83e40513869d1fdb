//! Asks git about a directory. Only git knows which ignored files are tracked all the same.

use std::{
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// The commit that a directory is at.
#[derive(Debug)]
pub struct Checkout {
    pub commit: String,
    pub has_uncommitted_changes: bool,
}

/// Returns the tracked files and those that are not ignored, with one entry for each repository inside. `None` if git
/// is not installed, or the directory is in no repository.
pub fn list_files(directory: &Path) -> Option<Vec<PathBuf>> {
    let listed = run(directory, &["ls-files", "-z", "--cached", "--others", "--exclude-standard"])?;

    let names = listed.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    Some(names.map(|name| OsStr::from_bytes(name.strip_suffix(b"/").unwrap_or(name)).into()).collect())
}

/// Returns whether the repository around a directory ignores it as a whole.
pub fn is_ignored(directory: &Path) -> bool {
    run(directory, &["check-ignore", "--quiet", "."]).is_some()
}

pub fn checkout(directory: &Path) -> Option<Checkout> {
    let options = ["status", "--porcelain=v2", "--branch", "--no-ahead-behind", "--untracked-files=no", "."];
    let status = run(directory, &options)?;
    let status = String::from_utf8_lossy(&status);

    let commit = status.lines().find_map(|line| line.strip_prefix("# branch.oid ")).filter(|id| *id != "(initial)")?;
    let has_uncommitted_changes = status.lines().any(|line| !line.starts_with('#'));
    Some(Checkout { commit: commit.to_owned(), has_uncommitted_changes })
}

fn run(directory: &Path, arguments: &[&str]) -> Option<Vec<u8>> {
    let mut git = Command::new("git");
    // The user may be working in the repository, whose index must not be locked meanwhile.
    git.arg("--no-optional-locks").args(arguments).current_dir(directory);

    let output = git.stdin(Stdio::null()).output().ok()?;
    output.status.success().then_some(output.stdout)
}
