//! Fetches repositories.
//!
//! Fetching is delegated to the `git` command: it works with every server, and users have already configured it for
//! theirs. Only builds that refer to a repository need it, and they report an error if it is not installed.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::Command;

use super::GitSource;
use crate::{BuildError, BuildSecret};

/// Credentials for fetching.
#[derive(Debug, Clone, Default)]
pub struct GitAccess {
    /// The socket of an SSH agent on this machine.
    pub agent: Option<PathBuf>,
    /// A token for repositories over HTTP (the secret `GIT_AUTH_TOKEN`).
    pub token: Option<BuildSecret>,
    /// A complete `Authorization` header (the secret `GIT_AUTH_HEADER`).
    pub header: Option<BuildSecret>,
}

/// The result of a checkout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GitCheckout {
    /// The requested directory, absolute and without symbolic links.
    pub root: PathBuf,
    /// The time of the commit, in seconds since 1970.
    pub committed_at: i64,
}

impl GitSource {
    /// Returns the reference to request from the server.
    fn requested_ref(&self) -> &str {
        let commit = self.checksum.as_deref().filter(|commit| is_commit(commit));
        self.reference.as_deref().or(commit).unwrap_or("HEAD")
    }

    /// Returns the commit that the reference currently points to. A full commit is returned without a request to the
    /// server.
    ///
    /// # Errors
    /// If the server returns an error or does not have the reference, or if the commit differs from the one in the
    /// address.
    #[hoist_toolbox::boxed]
    pub async fn resolve(&self, access: &GitAccess) -> Result<String, BuildError> {
        let commit = self.meaning(access).await?;
        match &self.checksum {
            Some(checksum) if !commit.starts_with(checksum) => Err(BuildError::Request(format!(
                "{} is at commit {commit}, but its address requires {checksum}",
                self.url
            ))),
            _ => Ok(commit),
        }
    }

    async fn meaning(&self, access: &GitAccess) -> Result<String, BuildError> {
        let wanted = self.requested_ref();
        if is_commit(wanted) {
            return Ok(wanted.to_ascii_lowercase());
        }
        self.check()?;
        let listed = self.git(access, None, ["ls-remote", "--", &self.url]).await?;
        let lines = || listed.lines().filter_map(|line| line.split_once('\t'));
        let find = |name: &str| lines().find(|(_, other)| *other == name).map(|(commit, _)| commit.to_owned());
        // In this order: the short name of a tag or branch, or a full one such as `refs/pull/7/head`, also without
        // `refs/`.
        let names = [
            // For an annotated tag, the commit that it points to.
            format!("refs/tags/{wanted}^{{}}"),
            format!("refs/tags/{wanted}"),
            format!("refs/heads/{wanted}"),
            format!("{wanted}^{{}}"),
            wanted.to_owned(),
            format!("refs/{wanted}"),
        ];
        names.iter().find_map(|name| find(name)).ok_or_else(|| {
            let short = |name: &str| {
                name.strip_prefix("refs/heads/").or_else(|| name.strip_prefix("refs/tags/")).map(str::to_owned)
            };
            let there: Vec<String> =
                lines().filter_map(|(_, name)| short(name)).filter(|n| !n.ends_with("^{}")).collect();
            let hint = match crate::dockerfile::closest_match(wanted, there.iter().map(String::as_str)) {
                Some(near) => format!("; did you mean {near}?"),
                None if wanted.len() >= 4 && wanted.bytes().all(|b| b.is_ascii_hexdigit()) => {
                    "; a commit hash must have all its 40 digits".to_owned()
                }
                None => String::new(),
            };
            BuildError::NotFound(format!("{} has no branch or tag {wanted:?}{hint}", self.url))
        })
    }

    /// Checks a commit out into an empty directory. git's own files are removed unless `keep_git_dir` or the address
    /// requests them.
    ///
    /// # Errors
    /// If git fails, or the requested directory does not exist in the commit or leads out of it.
    #[hoist_toolbox::boxed]
    pub async fn checkout(
        &self,
        commit: &str,
        into: &Path,
        keep_git_dir: bool,
        access: &GitAccess,
    ) -> Result<GitCheckout, BuildError> {
        self.check()?;
        let git = |args: Vec<String>| async move { self.git(access, Some(into), args).await };
        let words = |args: &[&str]| args.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        let format = if commit.len() == 64 { &["--object-format=sha256"][..] } else { &[] };
        git(words(&[&["init", "--quiet"], format, &["."]].concat())).await?;
        git(words(&["remote", "add", "origin", "--", &self.url])).await?;
        let wanted = self.requested_ref();
        let shallow = git(words(&["fetch", "--quiet", "--depth", "1", "--no-tags", "origin", "--", wanted])).await;
        let here = git(words(&["cat-file", "-e", &format!("{commit}^{{commit}}")])).await.is_ok();
        if !here {
            // Some servers refuse to send a commit that no reference points to, and the branch may have moved on.
            let whole = git(words(&[
                "fetch",
                "--quiet",
                "origin",
                "+refs/heads/*:refs/remotes/origin/*",
                "+refs/tags/*:refs/tags/*",
            ]));
            if let Err(error) = whole.await {
                return Err(shallow.err().unwrap_or(error));
            }
        }
        git(words(&["checkout", "--quiet", "--detach", commit])).await?;
        if self.submodules.unwrap_or(true) && into.join(".gitmodules").exists() {
            git(words(&["submodule", "--quiet", "update", "--init", "--recursive", "--depth", "1"])).await?;
        }
        let committed_at =
            git(words(&["show", "--no-patch", "--format=%ct", "HEAD"])).await?.trim().parse().unwrap_or(0);
        if !self.keep_git_dir.unwrap_or(keep_git_dir) {
            fs_err::remove_dir_all(into.join(".git"))
                .map_err(|error| BuildError::io("remove", into.join(".git"), error))?;
        }
        let whole = fs_err::canonicalize(into).map_err(|error| BuildError::io("open", into, error))?;
        let Some(directory) = &self.directory else { return Ok(GitCheckout { root: whole, committed_at }) };
        let root = fs_err::canonicalize(whole.join(directory.trim_start_matches('/')))
            .ok()
            .filter(|root| root.starts_with(&whole) && root.is_dir())
            .ok_or_else(|| BuildError::NotFound(format!("{} has no directory {directory:?} at {commit}", self.url)))?;
        Ok(GitCheckout { root, committed_at })
    }

    /// Checks that no part of the address could be taken for a flag.
    fn check(&self) -> Result<(), BuildError> {
        let wrong = [self.url.as_str(), self.requested_ref()].into_iter().find(|text| text.starts_with('-'));
        match wrong {
            Some(text) => {
                Err(BuildError::Request(format!("{text:?} is not a valid address or reference of a git repository")))
            }
            None => Ok(()),
        }
    }

    async fn git<S: AsRef<OsStr>>(
        &self,
        access: &GitAccess,
        dir: Option<&Path>,
        args: impl IntoIterator<Item = S>,
    ) -> Result<String, BuildError> {
        let mut command = Command::new("git");
        // The files' modes must come from the repository, whatever the daemon's umask is.
        command
            .args(args)
            .current_dir(dir.unwrap_or(Path::new("/")))
            .env("GIT_TERMINAL_PROMPT", "0")
            .env("GIT_ASKPASS", "true")
            .env("GIT_CONFIG_NOSYSTEM", "1")
            .env("GIT_ALLOW_PROTOCOL", "http:https:git:ssh")
            .env("GIT_SSH_COMMAND", "ssh -o BatchMode=yes")
            .env("LC_ALL", "C")
            .env_remove("GIT_DIR")
            .env_remove("SSH_AUTH_SOCK")
            .stdin(Stdio::null())
            .kill_on_drop(true);
        if let Some(agent) = &access.agent {
            command.env("SSH_AUTH_SOCK", agent);
        }
        if let Some(header) = access.authorization()? {
            // The setting is passed through the environment, because every user can read command lines.
            command.env("GIT_CONFIG_COUNT", "1");
            command.env("GIT_CONFIG_KEY_0", format!("http.{}.extraHeader", self.url));
            command.env("GIT_CONFIG_VALUE_0", format!("Authorization: {header}"));
        }
        let output = command.output().await.map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => BuildError::Request(format!(
                "cannot fetch the git repository {}: install git on the daemon's machine",
                self.url
            )),
            _ => BuildError::io("start", "git", error),
        })?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let words = String::from_utf8_lossy(&output.stderr);
        let words = words.trim().lines().collect::<Vec<_>>().join("; ");
        let ssh = self.url.starts_with("git@") || self.url.starts_with("ssh://");
        let hint = if ssh && access.agent.is_none() { " (no agent was given: build with --ssh default)" } else { "" };
        Err(BuildError::Request(format!("cannot fetch {}: {words}{hint}", self.url)))
    }
}

impl GitAccess {
    fn authorization(&self) -> Result<Option<String>, BuildError> {
        use base64::Engine as _;
        let text = |secret: &BuildSecret, name: &str| {
            let text = String::from_utf8(secret.0.clone()).ok().map(|text| text.trim().to_owned());
            text.filter(|text| !text.contains(char::is_control))
                .ok_or_else(|| BuildError::Request(format!("the secret {name} must be a single line of text")))
        };
        if let Some(header) = &self.header {
            return text(header, "GIT_AUTH_HEADER").map(Some);
        }
        let Some(token) = &self.token else { return Ok(None) };
        let pair = format!("x-access-token:{}", text(token, "GIT_AUTH_TOKEN")?);
        Ok(Some(format!("Basic {}", base64::prelude::BASE64_STANDARD.encode(pair))))
    }
}

/// Returns whether a reference is a full commit hash (SHA-1 or SHA-256).
fn is_commit(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_that_look_like_flags_are_rejected() {
        let source = GitSource::parse("git://x/y#--upload-pack=x").unwrap().unwrap();
        assert!(source.check().is_err());
        assert!(is_commit(&"a".repeat(40)) && !is_commit("abc") && !is_commit(&"g".repeat(40)));
    }
}
