//! The Git commit from which a project is deployed.

use std::{process::Stdio, time::Duration};

use hoist_compose::model::Project;
use hoist_proto::spec::GitCommit;
use tokio::process::Command;

/// A release does not wait longer than this for a note in its history.
const GIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the commit that is checked out in the project's directory; `None` if there is none, or Git cannot tell.
#[hoist_toolbox::boxed]
pub async fn git_commit(project: &Project) -> Option<GitCommit> {
    let directory = fs_err::tokio::canonicalize(&project.working_dir).await.ok()?;
    if !directory.ancestors().any(|parent| parent.join(".git").exists()) {
        return None;
    }

    let mut git = Command::new("git");
    git.args(["--no-optional-locks", "-c", "core.fsmonitor=false", "status", "--porcelain=v2", "--branch"]);
    git.args(["--no-ahead-behind", "--untracked-files=no"]);
    // In a hook, these name the repository that was pushed to.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    git.current_dir(directory).stdin(Stdio::null()).kill_on_drop(true);

    let output = tokio::time::timeout(GIT_TIMEOUT, git.output()).await.ok()?.ok()?;
    let status = String::from_utf8_lossy(&output.stdout);
    let id = status.lines().find_map(|line| line.strip_prefix("# branch.oid "))?;
    let is_dirty = status.lines().any(|line| !line.starts_with('#'));

    Some(GitCommit { id: id.to_owned(), is_dirty }).filter(GitCommit::is_valid)
}
