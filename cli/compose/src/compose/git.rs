//! Compose files in Git repositories, for `-f`, `include` and `extends`.

use std::{
    io,
    path::{Path, PathBuf},
    process::Command,
};

use hoist_build_base::{GitAccess, GitSource};
use hoist_cli_base::failure::Failure;
use hoist_compose::{DiskFiles, FileAccess};

use super::remote;

/// The files on this machine, and those at Git addresses.
pub(super) struct GitFiles;

impl FileAccess for GitFiles {
    fn read(&self, path: &Path) -> io::Result<String> {
        DiskFiles.read(path)
    }

    fn is_file(&self, path: &Path) -> bool {
        DiskFiles.is_file(path)
    }

    fn fetch(&self, address: &str) -> io::Result<Option<PathBuf>> {
        let Some(mut source) = GitSource::parse(address).map_err(io::Error::other)? else { return Ok(None) };

        // Unlike the directory of a build context, this may name a file.
        let inner_path = source.directory.take().unwrap_or_default();
        let root = remote::download(address, checkout(&source)).map_err(|failure| io::Error::other(failure.message))?;

        let file = compose_file(&fs_err::canonicalize(root)?, &inner_path).ok_or_else(|| {
            io::Error::other(format!(
                "no compose file found at {address}; name one as in {}#main:deploy/compose.yaml",
                source.url
            ))
        })?;
        Ok(Some(file))
    }
}

/// Returns the directory in the cache that has the requested commit.
async fn checkout(source: &GitSource) -> Result<PathBuf, Failure> {
    if let Err(error) = Command::new("git").arg("--version").output() {
        return Err(Failure::new(format!("cannot run git to fetch {}: {error}; install git", source.url)));
    }

    // With an empty socket path, ssh uses the user's key files.
    let agent = std::env::var_os("SSH_AUTH_SOCK").unwrap_or_default();
    let access = GitAccess { agent: Some(agent.into()), ..GitAccess::default() };
    let commit = source.resolve(&access).await.map_err(|error| Failure::from_error(&error))?;

    let cache = remote::cache()?;
    let suffix = if source.submodules == Some(false) { "-without-submodules" } else { "" };
    let root = cache.join(format!("{commit}{suffix}"));
    if root.exists() {
        return Ok(root);
    }

    fs_err::create_dir_all(&cache)?;
    let staged = tempfile::Builder::new().prefix(".new-").tempdir_in(&cache)?;
    source.checkout(&commit, staged.path(), false, &access).await.map_err(|error| Failure::from_error(&error))?;

    match fs_err::rename(staged.path(), &root) {
        Ok(()) => drop(staged.keep()),
        // Another command has fetched the same commit concurrently.
        Err(_) if root.exists() => {}
        Err(error) => return Err(error.into()),
    }
    Ok(root)
}

/// Finds the file that a path in a checkout names, itself or by its directory. It must not lead out of the checkout.
fn compose_file(root: &Path, inner_path: &str) -> Option<PathBuf> {
    let named = root.join(inner_path.trim_start_matches('/'));
    let file = match named.is_dir() {
        true => hoist_compose::find_files(&named).into_iter().find(|file| file.starts_with(&named))?,
        false => named,
    };

    file.canonicalize().ok()?.starts_with(root).then_some(file)
}
