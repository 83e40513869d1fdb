//! Git repositories as sources of `ADD`.

use std::path::PathBuf;
use std::sync::Arc;

use super::{GraphSolver, blocking};
use crate::dockerfile::IgnoreFile;
use crate::graph::RemoteSource;
use crate::tree::{ConfinedRoot, CopyDestination, SelectOptions, copy, select};
use crate::{BuildBackend, BuildError, BuildRequest, GitAccess, GitSource};

/// A repository at a certain commit. It is fetched only when its files are copied, and not if the result is cached.
pub(super) struct ResolvedRepository {
    source: GitSource,
    commit: String,
    keep_git_dir: bool,
}

impl ResolvedRepository {
    /// Returns the repository's address and commit.
    pub(super) fn material(&self) -> (String, String) {
        (self.source.url.clone(), format!("sha1:{}", self.commit))
    }

    /// Returns a description of everything that its files depend on.
    pub(super) fn identity(&self) -> String {
        let directory = self.source.directory.as_deref().unwrap_or_default();
        let git = if self.keep_git_dir { self.source.url.as_str() } else { "" };
        let alone = if self.source.submodules == Some(false) { " alone" } else { "" };
        format!("git {} {directory:?} {git:?}{alone}", self.commit)
    }
}

/// Returns the credentials for a repository: the agent `default`, and secrets with the same names as in BuildKit.
fn access(request: &BuildRequest, source: &GitSource) -> GitAccess {
    let host = source.url.split_once("://").map(|(_, rest)| rest.split(['/', '@']).next().unwrap_or_default());
    let secret = |name: &str| {
        let own = host.and_then(|host| request.secrets.get(&format!("{name}.{host}")));
        own.or_else(|| request.secrets.get(name)).cloned()
    };
    GitAccess {
        agent: request.ssh.get("default").cloned(),
        token: secret("GIT_AUTH_TOKEN"),
        header: secret("GIT_AUTH_HEADER"),
    }
}

impl<W: BuildBackend> GraphSolver<W> {
    /// Determines the commit that a repository's reference currently points to.
    pub(super) async fn repository(
        &self,
        source: GitSource,
        remote: &RemoteSource,
    ) -> Result<ResolvedRepository, BuildError> {
        let access = access(&self.request, &source);
        let commit = tokio::select! {
            commit = source.resolve(&access) => commit?,
            () = self.cancel.cancelled() => return Err(BuildError::Canceled),
        };
        if let Some(wanted) = &remote.checksum {
            let hex = !wanted.is_empty() && wanted.bytes().all(|byte| byte.is_ascii_hexdigit());
            if !hex {
                let url = &source.url;
                return Err(BuildError::Request(format!(
                    "--checksum={wanted}: expected a full or abbreviated commit hash of {url}"
                )));
            }
            if !commit.starts_with(&wanted.to_ascii_lowercase()) {
                let message = format!("{} is at commit {commit}, but --checksum requires {wanted}", remote.url);
                return Err(BuildError::Request(message));
            }
        }
        let keep_git_dir = source.keep_git_dir.unwrap_or(remote.keep_git_dir);
        Ok(ResolvedRepository { source, commit, keep_git_dir })
    }

    /// Adds a repository's files to a tree. None of them is newer than its commit.
    pub(super) async fn add_repository(
        &self,
        repository: &ResolvedRepository,
        exclude: &[String],
        tree: &Arc<ConfinedRoot>,
        to: &CopyDestination,
    ) -> Result<(), BuildError> {
        let tmp = &self.shared.scratch;
        let dir = tempfile::Builder::new()
            .prefix("git-")
            .tempdir_in(tmp)
            .map_err(|error| BuildError::io("create a directory in", tmp, error))?;
        let ResolvedRepository { source, commit, keep_git_dir } = repository;
        let access = access(&self.request, source);
        let checkout = tokio::select! {
            checkout = source.checkout(commit, dir.path(), *keep_git_dir, &access) => checkout?,
            () = self.cancel.cancelled() => return Err(BuildError::Canceled),
        };
        let exclude = IgnoreFile::from_patterns(exclude.iter().map(String::as_str))
            .map_err(|error| BuildError::Request(error.to_string()))?;
        let exclude = Some(exclude).filter(|exclude| !exclude.is_empty());
        let latest = to.latest.map_or(checkout.committed_at, |latest| latest.min(checkout.committed_at));
        let to = CopyDestination { directory: true, latest: Some(latest), ..to.clone() };
        let (tree, cancel, root): (_, _, PathBuf) = (Arc::clone(tree), self.cancel.clone(), checkout.root);
        blocking(move || {
            let _until_copied = dir;
            let from = ConfinedRoot::at(&root).map_err(|error| BuildError::io("open", &root, error))?;
            let sources = [".".to_owned()];
            let wish = SelectOptions { sources: &sources, parents: false, ignore: None, exclude: exclude.as_ref() };
            copy(&from, &select(&from, &wish)?, &tree, &to, &|| cancel.is_cancelled()).map(drop)
        })
        .await
    }
}
