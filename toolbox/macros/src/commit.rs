//! Finds the commit that is being compiled.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use proc_macro2::TokenStream;
use quote::quote;

/// `git archive` replaces the placeholders in this file.
const ARCHIVE_FILE: &str = ".git-commit";

/// A commit's id and time, and the files that change when there is another commit.
#[derive(Debug, Default)]
struct SourceCommit {
    description: String,
    inputs: Vec<PathBuf>,
}

pub(crate) fn expand(root: &Path) -> TokenStream {
    let SourceCommit { description, inputs } = find(root);
    let inputs = inputs.iter().filter_map(|path| path.to_str());

    // Including a file is how a macro makes Cargo watch it. Unused constants are not part of the binary.
    quote!({
        #(const _: &[u8] = include_bytes!(#inputs);)*
        #description
    })
}

fn find(root: &Path) -> SourceCommit {
    from_repository(root).or_else(|| from_archive(root)).unwrap_or_default()
}

fn from_archive(root: &Path) -> Option<SourceCommit> {
    let file = root.join(ARCHIVE_FILE);
    let description = fs::read_to_string(&file).ok()?.trim().to_owned();
    (!description.starts_with('$')).then(|| SourceCommit { description, inputs: vec![file] })
}

fn from_repository(root: &Path) -> Option<SourceCommit> {
    // A repository further up, such as a distribution's, has other commits.
    if !root.join(".git").exists() {
        return None;
    }
    let description = git(root, &["log", "-1", "--no-show-signature", "--format=%H %cI"])?;

    // A branch has no file of its own after `git gc`, or in a reftable.
    let branch = git(root, &["rev-parse", "--symbolic-full-name", "HEAD"])?;
    let inputs = ["HEAD", "logs/HEAD", "reftable/tables.list", &branch]
        .into_iter()
        .filter_map(|name| git(root, &["rev-parse", "--git-path", name]))
        .map(|path| root.join(path))
        .filter(|path| path.is_file())
        .collect();

    Some(SourceCommit { description, inputs })
}

fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    // Git's hooks set these, for a repository that need not be this one.
    command.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE").env_remove("GIT_WORK_TREE");

    let output = command.current_dir(root).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(root: &Path) -> String {
        let settings = ["-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgSign=false"];
        git(root, &[&settings[..], &["commit", "--allow-empty", "-m", "test"]].concat()).unwrap();
        git(root, &["rev-parse", "HEAD"]).unwrap()
    }

    #[test]
    #[ignore = "needs git"]
    fn commit_is_found_in_a_repository_and_its_archive_but_not_in_a_copy() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        fs::write(root.join(ARCHIVE_FILE), "$Format:%H %cI$\n").unwrap();
        fs::write(root.join(".gitattributes"), include_str!("../../../.gitattributes")).unwrap();
        assert_eq!(find(root).description, "");

        git(root, &["init"]).unwrap();
        git(root, &["add", "."]).unwrap();
        let id = commit(root);
        git(root, &["pack-refs", "--all"]).unwrap();
        let found = find(root);
        assert!(found.description.starts_with(&format!("{id} 2")), "{found:?}");

        fs::create_dir(root.join("copy")).unwrap();
        assert_eq!(find(&root.join("copy")).description, "");

        git(root, &["archive", "--prefix=archive/", "--output=source.tar", "HEAD"]).unwrap();
        assert!(Command::new("tar").args(["-xf", "source.tar"]).current_dir(root).status().unwrap().success());
        assert_eq!(find(&root.join("archive")).description, found.description);

        let watched = || found.inputs.iter().map(|path| fs::read(path).unwrap()).collect::<Vec<_>>();
        let before = watched();
        commit(root);
        assert_ne!(watched(), before, "Cargo would not notice the new commit");
    }
}
