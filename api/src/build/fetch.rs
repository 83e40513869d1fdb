//! Fetches contexts that are not a client's directory: archives and git repositories.

use std::{io::Read, os::fd::AsFd, path::Path};

use hoist_build::{GitAccess, GitSource, dockerfile};
use hoist_toolbox::text_file;
use rustix::fs::{Mode, OFlags, ResolveFlags, openat2};
use tokio::io::AsyncRead;
use tokio_util::io::SyncIoBridge;

use super::BuildApiState;
use crate::{ApiState, error::ApiError};

/// Unpacks an archive into a new directory; no entry can escape it.
///
/// # Errors
/// 400 if the data is not a valid archive.
pub async fn unpack_context(
    builds: &BuildApiState,
    source: impl AsyncRead + Send + Unpin + 'static,
) -> Result<tempfile::TempDir, ApiError> {
    let dir = builds.scratch()?;
    let path = dir.path().to_owned();
    let bridge = SyncIoBridge::new(source);
    let work = move || {
        let root = fs_err::File::open(&path).map_err(|error| ApiError::internal(error.to_string()))?;
        let not_read = |error: std::io::Error| ApiError::bad_request(format!("cannot read the context: {error}"));
        let plain = hoist_image::decompress(std::io::BufReader::with_capacity(256 << 10, bridge)).map_err(not_read)?;
        let reader = std::io::BufReader::with_capacity(256 << 10, plain);
        let options = hoist_image::unpack::UnpackOptions { owner: Some((0, 0)), ..Default::default() };
        hoist_image::unpack::unpack(root.file().as_fd(), reader, &options)
            .map_err(|error| ApiError::bad_request(format!("cannot unpack the context: {error}")))
    };
    hoist_toolbox::blocking(work).await?;
    Ok(dir)
}

/// Reads a file of a context; its path cannot lead out of the context.
///
/// # Errors
/// 400 if the file does not exist, is too large or is not text.
pub fn read_context_file(root: &Path, path: &str) -> Result<String, ApiError> {
    let missing = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::NotFound => {
            ApiError::bad_request(format!("failed to read dockerfile: there is no {path} in the context"))
        }
        _ => ApiError::bad_request(format!("failed to read dockerfile {path}: {error}")),
    };
    let bytes = read_confined(root, path).map_err(missing)?;

    check_file_size(path, &bytes)?;
    text_file::decode(&bytes).map_err(|error| ApiError::bad_request(format!("{path}, {error}")))
}

/// Reads the ignore file that belongs to a context's Dockerfile, if there is one.
///
/// # Errors
/// 400 if it is too large: a build without it would copy the files that it excludes.
pub fn read_ignore_file(root: &Path, dockerfile_name: &str) -> Result<Option<String>, ApiError> {
    for path in dockerfile::ignore_file_names(dockerfile_name) {
        let Ok(bytes) = read_confined(root, &path) else { continue };
        check_file_size(&path, &bytes)?;

        if let Ok(text) = text_file::decode(&bytes) {
            return Ok(Some(text));
        }
    }
    Ok(None)
}

/// Checks the size of a Dockerfile or an ignore file.
///
/// # Errors
/// 400 with the limit.
pub fn check_file_size(path: &str, bytes: &[u8]) -> Result<(), ApiError> {
    dockerfile::check_size(path, bytes).map_err(|error| ApiError::bad_request(error.to_string()))
}

/// Reads a file below `root`, up to the first byte beyond the limit.
fn read_confined(root: &Path, path: &str) -> std::io::Result<Vec<u8>> {
    let root = fs_err::File::open(root)?;
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    let file = openat2(root.file(), path, OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK, Mode::empty(), resolve)?;

    let mut bytes = Vec::new();
    std::fs::File::from(file).take(dockerfile::MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Fetches a context from a URL: a git repository, an archive, or a Dockerfile alone. Repositories need the program
/// `git` on this machine.
///
/// # Errors
/// 400 with the reason if the context cannot be fetched.
pub async fn fetch_context(state: &ApiState, url: &str, keep_git_dir: bool) -> Result<tempfile::TempDir, ApiError> {
    let source = match url.strip_prefix("github.com/") {
        // The short form may omit `.git` at the end of the repository.
        Some(rest) => {
            let (name, more) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
            let name = name.trim_end_matches('/').trim_end_matches(".git");
            GitSource::parse(&format!("https://github.com/{name}.git{more}"))?
        }
        None => GitSource::parse(url)?,
    };
    let Some(source) = source else { return fetch_file(state, url).await };
    let dir = state.builds.scratch()?;
    let access = GitAccess::default();
    let commit = source.resolve(&access).await?;
    let checkout = source.checkout(&commit, dir.path(), keep_git_dir, &access).await?;
    if source.directory.is_none() {
        return Ok(dir);
    }
    let fresh = state.builds.scratch()?;
    // Make the subdirectory the whole context. Both are in the scratch directory, so a rename is enough.
    fs_err::rename(checkout.root, fresh.path()).map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(fresh)
}

/// Fetches an archive, or a Dockerfile that needs no other files.
async fn fetch_file(state: &ApiState, url: &str) -> Result<tempfile::TempDir, ApiError> {
    if !url.starts_with("http://") && !url.starts_with("https://") {
        return Err(ApiError::bad_request(format!(
            "cannot fetch the context {url}: it is not the URL of a git repository or a file"
        )));
    }
    let dir = state.builds.scratch()?;
    let file = dir.path().join("context");
    state
        .engine
        .images()
        .fetch(url, None, &file, &|_, _| ())
        .await
        .map_err(|error| ApiError::bad_request(format!("cannot fetch the context: {error}")))?;
    let mut start = vec![0; 512];
    let mut opened = fs_err::File::open(&file).map_err(|error| ApiError::internal(error.to_string()))?;
    let length = opened.read(&mut start).map_err(|error| ApiError::internal(error.to_string()))?;
    start.truncate(length);
    if !start.contains(&0) {
        fs_err::rename(&file, dir.path().join("Dockerfile")).map_err(|error| ApiError::internal(error.to_string()))?;
        return Ok(dir);
    }
    let source = fs_err::tokio::File::open(&file).await.map_err(|error| ApiError::internal(error.to_string()))?;
    unpack_context(&state.builds, source).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_cannot_escape_the_context() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("Dockerfile"), "FROM a").unwrap();
        std::os::unix::fs::symlink("/etc/passwd", dir.path().join("link")).unwrap();
        assert_eq!(read_context_file(dir.path(), "Dockerfile").unwrap(), "FROM a");
        assert_eq!(read_context_file(dir.path(), "link").unwrap_err().status, 400);
        assert_eq!(read_context_file(dir.path(), "../../etc/passwd").unwrap_err().status, 400);
    }
}
